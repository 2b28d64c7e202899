//! Discovers the services of an endpoint. Start at [`Invoker::discover`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_schema::{Deployment, HttpVersion, IdToken};
use abide_service_protocol::ErrorCode;
use abide_service_protocol::manifest::{self, Manifest, ManifestError};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::Invoker;
use crate::connection::address::{Address, AddressError};
use crate::connection::connect::{Transport, connect, handshake};
use crate::connection::error::ConnectError;
use crate::connection::tls;
use crate::lambda::Function;
use crate::options::InvokerOptions;
use crate::registry::balancer::NoInstance;
use crate::transport::http1::origin_form;

/// Maximum number of requests, including the first one.
const ATTEMPTS_MAX: u32 = 5;
/// Delay before the second request. Doubles for every further one.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of bytes of a body that an error message contains.
const BODY_SHOWN_MAX: usize = 4096;

/// The endpoint to discover.
#[derive(Debug, Clone)]
pub struct DiscoverRequest {
    /// The URI of the endpoint, or the ARN of an AWS Lambda function.
    pub uri: String,
    /// The ARN of the role with which the function is called.
    pub role: Option<String>,
    /// The Google ID token for requests to the address.
    pub id_token: Option<IdToken>,
    /// Additional headers of the request.
    pub additional_headers: BTreeMap<String, String>,
    /// Use HTTP/1.1 instead of HTTP/2.
    pub use_http_11: bool,
}

impl From<&Deployment> for DiscoverRequest {
    fn from(deployment: &Deployment) -> Self {
        Self {
            uri: deployment.uri.clone(),
            role: deployment.role.clone(),
            id_token: deployment.id_token.clone(),
            additional_headers: deployment.additional_headers.clone(),
            use_http_11: deployment.http_version == HttpVersion::Http11,
        }
    }
}

/// The result of a discovery.
#[derive(Debug, Clone, PartialEq)]
pub struct DiscoveredEndpoint {
    /// The services and protocol versions of the endpoint.
    pub manifest: Manifest,
    /// The name and version of the endpoint's SDK.
    pub sdk_version: Option<String>,
    /// The negotiated HTTP version.
    pub http_version: HttpVersion,
}

/// Why a discovery failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum DiscoverError {
    /// The address or a header is invalid.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// No instance of the service is known.
    #[error(transparent)]
    NoInstance(#[from] NoInstance),
    /// There was no response.
    #[error("the endpoint {uri} cannot be reached: {reason}")]
    Unreachable {
        /// The address of the endpoint.
        uri: String,
        /// Why the last request failed.
        reason: String,
    },
    /// The endpoint does not support HTTP/2.
    #[error("the endpoint {uri} does not support HTTP/2: to use HTTP/1.1, register it with use_http_11 ({reason})")]
    Http11Only {
        /// The address of the endpoint.
        uri: String,
        /// The HTTP/2 error.
        reason: String,
    },
    /// The status is not a success.
    #[error(
        "the endpoint {uri} answered the discovery with {status}{}: {body}",
        if *.status == StatusCode::NOT_FOUND {
            " (check that the URI includes the path at which the SDK's handler is mounted)"
        } else {
            ""
        }
    )]
    Status {
        /// The address of the endpoint.
        uri: String,
        /// The status.
        status: StatusCode,
        /// The start of the body.
        body: String,
    },
    /// The endpoint has moved. Invocations do not follow redirects, so a discovery must not either.
    #[error("the endpoint {uri} redirects to {location}: register that address instead")]
    Redirected {
        /// The address of the endpoint.
        uri: String,
        /// The target of the redirect, without the final `/discover`.
        location: String,
    },
    /// The body exceeds the limit.
    #[error("the endpoint {uri} answered the discovery with more than {max} bytes")]
    TooLong {
        /// The address of the endpoint.
        uri: String,
        /// The limit.
        max: usize,
    },
    /// The manifest is invalid or not supported.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
}

impl DiscoverError {
    /// The documented error code, if there is one.
    pub const fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Unreachable { .. } | Self::NoInstance(_) | Self::Status { .. } | Self::Redirected { .. } => {
                Some(ErrorCode::Meta0003)
            }
            Self::Http11Only { .. } => Some(ErrorCode::Meta0014),
            Self::TooLong { .. } => Some(ErrorCode::Meta0013),
            Self::Manifest(error) => error.code(),
            Self::Address(_) => None,
        }
    }

    fn is_retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Status { status, .. } => {
                matches!(status.as_u16(), 408 | 429 | 500 | 502 | 503 | 504)
            }
            Self::Address(_)
            | Self::NoInstance(_)
            | Self::Http11Only { .. }
            | Self::Redirected { .. }
            | Self::TooLong { .. }
            | Self::Manifest(_) => false,
        }
    }
}

/// The complete response to an [`EndpointRequest`].
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    headers: HeaderMap,
    pub(crate) body: Bytes,
    http_version: HttpVersion,
}

impl Invoker {
    /// Discovers the services of an endpoint. Retries temporary errors.
    pub fn discover<'a>(
        &'a self,
        request: &'a DiscoverRequest,
    ) -> BoxFuture<'a, Result<DiscoveredEndpoint, DiscoverError>> {
        Box::pin(self.fetch_manifest(request))
    }

    async fn fetch_manifest(&self, request: &DiscoverRequest) -> Result<DiscoveredEndpoint, DiscoverError> {
        let options = self.options();
        let uri = self.any_uri(&request.uri).await?;
        let address = Address::new(&uri, &request.additional_headers, &options.headers)?
            .with_role(request.role.as_deref())
            .with_id_token(request.id_token.as_ref())
            .through(options.proxy.as_ref());
        let accept = HeaderValue::from_static(manifest::ACCEPT);
        let mut discovery = EndpointRequest {
            address,
            uri: &uri,
            use_http_11: request.use_http_11,
            method: Method::GET,
            path: &["discover"],
            headers: HeaderMap::from_iter([(header::ACCEPT, accept)]),
            body: Bytes::new(),
            options,
        };
        discovery.authorize().await?;
        let mut delay = FIRST_RETRY_DELAY;
        for _ in 1..ATTEMPTS_MAX {
            match discovery.discover().await {
                Err(error) if error.is_retryable() => {
                    tracing::debug!(%error, "discovery failed; retrying");
                    tokio::time::sleep(delay).await;
                    delay *= 2;
                }
                done => return done,
            }
        }
        discovery.discover().await
    }
}

/// A request that does not belong to an invocation. Uses a new connection.
pub(crate) struct EndpointRequest<'a> {
    pub(crate) address: Address,
    /// The address for error messages.
    pub(crate) uri: &'a str,
    pub(crate) use_http_11: bool,
    pub(crate) method: Method,
    /// Path segments below the address.
    pub(crate) path: &'a [&'a str],
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) options: &'a InvokerOptions,
}

impl EndpointRequest<'_> {
    /// Adds the ID token that the address requires.
    pub(crate) async fn authorize(&mut self) -> Result<(), DiscoverError> {
        let Some(key) = &self.address.id_token else {
            return Ok(());
        };
        let tokens = &self.options.id_tokens;
        let authorized = tokens.authorize(key, &mut self.headers).await;
        authorized.map_err(|error| self.unreachable(&error))
    }

    async fn discover(&self) -> Result<DiscoveredEndpoint, DiscoverError> {
        let response = self.send().await?;
        let text = |name: &str| response.headers.get(name)?.to_str().ok();
        if let Some(location) = text("location").filter(|_| response.status.is_redirection()) {
            return Err(DiscoverError::Redirected {
                uri: self.uri.to_owned(),
                location: location.strip_suffix("/discover").unwrap_or(location).to_owned(),
            });
        }
        if !response.status.is_success() {
            // The markup of a web page would bury the message, and can differ in each response.
            let is_page = text("content-type").is_some_and(|value| value.starts_with("text/html"));
            let shown = if is_page { b"a web page" } else { &response.body[..response.body.len().min(BODY_SHOWN_MAX)] };
            return Err(DiscoverError::Status {
                uri: self.uri.to_owned(),
                status: response.status,
                body: String::from_utf8_lossy(shown).into_owned(),
            });
        }
        let server = text("x-restate-server");
        let manifest = manifest::read(manifest::Response {
            content_type: text(header::CONTENT_TYPE.as_str()),
            server,
            body: &response.body,
        })?;
        Ok(DiscoveredEndpoint { sdk_version: server.map(Into::into), http_version: response.http_version, manifest })
    }

    /// Sends the request once, with the timeout and size limit of discovery.
    pub(crate) async fn send(&self) -> Result<Response, DiscoverError> {
        let limit = self.options.discovery_timeout;
        match timeout(limit, self.request()).await {
            Ok(response) => response,
            Err(_) => Err(self.unreachable(&format!("no response within {limit:?}"))),
        }
    }

    async fn request(&self) -> Result<Response, DiscoverError> {
        if let Some(function) = &self.address.function {
            return self.call(function).await;
        }
        if let Some(name) = &self.address.runners {
            return self.ask_runner(name).await;
        }
        let versions: &[HttpVersion] =
            if self.use_http_11 { &[HttpVersion::Http11] } else { &[HttpVersion::Http2, HttpVersion::Http11] };
        let connecting = timeout(self.options.connect_timeout, connect(&self.address, versions));
        let transport = connecting
            .await
            .unwrap_or(Err(ConnectError::TimedOut(self.options.connect_timeout)))
            .map_err(|error| self.unreachable(&error))?;
        match transport {
            Transport::Plain(stream) if self.use_http_11 => self.http1(stream).await,
            Transport::Plain(stream) => self.http2(stream).await,
            Transport::Tls(stream) => match tls::negotiated(&stream) {
                HttpVersion::Http11 => self.http1(stream).await,
                HttpVersion::Http2 => self.http2(stream).await,
            },
        }
    }

    async fn call(&self, function: &Function) -> Result<Response, DiscoverError> {
        let request = self.head().map(|()| self.body.clone());
        let called = self.options.lambda.call(function, &request).await;
        let (head, body) = called.map_err(|error| self.unreachable(&error))?.into_parts();
        Ok(Response { status: head.status, headers: head.headers, body, http_version: HttpVersion::Http11 })
    }

    async fn ask_runner(&self, name: &str) -> Result<Response, DiscoverError> {
        let slot = self.options.control_slot(name).await.map_err(|error| NoInstance::Runner(error.to_string()))?;
        let mut opened = slot.open(self.head()).map_err(|reason| self.unreachable(&reason))?;
        let exchange = async {
            opened.request.send_data(self.body.clone(), true)?;
            self.collect(opened.response).await
        };
        let collected = exchange.await.map_err(|error| self.unreachable(&error))?;
        let (head, body) = collected.ok_or_else(|| self.too_long())?;
        Ok(Response { status: head.status, headers: head.headers, body, http_version: HttpVersion::Http2 })
    }

    /// Reads a response. `None` if its body exceeds the limit.
    async fn collect(
        &self,
        response: h2::client::ResponseFuture,
    ) -> Result<Option<(http::response::Parts, Bytes)>, h2::Error> {
        let (head, mut body) = response.await?.into_parts();
        let mut collected = BytesMut::new();
        while let Some(data) = body.data().await {
            let data = data?;
            if collected.len() + data.len() > self.options.discovery_bytes_max {
                return Ok(None);
            }
            collected.extend_from_slice(&data);
            body.flow_control().release_capacity(data.len())?;
        }
        Ok(Some((head, collected.freeze())))
    }

    fn head(&self) -> Request<()> {
        let mut request = Request::new(());
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.address.uri(self.path);
        let headers = request.headers_mut();
        headers.extend(self.address.headers.clone());
        for (name, value) in &self.headers {
            headers.insert(name, value.clone());
        }
        if let Some(identity) = &self.options.identity {
            identity.sign(self.path, None, headers);
        }
        request
    }

    async fn http2<T>(&self, stream: T) -> Result<Response, DiscoverError>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let broken = |error: h2::Error| self.broken_http2(&error);
        let (sender, connection) = handshake(stream).await.map_err(broken)?;
        let connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let exchange = async {
            let mut sender = sender.ready().await?;
            let (response, mut stream) = sender.send_request(self.head(), self.body.is_empty())?;
            if !self.body.is_empty() {
                stream.send_data(self.body.clone(), true)?;
            }
            self.collect(response).await
        };
        let response = match exchange.await {
            Ok(response) => response,
            Err(error) => {
                // The error of the connection is more specific than that of the stream.
                let cause = match connection.await {
                    Ok(Err(cause)) => cause,
                    _ => error,
                };
                return Err(broken(cause));
            }
        };
        let (head, body) = response.ok_or_else(|| self.too_long())?;
        Ok(Response { status: head.status, headers: head.headers, body, http_version: HttpVersion::Http2 })
    }

    async fn http1<T>(&self, stream: T) -> Result<Response, DiscoverError>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let broken = |error: hyper::Error| self.unreachable(&error);
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let (mut parts, ()) = self.head().into_parts();
        origin_form(&mut parts);
        let request = Request::from_parts(parts, Full::new(self.body.clone()));
        let response = sender.send_request(request).await.map_err(broken)?;
        let (head, mut body) = response.into_parts();
        let mut collected = BytesMut::new();
        while let Some(frame) = body.frame().await {
            if let Ok(data) = frame.map_err(broken)?.into_data() {
                if collected.len() + data.len() > self.options.discovery_bytes_max {
                    return Err(self.too_long());
                }
                collected.extend_from_slice(&data);
            }
        }
        Ok(Response {
            status: head.status,
            headers: head.headers,
            body: collected.freeze(),
            http_version: HttpVersion::Http11,
        })
    }

    fn too_long(&self) -> DiscoverError {
        DiscoverError::TooLong { uri: self.uri.to_owned(), max: self.options.discovery_bytes_max }
    }

    fn unreachable(&self, reason: &dyn std::fmt::Display) -> DiscoverError {
        DiscoverError::Unreachable { uri: self.uri.to_owned(), reason: reason.to_string() }
    }

    /// Detects HTTP/1.1 servers: the text of their response, parsed as an HTTP/2 frame, exceeds the
    /// maximum frame size.
    fn broken_http2(&self, error: &h2::Error) -> DiscoverError {
        match error.reason() {
            Some(h2::Reason::FRAME_SIZE_ERROR | h2::Reason::HTTP_1_1_REQUIRED) => {
                DiscoverError::Http11Only { uri: self.uri.to_owned(), reason: error.to_string() }
            }
            _ => self.unreachable(error),
        }
    }
}
