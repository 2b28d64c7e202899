//! Tells planned moves, which are no problem, from those that are stuck.

use abide_rpc::ReplicaState;
use abide_rpc::proto::cluster::{ClusterStatus, NodeEntry, PartitionEntry, ReplicaStatus};
use abide_types::PartitionId;

use super::links::Missing;
use super::report::{
    Report, Severity, can_hold_replicas, duration, is_reachable, list_partitions, node_name, node_subject, replica,
};
use crate::survival::Survival;

/// How long all copies of a node may be without progress.
const STALLED_MS_MAX: u64 = 60_000;
/// A takeover that takes longer is a problem, also if it is planned.
const HANDOVER_MS_MAX: u64 = 2000;

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    // The controller turns back from a node that is dead.
    for node in cluster.nodes.iter().filter(|node| is_reachable(node)) {
        check_copies(cluster, node, report);
    }
    let Some(moves) = &cluster.moves else {
        return;
    };
    report.add_partitions(
        Severity::Notice,
        "moves-without-room",
        &moves.without_room,
        |partitions| format!("no node has the disk space for a new replica: {partitions}"),
        "free or add disk space, or start another node; the moves then begin by themselves",
    );
    report.add_partitions(
        Severity::Notice,
        "replicas-not-spread",
        &moves.crowded,
        |partitions| format!("the replicas could be spread over zones and regions better: {partitions}"),
        "wait until they have moved; that needs disk space on the other nodes, and a placement that is not frozen",
    );
    let stranded: Vec<u32> =
        moves.stranded.iter().copied().filter(|partition| !moves.without_room.contains(partition)).collect();
    let absent = cluster.nodes.iter().filter(|node| can_hold_replicas(node) && !is_reachable(node));
    let absent = absent.map(node_name).collect::<Vec<_>>().join(", ");
    let (cause, advice) = if absent.is_empty() {
        (
            "frozen, or no other node can take the replica of a draining node".to_owned(),
            "run `abidectl partitions placement show`; unfreeze the partitions, or start more nodes",
        )
    } else {
        (
            format!("frozen, or the replica of a draining node cannot move without {absent}"),
            "start the nodes that do not answer, or remove them if they are lost; \
             `abidectl partitions placement show` lists frozen partitions",
        )
    };
    let missing = Missing::among(cluster, can_hold_replicas);
    let problem = report.add_partitions(
        Severity::Notice,
        "drain-blocked",
        &stranded,
        |partitions| format!("{cause}: {partitions}"),
        &missing.advice(|_| advice.to_owned()),
    );
    missing.note(problem);
}

/// Whether a partition that moves has enough replicas without those that are still copying.
pub(super) fn has_spare_replica(cluster: &ClusterStatus, survival: &Survival, partition: u32) -> bool {
    let judged = survival.partitions.get(&PartitionId(partition as u16));
    let copies = judged.map_or(0, |partition| partition.verdict.copies);
    cluster.partitions.iter().any(|entry| entry.partition == partition && (1..=copies).contains(&entry.next.len()))
}

/// Whether the takeover by `leader` has just begun, while the cluster balances itself and no node has failed.
pub(super) fn is_handover(cluster: &ClusterStatus, entry: &PartitionEntry, leader: &NodeEntry) -> bool {
    let is_balancing = cluster
        .moves
        .as_ref()
        .is_some_and(|moves| moves.replicas_copying + moves.replicas_waiting + moves.leaders_waiting > 0);
    let has_other_table =
        leader.status.as_ref().is_some_and(|status| status.metadata_version != cluster.metadata_version);
    let is_recent = |replica: &ReplicaStatus| match replica.state() {
        ReplicaState::TakingOver => replica.epoch_age_ms.is_some_and(|age| age <= HANDOVER_MS_MAX),
        ReplicaState::Active => replica.epoch != entry.epoch && has_other_table,
        _ => false,
    };
    is_balancing && cluster.nodes.iter().all(is_reachable) && replica(leader, entry.partition).is_some_and(is_recent)
}

/// The copies of a node share its bandwidth, so one that waits for the others is not stuck.
fn check_copies(cluster: &ClusterStatus, node: &NodeEntry, report: &mut Report) {
    let awaited = cluster.partitions.iter().filter(|entry| entry.next.contains(&node.node));
    let copies = awaited.filter_map(|entry| replica(node, entry.partition));
    let copies: Vec<_> = copies.filter(|copy| copy.stalled_ms.is_some()).collect();
    let stalled = copies.iter().filter_map(|copy| copy.stalled_ms).min();
    let Some(stalled) = stalled.filter(|stalled| *stalled > STALLED_MS_MAX) else {
        return;
    };
    let disk = node.status.as_ref().and_then(|status| status.disk.as_ref());
    let mut failures = copies.iter().map(|copy| match copy.state() {
        ReplicaState::Stopped => copy.problem.as_str(),
        _ => copy.restore_failure.as_str(),
    });
    let cause = match failures.find(|failure| !failure.is_empty()) {
        _ if disk.is_some_and(|disk| disk.is_full) => "its disk is full",
        Some(failure) => failure,
        None => "it receives no data",
    };
    let partitions: Vec<_> = copies.iter().map(|copy| copy.partition).collect();
    report
        .add(
            Severity::Warning,
            "moves-stuck",
            vec![node_subject(node.node)],
            format!(
                "the copy of {} to {} has made no progress for {}: {cause}",
                list_partitions(&partitions),
                node_name(node),
                duration(stalled)
            ),
            "check the log and the disk of the node, and its connections to the other replicas; \
             the old replicas stay until the copy is complete",
        )
        .with("cause", cause);
}
