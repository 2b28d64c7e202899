//! Checks that expired invocations are deleted. Queries hide them at once, so only the disk would show a lag.

use abide_rpc::proto::cluster::ClusterStatus;

use super::report::{Report, Severity, duration, list_partitions, reachable_leader, replica, subjects};

/// The alert `AbideExpiryLags` has the same limit.
const LAG_MAX_MS: u64 = 10 * 60 * 1000;

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    let lags = cluster.partitions.iter().filter_map(|entry| {
        let leader = replica(reachable_leader(cluster, entry)?, entry.partition)?;
        (leader.expiry_lag_ms > LAG_MAX_MS).then_some((entry.partition, leader.expiry_lag_ms))
    });
    let (late, lags): (Vec<_>, Vec<_>) = lags.unzip();
    let Some(lag) = lags.into_iter().max() else {
        return;
    };
    report
        .add(
            Severity::Warning,
            "expiry-lags",
            subjects(&late),
            format!("the deletion of expired invocations lags by {} in {}", duration(lag), list_partitions(&late)),
            "wait if the cluster was stopped, restored or upgraded. \
             If `abide_partition_expiry_lag_seconds` does not fall, check the disks and the CPU of the leaders",
        )
        .partitions(&late);
}
