//! Finds the stores of partitions that have moved to other nodes.
//!
//! A store is no longer needed when the partition has moved and another node leads it. The partition table alone does
//! not prove that. After a recovery of the metadata, the table can be older than the store, which may then be the last
//! copy. A store is therefore deleted only after a leader has answered a request. Start at [`Leftovers::update`].

use std::collections::BTreeSet;
use std::time::Duration;

use abide_metadata::PartitionTable;
use abide_partition_client::PartitionClient;
use abide_rpc::proto::partition::{ArchiveRequest, Empty, archive_request};
use abide_types::{NodeId, PartitionId};
use tokio::task::JoinSet;

/// How long a leader may take to answer, and the pause before it is asked again.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// The stores of partitions that do not run on this node.
pub(crate) struct Leftovers {
    client: PartitionClient,
    stored: BTreeSet<PartitionId>,
    /// One task for each partition that has moved. A task ends when a leader of its partition has answered.
    moved: JoinSet<PartitionId>,
}

impl Leftovers {
    /// Starts with the partitions that have a store.
    pub(crate) fn new(client: PartitionClient, stored: Vec<PartitionId>) -> Self {
        Self { client, stored: stored.into_iter().collect(), moved: JoinSet::new() }
    }

    /// Adds the store of a partition that no longer runs here.
    pub(crate) fn add(&mut self, partition: PartitionId) {
        self.stored.insert(partition);
    }

    /// Starts to wait for a leader of each stored partition that the table places only on other nodes.
    pub(crate) fn update(&mut self, table: &PartitionTable, own: NodeId) {
        let moved = |partition: &PartitionId| is_elsewhere(table, *partition, own);
        for partition in self.stored.extract_if(.., moved) {
            self.moved.spawn(wait_for_leader(self.client.clone(), partition));
        }
    }

    /// Waits until a leader of a moved partition has answered, and returns that partition. Before deleting its store,
    /// the caller must check that the table still places it elsewhere.
    pub(crate) async fn next(&mut self) -> PartitionId {
        match self.moved.join_next().await {
            Some(Ok(partition)) => partition,
            // A panic was reported when it happened. The store is found again after the next start.
            Some(Err(_)) | None => std::future::pending().await,
        }
    }
}

/// Whether the partition table places the partition on other nodes only.
pub(crate) fn is_elsewhere(table: &PartitionTable, partition: PartitionId, own: NodeId) -> bool {
    let entry = table.partitions.get(&partition);
    entry.is_some_and(|entry| !entry.replicas.is_empty() && !entry.holds(own))
}

/// Waits until a leader of the partition answers, which it does only after it has committed a record.
async fn wait_for_leader(client: PartitionClient, partition: PartitionId) -> PartitionId {
    loop {
        let question = ArchiveRequest { kind: Some(archive_request::Kind::Describe(Empty {})) };
        let answer = client.archive(partition, question, ASK_AGAIN_AFTER).await;
        if answer.is_ok() {
            return partition;
        }
        abide_clock::sleep(ASK_AGAIN_AFTER).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use abide_metadata::PartitionEntry;
    use abide_partition_client::protocol::{Request, Response};
    use abide_partition_client::{Leader, LocalPartitions, Responder};
    use abide_rpc::proto::partition::{ArchiveReply, ArchiveStatus, archive_reply};
    use abide_rpc::{Fabric, FabricOptions, Identity};
    use abide_types::{Epoch, Generation};
    use tokio::sync::watch;

    use super::*;

    const OWN: NodeId = NodeId(1);
    const LED: PartitionId = PartitionId(2);

    /// Answers as the leader of [`LED`]. The other partitions have none.
    struct Leaders;

    impl LocalPartitions for Leaders {
        fn ask(&self, partition: PartitionId, _: Request, responder: Responder) {
            let status = archive_reply::Kind::Status(ArchiveStatus::default());
            responder.answer(match partition {
                LED => Response::SnapshotRepository(ArchiveReply { kind: Some(status) }),
                _ => Response::NotLeader,
            });
        }
    }

    #[tokio::test]
    async fn a_store_is_kept_until_another_node_leads_its_partition() {
        let identity = Identity { fingerprint: 1, node: OWN, generation: Generation(1) };
        let fabric = Fabric::new(identity, FabricOptions::default());
        let partitions = [PartitionId(1), LED, PartitionId(3)];
        let leader = Leader { node: OWN, epoch: Epoch(1) };
        let leaders = partitions.map(|partition| (partition, leader));
        let (_leaders, leaders) = watch::channel(leaders.into_iter().collect());
        let client = PartitionClient::new(fabric, leaders, Arc::new(Leaders), 4, ASK_AGAIN_AFTER);
        let mut leftovers = Leftovers::new(client, partitions.to_vec());

        let replicas = [vec![NodeId(2)], vec![NodeId(2)], vec![NodeId(2), OWN]];
        let entries = replicas.map(|replicas| PartitionEntry { replicas, ..Default::default() });
        let table = PartitionTable { version: 1, partitions: partitions.into_iter().zip(entries).collect() };
        leftovers.update(&PartitionTable::default(), OWN);
        assert_eq!(leftovers.moved.len(), 0, "an empty table places nothing");
        leftovers.update(&table, OWN);
        assert_eq!(leftovers.moved.len(), 2, "the third one belongs here");
        assert_eq!(leftovers.next().await, LED);
        assert_eq!(leftovers.moved.len(), 1, "the first one has no leader");
    }
}
