//! A run: faults, then a time without faults in which the cluster must recover. Start at [`run`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, sleep};
use abide_types::{Epoch, NodeId, PartitionId};

use super::faults::Schedule;
use super::flaws::Flaw;
use super::history::History;
use super::machine::{Cluster, Machine};
use super::metadata::Metadata;
use crate::random::Random;
use crate::world::{Violation, World};

/// The number of replicas and the write quorum. The usual ones are more frequent.
const REPLICATION: [(usize, usize); 10] =
    [(3, 2), (3, 2), (3, 2), (3, 2), (5, 3), (4, 2), (3, 3), (2, 2), (3, 1), (1, 1)];
/// After the faults, every log must be complete within this time.
const RECOVERY_TIME: Duration = Duration::from_secs(60);
/// Then no leader may change for this time.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// Runs a cluster of log servers under random faults.
///
/// # Errors
/// A committed record changed, or the cluster did not recover.
pub async fn run(world: World) -> Result<(), Violation> {
    run_with(world, None).await
}

/// As [`run`], with a deliberate defect.
///
/// # Errors
/// The defect was detected.
pub async fn run_with(world: World, flaw: Option<Flaw>) -> Result<(), Violation> {
    let random = world.random("scenario");
    let nodes: Vec<NodeId> = (1..=[3, 3, 4, 5][random.index(4)]).map(NodeId).collect();
    let logs = (0..random.number(1..4) as u16).map(PartitionId).collect();
    let cluster = Cluster {
        metadata: Metadata::new(&world, flaw),
        history: History::new(&world),
        acknowledgements: Arc::default(),
        logs,
        workload: Arc::default(),
        stores: Arc::new(nodes.iter().map(|node| (*node, Arc::default())).collect()),
        world,
        flaw,
    };
    let (replicas, write_quorum) = REPLICATION[random.index(REPLICATION.len())];
    for log in &cluster.logs {
        let first = random.index(nodes.len());
        let others = nodes.iter().cycle().skip(first);
        let replicas: Vec<NodeId> = others.take(replicas.min(nodes.len())).copied().collect();
        let write_quorum = write_quorum.min(replicas.len());
        cluster.metadata.create(*log, replicas, write_quorum);
    }
    let machines: Vec<Arc<Machine>> = nodes.iter().map(|node| Machine::new(&cluster, *node)).collect();
    for machine in &machines {
        tokio::spawn(machine.clone().run());
    }
    tokio::spawn(control(cluster.clone(), machines.clone(), random));
    Schedule::new(&cluster, &machines).run().await;
    recover(&cluster, &machines).await
}

/// Replaces leaders whose process does not run.
async fn control(cluster: Cluster, machines: Vec<Arc<Machine>>, random: Random) {
    let mut silent: BTreeMap<PartitionId, u32> = BTreeMap::new();
    loop {
        sleep(Duration::from_millis(200)).await;
        let running: Vec<_> = machines.iter().filter_map(|found| found.incarnation()).collect();
        for (log, assignment) in cluster.metadata.assignments() {
            let ticks = silent.entry(log).or_default();
            let has_leader = assignment.leader.is_some_and(|leader| running.contains(&leader));
            *ticks = if has_leader { 0 } else { *ticks + 1 };
            // A process that is frozen for a short time stays the leader.
            if *ticks < 5 && assignment.leader.is_some() {
                continue;
            }
            let replicas: Vec<_> = running.iter().filter(|found| assignment.replicas.contains(&found.node)).collect();
            if let Some(leader) = random.pick(&replicas) {
                *ticks = 0;
                let leader = Some(**leader);
                cluster.metadata.grant(log, |assignment| assignment.leader = leader);
            }
        }
    }
}

/// Checks that every log becomes complete, and that leaders stop moving.
async fn recover(cluster: &Cluster, machines: &[Arc<Machine>]) -> Result<(), Violation> {
    let begun = now();
    let incomplete = || {
        let mut logs = cluster.logs.iter();
        logs.find_map(|log| incomplete(cluster, machines, *log))
    };
    if cluster.workload.is_over() {
        wait_until(begun, incomplete).await?;
        cluster.workload.set_over(false);
    }
    let ends: Vec<_> = cluster.logs.iter().map(|log| cluster.history.end(*log)).collect();
    let accepts = || {
        let mut logs = cluster.logs.iter().zip(&ends);
        logs.find(|(log, end)| cluster.history.end(**log) <= **end)
            .map(|(log, _)| format!("log {log} accepts no records"))
    };
    wait_until(begun, accepts).await?;
    cluster.workload.set_over(true);
    wait_until(begun, incomplete).await?;
    let epochs = || -> Vec<Epoch> {
        let assignments = cluster.metadata.assignments();
        assignments.values().map(|found| found.epoch).collect()
    };
    let before = epochs();
    sleep(QUIET_TIME).await;
    if before == epochs() {
        incomplete().map_or(Ok(()), |problem| Err(Violation(problem)))
    } else {
        Err(Violation(format!("leaders move without a reason: epochs were {before:?}, now {:?}", epochs())))
    }
}

/// Waits until `problem` returns none.
async fn wait_until(begun: Instant, problem: impl Fn() -> Option<String>) -> Result<(), Violation> {
    while let Some(problem) = problem() {
        if now() - begun > RECOVERY_TIME {
            return Err(Violation(format!("{problem} {RECOVERY_TIME:?} after the last fault")));
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// What is missing on a replica of a log.
fn incomplete(cluster: &Cluster, machines: &[Arc<Machine>], log: PartitionId) -> Option<String> {
    let chain = cluster.metadata.chain(log);
    let end = cluster.history.end(log);
    let Some(last) = chain.last() else {
        return Some(format!("log {log} has no segment"));
    };
    let leader = cluster.metadata.assignments()[&log].leader;
    let mut running = machines.iter().filter_map(|found| found.incarnation());
    if !running.any(|found| Some(found) == leader) {
        return Some(format!("the leader of log {log} does not run"));
    }
    for member in last.members() {
        let node = member.node;
        let machine = machines.iter().find(|machine| machine.node == node)?;
        let Some(tail) = machine.tail(log) else {
            return Some(format!("{node} is down"));
        };
        if member.storage != Some(tail.storage) {
            return Some(format!("{node} does not vote for log {log}"));
        }
        let stored = tail.segments.iter().find(|found| found.epoch == last.epoch());
        let stored = stored.map_or(last.base(), |segment| segment.tail);
        if stored < end {
            return Some(format!("{node} has log {log} only up to {stored} of {end}"));
        }
        let applied = machine.applied(log).last.next();
        let is_replica = cluster.metadata.assignments()[&log].replicas.contains(&node);
        if is_replica && applied < end {
            return Some(format!("{node} has applied log {log} only up to {applied} of {end}"));
        }
    }
    None
}
