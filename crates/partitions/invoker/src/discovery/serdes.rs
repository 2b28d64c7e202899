//! Lets an endpoint decode or encode payloads, so that tools can show them.

use abide_schema::{Deployment, HttpVersion};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};

use crate::Invoker;
use crate::connection::address::{Address, percent_encoded};
use crate::discovery::discover::{DiscoverError, EndpointRequest};

const PROTOCOL: HeaderName = HeaderName::from_static("x-restate-serdes-protocol");
/// Maximum number of bytes of a body that an error message contains.
const BODY_SHOWN_MAX: usize = 4096;

/// Whether to decode or to encode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SerdesOperation {
    /// From the payload's bytes to JSON.
    Decode,
    /// From JSON to the payload's bytes.
    Encode,
}

impl SerdesOperation {
    const fn name(self) -> &'static str {
        match self {
            Self::Decode => "decode",
            Self::Encode => "encode",
        }
    }
}

/// A payload to decode or encode.
#[derive(Debug, Clone)]
pub struct SerdesRequest<'a> {
    /// The deployment that has the serializer.
    pub deployment: &'a Deployment,
    /// The service to which the payload belongs.
    pub service: &'a str,
    /// Whether to decode or to encode.
    pub operation: SerdesOperation,
    /// Name of the serializer.
    pub serde: &'a str,
    /// The payload.
    pub body: Bytes,
}

/// Why a payload was not converted.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SerdesError {
    /// The endpoint is unreachable, or its response exceeds the limit.
    #[error(transparent)]
    Endpoint(#[from] DiscoverError),
    /// The status is not a success.
    #[error(
        "the endpoint answered with {status}{}: {body}",
        if *.status == StatusCode::NOT_FOUND {
            " (its SDK may not decode and encode payloads, or does not know the serializer)"
        } else {
            ""
        }
    )]
    Status {
        /// The status.
        status: StatusCode,
        /// The start of the body.
        body: String,
    },
}

impl Invoker {
    /// Lets an endpoint decode or encode a payload. Does not retry.
    pub fn serdes<'a>(&'a self, request: SerdesRequest<'a>) -> BoxFuture<'a, Result<Bytes, SerdesError>> {
        Box::pin(self.convert(request))
    }

    async fn convert(&self, request: SerdesRequest<'_>) -> Result<Bytes, SerdesError> {
        let deployment = request.deployment;
        let options = self.options();
        let uri = self.any_uri(&deployment.uri).await;
        let uri = uri.map_err(DiscoverError::from)?;
        let address = Address::new(&uri, &deployment.additional_headers, &options.headers)
            .map_err(DiscoverError::from)?
            .with_role(deployment.role.as_deref())
            .with_id_token(deployment.id_token.as_ref())
            .through(options.proxy.as_ref());
        let (accept, content_type) = match request.operation {
            SerdesOperation::Decode => ("application/json", "application/octet-stream"),
            SerdesOperation::Encode => ("*/*", "application/json"),
        };
        let headers = [(header::ACCEPT, accept), (header::CONTENT_TYPE, content_type), (PROTOCOL, "v1")];
        let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
        // Do not encode slashes, as in `greet/input`: some proxies reject `%2F`.
        let segments = request.serde.split('/').map(percent_encoded);
        let segments: Vec<HeaderValue> = segments.collect();
        let mut path = vec!["serdes", request.service, request.operation.name()];
        path.extend(segments.iter().filter_map(|segment| segment.to_str().ok()));
        let mut endpoint_request = EndpointRequest {
            address,
            uri: &uri,
            use_http_11: deployment.http_version == HttpVersion::Http11,
            method: Method::POST,
            path: &path,
            headers: HeaderMap::from_iter(headers),
            body: request.body,
            options,
        };
        endpoint_request.authorize().await?;
        let response = endpoint_request.send().await?;
        if response.status.is_success() {
            return Ok(response.body);
        }
        let shown = &response.body[..response.body.len().min(BODY_SHOWN_MAX)];
        Err(SerdesError::Status { status: response.status, body: String::from_utf8_lossy(shown).into_owned() })
    }
}
