//! Checks that the nodes have locations, and that replicas are in as many zones and regions as the replication
//! requires.

use std::net::IpAddr;

use abide_metadata::host_and_port;
use abide_rpc::proto::cluster::{ClusterStatus, NodeEntry};
use abide_types::{NodeId, Role};

use super::report::{Report, Severity, can_hold_replicas, has_role, is_reachable, node_name, node_subject};
use crate::survival::{Layout, Survival};

/// The number of nodes that a message lists. Longer lists become a count.
const MAX_LISTED: usize = 4;

pub(super) fn check(cluster: &ClusterStatus, layout: &Layout, survival: &Survival, report: &mut Report) {
    check_spread(cluster, layout, report);
    check_voters(cluster, layout, survival, report);
    check_known(cluster, report);
}

/// Judges the replicas after the current move, so that a move that repairs the spread ends the problem.
fn check_spread(cluster: &ClusterStatus, layout: &Layout, report: &mut Report) {
    let zones = cluster.zones as usize;
    let regions = cluster.regions as usize;
    let crowded = cluster.partitions.iter().filter(|entry| {
        let goal = if entry.next.is_empty() { &entry.replicas } else { &entry.next };
        let spread = layout.spread(goal.iter().copied().map(NodeId));
        spread.zones < zones || spread.regions < regions
    });
    let crowded: Vec<u32> = crowded.map(|entry| entry.partition).collect();
    let required = [(zones, "zone"), (regions, "region")].into_iter();
    let required: Vec<String> = required
        .filter(|(count, _)| *count > 0)
        .map(|(count, noun)| format!("{count} {noun}{}", if count == 1 { "" } else { "s" }))
        .collect();
    let required = required.join(" and ");
    report.add_partitions(
        Severity::Warning,
        "too-few-zones",
        &crowded,
        |partitions| format!("the replicas are in fewer than the required {required}: {partitions}"),
        "start or undrain a node in the missing location, set `location` on each node, or require fewer locations; \
         the replicas then move unless their placement is frozen",
    );
}

/// Reports that only the votes of the metadata plane keep the cluster from surviving a zone, as with three of five in
/// one zone. Fewer voters survive fewer nodes, so that choice is the operator's.
fn check_voters(cluster: &ClusterStatus, layout: &Layout, survival: &Survival, report: &mut Report) {
    let is_only_limit = survival.metadata.tolerance.zones == Some(0)
        && survival.partitions.values().all(|partition| partition.verdict.tolerance.zones > Some(0));
    let is_calm = cluster.nodes.iter().all(|node| is_reachable(node) && node.is_active());
    if !is_only_limit || !is_calm {
        return;
    }
    let [voters] = layout.voter_sets() else {
        return;
    };
    let votes = |node: &&NodeEntry| voters.nodes.contains(&NodeId(node.node));
    let servers = || cluster.nodes.iter().filter(|node| has_role(node, Role::MetadataServer));
    let beside = |node: &NodeEntry| servers().filter(votes).filter(|server| server.location == node.location).count();
    let Some(crowded) = servers().filter(votes).max_by_key(|node| beside(node)) else {
        return;
    };
    // A server without a vote in another zone gets one by itself.
    let can_spread = servers().any(|node| !votes(&node) && node.location != crowded.location);
    if can_spread || layout.spread(voters.nodes.iter().copied()).zones < 3 {
        return;
    }
    let zone = &crowded.location;
    let count = beside(crowded);
    let all = voters.nodes.len();
    report.add(
        Severity::Notice,
        "voters-crowded",
        vec![node_subject(crowded.node)],
        format!("{count} of {all} voting metadata servers are in {zone}, so the loss of that zone stops the cluster"),
        format!(
            "add a node in another zone, or run `abidectl metadata-server remove-node N{}` and check the status again",
            crowded.node
        ),
    );
}

fn check_known(cluster: &ClusterStatus, report: &mut Report) {
    let stores_data = |node: &&NodeEntry| can_hold_replicas(node) || has_role(node, Role::MetadataServer);
    let nodes: Vec<&NodeEntry> = cluster.nodes.iter().filter(stores_data).collect();
    let unknown = nodes.iter().copied().filter(|entry| entry.location.is_empty());
    let unknown: Vec<&NodeEntry> = unknown.collect();
    // Up to three nodes on one machine are a trial. Each of them has all data, so locations would change nothing.
    let is_trial =
        nodes.len() <= 3 && unknown.len() == nodes.len() && nodes.iter().all(|node| is_loopback(&node.address));
    if unknown.is_empty() || nodes.len() == 1 || is_trial {
        return;
    }
    let names: Vec<String> = unknown.iter().copied().map(node_name).collect();
    let named = match names.len() {
        1 => format!("{} has", names[0]),
        count if count <= MAX_LISTED => format!("{} have", names.join(", ")),
        count => format!("{count} nodes have"),
    };
    report
        .add(
            Severity::Notice,
            "locations-unknown",
            unknown.iter().map(|entry| node_subject(entry.node)).collect(),
            format!("{named} no location, so the loss of one zone can stop the cluster"),
            "set `location` to region.zone on each node and restart it; if all nodes are in one zone, \
             give them the same location",
        )
        .with("count", &unknown.len().to_string());
}

fn is_loopback(address: &str) -> bool {
    let address = host_and_port(address);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}
