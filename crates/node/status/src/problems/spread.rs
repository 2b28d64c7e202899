//! Checks that load can spread: over the nodes, which needs enough partitions, and over the partitions, which needs
//! enough keys.
//!
//! These are notices, because neither a restart nor waiting solves them, and upgrades wait for a healthy cluster.

use std::cmp::Reverse;

use abide_rpc::proto::cluster::{ClusterStatus, HotSpot, Throughput};

use super::report::{Report, Severity, can_hold_replicas, reachable_leader, replica, subjects};

/// So many nodes are there for redundancy, however few partitions they share.
const REDUNDANT_NODES: u32 = 3;
/// The busiest node may lead this share of the mean. It allows the default number of partitions on up to ten nodes.
const LEADS_PERCENT_MAX: u32 = 125;

/// A key is saturated if so many invocations hold it or wait for it on average.
const QUEUE_LENGTH_MIN: u64 = 8;
/// Below this rate, the cause of such a queue is a handler that waits.
const QUEUED_PER_SECOND_MIN: u64 = 10;
/// A partition is busy with this rate, if it also waits for commits for this part of the time.
const BUSY_PER_SECOND_MIN: u64 = 200;
const BUSY_COMMITTING_PERCENT_MIN: u64 = 50;
/// A busy partition is a bottleneck if it has so many times the mean rate of the others.
const BOTTLENECK_FACTOR: u64 = 4;
/// Only the busiest keys and scopes are reported.
const HOT_SPOTS_MAX: usize = 3;

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    check_hot_spots(cluster, report);
    check_partition_count(cluster, report);
}

fn check_partition_count(cluster: &ClusterStatus, report: &mut Report) {
    let nodes = cluster.nodes.iter().filter(|node| can_hold_replicas(node));
    let nodes = nodes.count() as u32;
    let partitions = cluster.partitions_count;
    if nodes == 0 || partitions == 0 {
        return;
    }
    let most = partitions.div_ceil(nodes);
    let effect = if partitions < nodes {
        format!("only {partitions} of them can lead")
    } else if nodes > REDUNDANT_NODES && LEADS_PERCENT_MAX * partitions < 100 * most * nodes {
        format!("some lead {most}, and others {}", most - 1)
    } else {
        return;
    };
    let count = partitions.to_string();
    let listed = match partitions {
        1 => "1 partition is".to_owned(),
        _ => format!("{count} partitions are"),
    };
    report
        .add(
            Severity::Notice,
            "too-few-partitions",
            vec!["cluster".to_owned()],
            format!("{listed} too few for {nodes} nodes: {effect}"),
            "use fewer and larger nodes, or create a new cluster with a higher `default-num-partitions`; a cluster and \
             its backups keep their number of partitions; docs/operate/deployment.md#choose-the-number-of-partitions has \
             the rule",
        )
        .with("count", &count);
}

fn check_hot_spots(cluster: &ClusterStatus, report: &mut Report) {
    let leaders = cluster.partitions.iter().filter_map(|entry| {
        let leader = replica(reachable_leader(cluster, entry)?, entry.partition)?;
        Some((entry.partition, leader.throughput.as_ref()?))
    });
    let mut leaders: Vec<(u32, &Throughput)> = leaders.collect();
    leaders.sort_by_key(|(_, throughput)| Reverse(throughput.per_second));
    let total: u64 = leaders.iter().map(|(_, throughput)| throughput.per_second).sum();
    let others = (leaders.len() as u64).saturating_sub(1).max(1);
    let saturated = leaders.iter().filter_map(|(partition, throughput)| {
        let spot = throughput.hot_spot.as_ref()?;
        let sign = sign_of(throughput, spot, (total - throughput.per_second) / others)?;
        Some((*partition, throughput.per_second, spot, sign))
    });
    for (partition, per_second, spot, sign) in saturated.take(HOT_SPOTS_MAX) {
        // The name is a user's text, which must not break lines in logs and terminals.
        let name = format!("{:?}", spot.name);
        let service = &spot.service;
        let (code, kind, subject, advice) = if service.is_empty() {
            (
                "hot-scope",
                "scope",
                format!("the scope {name}"),
                "divide the calls among several scopes, or limit the scope with a rule; more nodes do not help, \
                 because a scope belongs to one partition",
            )
        } else {
            (
                "hot-key",
                "key",
                format!("the key {name} of {service}"),
                "divide the calls among several keys, combine them, or use shared handlers for reads; \
                 more nodes do not help, because a key belongs to one partition",
            )
        };
        let message = format!(
            "{subject} saturates partition {partition} with {} of its {per_second} calls a second: {sign}",
            spot.per_second
        );
        report
            .add(Severity::Notice, code, subjects(&[partition]), message, advice)
            .partitions(&[partition])
            .with("service", service)
            .with(kind, &name)
            .with("count", &spot.per_second.to_string());
    }
}

/// What shows that a hot spot is a limit. `mean` is the rate of the other partitions.
fn sign_of(throughput: &Throughput, spot: &HotSpot, mean: u64) -> Option<&'static str> {
    if spot.queue_length >= QUEUE_LENGTH_MIN && spot.per_second >= QUEUED_PER_SECOND_MIN {
        return Some("they wait for each other");
    }
    let is_bottleneck = BUSY_PER_SECOND_MIN.max(BOTTLENECK_FACTOR * mean) <= throughput.per_second
        && throughput.committing_percent >= BUSY_COMMITTING_PERCENT_MIN;
    is_bottleneck.then_some("it is busy most of the time")
}
