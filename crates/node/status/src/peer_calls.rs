//! Calls and notices that this node sends to other nodes about itself and the cluster.
//!
//! `services::peer` of the operations answers them. Calls go to several nodes at once and return one result for each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_controller::ReplicaReport;
use abide_rpc::proto::cluster::{
    Answer, AuditEntries, Behind, Call, Compact, CompactState, DeleteStoresSetAside, DescribeNode, Failed, Leaving,
    LogFilterChange, LogFilterState, NodeStatus, Notice, ReadAudit, answer, call, notice,
};
use abide_rpc::{CallError, Fabric, Service};
use abide_types::{NodeId, PartitionId};
use bytes::Bytes;
use prost::Message as _;
use tokio::task::JoinSet;

use crate::state::Member;

/// Time that a node has to answer a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a call, for each node that was asked.
pub(crate) type Answers<T> = BTreeMap<NodeId, Result<T, CallError>>;

/// The status of each node, or why it is unknown.
pub type NodeStatuses = Answers<NodeStatus>;

/// Sends a notice to nodes. Unreachable nodes are skipped: senders repeat their notices.
pub fn send_notice(fabric: &Fabric, nodes: impl IntoIterator<Item = NodeId>, body: notice::Body) {
    let notice = Notice { generation: fabric.identity().generation.0, body: Some(body) };
    let payload = Bytes::from(notice.encode_to_vec());
    for node in nodes {
        let _ = fabric.send(node, Service::Cluster, payload.clone());
    }
}

/// The notice that this node is about to stop.
pub fn leaving_notice() -> notice::Body {
    notice::Body::Leaving(Leaving {})
}

/// The notice that this node has failed and exits.
pub fn failed_notice(reason: String) -> notice::Body {
    notice::Body::Failed(Failed { reason })
}

/// The notice that lists which replicas of this node lag and which have caught up.
pub fn replicas_notice(report: &ReplicaReport) -> notice::Body {
    let numbers = |partitions: &BTreeSet<PartitionId>| {
        let numbers = partitions.iter().map(|partition| u32::from(partition.0));
        numbers.collect()
    };
    notice::Body::Behind(Behind {
        partitions: numbers(&report.behind),
        caught_up: numbers(&report.caught_up),
        complete: numbers(&report.complete),
        sizes: report.sizes.iter().map(|(partition, bytes)| (partition.0.into(), *bytes)).collect(),
        room: report.room,
    })
}

/// Asks all members of the cluster for their status.
pub async fn describe_members(member: &Member, with_load: bool) -> NodeStatuses {
    let view = member.metadata.view();
    let nodes: Vec<NodeId> = view.nodes.members().map(|(node, _)| node).collect();
    drop(view);
    describe_nodes(&member.fabric, nodes, with_load).await
}

/// Asks some nodes for their status.
pub async fn describe_nodes(fabric: &Arc<Fabric>, nodes: Vec<NodeId>, with_load: bool) -> NodeStatuses {
    let describe = call::Body::Describe(DescribeNode { with_load });
    let status = |answer| match answer {
        answer::Body::Node(status) => Some(status),
        _ => None,
    };
    call_all(fabric, nodes, describe, status).await
}

/// Lets nodes delete the stores that they have set aside.
pub async fn delete_stores_set_aside(fabric: &Arc<Fabric>, nodes: Vec<NodeId>) -> Answers<()> {
    call_all(fabric, nodes, call::Body::DeleteStoresSetAside(DeleteStoresSetAside {}), |_| Some(())).await
}

/// Changes or reads the log filter of nodes.
pub async fn change_log_filters(
    fabric: &Arc<Fabric>,
    nodes: impl IntoIterator<Item = NodeId>,
    change: LogFilterChange,
) -> Answers<LogFilterState> {
    let state = |answer| match answer {
        answer::Body::LogFilter(state) => Some(state),
        _ => None,
    };
    call_all(fabric, nodes, call::Body::LogFilter(change), state).await
}

/// Reads the newest entries of the audit logs of all members.
pub async fn read_audit_logs(member: &Member, count: u32) -> Answers<AuditEntries> {
    let view = member.metadata.view();
    let nodes: Vec<NodeId> = view.nodes.members().map(|(node, _)| node).collect();
    drop(view);
    let entries = |answer| match answer {
        answer::Body::Audit(entries) => Some(entries),
        _ => None,
    };
    let read = call::Body::Audit(ReadAudit { count });
    call_all(&member.fabric, nodes, read, entries).await
}

/// Starts compactions on nodes, or reads their progress.
pub async fn compact(
    fabric: &Arc<Fabric>,
    nodes: impl IntoIterator<Item = NodeId>,
    request: Compact,
) -> Answers<CompactState> {
    let state = |answer| match answer {
        answer::Body::Compact(state) => Some(state),
        _ => None,
    };
    call_all(fabric, nodes, call::Body::Compact(request), state).await
}

/// Sends the same call to all `nodes`. `expected` selects the matching kind of answer.
async fn call_all<T: Send + 'static>(
    fabric: &Arc<Fabric>,
    nodes: impl IntoIterator<Item = NodeId>,
    body: call::Body,
    expected: fn(answer::Body) -> Option<T>,
) -> Answers<T> {
    let call = Call { body: Some(body) };
    let payload = Bytes::from(call.encode_to_vec());
    let mut calls = JoinSet::new();
    for node in nodes {
        let fabric = Arc::clone(fabric);
        let payload = payload.clone();
        calls.spawn(async move {
            let answer = fabric.call(node, Service::Cluster, payload, CALL_TIMEOUT).await;
            (node, answer.and_then(|answer| decode(answer, expected)))
        });
    }
    calls.join_all().await.into_iter().collect()
}

fn decode<T>(answer: Bytes, expected: fn(answer::Body) -> Option<T>) -> Result<T, CallError> {
    let refused = |reason: &str| CallError::Refused(reason.to_owned());
    let answer = Answer::decode(answer).map_err(|_| refused("the node sent an invalid answer"))?;
    let body = answer.body.and_then(expected);
    body.ok_or_else(|| refused("the node sent an unexpected answer"))
}
