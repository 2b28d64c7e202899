//! Configures the OTLP client for an endpoint. Start at [`Client::new`].
//!
//! `opentelemetry-otlp` reads `OTEL_*` variables, which are often set for other programs of a
//! machine. Every setting is therefore explicit, and the headers are replaced before each request.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Request, Response, header};
use opentelemetry_http::{Bytes, HttpClient, HttpError};
use opentelemetry_otlp::{RetryPolicy, SpanExporter, WithExportConfig as _, WithHttpConfig as _};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use rustls::{ClientConfig, RootCertStore};
use tokio::sync::Mutex;
use tonic::Code;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, ClientTlsConfig};
use tonic_types::StatusExt as _;

use crate::endpoint::{Endpoint, Protocol};
use crate::rejected::Rejected;

/// The timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for one batch, with all its retries.
const BATCH_TIMEOUT: Duration = Duration::from_secs(45);
/// The number of retries per batch, and the delay before the first, which then doubles.
const RETRIES: usize = 3;
const FIRST_DELAY: Duration = Duration::from_millis(250);

pub(crate) type Error = Box<dyn std::error::Error + Send + Sync>;

/// Sends batches of spans, one at a time and with retries.
#[derive(Debug)]
pub(crate) enum Client {
    Grpc(Box<Grpc>),
    Http {
        exporter: Box<SpanExporter>,
        /// Of the last response. The exporter does not return it.
        rejected: Arc<Mutex<Rejected>>,
    },
}

impl Client {
    /// Does not connect yet.
    pub(crate) fn new(endpoint: &Endpoint, headers: HeaderMap, resource: &Resource) -> Result<Self, Error> {
        let protocol = match endpoint.protocol {
            Protocol::Grpc => {
                let origin = endpoint.uri.clone();
                return Ok(Self::Grpc(Box::new(Grpc {
                    client: TraceServiceClient::with_origin(channel(endpoint)?, origin),
                    metadata: MetadataMap::from_headers(headers),
                    resource: resource.into(),
                })));
            }
            Protocol::HttpProtobuf => opentelemetry_otlp::Protocol::HttpBinary,
            Protocol::HttpJson => opentelemetry_otlp::Protocol::HttpJson,
        };
        let rejected = Arc::default();
        let mut exporter = Box::new(http(endpoint, protocol, headers, Arc::clone(&rejected))?);
        exporter.set_resource(resource);
        Ok(Self::Http { exporter, rejected })
    }

    pub(crate) async fn send(&self, batch: Vec<SpanData>) -> Result<Rejected, Error> {
        let send = async {
            match self {
                Self::Grpc(client) => Ok(client.export(batch).await?),
                Self::Http { exporter, rejected } => {
                    exporter.export(batch).await?;
                    Ok(std::mem::take(&mut *rejected.lock().await))
                }
            }
        };
        tokio::time::timeout(BATCH_TIMEOUT, send).await?
    }
}

fn channel(endpoint: &Endpoint) -> Result<Channel, Error> {
    let mut channel = Channel::builder(endpoint.uri.clone())
        .connect_timeout(REQUEST_TIMEOUT)
        .timeout(REQUEST_TIMEOUT)
        // Replaces a connection whose peer has vanished. An idle connection sends no pings.
        .http2_keep_alive_interval(REQUEST_TIMEOUT)
        .keep_alive_timeout(REQUEST_TIMEOUT);
    if endpoint.has_tls() {
        let tls =
            ClientTlsConfig::new().domain_name(endpoint.host()).trust_anchors(roots(endpoint).roots).assume_http2(true);
        channel = channel.tls_config(tls)?;
    }
    Ok(channel.connect_lazy())
}

fn http(
    endpoint: &Endpoint,
    protocol: opentelemetry_otlp::Protocol,
    headers: HeaderMap,
    rejected: Arc<Mutex<Rejected>>,
) -> Result<SpanExporter, Error> {
    #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots(endpoint))
        .with_no_client_auth();
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .timeout(REQUEST_TIMEOUT)
        .build()?;
    let builder = SpanExporter::builder()
        .with_http()
        .with_protocol(protocol)
        .with_endpoint(endpoint.uri.to_string())
        .with_http_client(ClientWithHeaders { client, headers, rejected })
        .with_timeout(BATCH_TIMEOUT)
        .with_retry_policy(retry_policy());
    Ok(builder.build()?)
}

/// The certificates of the system. They are slow to load, so only an endpoint with TLS gets them.
fn roots(endpoint: &Endpoint) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    if endpoint.has_tls() {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    roots
}

fn retry_policy() -> RetryPolicy {
    RetryPolicy::recommended().with_max_retries(RETRIES).with_initial_delay(FIRST_DELAY)
}

/// An HTTP client that sends only the configured headers and the content type.
#[derive(Debug)]
struct ClientWithHeaders {
    client: reqwest::Client,
    headers: HeaderMap,
    rejected: Arc<Mutex<Rejected>>,
}

#[tonic::async_trait]
impl HttpClient for ClientWithHeaders {
    async fn send_bytes(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let mut headers = self.headers.clone();
        if let Some(content_type) = request.headers_mut().remove(header::CONTENT_TYPE) {
            headers.insert(header::CONTENT_TYPE, content_type);
        }
        *request.headers_mut() = headers;
        let response = self.client.send_bytes(request).await;
        if let Ok(response) = &response {
            *self.rejected.lock().await = Rejected::in_body(response.body());
        }
        // The exporter reports only "network error".
        response.inspect_err(|error| tracing::debug!(?error, "cannot reach the receiver of spans"))
    }
}

/// A gRPC client. That of `opentelemetry-otlp` cannot address a receiver below a path, and hides rejected spans.
#[derive(Debug)]
pub(crate) struct Grpc {
    client: TraceServiceClient<Channel>,
    metadata: MetadataMap,
    resource: ResourceAttributesWithSchema,
}

impl Grpc {
    async fn export(&self, batch: Vec<SpanData>) -> Result<Rejected, tonic::Status> {
        let message =
            ExportTraceServiceRequest { resource_spans: group_spans_by_resource_and_scope(batch, &self.resource) };
        let mut retries = 0;
        loop {
            let mut request = tonic::Request::new(message.clone());
            *request.metadata_mut() = self.metadata.clone();
            let status = match self.client.clone().export(request).await {
                Ok(response) => return Ok(response.into_inner().into()),
                Err(status) => status,
            };
            tokio::time::sleep(retry_delay(&status, retries).ok_or(status)?).await;
            retries += 1;
        }
    }
}

/// The delay before a retry, as the OTLP specification defines it. `None` if the request must not be retried.
fn retry_delay(status: &tonic::Status, retries: usize) -> Option<Duration> {
    use Code::{Aborted, Cancelled, DataLoss, DeadlineExceeded, OutOfRange, Unavailable};
    let backoff = FIRST_DELAY * (1 << retries);
    let wanted = status.get_details_retry_info().and_then(|info| info.retry_delay);
    let wanted = wanted.map(|wanted| wanted.clamp(backoff, BATCH_TIMEOUT));
    match status.code() {
        _ if retries >= RETRIES => None,
        Cancelled | DeadlineExceeded | Aborted | OutOfRange | Unavailable | DataLoss => Some(wanted.unwrap_or(backoff)),
        Code::ResourceExhausted => wanted,
        _ => None,
    }
}
