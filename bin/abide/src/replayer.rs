//! Sends journals from this machine to the endpoint of an SDK. Start at [`Replayer::connect`].

use abide_service_protocol::manifest::{self, Manifest, ManifestError};
use abide_service_protocol::replay::{HEADER, Probe, Recording, Verdict};
use abide_types::root_cause;
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, RequestBuilder, Response, StatusCode, header};

use crate::clients;
use crate::server::route;

/// The response header with the name and the version of an SDK.
const SDK_HEADER: &str = "x-restate-server";

/// The advice for a service that refuses the requests of a replay.
pub(crate) const UNSIGNED_HINT: &str = "only the cluster can sign requests and add the headers of a deployment; \
    for a check, start the service without its identity keys or other authentication";

/// A client for one endpoint. It has none of the credentials for the cluster.
pub(crate) struct Replayer {
    client: Client,
    base: String,
}

/// What an endpoint says about itself.
pub(crate) struct Discovered {
    pub(crate) manifest: Manifest,
    pub(crate) sdk: Option<String>,
}

/// Why a request has not reached a handler, or its answer was lost.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("{}", root_cause(.0))]
    Connection(#[from] reqwest::Error),
    #[error("the service responded with {status}")]
    Status { status: StatusCode, is_from_sdk: bool },
    #[error("{source}")]
    Manifest { source: ManifestError, is_from_sdk: bool },
}

impl Replayer {
    /// Uses HTTP/2 if the service has it. A harmless request finds that out, so that a handler runs only once.
    pub(crate) async fn connect(base: &str) -> Result<Self, RequestError> {
        // A redirect would send journals to another address than the user has chosen.
        let direct = |builder: ClientBuilder| builder.redirect(Policy::none());
        let mut client = clients::client([base], |builder| direct(builder).http2_prior_knowledge())?;
        let health = format!("{base}/health");
        match client.get(&health).send().await {
            Ok(_) => {}
            // A service that begins to listen a moment later may well have HTTP/2.
            Err(error) if error.is_connect() && base.starts_with("http:") => return Err(error.into()),
            Err(_) => client = clients::client([base], |builder| direct(builder).http1_only())?,
        }
        Ok(Self { client, base: base.to_owned() })
    }

    pub(crate) async fn discover(&self) -> Result<Discovered, RequestError> {
        let request = self.client.get(format!("{}/discover", self.base));
        let response = send(request.header(header::ACCEPT, manifest::ACCEPT)).await?;
        let text_of = |name: &str| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
        let content_type = text_of("content-type");
        let sdk = text_of(SDK_HEADER);
        let body = response.bytes().await?;
        let response =
            manifest::Response { content_type: content_type.as_deref(), server: sdk.as_deref(), body: &body };
        match manifest::read(response) {
            Ok(manifest) => Ok(Discovered { manifest, sdk }),
            Err(source) => Err(RequestError::Manifest { source, is_from_sdk: sdk.is_some() }),
        }
    }

    /// Has no timeout, because the service may stand at a breakpoint.
    pub(crate) async fn replay(&self, recording: &Recording) -> Result<Verdict, RequestError> {
        for probe in recording.probes() {
            let verdict = self.exchange(recording, probe).await?;
            if verdict != Verdict::Compatible {
                return Ok(verdict);
            }
        }
        Ok(Verdict::Compatible)
    }

    async fn exchange(&self, recording: &Recording, mut probe: Probe<'_>) -> Result<Verdict, RequestError> {
        let mut response = send(request(&self.client, &self.base, recording).body(probe.body())).await?;
        let verdict = loop {
            if let Some(verdict) = probe.read(response.chunk().await?) {
                break verdict;
            }
        };
        // Read the response to its end, because servers close a connection on which many streams are reset.
        if !matches!(verdict, Verdict::Escaped(_)) {
            while let Ok(Some(_)) = response.chunk().await {}
        }
        Ok(verdict)
    }
}

impl RequestError {
    /// Whether the service wants a signature or other credentials; see [`UNSIGNED_HINT`].
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, Self::Status { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, .. })
    }

    /// The error with its advice, if there is any.
    pub(crate) fn explained(&self) -> String {
        if self.is_denied() { format!("{self}: {UNSIGNED_HINT}") } else { self.to_string() }
    }
}

/// The request of a replay, without its body.
pub(crate) fn request(client: &Client, base: &str, recording: &Recording) -> RequestBuilder {
    let path = route(&["invoke", &recording.service, &recording.handler]);
    let content_type = recording.protocol.content_type();
    client
        .post(format!("{base}{path}"))
        .header(header::CONTENT_TYPE, content_type)
        .header(header::ACCEPT, content_type)
        .header("x-restate-invocation-id", recording.id.to_string())
        .header(HEADER, "true")
}

async fn send(request: RequestBuilder) -> Result<Response, RequestError> {
    let response = request.send().await?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    Err(RequestError::Status { status, is_from_sdk: response.headers().contains_key(SDK_HEADER) })
}
