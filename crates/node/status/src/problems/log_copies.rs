//! Checks that log servers have the records that leaders send them, and can still read them.
//!
//! The replicas of a partition can apply the log from any copy. They can therefore be up to date although a copy lacks
//! records.

use std::collections::{BTreeMap, BTreeSet};

use abide_rpc::ReplicaState;
use abide_rpc::proto::cluster::{ClusterStatus, LogStatus, NodeEntry};

use super::report::{
    Report, Severity, duration, is_reachable, list_partitions, name_of, node_name, node_subject, subjects,
};

/// How long a copy may lack a committed record. A node needs some time to catch up after a restart.
const BEHIND_MS_MAX: u64 = 5000;

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    let mut behind: BTreeMap<u32, (Vec<u32>, u64)> = BTreeMap::new();
    let statuses = cluster.nodes.iter().filter(|node| is_reachable(node));
    let statuses = statuses.filter_map(|node| node.status.as_ref());
    for leader in statuses.flat_map(|status| &status.replicas) {
        for copy in &leader.log_copies {
            if copy.behind_ms > BEHIND_MS_MAX {
                let (partitions, longest) = behind.entry(copy.node).or_default();
                partitions.push(leader.partition);
                *longest = copy.behind_ms.max(*longest);
            }
        }
    }
    // Copies on dead nodes are covered by the problem of the node.
    for node in cluster.nodes.iter().filter(|node| is_reachable(node)) {
        check_damage(node, report);
        let lost = node.status.as_ref().map_or(&[][..], |status| &status.lost_logs);
        let lacks = match behind.remove(&node.node) {
            _ if !lost.is_empty() => {
                format!("has a new disk and still copies {}", list_partitions(lost))
            }
            Some((mut partitions, longest)) => {
                partitions.sort_unstable();
                partitions.dedup();
                let partitions = list_partitions(&partitions);
                let longest = duration(longest);
                format!("has lacked committed records of {partitions} for {longest}")
            }
            None => continue,
        };
        report.add(
            Severity::Warning,
            "log-copies-behind",
            vec![node_subject(node.node)],
            format!("the log server of {} {lacks}", node_name(node)),
            "check the disk and the log of the node, and its connections to the leaders; until it has caught up, \
             these partitions have less redundancy",
        );
    }
}

/// Reports the records that a log server cannot read, or else those that it has restored recently.
fn check_damage(node: &NodeEntry, report: &mut Report) {
    let logs = node.status.as_ref().map_or(&[][..], |status| &status.logs);
    let affected = |count: fn(&LogStatus) -> u64| {
        let logs = logs.iter().filter(|log| count(log) > 0);
        let partitions: Vec<u32> = logs.clone().map(|log| log.partition).collect();
        (!partitions.is_empty()).then(|| (logs.map(count).sum::<u64>(), partitions))
    };
    let found = affected(|log| log.damaged_records);
    let is_damaged = found.is_some();
    let Some((count, partitions)) = found.or_else(|| affected(|log| log.restored_records)) else {
        return;
    };
    let name = node_name(node);
    let plural = if count == 1 { "" } else { "s" };
    let records = format!("{count} damaged record{plural} of {}", list_partitions(&partitions));
    let (severity, code, message, advice) = if is_damaged {
        (
            Severity::Warning,
            "log-copies-damaged",
            format!("the log server of {name} has {records}"),
            "check the disk of the node, and keep its files; \
             the node restores the records as soon as it reaches an intact copy. Without one, create a backup",
        )
    } else {
        (
            Severity::Notice,
            "log-copies-restored",
            format!("the log server of {name} has restored {records}"),
            "check the disk of the node, and replace it if this happens again",
        )
    };
    let subjects = vec![node_subject(node.node)];
    report.add(severity, code, subjects, message, advice).partitions(&partitions).with("records", &count.to_string());
}

/// Reports leaders that reach a quorum and still cannot commit.
pub(super) fn check_commits(cluster: &ClusterStatus, report: &mut Report) {
    let statuses = cluster.nodes.iter().filter(|node| is_reachable(node));
    let replicas = statuses.flat_map(|node| node.status.iter().flat_map(|status| &status.replicas));
    let stalled =
        replicas.filter(|replica| replica.state() == ReplicaState::Active && replica.uncommitted_ms > BEHIND_MS_MAX);
    let mut partitions = BTreeSet::new();
    let mut slow = BTreeSet::new();
    for leader in stalled {
        partitions.insert(leader.partition);
        let lacking = leader.log_copies.iter().filter(|copy| copy.end < leader.tail);
        slow.extend(lacking.map(|copy| name_of(cluster, copy.node)));
    }
    if partitions.is_empty() {
        return;
    }
    let partitions = Vec::from_iter(partitions);
    let slow = Vec::from_iter(slow).join(", ");
    let listed = list_partitions(&partitions);
    report
        .add(
            Severity::Critical,
            "partitions-not-committing",
            subjects(&partitions),
            format!("the log servers of {slow} do not store records, requests wait: {listed}"),
            "check the disks of these nodes, and their connections to the leaders",
        )
        .partitions(&partitions)
        .with("nodes", &slow);
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::cluster::NodeStatus;

    use super::*;

    /// The problems of a node whose logs have these numbers of damaged and of restored records.
    fn problems(logs: &[(u64, u64)]) -> Vec<String> {
        let log = |(partition, (damaged, restored)): (u32, &(u64, u64))| LogStatus {
            partition,
            damaged_records: *damaged,
            restored_records: *restored,
            ..LogStatus::default()
        };
        let node = NodeEntry {
            node: 2,
            name: "node2".to_owned(),
            status: Some(NodeStatus { logs: (0..).zip(logs).map(log).collect(), ..NodeStatus::default() }),
            ..NodeEntry::default()
        };
        let cluster = ClusterStatus { nodes: vec![node], ..ClusterStatus::default() };
        let mut report = Report::default();
        check(&cluster, &mut report);
        let problems = report.into_problems().into_iter();
        problems.map(|problem| format!("{} {}: {}", problem.severity, problem.code, problem.message)).collect()
    }

    #[test]
    fn damage_is_a_warning_until_it_is_restored_and_then_a_notice() {
        assert_eq!(problems(&[(0, 0)]), [""; 0]);
        assert_eq!(
            problems(&[(3, 0), (0, 9), (4, 1)]),
            ["warning log-copies-damaged: the log server of N2 (node2) has 7 damaged records of partitions 0, 2"]
        );
        assert_eq!(
            problems(&[(0, 0), (0, 1)]),
            ["notice log-copies-restored: the log server of N2 (node2) has restored 1 damaged record of partition 1"]
        );
    }
}
