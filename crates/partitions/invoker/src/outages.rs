//! Tracks the deployments that this node cannot reach while invocations wait for them. Start at [`Outages::failed`].
//!
//! Attempts report whether they have reached their deployment. The next attempt can be a minute away, so a task in
//! [`crate::probes`] also probes each unreachable deployment. The probes end when the deployment answers, is removed,
//! or no longer has an [`OutageWaiter`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_schema::Schema;
use abide_types::DeploymentId;
use http::StatusCode;
use parking_lot::Mutex;

use crate::api::OutageWaiter;
use crate::connection::error::ExchangeError;
use crate::lambda::LambdaError;

/// How long a request may be unanswered before its address is probed. A firewall can drop the packets of an open
/// connection.
pub(crate) const SUSPECT_AFTER: Duration = Duration::from_secs(2);
/// After a failed attempt, an outage is kept for this time even without a waiter. The invocation may not be retried,
/// and would then leave no waiter behind.
const NEEDED_AFTER_FAILURE: Duration = Duration::from_secs(5);

/// A deployment that this node cannot reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    /// The deployment.
    pub deployment: DeploymentId,
    /// The address of the deployment, without credentials.
    pub address: String,
    /// The last error.
    pub reason: String,
    /// How long the deployment has been unreachable.
    pub age: Duration,
}

/// Why an attempt has not reached its deployment.
pub(crate) struct Cause {
    pub(crate) reason: String,
    since: Instant,
    probe: Probe,
}

impl Cause {
    /// The cause for an attempt that got no connection to the deployment.
    pub(crate) fn connection(reason: String, since: Instant) -> Self {
        Self { reason, since, probe: Probe::Request }
    }

    /// The cause for a status with which a proxy has answered instead of the endpoint.
    pub(crate) fn status(status: StatusCode) -> Self {
        Self {
            reason: format!("the endpoint answered {status}"),
            since: now(),
            probe: match status {
                // A slow handler also causes a gateway timeout, so a successful probe is enough to end this outage.
                StatusCode::GATEWAY_TIMEOUT => Probe::Request,
                _ => Probe::ThroughProxy,
            },
        }
    }

    /// The cause for an error before the response. `None` if the deployment was reached.
    pub(crate) fn of_error(error: &ExchangeError, since: Instant) -> Option<Self> {
        match error {
            ExchangeError::Stale(_) | ExchangeError::Function(LambdaError::Function(_) | LambdaError::Response(_)) => {
                None
            }
            _ => Some(Self::connection(error.to_string(), since)),
        }
    }
}

/// How to find out whether a deployment is reachable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Probe {
    /// Open a socket, which also works if the endpoint is busy. Used when requests are unanswered, but none has failed.
    Socket,
    /// Send a request. If it succeeds, the outage has ended.
    Request,
    /// Send a request after a proxy has answered 502 or 503. A success proves little, because the proxy may answer the
    /// probe and still reject invocations.
    ThroughProxy,
    /// Send no probes. A `ThroughProxy` probe has succeeded, so only attempts can tell whether the outage continues.
    Attempts,
}

struct Entry {
    since: Instant,
    /// The last error. `None` while the deployment seems to be reachable.
    reason: Option<String>,
    probe: Probe,
    outage_waiter: OutageWaiter,
    needed_until: Instant,
}

impl Entry {
    fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.outage_waiter.0) > 1 || now() < self.needed_until
    }
}

/// Starts the task that probes a deployment. The weak reference to the [`OutageWaiter`] identifies the entry, so that
/// the task can tell it from a later outage of the same deployment.
type StartProbes = Box<dyn Fn(DeploymentId, Weak<()>) + Send + Sync>;

/// The deployments that are or may be unreachable.
pub(crate) struct Outages {
    start_probes: StartProbes,
    entries: Mutex<BTreeMap<DeploymentId, Entry>>,
    /// Whether `entries` has any, so that successful attempts usually need not take the lock.
    has_entries: AtomicBool,
}

impl Outages {
    pub(crate) fn new(start_probes: StartProbes) -> Self {
        Self { start_probes, entries: Mutex::default(), has_entries: AtomicBool::new(false) }
    }

    /// Notes that an attempt has not reached a deployment. The outage is tracked while the returned waiter exists.
    pub(crate) fn failed(&self, id: DeploymentId, cause: Cause) -> OutageWaiter {
        self.update(id, cause.since, |entry| {
            entry.needed_until = now() + NEEDED_AFTER_FAILURE;
            if (entry.probe, cause.probe) != (Probe::Attempts, Probe::ThroughProxy) {
                entry.probe = cause.probe;
                if entry.reason.is_none() {
                    entry.since = cause.since;
                }
            }
            entry.reason = Some(cause.reason);
        })
    }

    /// Notes that a request has been unanswered `since` then, and has the deployment probed. An outage is reported only
    /// if a probe or an attempt fails.
    pub(crate) fn suspect(&self, id: DeploymentId, since: Instant) -> OutageWaiter {
        self.update(id, since, |_| {})
    }

    /// Notes that a deployment has answered, which ends its outage.
    pub(crate) fn reached(&self, id: DeploymentId) {
        if self.has_entries.load(Ordering::Relaxed) {
            self.remove(&mut self.entries.lock(), id);
        }
    }

    /// The outages that invocations wait for. Deployments that are no longer in `schema` are left out.
    pub(crate) fn list(&self, schema: &Schema) -> Vec<Outage> {
        let entries = self.entries.lock();
        let in_demand = entries.iter().filter(|(_, entry)| entry.has_waiters());
        let outages = in_demand.filter_map(|(id, entry)| {
            Some(Outage {
                deployment: *id,
                address: abide_types::credentials::masked_address(&schema.deployment(*id)?.uri),
                reason: entry.reason.clone()?,
                age: now().saturating_duration_since(entry.since),
            })
        });
        outages.collect()
    }

    fn update(&self, id: DeploymentId, since: Instant, change: impl FnOnce(&mut Entry)) -> OutageWaiter {
        let mut entries = self.entries.lock();
        self.has_entries.store(true, Ordering::Relaxed);
        let entry = entries.entry(id).or_insert_with(|| {
            let outage_waiter = OutageWaiter::default();
            (self.start_probes)(id, Arc::downgrade(&outage_waiter.0));
            Entry { since, reason: None, probe: Probe::Socket, outage_waiter, needed_until: since }
        });
        change(entry);
        entry.outage_waiter.clone()
    }

    fn remove(&self, entries: &mut BTreeMap<DeploymentId, Entry>, id: DeploymentId) {
        entries.remove(&id);
        self.has_entries.store(!entries.is_empty(), Ordering::Relaxed);
    }

    /// The kind of the next probe for the entry that `outage_waiter` identifies. `None` if that entry is gone, so that
    /// its task must end. Removes the entry if nothing waits for it, or if its deployment was removed.
    pub(crate) fn next_probe(&self, id: DeploymentId, outage_waiter: &Weak<()>, schema: &Schema) -> Option<Probe> {
        let mut entries = self.entries.lock();
        let entry = entries.get(&id)?;
        if Arc::as_ptr(&entry.outage_waiter.0) != outage_waiter.as_ptr() {
            return None;
        }
        if entry.has_waiters() && schema.deployment(id).is_some() {
            return Some(entry.probe);
        }
        self.remove(&mut entries, id);
        None
    }

    pub(crate) fn probed(&self, id: DeploymentId, probe: Probe, result: Result<(), String>) {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(&id).filter(|entry| entry.probe == probe) else {
            return;
        };
        match (probe, result) {
            (Probe::Socket, Ok(())) => {
                entry.reason = None;
                entry.since = now();
            }
            (Probe::Socket, Err(reason)) => entry.reason = Some(reason),
            (Probe::Request, Ok(())) => self.remove(&mut entries, id),
            (Probe::ThroughProxy, Ok(())) => {
                entry.reason = None;
                entry.probe = Probe::Attempts;
            }
            (Probe::Request | Probe::ThroughProxy, Err(_)) | (Probe::Attempts, _) => {}
        }
    }
}
