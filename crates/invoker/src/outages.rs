//! The deployments that this node cannot reach while work waits for them. Start at [`Outages::failed`].
//!
//! Attempts report what they see. The next one can be a minute away, so a task also probes each of these deployments until
//! it answers, is removed, or is no longer in demand.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_clock::{Instant, now, sleep, timeout};
use abide_schema::{Deployment, Schema};
use abide_types::DeploymentId;
use http::{Request, StatusCode};
use parking_lot::Mutex;

use crate::api::Demand;
use crate::attempt::head::is_unavailable;
use crate::attempt::shared::Shared;
use crate::connection::error::{ConnectError, ExchangeError};
use crate::lambda::LambdaError;
use crate::transport::exchange::Exchange;
use crate::transport::outgoing::Outgoing;

/// How long a request may be unanswered before its address is probed. A firewall can drop the packets of an open connection.
pub(crate) const SUSPECT_AFTER: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// A failure shows demand for this time, also if its invocation is not retried.
const DEMAND_AFTER_FAILURE: Duration = Duration::from_secs(5);

/// A deployment that this node cannot reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    /// The deployment.
    pub deployment: DeploymentId,
    /// Its address, without credentials.
    pub address: String,
    /// The last error.
    pub reason: String,
    /// How long it has been unreachable.
    pub age: Duration,
}

/// Why an attempt has not reached its deployment.
pub(crate) struct Cause {
    reason: String,
    since: Instant,
    probe: Probe,
}

impl Cause {
    /// There is no connection.
    pub(crate) fn connection(reason: String, since: Instant) -> Self {
        Self {
            reason,
            since,
            probe: Probe::Request,
        }
    }

    /// A proxy has answered instead of the endpoint.
    pub(crate) fn status(status: StatusCode) -> Self {
        Self {
            reason: format!("the endpoint answered {status}"),
            since: now(),
            probe: match status {
                // A slow handler has the same effect, so a successful probe settles it.
                StatusCode::GATEWAY_TIMEOUT => Probe::Request,
                _ => Probe::ThroughProxy,
            },
        }
    }

    /// The cause for an error before the response. `None` if the deployment was reached.
    pub(crate) fn of_error(error: &ExchangeError, since: Instant) -> Option<Self> {
        match error {
            ExchangeError::Stale(_)
            | ExchangeError::Function(LambdaError::Function(_) | LambdaError::Response(_)) => None,
            _ => Some(Self::connection(error.to_string(), since)),
        }
    }
}

/// How to find out whether a deployment is reachable.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Probe {
    /// Requests are only unanswered. Open a socket, which also works if the endpoint is busy.
    Socket,
    /// Send a request.
    Request,
    /// Send a request, although the proxy may answer it and still reject invocations.
    ThroughProxy,
    /// Such a request has succeeded. Only attempts can tell more.
    Attempts,
}

struct Entry {
    since: Instant,
    /// `None` while the deployment seems to be reachable.
    reason: Option<String>,
    probe: Probe,
    demand: Demand,
    in_demand_until: Instant,
}

impl Entry {
    fn is_in_demand(&self) -> bool {
        1 < Arc::strong_count(&self.demand.0) || now() < self.in_demand_until
    }
}

/// The deployments that are or may be unreachable.
pub(crate) struct Outages {
    shared: Weak<Shared>,
    entries: Mutex<BTreeMap<DeploymentId, Entry>>,
    /// Saves successful attempts the lock.
    has_entries: AtomicBool,
}

impl Outages {
    pub(crate) fn new(shared: Weak<Shared>) -> Self {
        Self {
            shared,
            entries: Mutex::default(),
            has_entries: AtomicBool::new(false),
        }
    }

    /// Notes that an attempt has not reached a deployment.
    pub(crate) fn failed(&self, id: DeploymentId, cause: Cause) -> Demand {
        self.update(id, cause.since, |entry| {
            entry.in_demand_until = now() + DEMAND_AFTER_FAILURE;
            if (entry.probe, cause.probe) != (Probe::Attempts, Probe::ThroughProxy) {
                entry.probe = cause.probe;
                if entry.reason.is_none() {
                    entry.since = cause.since;
                }
            }
            entry.reason = Some(cause.reason);
        })
    }

    /// Notes that a request is unanswered.
    pub(crate) fn suspect(&self, id: DeploymentId, since: Instant) -> Demand {
        self.update(id, since, |_| {})
    }

    /// Notes that a deployment has answered.
    pub(crate) fn reached(&self, id: DeploymentId) {
        if self.has_entries.load(Ordering::Relaxed) {
            self.remove(&mut self.entries.lock(), id);
        }
    }

    /// The outages of registered deployments.
    pub(crate) fn list(&self, schema: &Schema) -> Vec<Outage> {
        let entries = self.entries.lock();
        let in_demand = entries.iter().filter(|(_, entry)| entry.is_in_demand());
        let outages = in_demand.filter_map(|(id, entry)| {
            Some(Outage {
                deployment: *id,
                address: without_credentials(&schema.deployment(*id)?.uri),
                reason: entry.reason.clone()?,
                age: now().saturating_duration_since(entry.since),
            })
        });
        outages.collect()
    }

    fn update(&self, id: DeploymentId, since: Instant, change: impl FnOnce(&mut Entry)) -> Demand {
        let mut entries = self.entries.lock();
        self.has_entries.store(true, Ordering::Relaxed);
        let entry = entries.entry(id).or_insert_with(|| {
            let demand = Demand::default();
            tokio::spawn(watch(self.shared.clone(), id, Arc::downgrade(&demand.0)));
            Entry {
                since,
                reason: None,
                probe: Probe::Socket,
                demand,
                in_demand_until: since,
            }
        });
        change(entry);
        entry.demand.clone()
    }

    fn remove(&self, entries: &mut BTreeMap<DeploymentId, Entry>, id: DeploymentId) {
        entries.remove(&id);
        (self.has_entries).store(!entries.is_empty(), Ordering::Relaxed);
    }

    /// The next probe for the entry with `demand`. `None` if that entry is gone.
    fn next_probe(&self, id: DeploymentId, demand: &Weak<()>, schema: &Schema) -> Option<Probe> {
        let mut entries = self.entries.lock();
        let entry = entries.get(&id)?;
        if Arc::as_ptr(&entry.demand.0) != demand.as_ptr() {
            return None;
        }
        if entry.is_in_demand() && schema.deployment(id).is_some() {
            return Some(entry.probe);
        }
        self.remove(&mut entries, id);
        None
    }

    fn probed(&self, id: DeploymentId, probe: Probe, result: Result<(), String>) {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(&id).filter(|entry| entry.probe == probe) else {
            return;
        };
        match (probe, result) {
            (Probe::Socket, Ok(())) => (entry.reason, entry.since) = (None, now()),
            (Probe::Socket, Err(reason)) => entry.reason = Some(reason),
            (Probe::Request, Ok(())) => self.remove(&mut entries, id),
            (Probe::ThroughProxy, Ok(())) => (entry.reason, entry.probe) = (None, Probe::Attempts),
            (Probe::Request | Probe::ThroughProxy, Err(_)) | (Probe::Attempts, _) => {}
        }
    }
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

/// Removes the user, the password and the query.
fn without_credentials(uri: &str) -> String {
    let parsed = uri.parse::<http::Uri>().unwrap_or_default();
    let authority = parsed.authority().map_or("", |it| it.as_str());
    let uri = uri.split(['?', '#']).next().unwrap_or_default();
    match authority.rfind('@') {
        Some(end) => uri.replacen(&authority[..=end], "", 1),
        None => uri.to_owned(),
    }
}
