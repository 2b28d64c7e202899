//! Checks the state of each node's replicas.

use std::collections::BTreeSet;

use abide_input::text::shell_word;
use abide_rpc::ReplicaState;
use abide_rpc::proto::cluster::{ClusterStatus, NodeEntry, RefusedDeletion, ReplicaStatus, UnreadableMessage};

use super::moves::has_spare_replica;
use super::report::{Report, Severity, is_reachable, list_partitions, node_name, node_subject, replica, subjects};
use crate::survival::Survival;

pub(super) fn check(cluster: &ClusterStatus, survival: &Survival, report: &mut Report) {
    for node in cluster.nodes.iter().filter(|node| is_reachable(node)) {
        let replicas = node.status.iter().flat_map(|status| &status.replicas);
        let mut behind = Vec::new();
        let mut rebuilding = Vec::new();
        let mut failing = Vec::new();
        for replica in replicas {
            match replica.state() {
                ReplicaState::Stopped if has_failing_disk(replica) => report_stop(node, replica, report),
                _ if !replica.damage.is_empty() => report_damage(cluster, node, replica, report),
                ReplicaState::Stopped => report_stop(node, replica, report),
                ReplicaState::Rebuilding if !replica.restore_failure.is_empty() => failing.push(replica),
                ReplicaState::Rebuilding | ReplicaState::CatchingUp
                    if has_spare_replica(cluster, survival, replica.partition) => {}
                ReplicaState::Rebuilding => rebuilding.push(replica.partition),
                ReplicaState::CatchingUp => behind.push(replica.partition),
                _ => {}
            }
        }
        report_failed_restores(cluster, node, &failing, report);
        report_unreadable_messages(node, report);
        report_refused_deletions(node, report);
        if !rebuilding.is_empty() {
            report.add(
                Severity::Warning,
                "replicas-rebuilding",
                vec![node_subject(node.node)],
                format!(
                    "{} is copying {} from a snapshot, a backup or other replicas",
                    node_name(node),
                    list_partitions(&rebuilding)
                ),
                "wait; if the problem persists, check the node's log",
            );
        }
        if !behind.is_empty() {
            report.add(
                Severity::Warning,
                "replicas-behind",
                vec![node_subject(node.node)],
                format!("{} is catching up on {}", node_name(node), list_partitions(&behind)),
                "wait; if the lag in `abidectl partitions list --replicas` does not shrink, \
                 check the disk and the CPU of the node",
            );
        }
    }
}

/// A damaged store is repaired from any intact replica. Without one, it is the last copy and needs an operator.
fn report_damage(cluster: &ClusterStatus, node: &NodeEntry, damaged: &ReplicaStatus, report: &mut Report) {
    let partition = damaged.partition;
    let cause = &damaged.damage;
    let is_intact = |replica: &ReplicaStatus| replica.damage.is_empty() && replica.state().has_usable_store();
    let mut reachable = cluster.nodes.iter().filter(|node| is_reachable(node));
    let has_source = reachable.any(|node| replica(node, partition).is_some_and(is_intact));
    let (severity, code, advice) = if has_source {
        (
            Severity::Warning,
            "store-damaged",
            "wait: the node copies the partition from another replica; check its disk".to_owned(),
        )
    } else {
        (
            Severity::Critical,
            "last-store-damaged",
            format!(
                "start the other replicas if there are any, and check the disk. Unless a snapshot repairs the store \
                 within a minute, run `abidectl storage salvage {partition}`, which lists what is lost and asks \
                 before it changes anything"
            ),
        )
    };
    let message = format!("the store of partition {partition} on {} is damaged: {cause}", node_name(node));
    let subjects = vec![node_subject(node.node), format!("partition {partition}")];
    report.add(severity, code, subjects, message, advice).partitions(&[partition]).with("cause", cause);
}

fn report_stop(node: &NodeEntry, replica: &ReplicaStatus, report: &mut Report) {
    let partition = replica.partition;
    let cause = &replica.problem;
    // A store that was lost is not a bug, and its error names the command.
    let advice = if cause.contains("`abidectl recover`") {
        "put the folder `partitions` of the node back if it still exists; otherwise run `abidectl recover`"
    } else if has_failing_disk(replica) {
        "check the disk of the node, and replace it if it fails; the replica tries again when the node restarts"
    } else {
        "report this as a bug and keep the node's data directory and log; other replicas, if there are any, \
         continue to serve the partition"
    };
    report
        .add(
            Severity::Critical,
            "replica-stopped",
            vec![node_subject(node.node), format!("partition {partition}")],
            format!("partition {partition} stopped on {}: {cause}", node_name(node)),
            advice,
        )
        .partitions(&[partition])
        .with("cause", cause);
}

/// Whether the replica no longer copies its store, because each copy was damaged. Only the text of its error tells.
fn has_failing_disk(replica: &ReplicaStatus) -> bool {
    replica.problem.ends_with("check the disk")
}

fn report_unreadable_messages(node: &NodeEntry, report: &mut Report) {
    let replicas = node.status.iter().flat_map(|status| &status.replicas);
    let messages: Vec<_> = replicas.flat_map(|replica| &replica.unreadable_messages).collect();
    let Some(UnreadableMessage { from, to, cause }) = messages.first() else {
        return;
    };
    // A leader at either end can be at fault.
    let partitions: BTreeSet<u32> = messages.iter().flat_map(|message| [message.from, message.to]).collect();
    let partitions = Vec::from_iter(partitions);
    let mut message = format!(
        "{} cannot read a message from partition {from} to partition {to}, so later ones wait behind it: {cause}",
        node_name(node)
    );
    if messages.len() > 1 {
        message += &format!(" (and {} more between {})", messages.len() - 1, list_partitions(&partitions));
    }
    let numbers: Vec<_> = partitions.iter().map(u32::to_string).collect();
    let advice = format!(
        "upgrade all nodes to the newest version in `abidectl nodes list`, or let such a node lead with \
         `abidectl partitions move {} --to NODE`; the messages are then delivered. If they still wait, report this as \
         a bug and keep the data directories",
        numbers.join(",")
    );
    let mut affected = vec![node_subject(node.node)];
    affected.extend(subjects(&partitions));
    report
        .add(Severity::Critical, "messages-unreadable", affected, message, advice)
        .partitions(&partitions)
        .with("cause", cause);
}

fn report_refused_deletions(node: &NodeEntry, report: &mut Report) {
    for RefusedDeletion { partition, cause } in node.status.iter().flat_map(|status| &status.refused_deletions) {
        report
            .add(
                Severity::Warning,
                "deletion-refused",
                vec![node_subject(node.node), format!("partition {partition}")],
                format!("{} keeps data of partition {partition} that it was about to delete: {cause}", node_name(node)),
                "report this as a bug with the node's log; nothing is lost, but watch the free space of the disks",
            )
            .partitions(&[*partition])
            .with("cause", cause);
    }
}

fn report_failed_restores(cluster: &ClusterStatus, node: &NodeEntry, failing: &[&ReplicaStatus], report: &mut Report) {
    let Some(first) = failing.first() else {
        return;
    };
    let partitions: Vec<_> = failing.iter().map(|replica| replica.partition).collect();
    let message =
        format!("{} cannot restore {}: {}", node_name(node), list_partitions(&partitions), first.restore_failure);
    let mut advice =
        "start the other replicas, or make an intact copy of the file readable for the node; it tries again".to_owned();
    if let Some(restored) = &cluster.restored {
        advice += &format!(
            ". If the cluster has not served yet, `abidectl backup verify {} --at {}` names an intact backup; \
             restore that to empty data directories",
            restored.backup,
            shell_word(&restored.url)
        );
    }
    report
        .add(Severity::Critical, "restore-failed", vec![node_subject(node.node)], message, advice)
        .with("cause", &first.restore_failure);
}
