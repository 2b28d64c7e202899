//! The chains of several logs share transactions, but each is replaced by its own compare-and-set.

use abide_log::{ChainStore as _, ChainStoreError, LogChain, Segment, SegmentReplica};
use abide_metadata::{Txn, keys};
use abide_processor::Chains;
use abide_types::{Epoch, Lsn, NodeId, PartitionId};

use crate::support::{Node, PARTITION};

fn chain(epoch: u64) -> LogChain {
    let members = vec![SegmentReplica { node: NodeId(1), storage: None }];
    LogChain::default().extended(Segment::open(Epoch(epoch), Lsn::FIRST, members, 1).unwrap())
}

#[tokio::test]
async fn of_two_publications_with_one_version_only_the_first_succeeds() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::provision(directory.path()).await;
    let chains = Chains::new(node.metadata.clone());
    tokio::spawn(chains.clone().follow());
    let first = chain(1);
    let second = chain(2);

    // The runtime has one thread, so both requests are in the same batch.
    let (won, lost) = futures::join!(chains.publish(PARTITION, 0, &first), chains.publish(PARTITION, 0, &second));
    assert!(matches!(lost, Err(ChainStoreError::Conflict)), "{lost:?}");
    let other = PartitionId(1);
    let (lost, unrelated) = futures::join!(chains.publish(PARTITION, 0, &second), chains.publish(other, 0, &second));
    assert!(matches!(lost, Err(ChainStoreError::Conflict)), "{lost:?}");
    assert_eq!(chains.load(PARTITION).await.unwrap(), (won.unwrap(), first));
    assert_eq!(chains.load(other).await.unwrap(), (unrelated.unwrap(), second));
}

#[tokio::test]
async fn an_invalid_chain_is_not_taken_for_an_empty_log() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::provision(directory.path()).await;
    let chains = Chains::new(node.metadata.clone());
    tokio::spawn(chains.clone().follow());
    assert_eq!(chains.load(PARTITION).await.unwrap(), (0, LogChain::default()));
    node.metadata.commit(Txn::new().put(keys::log(PARTITION), "{}")).await.unwrap();
    assert!(matches!(chains.load(PARTITION).await, Err(ChainStoreError::Unavailable(_))));
}
