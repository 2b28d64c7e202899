//! Answers the calls and notices of other nodes. [`abide_node_status::peer_calls`] sends them.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use abide_audit::Entry;
use abide_controller::ReplicaReport;
use abide_node_status::state::NodeState;
use abide_node_status::{load, node};
use abide_rpc::proto::cluster::{
    Answer, AuditEntries, AuditEntry, Behind, Call, DescribeNode, Failed, Leaving, Notice, ReadAudit, answer, call,
    notice,
};
use abide_rpc::{Handler, Reply};
use abide_types::{Generation, NodeId, NodeIncarnation, PartitionId};
use bytes::Bytes;
use prost::Message as _;

use crate::compact::{self, Compactions};

/// The handler for [`abide_rpc::Service::Cluster`].
pub struct PeerService {
    /// Weak, because the node owns the fabric and the fabric owns this handler.
    state: Weak<NodeState>,
    compactions: Arc<Compactions>,
}

impl PeerService {
    /// Answers for this node.
    pub fn new(state: &Arc<NodeState>) -> Arc<Self> {
        Arc::new(Self { state: Arc::downgrade(state), compactions: Arc::default() })
    }
}

impl Handler for PeerService {
    fn on_message(&self, from: NodeId, payload: Bytes) {
        let Some(state) = self.state.upgrade() else {
            return;
        };
        let Some(member) = state.member.get() else {
            return;
        };
        let notice = match Notice::decode(payload) {
            Ok(notice) => notice,
            Err(error) => {
                tracing::warn!(%from, %error, "ignoring an invalid notice");
                return;
            }
        };
        let node = NodeIncarnation { node: from, generation: Generation(notice.generation) };
        match notice.body {
            Some(notice::Body::Leaving(Leaving {})) => member.controller.leaving(node),
            Some(notice::Body::Behind(Behind { partitions, caught_up, complete, sizes, room })) => {
                let sizes = sizes.into_iter().filter_map(|(id, bytes)| Some((PartitionId(id.try_into().ok()?), bytes)));
                let report = ReplicaReport {
                    behind: partition_ids(partitions),
                    caught_up: partition_ids(caught_up),
                    complete: partition_ids(complete),
                    sizes: sizes.collect(),
                    room,
                };
                member.controller.replicas(node, report);
            }
            Some(notice::Body::Failed(Failed { reason })) => {
                tracing::warn!(%node, reason, "a node has failed");
                // Its process may take some time to exit, or hang in a call to its disk.
                member.controller.leaving(node);
                state.failures.record(from, reason);
            }
            Some(notice::Body::Heard(report)) => member.controller.heard(node, report),
            // A notice of a later version.
            None => {}
        }
    }

    fn on_call(&self, from: NodeId, payload: Bytes, reply: Reply) {
        let Some(state) = self.state.upgrade() else {
            return reply.refuse("the node is stopping");
        };
        let call = match Call::decode(payload) {
            Ok(call) => call,
            Err(error) => {
                tracing::warn!(%from, %error, "rejecting an invalid call");
                return reply.refuse("invalid call");
            }
        };
        match call.body {
            Some(call::Body::Describe(DescribeNode { with_load })) => {
                // In a task, because the status needs the log server, and this task reads the connection.
                tokio::spawn(async move {
                    let mut status = node::describe(&state);
                    if with_load {
                        status.load = load::measure(&state);
                    }
                    send(reply, answer::Body::Node(status));
                });
            }
            Some(call::Body::LogFilter(change)) => {
                let filter = state.log_filter.change(&change);
                send(reply, answer::Body::LogFilter(filter));
            }
            Some(call::Body::Compact(request)) => {
                // A compaction continues after the answer.
                let progress = compact::answer(&self.compactions, &state, &request);
                send(reply, answer::Body::Compact(progress));
            }
            Some(call::Body::Audit(ReadAudit { count })) => {
                tokio::spawn(async move {
                    let count = usize::try_from(count).unwrap_or(usize::MAX);
                    let entries = state.audit.newest(count).await;
                    let entries = entries.into_iter().map(audit_entry).collect();
                    send(reply, answer::Body::Audit(AuditEntries { entries }));
                });
            }
            Some(call::Body::DeleteStoresSetAside(_)) => {
                tokio::task::spawn_blocking(move || delete_stores_set_aside(&state, reply));
            }
            None => reply.refuse("this version of the node does not support the call"),
        }
    }
}

fn delete_stores_set_aside(state: &NodeState, reply: Reply) {
    let stores = state.member.get().and_then(|member| member.stores.as_ref()?.upgrade());
    match stores.map_or(Ok(()), |stores| stores.delete_set_aside()) {
        Ok(()) => send(reply, answer::Body::Node(node::describe(state))),
        Err(error) => reply.refuse(error.to_string()),
    }
}

fn audit_entry(entry: Entry) -> AuditEntry {
    AuditEntry {
        kind: entry.kind.name().to_owned(),
        number: entry.number,
        at_ms: entry.at_ms,
        sender: entry.event.sender,
        client: entry.event.client,
        action: entry.event.action,
        result: entry.event.result,
        lost: entry.lost,
        intact: entry.intact,
    }
}

fn send(reply: Reply, body: answer::Body) {
    let answer = Answer { body: Some(body) };
    reply.send(answer.encode_to_vec().into());
}

fn partition_ids(numbers: Vec<u32>) -> BTreeSet<PartitionId> {
    let known = numbers.into_iter().filter_map(|id| u16::try_from(id).ok());
    known.map(PartitionId).collect()
}
