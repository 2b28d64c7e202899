//! Runs all checks on a cluster's status.

use abide_rpc::proto::cluster::{ClusterStatus, Problem};

use super::report::Report;
use super::{
    backups, disks, expiry, exposure, log_copies, metadata, moves, nodes, partitions, replicas,
    snapshots, spread, surroundings,
};

/// All problems, the most severe first.
pub(crate) fn all(cluster: &ClusterStatus) -> Vec<Problem> {
    let mut report = Report::default();
    metadata::check(cluster, &mut report);
    metadata::check_conflicts(cluster, &mut report);
    partitions::check(cluster, &mut report);
    log_copies::check_commits(cluster, &mut report);
    replicas::check(cluster, &mut report);
    log_copies::check(cluster, &mut report);
    surroundings::check(cluster, &mut report);
    nodes::check(cluster, &mut report);
    moves::check(cluster, &mut report);
    disks::check(cluster, &mut report);
    expiry::check(cluster, &mut report);
    snapshots::check(cluster, &mut report);
    backups::check(cluster, &mut report);
    nodes::check_versions(cluster, &mut report);
    exposure::check(cluster, &mut report);
    spread::check(cluster, &mut report);
    report.into_problems()
}
