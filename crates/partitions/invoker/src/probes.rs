//! Finds out whether a deployment with an outage answers again. Start at [`outages`].

use std::sync::Weak;
use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_schema::{Deployment, Schema};
use abide_types::DeploymentId;

use crate::attempt::shared::Shared;
use crate::attempt::unavailable::{self, PROBE_TIMEOUT};
use crate::connection::error::ConnectError;
use crate::outages::{Outages, Probe};

const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Creates the [`Outages`] of an invoker, which start a probing task for each new entry.
pub(crate) fn outages(shared: Weak<Shared>) -> Outages {
    Outages::new(Box::new(move |id, outage_waiter| {
        tokio::spawn(watch(shared.clone(), id, outage_waiter));
    }))
}

/// Probes a deployment as long as the entry with `outage_waiter` exists.
async fn watch(shared: Weak<Shared>, id: DeploymentId, outage_waiter: Weak<()>) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let Some(shared) = shared.upgrade() else {
            return;
        };
        let schema = shared.schema.borrow().clone();
        let probe = shared.outages.next_probe(id, &outage_waiter, &schema);
        let (Some(probe), Some(deployment)) = (probe, schema.deployment(id)) else {
            return;
        };
        if probe != Probe::Attempts {
            let probed = timeout(PROBE_TIMEOUT, send(&shared, &schema, deployment, probe)).await;
            let timed_out = |_| Err(ConnectError::TimedOut(PROBE_TIMEOUT).to_string());
            shared.outages.probed(id, probe, probed.unwrap_or_else(timed_out));
        }
    }
}

/// Sends one probe.
async fn send(shared: &Shared, schema: &Schema, deployment: &Deployment, probe: Probe) -> Result<(), String> {
    let remote = shared.remote(schema, deployment).await;
    let remote = remote.map_err(|error| error.to_string())?;
    if probe == Probe::Socket {
        return remote.knock().await.map_err(|error| error.to_string());
    }
    unavailable::probe(&remote, deployment.http_version).await
}
