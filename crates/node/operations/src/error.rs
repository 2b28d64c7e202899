//! Why an operator's request is rejected, and what the operator can do about it.

use abide_metadata::{CommitError, DocumentError, MetadataError};
use abide_partition_client::api::RouteError;
use abide_types::{NodeId, PartitionId, error_chain};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The response header with the hint, which `abidectl` prints below the error.
const HINT: &str = "abide-hint";

/// A rejected or failed request. Unless the metadata servers failed to answer, nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum OperationError {
    #[error("node '{0}' does not exist")]
    UnknownNode(String),
    #[error("'{node}' is both the id of a node and the name of {named}")]
    AmbiguousNode { node: NodeId, named: NodeId },
    #[error("{node} was already removed")]
    Removed { node: NodeId },
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: u32, partitions: u16 },
    #[error("the request lacks {0}")]
    Missing(&'static str),
    #[error("the change would stop {what}, because too few of the remaining nodes work")]
    WouldStop { what: String },
    #[error("too little disk space: {0}")]
    NoRoom(String),
    #[error("cannot finalize the upgrade: the new version does not run on {nodes}")]
    NotUpgraded { nodes: String },
    #[error("without {nodes}, only {left} nodes can hold replicas, but a write requires {quorum}")]
    TooFewNodes { nodes: String, left: usize, quorum: usize, forcible: bool },
    #[error("{node} is alive and not drained")]
    NotDrained { node: NodeId },
    #[error("{node} still has {what}")]
    StillHolds { node: NodeId, what: String, alive: bool },
    #[error(
        "removing {nodes} could lose records of log {partition}: the other nodes that answer may not have all of them"
    )]
    RecordsAtRisk { nodes: String, partition: PartitionId },
    #[error("{node} is the only voting metadata server")]
    LastVoter { node: NodeId },
    #[error("{node} lacks the role metadata-server")]
    NoMetadataServer { node: NodeId },
    #[error("partition {partition} is not placed on any node yet")]
    NotPlaced { partition: PartitionId },
    #[error("{node} has no replica of partition {partition}")]
    NoReplica { node: NodeId, partition: PartitionId },
    #[error("{node} cannot hold replicas: it lacks the roles worker and log-server")]
    MissingRoles { node: NodeId },
    #[error("{node} is {state}")]
    NotActive { node: NodeId, state: &'static str },
    #[error("{node} is not reachable")]
    Unreachable { node: NodeId },
    #[error("{node} has not caught up with partition {partition}: {detail}")]
    NotCaughtUp { node: NodeId, partition: PartitionId, detail: String },
    #[error("partition {partition} is pinned to {node}")]
    Pinned { partition: PartitionId, node: NodeId },
    #[error("cannot trim log {partition} to {to}: only records up to {possible} are committed and applied")]
    TrimBeyond { partition: PartitionId, to: u64, possible: u64 },
    #[error("cannot trim log {partition} to {to}, only to {safe}: {why}")]
    TrimUnsafe { partition: PartitionId, to: u64, safe: u64, why: String },
    #[error("the leader of partition {partition} rejected the request: {reason}")]
    Leader { partition: PartitionId, reason: String },
    #[error("the leader of partition {partition} does not answer")]
    NoLeader { partition: PartitionId, source: RouteError },
    #[error("invalid {field} {value}: {rule}")]
    Invalid { field: &'static str, value: u32, rule: String },
    #[error("a write quorum of {quorum} requires {quorum} nodes that can hold replicas, but there are {nodes}")]
    TooFewNodesForQuorum { nodes: usize, quorum: u32 },
    #[error("invalid document '{key}': {detail}")]
    InvalidDocument { key: String, detail: String },
    #[error("{what} of a cluster cannot be changed")]
    Fixed { what: &'static str },
    #[error("document '{key}' is at version {actual}, not {expected}")]
    Version { key: String, expected: u64, actual: u64 },
    #[error("too many concurrent changes")]
    Contended,
    #[error("the cluster has changed since the plan was shown, so nothing was done. {0}")]
    PlanChanged(String),
    #[error("the metadata contains an invalid document")]
    Document(#[from] DocumentError),
    #[error("the metadata servers do not answer")]
    Metadata(#[from] MetadataError),
    #[error("cannot commit the change")]
    Commit(#[source] CommitError),
}

impl OperationError {
    fn code(&self) -> Code {
        match self {
            Self::UnknownNode(_) | Self::UnknownPartition { .. } => Code::NotFound,
            Self::Missing(_)
            | Self::AmbiguousNode { .. }
            | Self::Invalid { .. }
            | Self::InvalidDocument { .. }
            | Self::Fixed { .. } => Code::InvalidArgument,
            Self::Removed { .. }
            | Self::TooFewNodes { .. }
            | Self::NotDrained { .. }
            | Self::StillHolds { .. }
            | Self::WouldStop { .. }
            | Self::NoRoom(_)
            | Self::NotUpgraded { .. }
            | Self::RecordsAtRisk { .. }
            | Self::LastVoter { .. }
            | Self::NoMetadataServer { .. }
            | Self::NotPlaced { .. }
            | Self::NoReplica { .. }
            | Self::MissingRoles { .. }
            | Self::NotActive { .. }
            | Self::Unreachable { .. }
            | Self::NotCaughtUp { .. }
            | Self::Pinned { .. }
            | Self::TrimBeyond { .. }
            | Self::TrimUnsafe { .. }
            | Self::Leader { .. }
            | Self::TooFewNodesForQuorum { .. } => Code::FailedPrecondition,
            Self::Version { .. } | Self::Contended | Self::PlanChanged(_) => Code::Aborted,
            Self::Document(_) => Code::DataLoss,
            Self::NoLeader { .. } | Self::Metadata(_) | Self::Commit(_) => Code::Unavailable,
        }
    }

    #[allow(clippy::too_many_lines, reason = "a flat match")]
    fn hint(&self) -> String {
        match self {
            Self::UnknownNode(_) => "use an id, such as N1 or 1, or a name; `abidectl nodes list` shows them".into(),
            Self::AmbiguousNode { node, named } => {
                format!("use only the number of the id: {} or {}", node.0, named.0)
            }
            Self::Removed { .. } => "start the machine with an empty data directory to join as a new node".into(),
            Self::UnknownPartition { partitions, .. } => {
                format!("run `abidectl partitions list` to see the {partitions} partitions")
            }
            Self::TooFewNodes { forcible: true, left, .. } => {
                format!(
                    "start another node first, lower the replication with \
                     `abidectl config set --replication {left}`, or use `--force` to continue with fewer replicas"
                )
            }
            Self::TooFewNodes { .. } => "start another node first".into(),
            Self::NotDrained { node } => {
                format!("run `abidectl nodes drain {node} --wait` to move its data to other nodes")
            }
            Self::StillHolds { node, alive: true, .. } => {
                format!("run `abidectl nodes drain {node} --wait` and wait until the drain is complete")
            }
            Self::StillHolds { node, .. } => format!(
                "run `abidectl nodes drain {node} --wait` to replace its replicas first, \
                 or use `--force` to remove it now and replace them afterwards; other nodes have every record"
            ),
            Self::NotUpgraded { .. } => "upgrade and start each node, or remove those that are lost".into(),
            Self::NoRoom(_) => "free or add disk space, or start another node".into(),
            Self::WouldStop { .. } => "start or remove the nodes that `abidectl status` reports, or add a node".into(),
            Self::RecordsAtRisk { .. } => {
                "start a lost node again with its disk; if the disks are lost for good, run `abidectl recover`".into()
            }
            Self::LastVoter { .. } => "start another metadata server first".into(),
            Self::NoMetadataServer { .. } => {
                "run `abidectl metadata-server list-servers` to see the metadata servers".into()
            }
            Self::NotPlaced { .. } => "start more nodes with the roles worker and log-server".into(),
            Self::NoReplica { partition, .. } => format!(
                "run `abidectl partitions placement show {partition}` to see its replicas, \
                 and `abidectl partitions placement set {partition} --replicas NODES` to change them"
            ),
            Self::MissingRoles { .. } => "run `abidectl nodes list` to see the roles of each node".into(),
            Self::NotActive { node, .. } => {
                format!("run `abidectl nodes undrain {node}` to use a draining node again")
            }
            Self::Unreachable { .. } => "run `abidectl nodes list` to see which nodes are alive".into(),
            Self::NotCaughtUp { .. } => "run `abidectl partitions list --replicas` to see its progress".into(),
            Self::Pinned { partition, .. } => {
                format!("run `abidectl partitions leadership unpin {partition}` first")
            }
            Self::TrimBeyond { .. } => "run `abidectl logs tail` to see where each log ends".into(),
            Self::TrimUnsafe { .. } => "wait until the replicas have flushed, run `abidectl snapshots create` if \
                `worker.snapshots.destination` is set, or use `--force` to trim records whose effects are only on \
                the leader's disk"
                .into(),
            Self::Leader { .. } => "check the log of the node that leads the partition".into(),
            Self::NoLeader { .. } => "try again; `abidectl status` shows whether the partition has a leader".into(),
            Self::TooFewNodesForQuorum { .. } => "start more nodes first, or lower the write quorum".into(),
            Self::Version { .. } => "check the current version and repeat the change if it still applies".into(),
            Self::Missing(_) | Self::Invalid { .. } | Self::InvalidDocument { .. } | Self::Fixed { .. } => {
                "see `--help`".into()
            }
            Self::PlanChanged(_) => "repeat the command to see the new plan".into(),
            Self::Contended | Self::Metadata(_) | Self::Commit(_) => {
                "try again; `abidectl status` shows whether the metadata servers have a leader".into()
            }
            Self::Document(error) => format!("run `abidectl metadata get {}` to see the document", error.key),
        }
    }
}

impl From<OperationError> for Status {
    fn from(error: OperationError) -> Self {
        let mut status = Self::new(error.code(), error_chain(&error));
        if let Ok(hint) = MetadataValue::try_from(error.hint()) {
            status.metadata_mut().insert(HINT, hint);
        }
        status
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn an_error_has_a_reason_and_a_hint() {
        let status = Status::from(OperationError::NotDrained { node: NodeId(3) });
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(status.message(), "N3 is alive and not drained");
        assert_eq!(
            status.metadata().get(HINT).unwrap(),
            "run `abidectl nodes drain N3 --wait` to move its data to other nodes"
        );
        let no_replica = OperationError::NoReplica { node: NodeId(3), partition: PartitionId(1) };
        assert!(Status::from(no_replica).metadata().get(HINT).is_some());
    }
}
