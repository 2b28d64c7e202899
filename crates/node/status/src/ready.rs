//! Decides whether this node is ready to serve requests.

use abide_metadata::ServerState;
use abide_types::{Relation, Role};

use crate::state::{Member, NodeState, Phase};

/// Why load balancers should avoid this node; `None` when it is ready.
///
/// A node with a full disk stays ready. It still routes requests to leaders on other nodes, and if all disks are full,
/// clients should get an error that says so.
pub(crate) fn unready_reason(state: &NodeState) -> Option<String> {
    let member = match state.joined() {
        Ok(member) => member,
        Err(blocker) => {
            let obstacle = state.server.get().and_then(|server| server.provisioning_obstacle());
            let reason = obstacle.unwrap_or_else(|| blocker.to_string());
            return Some(format!("the node has not joined a cluster: {reason}"));
        }
    };
    match state.phase() {
        Phase::Starting => return Some("the node is starting its roles".to_owned()),
        Phase::Stopping => return Some("the node is stopping".to_owned()),
        Phase::Alive => {}
    }
    if let Some(server) = state.server.get() {
        match server.status().state {
            ServerState::Unprovisioned => {
                return Some("the metadata server does not belong to a cluster".to_owned());
            }
            ServerState::Stopped => return Some("the metadata server has stopped".to_owned()),
            ServerState::Learner | ServerState::Follower | ServerState::Candidate | ServerState::Leader => {}
        }
        let conflicts = server.conflicts();
        if conflicts.is_outnumbered {
            let unrelated = conflicts.foreign.into_iter().filter(|(_, relation)| *relation == Relation::Unrelated);
            let addresses = Vec::from_iter(unrelated.map(|(address, _)| address)).join(", ");
            return Some(format!("the node belongs to a second cluster: a larger one answers at {addresses}"));
        }
    }
    if let Some(reason) = member.controller.connectivity().isolation {
        return Some(reason);
    }
    if state.config.roles.contains(&Role::Worker) { pending_takeovers(member) } else { None }
}

/// Names the partitions that this node should lead but does not serve yet.
fn pending_takeovers(member: &Member) -> Option<String> {
    let Some(processors) = member.processors.get() else {
        return Some("the node is starting its partitions".to_owned());
    };
    let own = member.incarnation();
    let view = member.metadata.view();
    let statuses = processors.statuses();
    let pending: Vec<String> = view
        .partition_table
        .partitions
        .iter()
        .filter(|(_, entry)| entry.leader == Some(own))
        .filter(|(partition, entry)| !statuses.get(partition).is_some_and(|status| status.serves(entry.epoch)))
        .map(|(partition, _)| partition.to_string())
        .collect();
    (!pending.is_empty()).then(|| {
        let partitions = pending.join(", ");
        format!("the node is still taking over partitions: {partitions}")
    })
}
