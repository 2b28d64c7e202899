//! Drains, activates and removes nodes, and gives or takes their metadata votes.
//!
//! Start at [`change`]. It makes a plan, which is also the reply to a dry run, and then carries it out.

use abide_metadata::{Metadata, NodeEntry, NodeState, Nodes};
use abide_rpc::proto::operations::change_node::Change;
use abide_rpc::proto::operations::{ChangeNode, ChangeNodeReply, Plan};
use abide_types::{NodeId, PartitionId, Role};

use super::cluster_snapshot::{ClusterSnapshot, can_hold_replicas};
use super::commit;
use super::error::OperationError;
use super::holdings::Held;

/// Checks and makes a change. A dry run only returns the plan.
pub(crate) async fn change(
    cluster: &ClusterSnapshot,
    metadata: &Metadata,
    request: &ChangeNode,
) -> Result<ChangeNodeReply, OperationError> {
    let (node, entry) = cluster.node(&request.node)?;
    let force = request.force;
    let plan = match request.change() {
        Change::Drain => plan_drain(cluster, node, entry, force)?,
        Change::Activate => plan_activation(node, entry),
        Change::Remove => plan_removal(cluster, node, entry, force)?,
        Change::TakeVote => plan_vote(cluster, node, entry, false)?,
        Change::GiveVote => plan_vote(cluster, node, entry, true)?,
        Change::Unknown => return Err(OperationError::Missing("a change")),
    };
    if !request.dry_run && !plan.nothing_to_do {
        let state = |state: NodeState| move |entry: &mut NodeEntry| entry.state = state;
        match request.change() {
            Change::Drain => set(metadata, node, state(NodeState::Draining)).await?,
            Change::Activate => set(metadata, node, state(NodeState::Active)).await?,
            Change::TakeVote => set(metadata, node, |entry| entry.never_votes = true).await?,
            Change::GiveVote => set(metadata, node, |entry| entry.never_votes = false).await?,
            Change::Remove => commit::remove_node(metadata, node).await?,
            Change::Unknown => {}
        }
    }
    Ok(ChangeNodeReply {
        plan: Some(plan),
        node: node.0,
        name: entry.name.clone(),
    })
}

async fn set(
    metadata: &Metadata,
    node: NodeId,
    change: impl Fn(&mut NodeEntry),
) -> Result<(), OperationError> {
    commit::change(metadata, |nodes: &mut Nodes| {
        let entry = nodes
            .nodes
            .get_mut(&node)
            .ok_or_else(|| OperationError::UnknownNode(node.to_string()))?;
        if entry.state == NodeState::Removed {
            return Err(OperationError::Removed { node });
        }
        let before = entry.clone();
        change(entry);
        Ok(*entry != before)
    })
    .await
}

fn plan_drain(
    cluster: &ClusterSnapshot,
    node: NodeId,
    entry: &NodeEntry,
    force: bool,
) -> Result<Plan, OperationError> {
    if entry.state == NodeState::Draining {
        return Ok(nothing(format!("{node} is already draining.")));
    }
    let left = cluster
        .replica_nodes()
        .filter(|(other, _)| *other != node && cluster.is_alive(*other))
        .count();
    let replication = cluster.document.replication;
    let quorum = usize::from(replication.write_quorum).max(1);
    let forcible = left > 0;
    if can_hold_replicas(entry) && left < quorum && !(force && forcible) {
        return Err(OperationError::TooFewNodes {
            node,
            left,
            quorum,
            forcible,
        });
    }
    let held = Held::of(cluster, node);
    let name = &entry.name;
    let mut lines = vec![match held.is_empty() {
        true => format!("{node} ({name}) will be drained. It holds no data."),
        false => {
            format!("{node} ({name}) will be drained. Its data moves to other nodes: {held}.")
        }
    }];
    let (wanted, _) = replication.effective(left);
    if can_hold_replicas(entry) && left < usize::from(wanted) {
        lines.push(format!(
            "Only {left} other nodes can hold replicas, so each partition will have {left} replicas instead of {wanted}."
        ));
    }
    if !held.frozen.is_empty() {
        let frozen: Vec<String> = held.frozen.iter().map(PartitionId::to_string).collect();
        lines.push(format!(
            "The placement of partitions {} is frozen: their replicas stay on this node until you unfreeze it.",
            frozen.join(", ")
        ));
    }
    let others = cluster.nodes.with_role(Role::MetadataServer);
    let mut others = others.filter(|(other, entry)| {
        *other != node && entry.state == NodeState::Active && !entry.never_votes
    });
    if held.votes && others.next().is_none() {
        lines.push(
            "It keeps its metadata vote, because there is no other metadata server.".to_owned(),
        );
    }
    Ok(Plan {
        lines,
        nothing_to_do: false,
    })
}

fn plan_activation(node: NodeId, entry: &NodeEntry) -> Plan {
    match entry.state {
        NodeState::Active => nothing(format!("{node} is already active.")),
        _ => Plan {
            lines: vec![format!(
                "{node} ({}) will get replicas and leaders again.",
                entry.name
            )],
            nothing_to_do: false,
        },
    }
}

fn plan_removal(
    cluster: &ClusterSnapshot,
    node: NodeId,
    entry: &NodeEntry,
    force: bool,
) -> Result<Plan, OperationError> {
    let alive = cluster.is_alive(node);
    if alive && entry.state != NodeState::Draining {
        return Err(OperationError::NotDrained { node });
    }
    let held = Held::of(cluster, node);
    let only_voter = held.votes && cluster.voters.len() == 1;
    if only_voter {
        return Err(OperationError::LastVoter { node });
    }
    if alive && !held.is_empty() {
        return Err(OperationError::StillHolds {
            node,
            what: held.to_string(),
            alive,
        });
    }
    check_quorums(cluster, node)?;
    let has_data = !held.replicas.is_empty() || !held.logs.is_empty();
    if has_data && !force {
        return Err(OperationError::StillHolds {
            node,
            what: held.to_string(),
            alive,
        });
    }
    let mut lines = vec![format!(
        "{node} ({}) will be removed permanently. It cannot rejoin with its current data, and its id is not reused.",
        entry.name
    )];
    if alive {
        lines.push("Its process will stop.".to_owned());
    }
    if has_data {
        lines.push(format!(
            "It still has {held}. Other nodes have every record, and the cluster replaces the lost replicas where nodes are available."
        ));
    }
    Ok(Plan {
        lines,
        nothing_to_do: false,
    })
}

/// Checks that every record stays on a living node. A record is on at least a write quorum of its segment's replicas,
/// so fewer replicas than that may be gone.
fn check_quorums(cluster: &ClusterSnapshot, node: NodeId) -> Result<(), OperationError> {
    let gone = |other: NodeId| other == node || !cluster.is_alive(other);
    for (partition, chain) in &cluster.chains {
        for segment in chain.segments() {
            if !segment.nodes().any(|other| other == node) {
                continue;
            }
            let gone = segment.nodes().filter(|other| gone(*other)).count();
            if segment.write_quorum() <= gone {
                return Err(OperationError::QuorumAtRisk {
                    node,
                    partition: *partition,
                    epoch: segment.epoch().0,
                    gone,
                    replicas: segment.members().len(),
                    quorum: segment.write_quorum(),
                });
            }
        }
    }
    Ok(())
}

fn plan_vote(
    cluster: &ClusterSnapshot,
    node: NodeId,
    entry: &NodeEntry,
    votes: bool,
) -> Result<Plan, OperationError> {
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
                "{node} ({name}) can vote on metadata changes again. It gets a vote when that makes the number of voters odd."
            )],
            nothing_to_do: false,
        });
    }
    if entry.never_votes {
        return Ok(nothing(format!("{node} already has no vote.")));
    }
    if cluster.voters.contains(&node) && cluster.voters.len() == 1 {
        return Err(OperationError::LastVoter { node });
    }
    Ok(Plan {
        lines: vec![format!(
            "{node} ({name}) keeps a copy of the metadata but loses its vote. Another metadata server gets the vote, if there is one."
        )],
        nothing_to_do: false,
    })
}

fn nothing(line: String) -> Plan {
    Plan {
        lines: vec![line],
        nothing_to_do: true,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
