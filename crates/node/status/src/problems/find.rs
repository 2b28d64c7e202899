//! Runs all checks on a cluster's status.

use abide_rpc::proto::cluster::{ClusterStatus, Problem};

use super::report::Report;
use super::{
    admission, backups, consumer_groups, credentials, disks, documents, expiry, links, locations, log_copies, metadata,
    moves, nodes, outages, partitions, replicas, snapshots, spread, surroundings,
};
use crate::survival::{Layout, Survival};

/// All problems, the most severe first.
pub(crate) fn problems(cluster: &ClusterStatus, layout: &Layout, survival: &Survival) -> Vec<Problem> {
    let mut report = Report::default();
    metadata::check(cluster, layout, survival, &mut report);
    metadata::check_conflicts(cluster, &mut report);
    partitions::check(cluster, layout, survival, &mut report);
    log_copies::check_commits(cluster, &mut report);
    replicas::check(cluster, survival, &mut report);
    log_copies::check(cluster, &mut report);
    credentials::check_defects(cluster, &mut report);
    credentials::check_renewals(cluster, &mut report);
    consumer_groups::check(cluster, &mut report);
    links::check(cluster, &mut report);
    surroundings::check(cluster, &mut report);
    nodes::check(cluster, survival, &mut report);
    locations::check(cluster, layout, survival, &mut report);
    moves::check(cluster, &mut report);
    disks::check(cluster, &mut report);
    documents::check(cluster, &mut report);
    outages::check_copies_set_aside(cluster, &mut report);
    credentials::check(cluster, &mut report);
    expiry::check(cluster, &mut report);
    snapshots::check(cluster, &mut report);
    backups::check(cluster, &mut report);
    nodes::check_versions(cluster, &mut report);
    nodes::check_upgrade(cluster, &mut report);
    admission::check(cluster, &mut report);
    spread::check(cluster, &mut report);
    report.into_problems()
}

/// The problems of a cluster whose logs are all where the partition table says.
#[cfg(test)]
pub(super) fn all(cluster: &ClusterStatus) -> Vec<Problem> {
    let layout = Layout::of(cluster, &crate::survival::Chains::new());
    problems(cluster, &layout, &layout.survival())
}
