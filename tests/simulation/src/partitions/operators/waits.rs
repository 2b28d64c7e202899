//! Waits for states of a cluster.

use std::time::Duration;

use abide_clock::now;
use abide_metadata::View;

use crate::control::cluster::ControlPlane;
use crate::control::scenario::RECOVERY_MAX;
use crate::partitions::parts::Parts;
use crate::partitions::workload::clients::Traffic;
use crate::world::Violation;

/// A cluster moves replicas one after the other.
pub(crate) const MOVED_MAX: Duration = Duration::from_secs(120);
/// A log server that has not caught up after this time is not faster than the clients.
const CAUGHT_UP_AFTER: Duration = Duration::from_secs(10);
/// Pause before a change of the metadata is repeated.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Waits until any machine can be lost.
pub(crate) fn wait_until_complete(
    cluster: &mut ControlPlane,
    parts: &Parts,
    at_most: Duration,
) -> Result<(), Violation> {
    // The controller continues during each wait, so the conditions must hold together in the end.
    loop {
        cluster.settle(at_most)?;
        wait_for(cluster, "replicas keep moving", MOVED_MAX, moving)?;
        let incomplete = |view: &View| parts.replicas.incomplete(view);
        let mut wait = |at_most| wait_for(cluster, "replicas lack records", at_most, incomplete);
        if !parts.settings().catches_up_slowly() {
            wait(at_most)?;
        } else if wait(CAUGHT_UP_AFTER).is_err() {
            let traffic = parts.clients.set_traffic(Traffic::Paused);
            wait(at_most)?;
            parts.clients.set_traffic(traffic);
        }
        cluster.wait("no voter is spare", at_most, ControlPlane::has_spare_voter)?;
        let view = cluster.newest_view().filter(|_| cluster.is_settled());
        if view.is_some_and(|view| moving(&view).or_else(|| incomplete(&view)).is_none()) {
            return Ok(());
        }
    }
}

/// A partition that does not have its final replicas.
fn moving(view: &View) -> Option<String> {
    let replication = view.cluster.as_ref()?.replication;
    // Every simulated cluster has at least three nodes.
    let wanted = usize::from(replication.effective(3).0);
    let mut entries = view.partition_table.partitions.iter();
    let found = entries.find(|(_, entry)| !entry.next.is_empty() || entry.replicas.len() != wanted);
    found.map(|(partition, entry)| format!("partition {partition} has {entry:?}"))
}

/// Pauses the clients, and waits until their jobs have ended and the partitions have done all work.
pub(crate) fn wait_until_idle(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    parts.clients.set_traffic(Traffic::Paused);
    wait_for(cluster, "jobs did not end", 2 * RECOVERY_MAX, |_| parts.clients.unfinished(now()))?;
    cluster.settle(RECOVERY_MAX)?;
    wait_for(cluster, "work was not done", RECOVERY_MAX, |view| parts.replicas.unfinished(view, false))
}

/// Waits until `problem` finds none in the newest metadata. The violation names the last one.
pub(crate) fn wait_for(
    cluster: &mut ControlPlane,
    what: &str,
    at_most: Duration,
    problem: impl Fn(&View) -> Option<String>,
) -> Result<(), Violation> {
    let problem = |cluster: &ControlPlane| match cluster.newest_view() {
        Some(view) => problem(&view),
        None => Some("no node runs".to_owned()),
    };
    match cluster.wait(what, at_most, |cluster| problem(cluster).is_none()) {
        Ok(_) => Ok(()),
        Err(violation) if cluster.checks().violation().is_some() => Err(violation),
        Err(violation) => {
            let problem = problem(cluster).unwrap_or_default();
            Err(Violation(format!("{violation}\n  {problem}")))
        }
    }
}
