//! The nodes and the partitions of the cluster's status, as a pure function of the metadata and the nodes' reports.
//!
//! [`cluster`](crate::cluster) adds the rest of the status. Commands of operators call [`outline`] with changed
//! documents, to see the cluster as it would be.

use std::collections::BTreeMap;

use abide_controller::Health;
use abide_metadata::{ClusterDocument, NodeEntry, NodeState as MembershipState, Nodes, PartitionTable, Replication};
use abide_rpc::proto::cluster::{ClusterStatus, NodeEntry as NodeReport, NodeStatus, PartitionEntry};
use abide_rpc::{CallError, NodeLiveness, NodeMembership};
use abide_types::{NodeId, Role};

use crate::node_order::NodeOrder;
use crate::peer_calls::NodeStatuses;

/// The status with the settings, the members, the partition table and the leader of the metadata plane.
pub fn outline(
    document: &ClusterDocument,
    nodes: &Nodes,
    table: &PartitionTable,
    health: &BTreeMap<NodeId, Health>,
    mut statuses: NodeStatuses,
) -> ClusterStatus {
    let nodes = nodes.members().map(|(id, entry)| {
        let liveness = health.get(&id).copied().map_or(NodeLiveness::Suspect, Health::liveness);
        node(id, entry, liveness, statuses.remove(&id))
    });
    let mut nodes: Vec<NodeReport> = nodes.collect();
    nodes.sort_by_cached_key(|node| NodeOrder::of(&node.name));
    ClusterStatus {
        cluster_name: document.name.clone(),
        partitions_count: document.partitions.into(),
        replicas: document.replication.replicas.into(),
        write_quorum: document.replication.write_quorum.into(),
        zones: document.replication.zones.into(),
        regions: document.replication.regions.into(),
        state_machine: document.state_machine_in_force(),
        features: document.features.iter().cloned().collect(),
        metadata_leader: metadata_leader(&nodes),
        nodes,
        partitions: partition_table(table, document.replication),
        ..ClusterStatus::default()
    }
}

/// What a report says about a node with this state in the metadata.
pub const fn membership_of(state: MembershipState) -> NodeMembership {
    match state {
        MembershipState::Active => NodeMembership::Active,
        MembershipState::Draining => NodeMembership::Draining,
        MembershipState::Removed => NodeMembership::Removed,
    }
}

fn node(
    id: NodeId,
    entry: &NodeEntry,
    liveness: NodeLiveness,
    status: Option<Result<NodeStatus, CallError>>,
) -> NodeReport {
    let (status, unreachable) = match status {
        Some(Ok(status)) => (Some(status), String::new()),
        Some(Err(error)) => (None, error.to_string()),
        None => (None, "not asked".to_owned()),
    };
    NodeReport {
        node: id.0,
        generation: entry.generation.0,
        name: entry.name.clone(),
        address: entry.address.clone(),
        ingress_address: entry.ingress_address.clone().unwrap_or_default(),
        admin_address: entry.admin_address.clone().unwrap_or_default(),
        roles: entry.roles.iter().map(Role::to_string).collect(),
        location: entry.location.clone(),
        state: membership_of(entry.state).name().to_owned(),
        liveness: liveness.name().to_owned(),
        status,
        unreachable,
        state_machine: entry.supports.state_machine,
        features: entry.supports.features.iter().cloned().collect(),
        failure: None,
    }
}

/// The leader that the metadata server with the latest term names.
fn metadata_leader(nodes: &[NodeReport]) -> u32 {
    let servers = nodes.iter().filter_map(|node| node.status.as_ref()?.metadata_server.as_ref());
    let latest = servers.max_by_key(|server| server.term);
    latest.map_or(0, |server| server.leader)
}

fn partition_table(table: &PartitionTable, replication: Replication) -> Vec<PartitionEntry> {
    table
        .partitions
        .iter()
        .map(|(partition, entry)| PartitionEntry {
            partition: partition.0.into(),
            epoch: entry.epoch.0,
            leader: entry.leader.map_or(0, |leader| leader.node.0),
            leader_generation: entry.leader.map_or(0, |leader| leader.generation.0),
            replicas: entry.replicas.iter().map(|node| node.0).collect(),
            next: entry.next.iter().map(|node| node.0).collect(),
            write_quorum: u32::try_from(entry.quorum(replication)).unwrap_or(u32::MAX),
        })
        .collect()
}
