//! The status of the cluster: this node's metadata combined with the statuses that all nodes report.
//!
//! [`current`] asks the nodes and looks for problems; `abidectl status` and the admin API show its result.

use abide_metadata::{NodeEntry, NodeState as MembershipState, Replication, View, keys};
use abide_processor::Origin;
use abide_rpc::CallError;
use abide_rpc::proto::cluster::{
    BrokenLink, ClusterStatus, NodeEntry as NodeReport, NodeStatus, PartitionEntry, Restored,
};
use abide_types::{NodeId, PartitionId, Role, Timestamp};

use super::moves;
use super::node_order::NodeOrder;
use super::problems::{find, partitions};
use crate::backup_schedule::Schedule;
use crate::peer_calls::{self, NodeStatuses};
use crate::state::{Member, NodeState};

/// Asks all nodes for their status and adds the moves and the problems that follow from it.
pub async fn current(state: &NodeState, member: &Member, with_load: bool) -> ClusterStatus {
    let statuses = peer_calls::describe_members(member, with_load).await;
    let mut cluster = describe(state, member, statuses);
    partitions::mark_without_quorum(&mut cluster);
    let (status, rules) = (
        cluster.clone(),
        member.metadata.view().partition_rules.clone(),
    );
    let plan_moves = move || moves::of(&status, &rules);
    cluster.moves = match abide_clock::simulated::is_active() {
        // The simulation has one thread.
        true => Some(plan_moves()),
        // Planning all moves of a large cluster takes too long for a thread that runs leaders.
        false => tokio::task::spawn_blocking(plan_moves).await.ok(),
    };
    cluster.problems = find::all(&cluster);
    cluster.judged = true;
    cluster
}

/// The status without moves and problems.
pub fn describe(state: &NodeState, member: &Member, mut statuses: NodeStatuses) -> ClusterStatus {
    let view = member.metadata.view();
    let health = member.controller.health().borrow().clone();
    let nodes = view.nodes.members().map(|(id, entry)| {
        let liveness = health.get(&id).map_or("suspect", |health| health.name());
        NodeReport {
            failure: state.failures.of(id),
            ..node(id, entry, liveness, statuses.remove(&id))
        }
    });
    let mut nodes: Vec<NodeReport> = nodes.collect();
    nodes.sort_by_cached_key(|node| NodeOrder::of(&node.name));
    let document = view.cluster.clone().unwrap_or_default();
    let now = Timestamp::from_system(abide_clock::time_of_day());
    let schedule = Schedule::of(&view).unwrap_or_default();
    let origin = Origin::of(&view, PartitionId(0));
    let backed_up_at = schedule
        .last_backup_at()
        .or(origin.as_ref().map(|it| it.snapshot.created_at));
    ClusterStatus {
        node: member.joined.node.0,
        cluster_name: document.name.clone(),
        fingerprint: member.joined.fingerprint,
        partitions_count: document.partitions.into(),
        replicas: document.replication.replicas.into(),
        write_quorum: document.replication.write_quorum.into(),
        metadata_leader: metadata_leader(state, &nodes),
        metadata_version: view.version,
        nodes,
        partitions: partition_table(&view),
        state_machine: document.state_machine_in_force(),
        features: document.features.iter().cloned().collect(),
        zones: document.replication.zones.into(),
        regions: document.replication.regions.into(),
        problems: Vec::new(),
        judged: false,
        moves: None,
        last_backup_age_ms: backed_up_at.map(|at| now.0.saturating_sub(at)),
        restored: origin.map(|origin| Restored {
            url: origin.url,
            backup: origin.backup,
            lacks_schedule: schedule.is_undecided(),
        }),
        backups: schedule.status(now),
        paused: view.raw(keys::PAUSED).is_some(),
        broken_links: (member.controller.connectivity().broken.iter())
            .map(|(one, other)| BrokenLink {
                one: one.0,
                other: other.0,
            })
            .collect(),
    }
}

fn node(
    id: NodeId,
    entry: &NodeEntry,
    liveness: &str,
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
        state: match entry.state {
            MembershipState::Active => "active",
            MembershipState::Draining => "draining",
            MembershipState::Removed => "removed",
        }
        .to_owned(),
        liveness: liveness.to_owned(),
        status,
        unreachable,
        state_machine: entry.supports.state_machine,
        features: entry.supports.features.iter().cloned().collect(),
        failure: None,
    }
}

/// The leader that the local metadata server knows. Without one, the leader that the server with the latest term names.
fn metadata_leader(state: &NodeState, nodes: &[NodeReport]) -> u32 {
    let server = state.server.get();
    if let Some(leader) = server.and_then(|server| *server.leader().borrow()) {
        return leader.0;
    }
    let servers = nodes
        .iter()
        .filter_map(|node| node.status.as_ref()?.metadata_server.as_ref());
    let latest = servers.max_by_key(|server| server.term);
    latest.map_or(0, |server| server.leader)
}

fn partition_table(view: &View) -> Vec<PartitionEntry> {
    let replication =
        (view.cluster.as_ref()).map_or_else(Replication::default, |cluster| cluster.replication);
    let table = view.partition_table.partitions.iter();
    table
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
