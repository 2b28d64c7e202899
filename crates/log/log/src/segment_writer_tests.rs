//! The messages and wake-ups of a leader on node 1, with a simulated clock.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};

use abide_clock::simulated::Simulated;
use abide_rpc::{CallError, SendError};
use abide_types::{Epoch, PartitionId};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::*;
use crate::chain::{LogChain, Segment, SegmentReplica};
use crate::client::{BoxFuture, LogTransport};
use crate::driver::ChainStoreError;
use crate::message::AppendOutcome;
use crate::sequencer::SequencerLimits;

const LOG: PartitionId = PartitionId(7);
const EPOCH: Epoch = Epoch(3);

/// Counts the messages to the nodes 1 to 3. Nothing answers calls.
#[derive(Default)]
struct Surroundings(Mutex<[u32; 3]>);

impl LogTransport for Surroundings {
    fn send(&self, to: NodeId, _: Bytes) -> Result<(), SendError> {
        self.0.lock()[to.0 as usize - 1] += 1;
        Ok(())
    }

    fn call(&self, _: NodeId, _: Bytes, _: Duration) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(std::future::pending())
    }

    fn connection(&self, _: NodeId) -> Option<u64> {
        Some(1)
    }
}

impl ChainStore for Surroundings {
    fn load(&self, _: PartitionId) -> BoxFuture<'_, Result<(u64, LogChain), ChainStoreError>> {
        Box::pin(std::future::pending())
    }

    fn publish<'a>(&'a self, _: PartitionId, _: u64, _: &'a LogChain) -> BoxFuture<'a, Result<u64, ChainStoreError>> {
        Box::pin(std::future::pending())
    }

    fn subscribe(&self, _: PartitionId) -> watch::Receiver<Arc<LogChain>> {
        watch::Sender::default().subscribe()
    }
}

#[derive(Default)]
struct WakeUps(AtomicUsize);

impl Wake for WakeUps {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

struct Leader {
    writer: SegmentWriter,
    surroundings: Arc<Surroundings>,
    _clock: Simulated,
}

impl Leader {
    /// Nodes 1 and 2 have committed the last record, and node 3 has just received its batch.
    fn new() -> Self {
        let clock = Simulated::begin();
        let member = |node: u32| SegmentReplica { node: NodeId(node), storage: Some(StorageId(node.into())) };
        let segment = Segment::open(EPOCH, Lsn(1), (1..=3).map(member).collect(), 2).unwrap();
        let mut sequencer = Sequencer::new(LOG, &segment, Vec::new(), SequencerLimits::default());
        for node in 1..=3 {
            sequencer.on_ack(NodeId(node), stored(node, Lsn(1))).unwrap();
        }
        sequencer.on_published();
        let surroundings = Arc::<Surroundings>::default();
        let client = LogClient::new(NodeId(1), surroundings.clone(), None);
        let writer = SegmentWriter::new(client, surroundings.clone(), sequencer, Mailbox::new());
        let mut leader = Self { writer, surroundings, _clock: clock };
        leader.append();
        leader.acknowledge(&[1, 2, 3]);
        leader.messages();
        leader
    }

    fn append(&mut self) {
        self.writer.sequencer_mut().append(Bytes::new());
        self.writer.send();
    }

    fn acknowledge(&mut self, nodes: &[u32]) {
        for &node in nodes {
            let reply = stored(node, self.writer.sequencer().next());
            self.writer.mailbox.put(NodeId(node), reply);
        }
        self.writer.receive().unwrap();
        self.writer.send();
    }

    /// Sends only at the times that the writer asks for.
    fn pass(&mut self, millis: u32) {
        for _ in 0..millis {
            let mut sleep = pin!(sleep(Duration::from_millis(1)));
            let _ = sleep.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            assert!(simulated::advance());
            if self.writer.next_wake().is_some_and(|at| at <= now()) {
                self.writer.send();
            }
        }
    }

    /// The messages to each node since the last call.
    fn messages(&self) -> [u32; 3] {
        std::mem::take(&mut self.surroundings.0.lock())
    }

    /// Whether a reply wakes the leader while it waits.
    fn is_woken_by(&mut self, node: u32, reply: AppendReply) -> bool {
        let mailbox = self.writer.mailbox.clone();
        let wake_ups = Arc::<WakeUps>::default();
        let waker = Waker::from(wake_ups.clone());
        let mut changed = pin!(self.writer.changed());
        let polled = changed.as_mut().poll(&mut Context::from_waker(&waker));
        assert!(polled.is_pending());
        mailbox.put(NodeId(node), reply);
        wake_ups.0.load(Ordering::Relaxed) > 0
    }
}

fn stored(node: u32, tail: Lsn) -> AppendReply {
    AppendReply {
        partition: LOG,
        epoch: EPOCH,
        storage: StorageId(node.into()),
        is_full: false,
        outcome: AppendOutcome::Stored { tail },
    }
}

#[test]
fn a_spare_replica_receives_the_records_of_several_calls_in_one_message() {
    let mut leader = Leader::new();
    for _ in 0..20 {
        leader.append();
        leader.pass(2);
        leader.acknowledge(&[1, 2]);
        leader.pass(2);
    }
    assert_eq!(leader.messages(), [20, 20, 0]);
    leader.pass(20);
    assert_eq!(leader.messages(), [1, 1, 1], "the batch, and the commit");
}

#[test]
fn a_spare_replica_takes_the_place_of_one_that_is_late() {
    let mut leader = Leader::new();
    leader.append();
    leader.acknowledge(&[1]);
    leader.pass(10);
    assert_eq!(leader.messages(), [1, 1, 1]);
    leader.acknowledge(&[3]);
    leader.append();
    assert_eq!(leader.messages(), [1, 0, 1]);
}

#[test]
fn the_own_acknowledgement_wakes_the_leader_only_if_it_can_commit() {
    let mut leader = Leader::new();
    leader.append();
    assert!(!leader.is_woken_by(1, stored(1, Lsn(3))));
    leader.acknowledge(&[2]);
    assert_eq!(leader.writer.sequencer().committed(), Lsn(3));
    leader.append();
    assert!(leader.is_woken_by(2, stored(2, Lsn(4))));
    leader.writer.receive().unwrap();
    assert!(leader.is_woken_by(1, stored(1, Lsn(4))));
}

#[test]
fn a_fence_on_the_own_node_wakes_the_leader() {
    let mut leader = Leader::new();
    leader.append();
    let promised = EPOCH.next();
    let fenced = AppendReply { outcome: AppendOutcome::Fenced { promised }, ..stored(1, Lsn(3)) };
    assert!(leader.is_woken_by(1, fenced));
}
