//! Decides whether a response with the status 503 counts as a failed attempt. Start at [`Unavailable::settle`].
//!
//! A proxy answers 503 while the service is down. The handler has not run then, so the attempt should not count. But
//! some platforms also answer 503 if a handler has crashed, possibly after a side effect such as sending a mail. A
//! *probe*, which is a separate request to the deployment, tells these cases apart: it fails only if the service is
//! down.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{now, timeout};
use abide_schema::HttpVersion;
use abide_service_protocol::ErrorCode;
use abide_types::DeploymentId;
use http::{Request, Response, StatusCode, header};
use tokio::sync::mpsc;

use crate::api::Effects;
use crate::attempt::head::is_unavailable;
use crate::attempt::shared::Shared;
use crate::attempt::trace::Recorder;
use crate::connection::error::ExchangeError;
use crate::failure::AttemptError;
use crate::lambda::LambdaError;
use crate::outages::Cause;
use crate::transport::exchange::Exchange;
use crate::transport::outgoing::Outgoing;
use crate::transport::pool::Remote;

/// How long a deployment may take to answer a probe. A later answer counts as a failure.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// Whether a response is a 503 without a `retry-after` header, which only a probe can interpret.
pub(super) fn needs_probe(response: &Result<Response<()>, ExchangeError>) -> bool {
    match response {
        Ok(response) => {
            response.status() == StatusCode::SERVICE_UNAVAILABLE
                && !response.headers().contains_key(header::RETRY_AFTER)
        }
        Err(ExchangeError::Function(LambdaError::Rejected { status, .. })) => {
            *status == StatusCode::SERVICE_UNAVAILABLE
        }
        Err(_) => false,
    }
}

/// An attempt that has received a 503 for which [`needs_probe`] is true, and has not reported its failure yet.
pub(super) struct Unavailable {
    /// The failure to report if the probe shows that the deployment is down.
    pub(super) error: AttemptError,
    /// The effects that precede the failure.
    pub(super) effects: Effects,
    pub(super) leader: mpsc::Sender<Effects>,
    pub(super) remote: Arc<Remote>,
    pub(super) deployment: DeploymentId,
    pub(super) http_version: HttpVersion,
    pub(super) recorder: Option<Recorder>,
}

impl Unavailable {
    /// Probes the deployment, and reports the failure of the attempt.
    pub(super) async fn settle(mut self, shared: &Shared) {
        if is_up(&self.remote, self.http_version).await {
            let message =
                "the endpoint answered 503 Service Unavailable, but it is reachable, so the handler may have run";
            self.error = AttemptError::coded(ErrorCode::Rt0023, message);
        }
        let failed = shared.failed(self.error, Some(self.deployment));
        if let Some(recorder) = &mut self.recorder {
            recorder.record(&failed);
        }
        self.effects.effects.push(failed);
        // A leader that has ended needs no effects.
        let _ = self.leader.send(self.effects).await;
    }
}

/// Returns whether the deployment answers a probe.
///
/// Only a probe that begins now or later counts, because an earlier one says nothing about a deployment that has just
/// gone down. One probe runs at a time, and all attempts that waited for it to begin share its result.
async fn is_up(remote: &Arc<Remote>, http_version: HttpVersion) -> bool {
    let asked_at = now();
    let mut last = remote.last_probe.lock().await;
    if let Some((_, is_up)) = last.filter(|(begun_at, _)| asked_at <= *begun_at) {
        return is_up;
    }
    let begun_at = now();
    let probed = timeout(PROBE_TIMEOUT, probe(remote, http_version)).await;
    let is_up = matches!(probed, Ok(Ok(())));
    *last = Some((begun_at, is_up));
    is_up
}

/// Sends one request to the path `health`. An error says why the deployment seems unreachable. Any answer of the
/// endpoint itself is a success, even 404, so the endpoint need not implement the path.
pub(crate) async fn probe(remote: &Arc<Remote>, http_version: HttpVersion) -> Result<(), String> {
    let response = async {
        let mut exchange = Exchange::start(remote, http_version, health_request(remote)).await?;
        poll_fn(|cx| {
            // Errors of sending can be ignored, because polling the response reports them too.
            let _ = exchange.poll_send(cx, &mut Outgoing::default(), true);
            exchange.poll_head(cx)
        })
        .await
    };
    match response.await {
        Ok(response) if is_unavailable(response.status()) => Err(response.status().to_string()),
        Ok(_) => Ok(()),
        Err(error) => Cause::of_error(&error, now()).map_or(Ok(()), |cause| Err(cause.reason)),
    }
}

pub(super) fn health_request(remote: &Remote) -> Request<()> {
    let mut request = Request::new(());
    *request.uri_mut() = remote.address.uri(&["health"]);
    *request.headers_mut() = remote.address.headers.clone();
    request
}
