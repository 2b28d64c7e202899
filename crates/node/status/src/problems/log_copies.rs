//! Checks that log servers have the records that leaders send them.
//!
//! The replicas of a partition can apply the log from any copy. They can therefore be up to date although a copy lacks
//! records.

use std::collections::{BTreeMap, BTreeSet};

use abide_rpc::proto::cluster::ClusterStatus;

use super::report::{
    Report, Severity, duration, is_reachable, list_partitions, name_of, node_name, node_subject,
    subjects,
};

/// How long a copy may lack a committed record. A node needs some time to catch up after a restart.
const BEHIND_MS_MAX: u64 = 5000;

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    let mut behind: BTreeMap<u32, (Vec<u32>, u64)> = BTreeMap::new();
    let statuses = cluster.nodes.iter().filter(|node| is_reachable(node));
    let statuses = statuses.filter_map(|node| node.status.as_ref());
    for leader in statuses.flat_map(|status| &status.replicas) {
        for copy in &leader.log_copies {
            if BEHIND_MS_MAX < copy.behind_ms {
                let (partitions, longest) = behind.entry(copy.node).or_default();
                partitions.push(leader.partition);
                *longest = copy.behind_ms.max(*longest);
            }
        }
    }
    // Copies on dead nodes are covered by the problem of the node.
    for node in cluster.nodes.iter().filter(|node| is_reachable(node)) {
        let lost = node.status.as_ref().map_or(&[][..], |it| &it.lost_logs);
        let lacks = match behind.remove(&node.node) {
            _ if !lost.is_empty() => {
                format!("has a new disk and still copies {}", list_partitions(lost))
            }
            Some((mut partitions, longest)) => {
                partitions.sort_unstable();
                partitions.dedup();
                let (partitions, longest) = (list_partitions(&partitions), duration(longest));
                format!("has lacked committed records of {partitions} for {longest}")
            }
            None => continue,
        };
        report.add(
            Severity::Warning,
            "log-copies-behind",
            vec![node_subject(node.node)],
            format!("the log server of {} {lacks}", node_name(node)),
            "check the disk and the log of the node, and its connections to the leaders; until it has caught up, these partitions have less redundancy",
        );
    }
}

/// Reports leaders that reach a quorum and still cannot commit.
pub(super) fn check_commits(cluster: &ClusterStatus, report: &mut Report) {
    let statuses = cluster.nodes.iter().filter(|node| is_reachable(node));
    let replicas = statuses.flat_map(|node| node.status.iter().flat_map(|it| &it.replicas));
    let stalled = replicas.filter(|it| it.state == "active" && BEHIND_MS_MAX < it.uncommitted_ms);
    let (mut partitions, mut slow) = (BTreeSet::new(), BTreeSet::new());
    for leader in stalled {
        partitions.insert(leader.partition);
        let lacking = leader
            .log_copies
            .iter()
            .filter(|copy| copy.end < leader.tail);
        slow.extend(lacking.map(|copy| name_of(cluster, copy.node)));
    }
    if partitions.is_empty() {
        return;
    }
    let (partitions, slow) = (Vec::from_iter(partitions), Vec::from_iter(slow).join(", "));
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
