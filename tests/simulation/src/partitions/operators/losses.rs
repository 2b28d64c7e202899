//! Losses that replication does not cover: the last records of the logs, and all partition stores. Start at
//! [`lose_last_records`].

use std::time::Duration;

use abide_clock::now;
use abide_log::LocalLog as _;
use abide_types::{Lsn, PartitionId};

use super::recover_logs::recover;
use super::waits::{MOVED_MAX, wait_for, wait_until_complete, wait_until_idle};
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::scenario::RECOVERY_MAX;
use crate::coverage;
use crate::partitions::node::engine::Engine;
use crate::partitions::parts::Parts;
use crate::partitions::workload::clients::Traffic;
use crate::world::Violation;

/// After this time, a node that has started answers an operator.
const STARTED_AFTER: Duration = Duration::from_secs(1);

/// The state of the node that misses a recovery.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Returning {
    /// The seed decides.
    AnyState,
    /// It has trimmed lost records.
    Trimmed,
}

/// Recovers the logs of three nodes from one that was cut off. The second node has lost its logs and some partition
/// stores, so that the other partitions know messages of lost records. The third one returns later, often with all lost
/// records.
///
/// Returns the number of lost records. Has no effect unless each log tolerates the loss of a node.
///
/// # Errors
/// A rule did not hold, for example because earlier results or later messages were lost.
pub fn lose_last_records(cluster: &mut ControlPlane, parts: &Parts) -> Result<u64, Violation> {
    lose_records(cluster, parts, Returning::AnyState)
}

/// Like [`lose_last_records`], but the third node always returns with a log that is trimmed beyond the recovered one.
/// The cluster must trim without waiting for all replicas.
///
/// # Errors
/// A rule did not hold.
pub fn lose_trimmed_records(cluster: &mut ControlPlane, parts: &Parts) -> Result<u64, Violation> {
    lose_records(cluster, parts, Returning::Trimmed)
}

fn lose_records(cluster: &mut ControlPlane, parts: &Parts, returning: Returning) -> Result<u64, Violation> {
    wait_until_idle(cluster, parts)?;
    wait_until_complete(cluster, parts, RECOVERY_MAX)?;
    wait_for(cluster, "replicas did not catch up", RECOVERY_MAX, |view| parts.replicas.unequal(view))?;
    let view = cluster.newest_view().unwrap_or_default();
    let mut entries = view.partition_table.partitions.values();
    if cluster.count() != 3 || entries.any(|entry| (entry.replicas.len(), entry.write_quorum) != (3, 2)) {
        return Ok(0);
    }
    let first = cluster.random().index(3);
    let [survivor, damaged, absent] = [0, 1, 2].map(|distance| (first + distance) % 3);
    tracing::info!(survivor, damaged, absent, "lose the last records");
    coverage::count_fault();
    let isolated = cluster.node(survivor);
    cluster.set_isolated(survivor, true);
    // Nodes that were frozen before are slow to elect. Until then, the partitions of the survivor write nothing to lose.
    wait_for(cluster, "the survivor still leads", RECOVERY_MAX, |view| {
        let mut entries = view.partition_table.partitions.iter();
        let (partition, _) = entries.find(|(_, entry)| entry.leader.map(|leader| leader.node) == isolated)?;
        Some(format!("partition {partition} has no new leader"))
    })?;
    scatter(cluster, parts)?;
    if cluster.random().chance(0.5) {
        // The survivor also misses the end of a segment.
        for host in [damaged, absent] {
            cluster.kill(host);
            cluster.start(host);
        }
        // Until their replicas run, the two nodes write no segment, and cannot say which records they have.
        let has_replicas = |host: HostId| applied(parts, &parts.engines[host]).iter().all(|last| last.0 > 0);
        cluster.wait("a node did not start", RECOVERY_MAX, |_| has_replicas(damaged) && has_replicas(absent))?;
        scatter(cluster, parts)?;
    }
    if returning == Returning::Trimmed {
        scatter_until_trimmed(cluster, parts, &parts.engines[absent])?;
    }
    let written = applied(parts, &parts.engines[absent]);
    parts.durability.check_all().map_err(Violation)?;
    cluster.cut_power(absent);
    damage(cluster, parts, damaged);
    // Otherwise the snapshots would often replace the lost records.
    parts.durability.repository.set_outage(returning == Returning::Trimmed || cluster.random().chance(0.5));
    cluster.set_isolated(survivor, false);
    let kept = recover_from(cluster, parts, [survivor, damaged])?;
    parts.clients.set_traffic(Traffic::Busy);
    let pause = cluster.random().millis(0..2000);
    cluster.run_for(pause)?;
    if returning == Returning::AnyState && cluster.random().chance(0.3) {
        parts.engines[absent].wipe();
    }
    cluster.start(absent);
    cluster.run_for(STARTED_AFTER)?;
    parts.clients.set_traffic(Traffic::Slow);
    if parts.settings().has_snapshots {
        // The next leaders read the repository when the logs have passed the positions of lost records.
        cluster.cut_all_power();
        cluster.run_for(Duration::from_secs(3))?;
    }
    parts.durability.repository.set_outage(false);
    wait_until_complete(cluster, parts, MOVED_MAX)?;
    Ok(written.iter().zip(kept).map(|(written, kept)| written.0.saturating_sub(kept.0)).sum())
}

/// Lets the partitions exchange messages for some seconds.
fn scatter(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    for _ in 0..cluster.random().number(14..24) {
        let (_, call) = parts.clients.call("Programs/scatter", Duration::ZERO);
        cluster.run_for(Duration::from_millis(150))?;
        call.abort();
    }
    Ok(())
}

/// Continues the messages until the log server of `engine` has trimmed the present records of the first partition.
fn scatter_until_trimmed(cluster: &mut ControlPlane, parts: &Parts, engine: &Engine) -> Result<(), Violation> {
    let last = applied(parts, engine)[0];
    let deadline = now() + RECOVERY_MAX;
    while engine.log_server().is_none_or(|server| server.tail(PartitionId(0)).trimmed <= last) {
        if now() > deadline {
            return Err(Violation(format!("{} has not trimmed record {last}", engine.name())));
        }
        scatter(cluster, parts)?;
    }
    Ok(())
}

/// Restarts a node without its logs, and without every other partition store.
fn damage(cluster: &mut ControlPlane, parts: &Parts, host: HostId) {
    let engine = &parts.engines[host];
    cluster.cut_power(host);
    engine.disk().wipe();
    for partition in parts.settings().partition_ids().step_by(2) {
        engine.remove_store(partition);
    }
    cluster.start(host);
}

/// Recovers all logs, and checks that they keep what the stores of these nodes contain. Returns the last kept records.
fn recover_from(cluster: &mut ControlPlane, parts: &Parts, hosts: [HostId; 2]) -> Result<Vec<Lsn>, Violation> {
    let engines = hosts.map(|host| &parts.engines[host]);
    cluster
        .wait("a node did not start", RECOVERY_MAX, |_| engines.iter().all(|engine| !engine.statuses().is_empty()))?;
    cluster.run_for(STARTED_AFTER)?;
    let mut kept = Vec::new();
    for partition in parts.settings().partition_ids() {
        let recoveries = || engines[0].chain(partition).unwrap_or_default().recoveries().to_vec();
        let before = recoveries().len();
        let ctl = cluster.ctl(hosts[0]);
        let stored = engines[0].on_disk(partition).max(engines[1].on_disk(partition));
        cluster.ask(async move { recover(&ctl, partition).await })?;
        cluster.wait("a log was not recovered", RECOVERY_MAX, |_| before < recoveries().len())?;
        let last = recoveries()[before].at.previous();
        if last < stored {
            return Err(Violation(format!("log {partition} keeps {last} of {stored} stored records")));
        }
        kept.push(last);
    }
    Ok(kept)
}

fn applied(parts: &Parts, engine: &Engine) -> Vec<Lsn> {
    let of = |partition: PartitionId| Some(engine.reader(partition)?.view().ok()?.applied());
    parts.settings().partition_ids().map(|partition| of(partition).unwrap_or_default()).collect()
}

/// Waits until the logs have lost the records that exist now.
///
/// # Errors
/// A rule did not hold, for example because no snapshot was taken.
pub fn wait_until_trimmed(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    wait_until_passed(cluster, parts, "a log was not trimmed", |partition| parts.durability.trimmed(partition))
}

/// Waits until snapshots have the records that exist now, if the partitions take any.
pub(crate) fn wait_for_snapshots(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    if !parts.settings().has_snapshots {
        return Ok(());
    }
    wait_until_passed(cluster, parts, "no snapshot was taken", |partition| parts.durability.in_snapshot(partition))
}

/// Waits until `position` has reached the last record that a replica of each partition has applied now.
fn wait_until_passed(
    cluster: &mut ControlPlane,
    parts: &Parts,
    what: &str,
    position: impl Fn(PartitionId) -> Lsn,
) -> Result<(), Violation> {
    let of_nodes = parts.engines.iter().flat_map(|engine| parts.settings().partition_ids().zip(applied(parts, engine)));
    let applied: Vec<_> = of_nodes.collect();
    wait_for(cluster, what, MOVED_MAX, |_| {
        let (partition, lsn) = applied.iter().find(|(partition, lsn)| position(*partition) < *lsn)?;
        Some(format!("partition {partition} is at {} instead of {lsn}", position(*partition)))
    })
}

/// Deletes the partition stores of all nodes, which must continue from the snapshots and the logs.
///
/// # Errors
/// A rule did not hold.
pub fn lose_all_stores(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    tracing::info!("lose all partition stores");
    coverage::count_fault();
    (0..cluster.count()).for_each(|host| cluster.kill(host));
    parts.durability.remove_stores();
    cluster.start_all();
    wait_until_complete(cluster, parts, RECOVERY_MAX)
}
