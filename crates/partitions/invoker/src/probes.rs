//! Finds out whether a deployment with an outage answers again. Start at [`outages`].

use std::future::poll_fn;
use std::sync::Weak;
use std::time::Duration;

use abide_clock::{now, sleep, timeout};
use abide_schema::{Deployment, Schema};
use abide_types::DeploymentId;
use http::Request;

use crate::attempt::head::is_unavailable;
use crate::attempt::shared::Shared;
use crate::connection::error::ConnectError;
use crate::outages::{Cause, Outages, Probe};
use crate::transport::exchange::Exchange;
use crate::transport::outgoing::Outgoing;

const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// The outages of an invoker, each of which a task probes.
pub(crate) fn outages(shared: Weak<Shared>) -> Outages {
    Outages::new(Box::new(move |id, demand| {
        tokio::spawn(watch(shared.clone(), id, demand));
    }))
}

/// Probes a deployment as long as the entry with `demand` exists.
async fn watch(shared: Weak<Shared>, id: DeploymentId, demand: Weak<()>) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let Some(shared) = shared.upgrade() else {
            return;
        };
        let schema = shared.schema.borrow().clone();
        let probe = shared.outages.next_probe(id, &demand, &schema);
        let (Some(probe), Some(deployment)) = (probe, schema.deployment(id)) else {
            return;
        };
        if probe != Probe::Attempts {
            let probed = timeout(PROBE_TIMEOUT, send(&shared, &schema, deployment, probe)).await;
            let timed_out = |_| Err(ConnectError::TimedOut(PROBE_TIMEOUT).to_string());
            (shared.outages).probed(id, probe, probed.unwrap_or_else(timed_out));
        }
    }
}

/// Sends one probe. Each status of the endpoint itself is a success, so it need not know the path.
async fn send(
    shared: &Shared,
    schema: &Schema,
    deployment: &Deployment,
    probe: Probe,
) -> Result<(), String> {
    let remote = shared.remote(schema, deployment).await;
    let remote = remote.map_err(|error| error.to_string())?;
    if probe == Probe::Socket {
        return remote.knock().await.map_err(|error| error.to_string());
    }
    let mut request = Request::new(());
    *request.uri_mut() = remote.address.uri(&["health"]);
    *request.headers_mut() = remote.address.headers.clone();
    let response = async {
        let mut exchange = Exchange::start(&remote, deployment.http_version, request).await?;
        poll_fn(|cx| {
            // The response reports the same errors.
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
