//! An older state replaces a store only if the log has all records in between.

use abide_types::{Epoch, Lsn};

use super::repair;
use crate::replica::evidence::{Effects, Requirement};
use crate::test_node::{Disk, PARTITION, TestNode, chain, content, recovered, write};

/// The requirement of a store that has applied record 9.
const UP_TO_9: Requirement = Requirement { partition: PARTITION, first: Lsn::ZERO, effects: Effects::Until(Lsn(9)) };

/// A single node whose log has the records 1 to 9, in two segments.
fn with_whole_log() -> TestNode {
    let node = TestNode::new();
    node.set_chain(chain(&[(1, &[1]), (5, &[1])]));
    node.log.store(Epoch(1), 1..5, Lsn(5));
    node.log.store(Epoch(2), 5..10, Lsn(10));
    node
}

/// The position of the oldest state that meets `requirement`.
async fn oldest(node: &TestNode, requirement: Requirement) -> Option<u64> {
    for applied in 0..20 {
        if requirement.check(&node.context, Lsn(applied), Epoch(0)).await.is_ok() {
            return Some(applied);
        }
    }
    None
}

#[tokio::test]
async fn a_state_must_contain_each_record_that_is_trimmed_or_damaged() {
    let node = with_whole_log();
    assert_eq!(oldest(&node, UP_TO_9).await, Some(0));
    assert_eq!(oldest(&node, Requirement { first: Lsn(15), ..UP_TO_9 }).await, Some(14));
    *node.log.first.lock() = Lsn(3);
    assert_eq!(oldest(&node, UP_TO_9).await, Some(2));
    for damaged in [4, 7, 9] {
        *node.log.damaged.lock() = Some(Lsn(damaged));
        assert_eq!(oldest(&node, UP_TO_9).await, Some(damaged));
    }
}

#[tokio::test]
async fn records_whose_commit_the_log_server_has_forgotten_count_if_it_has_them_all() {
    let node = with_whole_log();
    node.log.store(Epoch(2), 5..10, Lsn(7));
    assert_eq!(oldest(&node, UP_TO_9).await, Some(0));
    node.log.store(Epoch(2), 5..9, Lsn(7));
    assert_eq!(oldest(&node, UP_TO_9).await, Some(9));
}

#[tokio::test]
async fn a_store_without_a_position_requires_the_log_up_to_the_end_of_the_open_segment() {
    let node = with_whole_log();
    let unknown = Requirement { effects: Effects::Unknown, ..UP_TO_9 };
    *node.log.damaged.lock() = Some(Lsn(9));
    assert_eq!(oldest(&node, unknown).await, Some(9));
    node.set_chain(chain(&[(1, &[1]), (5, &[1]), (10, &[1])]));
    assert_eq!(oldest(&node, unknown).await, None, "the log server lacks the open segment");
}

#[tokio::test]
async fn a_state_with_records_that_a_recovery_has_discarded_replaces_nothing() {
    let node = TestNode::new();
    node.set_chain(recovered(&chain(&[(1, &[1])]), Lsn(10)));
    assert!(UP_TO_9.check(&node.context, Lsn(9), Epoch(0)).await.is_ok());
    assert!(UP_TO_9.check(&node.context, Lsn(10), Epoch(0)).await.is_err());
    assert!(UP_TO_9.check(&node.context, Lsn(10), Epoch(2)).await.is_ok());
}

#[tokio::test]
async fn a_damaged_store_is_emptied_only_if_the_log_has_even_its_unflushed_records() {
    let node = with_whole_log();
    let disk = Disk::new();
    let mut store = disk.store();
    write(&mut store, Lsn(9), "own");
    *node.log.damaged.lock() = Some(Lsn(9));
    assert!(!repair(&node, &mut store).await);
    assert_eq!(content(&store), "9: own");
    *node.log.damaged.lock() = None;
    assert!(repair(&node, &mut store).await);
    assert_eq!(content(&store), "0:");
}

#[tokio::test]
async fn a_store_without_a_position_is_emptied_only_if_the_log_is_complete() {
    let node = with_whole_log();
    let disk = Disk::with_lost_position();
    let mut store = disk.store();
    *node.log.first.lock() = Lsn(2);
    assert!(!repair(&node, &mut store).await);
    assert!(store.is_position_lost());
    *node.log.first.lock() = Lsn::FIRST;
    assert!(repair(&node, &mut store).await);
    assert_eq!(content(&store), "0:");
}
