//! Remembers which records the log servers have acknowledged to leaders on other nodes.
//!
//! A node can lead a log in several epochs, whose segments have different records at the same LSNs. A late reply of an
//! earlier epoch must therefore not count. The network rarely delays one that long, so each takeover gets the old replies
//! again ([`Acknowledgements::before`]). [`Acknowledgements::check`] fails if a leader counts them.

use std::collections::BTreeMap;

use abide_log::{AppendOutcome, AppendReply, Sequencer};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};
use parking_lot::Mutex;

/// The highest acknowledgement of each stream of appends.
#[derive(Default)]
pub(super) struct Acknowledgements(Mutex<BTreeMap<Stream, AppendReply>>);

/// The appends of one segment to one replica.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Stream {
    log: PartitionId,
    epoch: Epoch,
    leader: NodeId,
    replica: NodeId,
}

impl Acknowledgements {
    /// Notes a reply that `replica` has sent to `leader`, whether it arrives or not.
    pub(super) fn on_sent(&self, replica: NodeId, reply: AppendReply, leader: NodeId) {
        let stream = Stream { log: reply.partition, epoch: reply.epoch, leader, replica };
        let mut streams = self.0.lock();
        let highest = streams.entry(stream).or_insert(reply);
        if tail(highest) < tail(&reply) {
            *highest = reply;
        }
    }

    /// The replies to `leader` in the epochs below `epoch`, with their senders.
    pub(super) fn before(&self, log: PartitionId, epoch: Epoch, leader: NodeId) -> Vec<(NodeId, AppendReply)> {
        let is_earlier = |stream: &Stream| stream.log == log && stream.leader == leader && stream.epoch < epoch;
        let streams = self.0.lock();
        let earlier = streams.iter().filter(|(stream, _)| is_earlier(stream));
        earlier.map(|(stream, reply)| (stream.replica, *reply)).collect()
    }

    /// Checks that the sequencer of `leader` counts only records that were acknowledged in its own epoch.
    pub(super) fn check(&self, leader: NodeId, sequencer: &Sequencer) {
        let log = sequencer.partition();
        let epoch = sequencer.epoch();
        let streams = self.0.lock();
        for (replica, _, _, counted) in sequencer.replicas().filter(|(node, ..)| *node != leader) {
            let highest = streams.get(&Stream { log, epoch, leader, replica });
            let acknowledged = highest.and_then(tail).unwrap_or(sequencer.base());
            assert!(
                counted <= acknowledged,
                "{replica} has acknowledged log {log} in {epoch} up to {acknowledged}, but {leader} counts {counted}"
            );
        }
    }
}

fn tail(reply: &AppendReply) -> Option<Lsn> {
    match reply.outcome {
        AppendOutcome::Stored { tail } | AppendOutcome::Gap { tail } => Some(tail),
        AppendOutcome::Fenced { .. } | AppendOutcome::Refused(_) => None,
    }
}
