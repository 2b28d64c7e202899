//! The segment with which a replica takes a new log over.

use std::sync::Arc;

use abide_log::{LogChain, LogClient};
use abide_types::{Epoch, Lsn};

use super::halts::{Following, store_at};
use super::set_origin;
use crate::leader::tests::MemoryLog;
use crate::test_node::{Disk, OWN, incarnation, nodes};

/// The first leader of a partition, which needs all `voters` for a commit. Only its own log server answers.
async fn first_leader(voters: &[u32]) -> Following {
    let mut test = Following::new().await;
    let log = Arc::new(MemoryLog::default());
    let context = Arc::get_mut(&mut test.node.context).unwrap();
    context.log = LogClient::new(OWN, context.fabric.clone(), Some(log));
    test.node.set_chain(LogChain::default());
    test.node.place(|entry| {
        entry.epoch = Epoch(1);
        entry.leader = Some(incarnation(1));
        entry.replicas = nodes(voters);
        entry.write_quorum = voters.len().try_into().unwrap();
    });
    test
}

#[tokio::test]
async fn a_leader_that_is_alone_does_not_lower_its_write_quorum() {
    let test = first_leader(&[1, 2]).await;
    let disk = Disk::new();
    let (_, applied) = test.start(disk.store()).await;
    assert_eq!(applied, Some(0));
    let chain = test.node.chains.stored.lock().clone();
    assert!(chain.segments().iter().all(|segment| segment.write_quorum() == 2), "{chain:?}");
}

#[tokio::test]
async fn the_log_of_a_restored_cluster_begins_after_its_backup() {
    let test = first_leader(&[1]).await;
    set_origin(&test.node, Lsn(5));
    let disk = Disk::new();
    test.start(store_at(&disk, Lsn(5))).await;
    assert_eq!(test.node.chains.stored.lock().first_lsn(), Lsn(6));
}
