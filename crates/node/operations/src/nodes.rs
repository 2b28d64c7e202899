//! Drains, activates and removes nodes, and gives or takes their metadata votes.
//!
//! Start at [`change`]. It plans the change of all nodes of a request, judges the result, and commits it in one
//! transaction. The plan is also the reply to a dry run.

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_metadata::{Metadata, NodeEntry, NodeState, Supports};
use abide_rpc::proto::operations::change_node::Change;
use abide_rpc::proto::operations::{ChangeNode, ChangeNodeReply, NodePlan, Plan};
use abide_types::{NodeId, PartitionId, Role};

use super::cluster_snapshot::ClusterSnapshot;
use super::commit::{self, Planned};
use super::effects::{Effects, check_confirmed};
use super::error::OperationError;
use super::holdings::Held;
use super::wording::list_nodes;

/// Checks and makes a change. A dry run only returns the plan.
pub(crate) async fn change(
    cluster: &ClusterSnapshot,
    metadata: &Metadata,
    request: &ChangeNode,
) -> Result<ChangeNodeReply, OperationError> {
    let reply = commit::apply(cluster, metadata, |cluster| plan(cluster, request)).await?;
    if request.change() == Change::Remove && !request.dry_run {
        let removed = reply.nodes.iter().map(|part| NodeId(part.node)).collect();
        for node in &cluster.voters() & &removed {
            commit::wait_for_vote_removal(metadata, node).await;
        }
    }
    Ok(reply)
}

/// The lines of the whole change: those of each node, and then their effects.
pub(crate) fn lines(reply: ChangeNodeReply) -> Vec<String> {
    let plans = reply.nodes.into_iter().filter_map(|part| part.plan);
    plans.flat_map(|plan| plan.lines).chain(reply.effects).collect()
}

fn plan(cluster: &ClusterSnapshot, request: &ChangeNode) -> Result<Planned<ChangeNodeReply>, OperationError> {
    let mut after = cluster.clone();
    let mut parts = Vec::<NodePlan>::new();
    let mut changed = BTreeSet::new();
    for name in [&request.node].into_iter().chain(&request.further_nodes) {
        let (node, entry) = cluster.node(name)?;
        if parts.iter().any(|part| part.node == node.0) {
            continue;
        }
        let mut next = entry.clone();
        let plan = plan_part(cluster, request.change(), node, &mut next)?;
        next.is_replaced = request.is_replaced && next.state == NodeState::Removed;
        if !plan.nothing_to_do {
            Arc::make_mut(&mut after.nodes).nodes.insert(node, next);
            changed.insert(node);
        }
        parts.push(NodePlan { node: node.0, name: entry.name.clone(), plan: Some(plan) });
    }
    let effects = if changed.is_empty() { Vec::new() } else { judge(cluster, &after, request, &changed)? };
    let reply = ChangeNodeReply { nodes: parts, effects };
    let after = (!request.dry_run && !changed.is_empty()).then_some(after);
    Ok(Planned { reply, after })
}

/// Describes the change of one node, and applies it to `entry`.
fn plan_part(
    cluster: &ClusterSnapshot,
    change: Change,
    node: NodeId,
    entry: &mut NodeEntry,
) -> Result<Plan, OperationError> {
    let plan = match change {
        Change::Drain => plan_drain(cluster, node, entry),
        Change::Activate => plan_activation(node, entry),
        Change::Remove => plan_removal(cluster, node, entry)?,
        Change::TakeVote => plan_vote(cluster, node, entry, false)?,
        Change::GiveVote => plan_vote(cluster, node, entry, true)?,
        Change::Unknown => return Err(OperationError::Missing("a change")),
    };
    match change {
        Change::Drain => entry.state = NodeState::Draining,
        Change::Activate => entry.state = NodeState::Active,
        Change::Remove => {
            entry.state = NodeState::Removed;
            // The entry stays for the life of the cluster, and the list of features is half of its size.
            entry.supports = Supports::default();
        }
        Change::TakeVote | Change::GiveVote => entry.never_votes = change == Change::TakeVote,
        Change::Unknown => {}
    }
    Ok(plan)
}

/// Refuses the change of `nodes`, or returns the lines about its effects.
fn judge(
    before: &ClusterSnapshot,
    after: &ClusterSnapshot,
    request: &ChangeNode,
    nodes: &BTreeSet<NodeId>,
) -> Result<Vec<String>, OperationError> {
    if request.change() == Change::Remove {
        check_removal(before, after, nodes, request.force)?;
    }
    let effects = Effects::of(before, after);
    let mut lines = Vec::new();
    // A lost node must be removable, whatever room its successors have.
    let space = effects.check_space(request.force || request.change() != Change::Drain)?;
    if request.change() == Change::Drain {
        lines.extend(check_replicas_left(after, &effects, nodes, request.force)?);
    }
    if matches!(request.change(), Change::Drain | Change::TakeVote) {
        let voters = effects.layout().voter_sets().iter();
        let kept = voters.flat_map(|set| set.nodes.intersection(nodes));
        lines.extend(
            kept.map(|node| format!("{node} keeps its metadata vote, because no other metadata server can take it.")),
        );
    }
    let mut ingresses = before.nodes.with_role(abide_types::Role::HttpIngress).map(|(node, _)| node).peekable();
    let leaves = matches!(request.change(), Change::Drain | Change::Remove);
    if leaves && ingresses.peek().is_some() && ingresses.all(|node| nodes.contains(&node)) {
        lines.push("Warning: no other node has the role http-ingress, which clients need.".to_owned());
    }
    lines.extend(effects.check()?);
    check_confirmed(&lines, request.confirmed.as_ref())?;
    Ok([space, lines].concat())
}

/// Refuses a drain that leaves a partition with fewer replicas than the configured write quorum. The controller would
/// lower the quorum, which needs `force`. Returns a line if partitions get fewer replicas than configured.
fn check_replicas_left(
    cluster: &ClusterSnapshot,
    effects: &Effects,
    nodes: &BTreeSet<NodeId>,
    force: bool,
) -> Result<Option<String>, OperationError> {
    let moving = nodes.iter().flat_map(|node| {
        let held = Held::of(cluster, *node);
        &held.replicas - &held.frozen
    });
    let active: BTreeSet<NodeId> = cluster.replica_nodes().map(|(node, _)| node).collect();
    let left = moving.filter_map(|partition| {
        let left = (&effects.layout().live_voters(partition) & &active).len();
        // A partition that has stopped cannot move, however many nodes there are.
        let has_stopped = effects.existing_outage().partitions.contains(&partition);
        (!has_stopped || active.is_empty()).then_some(left)
    });
    let Some(left) = left.min() else {
        return Ok(None);
    };
    let replication = cluster.document.replication;
    let quorum = usize::from(replication.write_quorum).max(1);
    let forcible = left > 0;
    if left < quorum && !(force && forcible) {
        return Err(OperationError::TooFewNodes { nodes: list_nodes(nodes.iter().copied()), left, quorum, forcible });
    }
    let count = active.len();
    let (wanted, _) = replication.effective(active.len());
    Ok((count < usize::from(wanted)).then(|| {
        format!(
            "Only {count} other nodes can hold replicas, \
             so each partition will have {count} replicas instead of {wanted}."
        )
    }))
}

/// Checks that the nodes that answer have every record of the partitions on `nodes`. `force` cannot override that.
fn check_removal(
    before: &ClusterSnapshot,
    after: &ClusterSnapshot,
    nodes: &BTreeSet<NodeId>,
    force: bool,
) -> Result<(), OperationError> {
    let survival = after.layout().survival();
    let held = Vec::from_iter(nodes.iter().map(|node| (*node, Held::of(before, *node))));
    let stored = || held.iter().map(|(_, held)| &held.replicas | &held.logs);
    let is_at_risk = |id: &PartitionId| survival.partitions.get(id).is_some_and(|partition| !partition.has_all_records);
    if let Some(partition) = stored().flatten().find(is_at_risk) {
        let nodes = list_nodes(nodes.iter().copied());
        return Err(OperationError::RecordsAtRisk { nodes, partition });
    }
    let mut with_data = held.iter().zip(stored()).filter(|(_, stored)| !stored.is_empty());
    match with_data.next() {
        Some(((node, held), _)) if !force => {
            Err(OperationError::StillHolds { node: *node, what: held.to_string(), alive: false })
        }
        _ => Ok(()),
    }
}

fn plan_drain(cluster: &ClusterSnapshot, node: NodeId, entry: &NodeEntry) -> Plan {
    if entry.state == NodeState::Draining {
        return nothing(format!("{node} is already draining."));
    }
    let held = Held::of(cluster, node);
    let name = &entry.name;
    let mut lines = vec![if held.is_empty() {
        format!("{node} ({name}) will be drained. It holds no data.")
    } else {
        format!("{node} ({name}) will be drained. Its data moves to other nodes: {held}.")
    }];
    if !held.frozen.is_empty() {
        let frozen: Vec<String> = held.frozen.iter().map(PartitionId::to_string).collect();
        lines.push(format!(
            "The placement of partitions {} is frozen: their replicas stay on this node until you unfreeze it.",
            frozen.join(", ")
        ));
    }
    Plan { lines, nothing_to_do: false }
}

fn plan_activation(node: NodeId, entry: &NodeEntry) -> Plan {
    match entry.state {
        NodeState::Active => nothing(format!("{node} is already active.")),
        _ => Plan {
            lines: vec![format!("{node} ({}) will get replicas and leaders again.", entry.name)],
            nothing_to_do: false,
        },
    }
}

fn plan_removal(cluster: &ClusterSnapshot, node: NodeId, entry: &NodeEntry) -> Result<Plan, OperationError> {
    let alive = cluster.is_alive(node);
    if alive && entry.state != NodeState::Draining {
        return Err(OperationError::NotDrained { node });
    }
    let held = Held::of(cluster, node);
    let only_voter = held.votes && cluster.voters().len() == 1;
    if only_voter {
        return Err(OperationError::LastVoter { node });
    }
    if alive && !held.is_empty() {
        return Err(OperationError::StillHolds { node, what: held.to_string(), alive });
    }
    let has_data = !held.replicas.is_empty() || !held.logs.is_empty();
    let mut lines = vec![format!(
        "{node} ({}) will be removed permanently. It cannot rejoin with its current data, and its id is not reused.",
        entry.name
    )];
    if alive {
        lines.push("Its process will stop.".to_owned());
    }
    if has_data {
        lines.push(format!(
            "It still has {held}. Other nodes have every record, \
             and the cluster replaces the lost replicas where nodes are available."
        ));
    }
    Ok(Plan { lines, nothing_to_do: false })
}

fn plan_vote(cluster: &ClusterSnapshot, node: NodeId, entry: &NodeEntry, votes: bool) -> Result<Plan, OperationError> {
    if !entry.roles.contains(&Role::MetadataServer) {
        return Err(OperationError::NoMetadataServer { node });
    }
    let name = &entry.name;
    if votes {
        if !entry.never_votes {
            return Ok(nothing(format!("{node} can already vote.")));
        }
        return Ok(Plan {
            lines: vec![format!(
                "{node} ({name}) can vote on metadata changes again. \
                 It gets a vote when that makes the number of voters odd."
            )],
            nothing_to_do: false,
        });
    }
    if entry.never_votes {
        return Ok(nothing(format!("{node} already has no vote.")));
    }
    if cluster.voters() == BTreeSet::from([node]) {
        return Err(OperationError::LastVoter { node });
    }
    Ok(Plan {
        lines: vec![format!(
            "{node} ({name}) keeps a copy of the metadata but loses its vote. Another metadata server gets the vote, \
             if there is one."
        )],
        nothing_to_do: false,
    })
}

fn nothing(line: String) -> Plan {
    Plan { lines: vec![line], nothing_to_do: true }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
