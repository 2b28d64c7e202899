//! A replica loads the state of another one completely or not at all.

use std::collections::VecDeque;
use std::sync::Arc;

use abide_partition_store::PartitionStore;
use abide_rpc::proto::partition::{FetchState, Request, StateAnswer, StatePiece, request, state_answer::Kind};
use abide_rpc::{Handler, Reply, Service};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;

use super::{host, repair};
use crate::event::queues;
use crate::readers::{PIECE_WITHIN, unavailable};
use crate::replica::rebuild::is_state_available;
use crate::test_node::{Disk, OWN, PARTITION, TestNode, chain, content, nodes, recovered, write};

/// A node that answers each call with the next of these pieces.
#[derive(Default)]
struct Sender(Mutex<VecDeque<StatePiece>>);

impl Handler for Sender {
    fn on_message(&self, _: NodeId, _: Bytes) {}

    fn on_call(&self, _: NodeId, _: Bytes, reply: Reply) {
        match self.0.lock().pop_front() {
            Some(piece) => reply.send(StateAnswer { kind: Some(Kind::Piece(piece)) }.encode_to_vec().into()),
            None => reply.send(unavailable("the transfer has ended")),
        }
    }
}

/// A node that shares its partition with node 2, and whose log cannot rebuild its store.
fn receiver(disk: &Disk) -> (TestNode, PartitionStore) {
    let node = TestNode::new();
    node.place(|entry| entry.replicas = nodes(&[1, 2]));
    let mut store = disk.store();
    write(&mut store, Lsn(5), "own");
    (node, store)
}

/// A store with the rows `a` and `b`, which need one piece each.
fn two_pieces(disk: &Disk) -> PartitionStore {
    let mut store = disk.stores.partition(PartitionId(1)).unwrap();
    store.put("a", vec![0; 1 << 20]);
    write(&mut store, Lsn(9), "b");
    store
}

/// Fetches a piece from the node itself. Transfer 0 begins a new transfer.
async fn fetch(node: &TestNode, partition: PartitionId, transfer: u64, after: &'static str) -> Option<StatePiece> {
    let kind = request::Kind::FetchState(FetchState { transfer, first: 0, after: after.into() });
    let request = Request { partition: partition.0.into(), kind: Some(kind) };
    let answer = node.context.fabric.call(OWN, Service::Partition, request.encode_to_vec().into(), PIECE_WITHIN).await;
    match StateAnswer::decode(answer.unwrap()).unwrap().kind.unwrap() {
        Kind::Piece(piece) => Some(piece),
        Kind::Unavailable(_) => None,
    }
}

#[tokio::test]
async fn a_state_is_loaded_only_if_it_is_recent_belongs_to_this_history_and_fits_on_the_disk() {
    let disk = Disk::new();
    let (mut node, mut store) = receiver(&disk);
    node.set_chain(recovered(&chain(&[(1, &[1])]), Lsn(6)));
    let mut source = disk.stores.partition(PartitionId(1)).unwrap();
    host(&node.connect(2).await, &source);

    write(&mut source, Lsn(4), "a");
    assert!(is_state_available(&node.context, PARTITION, Lsn(5)).await);
    assert!(!is_state_available(&node.context, PARTITION, Lsn(6)).await);
    assert!(!repair(&node, &mut store).await, "record 5 would be lost");
    write(&mut source, Lsn(6), "b");
    assert!(!repair(&node, &mut store).await, "record 6 is from before the recovery");
    source.set_history(Epoch(2));
    node.set_disk_full(true);
    assert!(!repair(&node, &mut store).await);
    assert_eq!(content(&store), "5: own");

    node.set_disk_full(false);
    assert!(repair(&node, &mut store).await);
    assert_eq!(content(&store), "6: a b");
    assert_eq!(store.history(), Epoch(2));
}

#[tokio::test]
async fn a_store_keeps_its_rows_if_a_piece_is_missing_repeated_foreign_or_changed() {
    let disk = Disk::new();
    let (mut node, mut store) = receiver(&disk);
    let source = two_pieces(&disk);
    host(&node.context.inbox, &source);
    let first = fetch(&node, PARTITION, 0, "").await.unwrap();
    let last = fetch(&node, PARTITION, first.transfer, "a").await.unwrap();
    let foreign = fetch(&node, PARTITION, 0, "a").await.unwrap();
    let sender = Arc::<Sender>::default();
    node.connect_to(2, sender.clone()).await;
    let faults = [
        ("missing", vec![first.clone()]),
        ("repeated", vec![first.clone(), first.clone(), last.clone()]),
        ("foreign", vec![first.clone(), foreign]),
        ("changed end", vec![StatePiece { done: true, ..first.clone() }]),
        ("changed history", vec![StatePiece { history: 7, ..last.clone() }]),
        ("changed rows", vec![StatePiece { rows: Bytes::new(), ..last.clone() }]),
    ];
    for (name, pieces) in faults {
        *sender.0.lock() = pieces.into();
        assert!(!repair(&node, &mut store).await, "{name}");
        assert_eq!(content(&store), "5: own", "{name}");
    }
    *sender.0.lock() = [first, last].into();
    assert!(repair(&node, &mut store).await);
    assert_eq!(content(&store), "9: a b");
}

#[tokio::test]
async fn a_transfer_continues_only_for_its_partition_and_with_the_state_of_its_start() {
    let node = TestNode::new();
    let disk = Disk::new();
    let mut source = two_pieces(&disk);
    let other = PartitionId(2);
    host(&node.context.inbox, &source);
    node.context.inbox.insert(other, queues(&node.context.options).0, source.reader());
    let transfer = fetch(&node, PARTITION, 0, "").await.unwrap().transfer;
    write(&mut source, Lsn(10), "c");
    assert_eq!(fetch(&node, other, transfer, "a").await, None);
    assert_eq!(fetch(&node, PARTITION, transfer, "a").await.unwrap().applied, 9);
}

#[tokio::test]
async fn a_damaged_store_does_not_send_its_readable_rows_as_a_state() {
    let node = TestNode::new();
    let disk = Disk::with_damaged_value();
    let source = disk.store();
    host(&node.context.inbox, &source);
    assert!(fetch(&node, PARTITION, 0, "z").await.is_some(), "this piece has no damaged row");
    assert_eq!(fetch(&node, PARTITION, 0, "").await, None);
    assert_eq!(fetch(&node, PARTITION, 0, "z").await, None, "the damage is known now");
}
