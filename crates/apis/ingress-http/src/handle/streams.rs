//! Checks and admits the requests to streams, which `abide-streams` then executes. Start at
//! [`IngressService::respond_to_stream`].

use std::sync::Arc;
use std::time::Instant;

use abide_access::{Action, Handler, Target};
use abide_listener::{BodyError, ClientInfo, RequestBody, read_body};
use abide_partition_client::api::HeldMemory;
use abide_partition_client::streams::{APPEND_BYTES_MAX, StreamLimits, StreamPath, limits_of};
use abide_streams::{Exchange, Request as StreamRequest, Response, StreamError};
use http::request::Parts;
use http::{Request, header};
use http_body_util::Either;
use tokio_util::sync::CancellationToken;

use super::{IngressService, announced_length, rejection};
use crate::admission::{Kind, parties_of_stream};
use crate::error::IngressError;
use crate::metrics::{RequestOutcome, Series};

/// What a request to a stream needs to know of the port at which it has arrived.
pub(crate) struct Port {
    pub(crate) has_tls: bool,
    pub(crate) shutdown: CancellationToken,
}

/// A request to a stream, before it is checked.
struct Arrived<'a> {
    parts: Parts,
    body: RequestBody,
    client: &'a ClientInfo,
    port: &'a Port,
    series: Arc<Series>,
}

impl IngressService {
    /// Handles a request to the stream at `path`.
    pub(crate) async fn respond_to_stream(
        &self,
        request: Request<RequestBody>,
        path: Result<StreamPath, StreamError>,
        (client, port): (&ClientInfo, &Port),
    ) -> Response {
        let start = Instant::now();
        let (parts, body) = request.into_parts();
        let series = self.metrics.unknown.clone();
        let mut arrived = Arrived { parts, body, client, port, series };
        let result = self.execute_on_stream(&mut arrived, path).await;
        let Arrived { parts, series, .. } = arrived;
        let (mut response, outcome) = match result {
            Ok(response) if response.status().is_server_error() => (response, RequestOutcome::IngressError),
            Ok(response) if response.status().is_client_error() => (response, RequestOutcome::RequestError),
            Ok(response) => (response, RequestOutcome::Completed),
            Err(error) => {
                if error.is_lack_of_room() {
                    self.admission.note_refusal();
                }
                (rejection(&parts, &error).map(Either::Left), RequestOutcome::of_error(&error))
            }
        };
        series.record(outcome, start);
        abide_streams::protect(response.headers_mut());
        response
    }

    async fn execute_on_stream(
        &self,
        arrived: &mut Arrived<'_>,
        path: Result<StreamPath, StreamError>,
    ) -> Result<Response, IngressError> {
        let Arrived { parts, body, client, port, series } = arrived;
        self.check_arrival(parts, client)?;
        let _in_flight = self.admit(parts).ok_or(IngressError::TooManyRequests)?;
        let path = path?;
        let id = path.id();
        let request = StreamRequest::parse(parts, &path)?;
        if self.streams.check_link(&id, &request)?.is_none() {
            let sender = self.sender(parts, client, Action::Call).await;
            self.grants(&sender).allow(&Target::Handler(Handler {
                service: &path.service,
                handler: None,
                scope: path.scope.as_deref(),
            }))?;
        }
        let limits = match self.stream_limits(&path.service).await {
            // A stream that never expires can outlive its service.
            Err(StreamError::NotEnabled(_)) if request.is_deletion() => StreamLimits::default(),
            limits => limits.inspect(|_| *series = self.metrics.of_streams(&path.service))?,
        };
        let kind = if request.is_live() { Kind::Follow } else { Kind::Brief };
        let permit = self.permit(parts, kind, |kind| parties_of_stream(&path, kind))?;
        let parties = parties_of_stream(&path, Kind::Brief);
        let bytes_max = APPEND_BYTES_MAX.min(self.options.request_bytes_max);
        let read = match announced_length(parts) {
            Some(length) if (bytes_max as u64) < length => Err(BodyError::TooLong),
            _ => read_body(body, bytes_max, &self.budget, || parties).await,
        };
        let (body, _memory) = read.map_err(|error| match error {
            BodyError::TooLong if bytes_max == APPEND_BYTES_MAX => StreamError::TooLarge.into(),
            error => IngressError::from(error),
        })?;
        series.admitted.increment(1);
        let exchange = Exchange {
            id,
            origin: &|| origin(parts, port),
            path: parts.uri.path(),
            body,
            limits,
            ttl_max: self.options.stream_ttl_max,
            // Apart from those of the writers, so that stalled readers do not delay them.
            parties: parties_of_stream(&path, Kind::Follow),
            permit: HeldMemory::new(permit),
            drain: &port.shutdown,
        };
        Ok(self.streams.respond(request, exchange).await?)
    }

    /// Refreshes the schema before it rejects a service, because another node may just have enabled its streams.
    async fn stream_limits(&self, service: &str) -> Result<StreamLimits, StreamError> {
        let limits = || {
            let settings = self.schema.borrow().service(service).ok()?.streams;
            settings.enabled.then(|| limits_of(settings))
        };
        if let Some(limits) = limits() {
            return Ok(limits);
        }
        self.status.refresh_schema().await;
        limits().ok_or_else(|| StreamError::NotEnabled(service.to_owned()))
    }
}

/// The scheme and the host that the client has used. Empty if the request has no host.
fn origin(parts: &Parts, port: &Port) -> String {
    let text = |name: &str| parts.headers.get(name)?.to_str().ok();
    let is_secure = text("x-forwarded-proto").map_or(port.has_tls, |scheme| scheme == "https");
    let host = parts.uri.authority().map(|authority| authority.as_str()).or_else(|| text(header::HOST.as_str()));
    host.map_or_else(String::new, |host| format!("http{}://{host}", if is_secure { "s" } else { "" }))
}
