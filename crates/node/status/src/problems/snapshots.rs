//! Checks that snapshots are taken on time.
//!
//! Without snapshots logs are not trimmed, and replicas that lost their state take long to recover.

use std::collections::BTreeSet;

use abide_rpc::proto::cluster::ClusterStatus;

use super::report::{Report, Severity, duration, list_partitions, reachable_leader, replica, subjects};

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    let mut late = Vec::new();
    let mut reasons = BTreeSet::new();
    let mut oldest = None;
    let mut overdue = 0;
    for entry in &cluster.partitions {
        // Followers report the state from when they were leaders.
        let leader = reachable_leader(cluster, entry);
        let leader = leader.and_then(|node| replica(node, entry.partition));
        let Some(state) = leader.and_then(|leader| leader.snapshots.as_ref()) else {
            continue;
        };
        if state.overdue_ms <= state.overdue_ms_max {
            continue;
        }
        late.push(entry.partition);
        oldest = oldest.max(state.age_ms);
        overdue = overdue.max(state.overdue_ms);
        if !state.problem.is_empty() {
            reasons.insert(state.problem.as_str());
        }
    }
    if late.is_empty() {
        return;
    }
    let age = match oldest {
        Some(age) => format!("the latest one is {} old", duration(age)),
        None => "no earlier one is known".to_owned(),
    };
    // All partitions usually fail for the same reason.
    let reason = reasons.first().map(|reason| format!(": {reason}"));
    report
        .add(
            Severity::Warning,
            "snapshots-overdue",
            subjects(&late),
            format!(
                "the snapshot of {} is overdue by {}; {age}{}",
                list_partitions(&late),
                duration(overdue),
                reason.unwrap_or_default()
            ),
            "check the object store at `worker.snapshots.destination`, or set a new one if it belongs to another \
             cluster. `abidectl snapshots list` shows the problem of each partition; `abidectl snapshots create` \
             tries again now",
        )
        .partitions(&late)
        .with("cause", reasons.first().unwrap_or(&""));
}
