//! Faults that do not end by themselves, one at a time. While one lasts, each partition must serve through each ready
//! node, and the nodes must know what is wrong. Start at [`survive`].

use std::collections::BTreeSet;
use std::time::Duration;

use abide_clock::agreement::{self, ClockFault};
use abide_clock::now;
use abide_types::{InvocationId, NodeId, PartitionId, PartitionKey, partition_of};
use futures::FutureExt as _;

use super::operators::waits::{MOVED_MAX, wait_until_complete, wait_until_idle};
use super::parts::Parts;
use super::workload::clients::Traffic;
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::scenario::RECOVERY_MAX;
use crate::coverage;
use crate::world::Violation;

/// The time from a fault until a request that is sent a second earlier is answered, apart from round trips.
const SERVES_WITHIN: Duration = Duration::from_secs(5);
const REQUEST_TIME: Duration = Duration::from_secs(1);
/// The round trips of a request through a follower that waits behind other records.
const REQUEST_ROUND_TRIPS: u32 = 6;
/// The round trips from the last answer of a running leader to the first commit of its successor.
const HANDOVER_ROUND_TRIPS: u32 = 8;
/// After this time, a node that has returned has connected to all others.
const CONNECTED_AFTER: Duration = Duration::from_secs(3);
/// Half of the longest round trip, and the rounding of the time.
const CLOCK_ERROR_MAX: Duration = Duration::from_millis(50);
const HOUR_MS: i64 = 3_600_000;

/// A fault that lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lasting {
    /// Two nodes cannot reach each other, and both reach the others.
    PartialCut,
    /// The same in one direction.
    OneWayCut,
    /// Packets to the port of a node are dropped. It can connect to others.
    Firewall,
    /// A node reaches no other.
    Isolation,
    /// Of five voters, one is dead, and the leader of the metadata plane reaches only one.
    LeaderInMinority,
    /// Round trips take up to 300 ms, and a node is killed.
    LongRoundTrips,
    /// The clock of a node is hours or a year ahead or behind, also while it restarts.
    WrongClock,
    /// Each write of a log server takes seconds.
    SlowDisk,
    /// A log server has no space left.
    FullDisk,
    /// A node starts from an older copy of its disks.
    OldDisks,
}

impl Lasting {
    /// All faults.
    pub const ALL: [Self; 10] = [
        Self::PartialCut,
        Self::OneWayCut,
        Self::Firewall,
        Self::Isolation,
        Self::LeaderInMinority,
        Self::LongRoundTrips,
        Self::WrongClock,
        Self::SlowDisk,
        Self::FullDisk,
        Self::OldDisks,
    ];
}

/// What the nodes must say while a fault lasts.
#[derive(Default)]
struct Expected {
    /// They may be unready. All others must be ready.
    affected: Vec<HostId>,
    unready: Option<HostId>,
    broken: BTreeSet<(HostId, HostId)>,
    wrong_clock: Option<HostId>,
    round_trip: Duration,
}

/// Causes a fault, checks the cluster while it lasts, and repairs it. Has no effect if a log cannot tolerate it.
///
/// # Errors
/// A rule did not hold.
pub fn survive(cluster: &mut ControlPlane, parts: &Parts, fault: Lasting) -> Result<(), Violation> {
    wait_until_complete(cluster, parts, RECOVERY_MAX)?;
    cluster.run_for(CONNECTED_AFTER)?;
    wait_until_complete(cluster, parts, RECOVERY_MAX)?;
    let leader = cluster.metadata_leader().unwrap_or(0);
    let host = if fault == Lasting::LeaderInMinority || cluster.random().chance(0.3) {
        leader
    } else {
        cluster.random().index(cluster.count())
    };
    if !tolerates(cluster, parts, fault, host) {
        return Ok(());
    }
    tracing::info!(?fault, host, leader, "a lasting fault begins");
    coverage::count_fault();
    let traffic = parts.clients.set_traffic(Traffic::Slow);
    if parts.settings().has_short_queues() {
        wait_until_idle(cluster, parts)?;
    }
    let expected = cause(cluster, parts, fault, host)?;
    let failed = |violation| Violation(format!("{fault:?} of host {host}: {violation}"));
    cluster.run_for(SERVES_WITHIN - REQUEST_TIME)?;
    check_service(cluster, parts, &expected).map_err(failed)?;
    cluster.run_for(Duration::from_secs(2))?;
    check_service(cluster, parts, &expected).map_err(failed)?;
    check_status(cluster, &expected).map_err(failed)?;
    repair(cluster, parts, host);
    wait_until_complete(cluster, parts, MOVED_MAX)?;
    cluster.run_for(CONNECTED_AFTER)?;
    parts.clients.set_traffic(traffic);
    check_status(cluster, &Expected::default()).map_err(failed)
}

/// Whether each log keeps a write quorum without the nodes that the fault takes away.
fn tolerates(cluster: &ControlPlane, parts: &Parts, fault: Lasting, host: HostId) -> bool {
    let lost = match fault {
        Lasting::LeaderInMinority if cluster.voters() < 5 => return false,
        Lasting::LeaderInMinority => vec![host, (host + 1) % cluster.count()],
        // Otherwise a rebuilt store counts as a defect.
        Lasting::OldDisks if !parts.settings().has_operators => return false,
        _ => vec![host],
    };
    let lost: Vec<NodeId> = lost.iter().filter_map(|host| cluster.node(*host)).collect();
    cluster.newest_view().is_some_and(|view| {
        view.partition_table.partitions.values().all(|entry| {
            let all = entry.replicas.len();
            let quorum = usize::from(entry.write_quorum);
            let left = entry.replicas.iter().filter(|node| !lost.contains(node));
            // A takeover also needs a fence quorum.
            quorum < all && quorum > 1 && quorum.max(all - quorum + 1) <= left.count()
        })
    })
}

fn cause(cluster: &mut ControlPlane, parts: &Parts, fault: Lasting, host: HostId) -> Result<Expected, Violation> {
    let nodes = cluster.count();
    let others: Vec<HostId> = (1..nodes).map(|step| (host + step) % nodes).collect();
    let other = others[cluster.random().index(others.len())];
    let links = |others: &[HostId]| others.iter().map(|other| (host.min(*other), host.max(*other))).collect();
    let mut expected = Expected::default();
    match fault {
        Lasting::PartialCut | Lasting::OneWayCut => {
            cluster.set_cut(host, other, true);
            cluster.set_cut(other, host, fault == Lasting::PartialCut);
            expected.affected = vec![host, other];
            expected.broken = links(&[other]);
        }
        Lasting::Firewall => {
            cluster.set_firewall(host, true);
            expected.affected = vec![host];
            expected.broken = links(&others);
        }
        Lasting::Isolation => {
            cut(cluster, host, &others);
            expected.affected = vec![host];
            expected.unready = Some(host);
        }
        Lasting::LeaderInMinority => {
            cluster.kill(others[0]);
            cut(cluster, host, &others[2..]);
            expected.affected = vec![host, others[0]];
            expected.broken = links(&others[2..]);
        }
        Lasting::LongRoundTrips => {
            expected.round_trip = Duration::from_millis(cluster.random().one_of([120, 300]));
            cluster.set_latency(expected.round_trip / 2);
            cluster.run_for(Duration::from_secs(3))?;
            check_service(cluster, parts, &expected)?;
            cluster.kill(host);
            expected.affected = vec![host];
        }
        Lasting::WrongClock => {
            let hours = cluster.random().one_of([1, -1, 365 * 24, -365 * 24]);
            parts.ledger.tolerate(CLOCK_ERROR_MAX);
            cluster.set_skew(host, hours * HOUR_MS);
            if cluster.random().chance(0.5) {
                cluster.kill(host);
                cluster.start(host);
            }
            expected.wrong_clock = Some(host);
        }
        Lasting::SlowDisk => {
            parts.engines[host].disk().set_faults(|faults| faults.slow = Duration::from_secs(3));
        }
        Lasting::FullDisk => parts.engines[host].disk().set_faults(|faults| faults.is_full = true),
        Lasting::OldDisks => {
            restore_old_disks(cluster, parts, host)?;
            expected.affected = vec![host];
        }
    }
    Ok(expected)
}

fn cut(cluster: &mut ControlPlane, host: HostId, others: &[HostId]) {
    for other in others {
        cluster.set_cut(host, *other, true);
        cluster.set_cut(*other, host, true);
    }
}

/// Copies the disks of a node while it runs, and starts it from the copy some time later.
fn restore_old_disks(cluster: &mut ControlPlane, parts: &Parts, host: HostId) -> Result<(), Violation> {
    let engine = &parts.engines[host];
    let metadata = cluster.copy_disk(host);
    let log = engine.disk().copy();
    let traffic = parts.clients.set_traffic(Traffic::Busy);
    if cluster.random().chance(0.5) {
        cluster.kill(host);
        cluster.start(host);
    }
    cluster.run_for(Duration::from_secs(4))?;
    wait_until_idle(cluster, parts)?;
    parts.clients.set_traffic(traffic);
    // No record may exist on only one other disk when that is needed for a takeover.
    wait_until_complete(cluster, parts, RECOVERY_MAX)?;
    cluster.cut_power(host);
    cluster.restore_disk(host, metadata);
    engine.remove_stores();
    engine.disk().restore(log);
    cluster.start(host);
    Ok(())
}

fn repair(cluster: &mut ControlPlane, parts: &Parts, host: HostId) {
    cluster.set_isolated(host, false);
    cluster.set_firewall(host, false);
    cluster.set_latency(parts.settings().latency);
    cluster.set_skew(host, 0);
    parts.engines[host].disk().set_faults(|faults| *faults = Default::default());
    cluster.start_all();
}

/// Asks each partition through each node for an invocation that does not exist. A leader commits a record before it
/// answers.
fn check_service(cluster: &mut ControlPlane, parts: &Parts, expected: &Expected) -> Result<(), Violation> {
    let count = cluster.partitions();
    let mut requests = Vec::new();
    for (host, engine) in parts.engines.iter().enumerate() {
        for partition in (0..count).map(PartitionId) {
            let id = unknown_invocation(partition, count);
            let request =
                engine.router().and_then(|client| cluster.spawn(host, async move { client.output(id).await.is_ok() }));
            requests.extend(request.map(|request| (host, partition, request)));
        }
    }
    let round_trip = expected.round_trip.max(parts.settings().latency * 2);
    let deadline = now() + REQUEST_TIME + round_trip * REQUEST_ROUND_TRIPS;
    let leaders = cluster.leaders();
    while now() < deadline && !requests.iter().all(|(_, _, request)| request.is_finished()) {
        cluster.run_for(Duration::from_millis(50))?;
    }
    // The controller can move a running leader for balance at any time. Only its requests get more time.
    let current = cluster.leaders();
    let has_moved = |id| leaders.get(&id).is_some_and(|host| current.get(&id) != Some(host));
    let extended = deadline + expected.round_trip * HANDOVER_ROUND_TRIPS;
    requests.sort_by_key(|(_, partition, _)| has_moved(*partition));
    for (host, partition, request) in requests {
        while has_moved(partition) && now() < extended && !request.is_finished() {
            cluster.run_for(Duration::from_millis(50))?;
        }
        let abort = request.abort_handle();
        let has_served = matches!(request.now_or_never(), Some(Ok(true)));
        abort.abort();
        if !has_served && (cluster.is_ready(host) || !expected.affected.contains(&host)) {
            let state = cluster.describe();
            return Err(Violation(format!("partition {partition} does not serve through host {host}: {state}")));
        }
    }
    Ok(())
}

/// The ID of an invocation that does not exist, in one of `count` partitions.
pub(super) fn unknown_invocation(partition: PartitionId, count: u16) -> InvocationId {
    let mut keys = (0..64).map(|step| PartitionKey(step << 58));
    let key = keys.rfind(|key| partition_of(*key, count) == partition);
    InvocationId::new(key.expect("there are few partitions"), [7; 16])
}

fn check_status(cluster: &mut ControlPlane, expected: &Expected) -> Result<(), Violation> {
    let host_of = |node| (0..cluster.count()).find(|host| cluster.node(*host) == Some(node));
    for host in (0..cluster.count()).filter(|host| !expected.affected.contains(host)) {
        let known = cluster.connectivity(host).unwrap_or_default();
        let broken = known.broken.iter().filter_map(|(one, other)| host_of(*one).zip(host_of(*other)));
        let broken: BTreeSet<_> = broken.map(|(one, other)| (one.min(other), one.max(other))).collect();
        if !cluster.is_ready(host) || broken != expected.broken {
            return Err(Violation(format!("host {host} reports {known:?}")));
        }
    }
    if let Some(host) = expected.unready.filter(|host| cluster.is_ready(*host)) {
        return Err(Violation(format!("host {host} is ready")));
    }
    let faults = (0..cluster.count()).map(|host| cluster.spawn(host, async { agreement::fault() }));
    let faults: Vec<_> = faults.collect();
    cluster.run_for(Duration::from_millis(2))?;
    for (host, fault) in faults.into_iter().enumerate() {
        let fault = fault.and_then(|fault| fault.now_or_never()?.ok()?);
        let is_wrong = matches!(fault, Some(ClockFault::Wrong { .. }));
        let leads = cluster.leaders().values().any(|leader| *leader == host);
        if is_wrong != (expected.wrong_clock == Some(host)) || is_wrong && leads {
            return Err(Violation(format!("host {host} reports {fault:?}, leads: {leads}")));
        }
    }
    Ok(())
}
