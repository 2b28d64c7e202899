//! A replica takes over a log: it fences the log servers and publishes its segment. The crate `log`
//! does this with real records, see the simulation of the log. Start at [`Takeover::run`].

use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::time::Duration;

use abide_clock::sleep;
use abide_log::{LogChain, Segment, SegmentReplica, StorageId};
use abide_metadata::{CommitError, Document as _, Metadata, PartitionEntry, PartitionTable, Txn, View, keys};
use abide_types::{Epoch, Lsn, NodeId, NodeIncarnation, PartitionId};

use super::checks::Checks;

/// Pause before a failed step is repeated.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The takeover of one log.
pub(super) struct Takeover {
    pub(super) partition: PartitionId,
    pub(super) entry: PartitionEntry,
    pub(super) own: NodeIncarnation,
    pub(super) metadata: Metadata,
    pub(super) checks: Checks,
}

impl Takeover {
    pub(super) async fn run(self) {
        let partition = self.partition;
        let epoch = self.entry.epoch;
        sleep(Duration::from_millis(1 + abide_clock::random::bits() % 20)).await;
        for node in &self.entry.replicas {
            if let Err(promised) = self.checks.fence(*node, partition, epoch, self.own) {
                tracing::info!(%partition, %epoch, %promised, "the log belongs to another leader");
                return self.request_epoch(promised).await;
            }
        }
        while !self.publish().await {
            sleep(RETRY_AFTER).await;
        }
    }

    /// Adds a segment to the chain. Returns false if that must be repeated.
    async fn publish(&self) -> bool {
        let partition = self.partition;
        let epoch = self.entry.epoch;
        let key = keys::log(partition);
        let Ok(stored) = self.metadata.read(&key).await else {
            return false;
        };
        let version = stored.as_ref().map_or(0, |stored| stored.version);
        let chain = stored.and_then(|stored| LogChain::from_json(&stored.value).ok());
        let chain = chain.unwrap_or_default();
        if epoch <= chain.epoch() {
            return true;
        }
        let members = self
            .entry
            .replicas
            .iter()
            .map(|node| SegmentReplica { node: *node, storage: Some(StorageId(node.0.into())) });
        let quorum = usize::from(self.entry.write_quorum).max(1);
        let base = chain.last().map_or(Lsn::FIRST, |last| last.base().next());
        let Ok(segment) = Segment::open(epoch, base, members.collect(), quorum) else {
            return true;
        };
        let chain = chain.extended(segment).to_json();
        let txn = Txn::new().expect(&key, version).put(&key, chain);
        match self.metadata.commit(txn).await {
            Ok(_) => {
                tracing::info!(%partition, %epoch, leader = %self.own, "took over");
                true
            }
            Err(CommitError::Refused { .. }) => true,
            Err(_) => false,
        }
    }

    /// Requests a higher epoch than the log servers have promised, if the metadata does not contain
    /// one.
    async fn request_epoch(&self, promised: Epoch) {
        let Ok(Some(stored)) = self.metadata.read(keys::PARTITION_TABLE).await else {
            return;
        };
        let Ok(mut table) = PartitionTable::from_versioned(&stored) else {
            return;
        };
        if let Some(entry) = table.partitions.get_mut(&self.partition)
            && entry.epoch == self.entry.epoch
            && let Some(next) = promised.next_range(NonZeroU16::MIN)
        {
            entry.epoch = next;
            // If this fails, the controller selects another leader.
            let _ = self.metadata.commit(Txn::new().replace(&table)).await;
        }
    }
}

/// The partitions whose leader has taken over and that have a replica on `node`.
pub(super) fn open_replicas(view: &View, node: NodeId) -> BTreeSet<PartitionId> {
    let table = view.partition_table.partitions.iter();
    let open = table
        .filter(|(partition, entry)| entry.replicas.contains(&node) && has_taken_over(view, **partition, entry.epoch));
    open.map(|(partition, _)| *partition).collect()
}

/// Whether the leader of `epoch` has opened its segment.
pub(super) fn has_taken_over(view: &View, partition: PartitionId, epoch: Epoch) -> bool {
    let stored = view.raw(&keys::log(partition));
    let chain = stored.and_then(|stored| LogChain::from_json(&stored.value).ok());
    chain.is_some_and(|chain| chain.epoch() == epoch)
}
