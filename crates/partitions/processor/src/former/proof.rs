//! Finds out whether a former store is a prefix of the committed log. Positions prove nothing, so both ways compare
//! contents: the [`Lineage`] with that of a leader, or the last record with its copy on another node.

use std::time::Duration;

use abide_log::{LogChain, LogClient, ReadOutcome, ReadRequest, Segment, StorageId};
use abide_partition_store::PartitionStore;
use abide_state_machine::lineage::{self, Announcement, Lineage};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};
use bytes::Bytes;

use crate::node::context::Context;

const READ_WITHIN: Duration = Duration::from_secs(5);

/// Where a store ends.
#[derive(Debug, Clone, Copy)]
pub(super) struct End {
    pub(super) partition: PartitionId,
    /// The last applied record; zero if damage has destroyed that number.
    pub(super) applied: Lsn,
    /// See [`PartitionStore::history`].
    pub(super) last_recovery: Epoch,
    /// The leader that wrote the last record, if the store has a lineage and can read it.
    pub(super) author: Option<Announcement>,
    /// The epoch of that leader.
    pub(super) epoch: Option<Epoch>,
}

impl End {
    pub(super) fn of(store: &PartitionStore) -> Self {
        Self {
            partition: store.partition(),
            applied: store.applied(),
            last_recovery: store.history(),
            author: Lineage::read(store).ok().and_then(|lineage| lineage.author_of(store.applied())),
            epoch: lineage::last_epoch(store).ok(),
        }
    }

    /// Whether the log server beside the store has received the store's last record exactly as the log has it. A record
    /// contains its time, so two histories share none after their fork. This needs no leader, but an untrimmed record.
    pub(super) async fn matches_log(&self, context: &Context, chain: &LogChain) -> bool {
        self.matches(context.log.as_ref(), context.node.node, chain).await
    }

    /// As [`Self::matches_log`], for a store on the node `own`.
    async fn matches(&self, servers: &impl LogServers, own: NodeId, chain: &LogChain) -> bool {
        // The last record may be trimmed. The next one of the same leader proves as much.
        for lsn in [self.applied, self.applied.next()] {
            if self.compare(servers, own, chain, lsn).await == Some(true) {
                return true;
            }
        }
        false
    }

    /// `None` if this node's copy or the committed record cannot be read.
    async fn compare(&self, servers: &impl LogServers, own: NodeId, chain: &LogChain, lsn: Lsn) -> Option<bool> {
        let epoch = self.epoch?;
        let segment = chain.segment_at(lsn)?;
        let request = ReadRequest { partition: self.partition, epoch, from: lsn, end: Some(lsn.next()), bytes_max: 1 };
        let received = servers.first_record(own, request).await?.payload;
        // A takeover copies the last records into its own segment, which commits them. The log servers learn that only
        // with the next record, and a leader that waits for this store writes none. Any record there that the takeover
        // has not copied is a new one, and cannot be equal.
        let is_taken_over = epoch < segment.epoch();
        let end = if is_taken_over { request.end } else { segment.end() };
        for node in segment.nodes().filter(|node| can_confirm(segment, *node, own)) {
            let request = ReadRequest { epoch: segment.epoch(), end, ..request };
            if let Some(committed) = servers.first_record(node, request).await {
                return Some(committed.payload == received);
            }
        }
        // The log servers of an open segment may not know that its last record is committed. The new replicas do not
        // tell them, because they take no log over while they wait for this store.
        let is_committed = end.is_none() && is_on_write_quorum(servers, own, segment, request, &received).await;
        is_committed.then_some(true)
    }
}

/// Whether a write quorum of the open `segment` stores `payload` as the requested record. Each takeover then keeps it.
async fn is_on_write_quorum(
    servers: &impl LogServers,
    own: NodeId,
    segment: &Segment,
    request: ReadRequest,
    payload: &Bytes,
) -> bool {
    let request = ReadRequest { epoch: segment.epoch(), ..request };
    let mut holders = Vec::new();
    for node in segment.nodes() {
        if let Some(copy) = servers.first_record(node, request).await
            && segment.storage(node) == Some(copy.storage)
            && copy.payload == *payload
        {
            holders.push(node);
        }
    }
    let is_confirmed = holders.iter().any(|node| can_confirm(segment, *node, own));
    is_confirmed && holders.len() >= segment.write_quorum()
}

/// Whether the copy of `node` can confirm the record of `own`. The copy of `own` itself can only if `segment` has no
/// other, because it is then the log by definition.
fn can_confirm(segment: &Segment, node: NodeId, own: NodeId) -> bool {
    node != own || segment.members().len() == 1
}

/// A record as one log server stores it.
struct RecordCopy {
    storage: StorageId,
    payload: Bytes,
}

/// The log servers of all nodes.
trait LogServers {
    /// Reads the first requested record from `node`.
    async fn first_record(&self, node: NodeId, request: ReadRequest) -> Option<RecordCopy>;
}

impl LogServers for LogClient {
    async fn first_record(&self, node: NodeId, request: ReadRequest) -> Option<RecordCopy> {
        let reply = self.read(node, request, Duration::ZERO, READ_WITHIN).await.ok()?;
        let ReadOutcome::Records { records, .. } = reply.outcome else {
            return None;
        };
        let record = records.into_iter().find(|record| record.lsn() == request.from)?;
        Some(RecordCopy { storage: reply.storage, payload: record.into_payload() })
    }
}

#[cfg(test)]
mod tests;
