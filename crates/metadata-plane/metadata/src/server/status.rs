//! The status of a metadata server, and its message. Start at [`ServerStatus`].

use std::collections::BTreeMap;

use abide_rpc::proto::metadata as pb;
use abide_types::{NodeId, Relation};

/// The raft state of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerState {
    /// Not a member of a cluster.
    Unprovisioned,
    /// Replicates without a vote.
    Learner,
    /// Replicates and votes.
    Follower,
    /// Requests votes.
    Candidate,
    /// Proposes entries.
    Leader,
    /// Shut down, or stopped after a disk failure.
    Stopped,
}

/// The status of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerStatus {
    /// Name of the node.
    pub name: String,
    /// The node ID, if the server is a member of a cluster.
    pub node: Option<NodeId>,
    /// The raft state.
    pub state: ServerState,
    /// The current raft term.
    pub term: u64,
    /// The known leader.
    pub leader: Option<NodeId>,
    /// Index of the last log entry.
    pub last_log: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// Index of the last entry in the snapshot; 0 if there is none.
    pub snapshot: u64,
    /// Index of the last purged entry; 0 if there is none.
    pub purged: u64,
    /// The known voters.
    pub voters: Vec<NodeId>,
    /// Members without a vote.
    pub learners: Vec<NodeId>,
    /// Whether a membership change is in progress. The previous voters are still needed then.
    pub changing: bool,
}

/// The signs that a server's directory has gone back in time, or that its configured addresses lead to another cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflicts {
    /// A node that has seen a later state of this server's directory. If set, this server waits until the others can
    /// continue without it.
    pub outdated_by: Option<NodeId>,
    /// The nodes that have seen a state which this server had forgotten by the time that it served again.
    pub diverged_from: Vec<NodeId>,
    /// The servers that belong to another cluster, by their address. Each is among the configured addresses, expects
    /// this node to be a member of its cluster, or belongs to the other side of a recovery.
    pub foreign: BTreeMap<String, Relation>,
    /// Whether there are more unrelated servers than servers in this server's own cluster. If so, its own cluster was
    /// probably created by mistake.
    pub is_outnumbered: bool,
}

/// Encodes the status of a server.
pub(super) fn status_to(status: &ServerStatus) -> pb::StatusReply {
    use pb::status_reply::State;
    let state = match status.state {
        ServerState::Unprovisioned => State::Unprovisioned,
        ServerState::Learner => State::Learner,
        ServerState::Follower => State::Follower,
        ServerState::Candidate => State::Candidate,
        ServerState::Leader => State::Leader,
        ServerState::Stopped => State::Stopped,
    };
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    pb::StatusReply {
        name: status.name.clone(),
        node: status.node.map_or(0, |node| node.0),
        state: state.into(),
        term: status.term,
        leader: status.leader.map_or(0, |node| node.0),
        last_log: status.last_log,
        applied: status.applied,
        snapshot: status.snapshot,
        purged: status.purged,
        voters: ids(&status.voters),
        learners: ids(&status.learners),
        changing: status.changing,
    }
}

/// Decodes the status of a server.
pub(crate) fn status_from(reply: &pb::StatusReply) -> ServerStatus {
    use pb::status_reply::State;
    let node = |id: u32| (id != 0).then_some(NodeId(id));
    ServerStatus {
        name: reply.name.clone(),
        node: node(reply.node),
        state: match reply.state() {
            State::Unprovisioned => ServerState::Unprovisioned,
            State::Learner => ServerState::Learner,
            State::Follower => ServerState::Follower,
            State::Candidate => ServerState::Candidate,
            State::Leader => ServerState::Leader,
            State::Stopped => ServerState::Stopped,
        },
        term: reply.term,
        leader: node(reply.leader),
        last_log: reply.last_log,
        applied: reply.applied,
        snapshot: reply.snapshot,
        purged: reply.purged,
        voters: reply.voters.iter().copied().map(NodeId).collect(),
        learners: reply.learners.iter().copied().map(NodeId).collect(),
        changing: reply.changing,
    }
}
