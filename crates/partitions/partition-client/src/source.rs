//! Buffers the messages of an ordered external source, such as one partition of a topic, until the cluster has accepted
//! them. Decides which messages can be sent, and up to which offset the source can record them as consumed.
//!
//! The messages for each partition of the cluster wait in their own `PartitionBuffer`. A buffer has at most one batch
//! in flight, because a partition ignores messages below the highest position that it has accepted.
//!
//! This module has no I/O; [`PartitionClient::deliver`](crate::PartitionClient::deliver) sends the batches. Start at
//! [`Source::next_batch`].

use std::collections::{HashMap, VecDeque};

use abide_types::PartitionId;

/// Maximum number of messages in a batch. A leader proposes a batch as one record.
const BATCH_MESSAGES_MAX: usize = 512;

/// The messages of one ordered source that are not accepted yet.
pub struct Source<T> {
    /// The offsets from the first message that is not accepted on, in ascending order. The flag tells whether a message
    /// is accepted.
    pending: VecDeque<(i64, bool)>,
    buffers: HashMap<PartitionId, PartitionBuffer<T>>,
}

struct PartitionBuffer<T> {
    waiting: VecDeque<Waiting<T>>,
    in_flight: bool,
}

struct Waiting<T> {
    offset: i64,
    bytes: usize,
    message: T,
}

/// Messages that are sent together.
#[derive(Debug, PartialEq)]
pub struct Batch<T> {
    /// The partition to which the messages belong.
    pub to: PartitionId,
    /// The offsets of the messages in the source.
    pub offsets: Vec<i64>,
    /// The messages.
    pub messages: Vec<T>,
    /// The total size of the messages.
    pub bytes: usize,
}

impl<T> Default for Source<T> {
    fn default() -> Self {
        Self { pending: VecDeque::new(), buffers: HashMap::new() }
    }
}

impl<T> Source<T> {
    /// Adds the next message. Offsets ascend but can have gaps.
    pub fn push(&mut self, offset: i64, to: PartitionId, bytes: usize, message: T) {
        debug_assert!(self.pending.back().is_none_or(|(last, _)| *last < offset));
        self.pending.push_back((offset, false));
        let buffer =
            self.buffers.entry(to).or_insert_with(|| PartitionBuffer { waiting: VecDeque::new(), in_flight: false });
        buffer.waiting.push_back(Waiting { offset, bytes, message });
    }

    /// The next batch for `to`, of at most `bytes_max` unless a single message is larger. `None` if
    /// a batch is in flight or no message waits.
    pub fn next_batch(&mut self, to: PartitionId, bytes_max: usize) -> Option<Batch<T>> {
        let buffer = self.buffers.get_mut(&to)?;
        if buffer.in_flight || buffer.waiting.is_empty() {
            return None;
        }
        buffer.in_flight = true;
        let mut batch = Batch { to, offsets: Vec::new(), messages: Vec::new(), bytes: 0 };
        while batch.messages.len() < BATCH_MESSAGES_MAX
            && let Some(next) =
                buffer.waiting.pop_front_if(|next| batch.messages.is_empty() || batch.bytes + next.bytes <= bytes_max)
        {
            batch.bytes += next.bytes;
            batch.offsets.push(next.offset);
            batch.messages.push(next.message);
        }
        Some(batch)
    }

    /// Marks a batch as accepted. Returns the highest offset up to which all messages are accepted,
    /// if it advanced.
    pub fn accepted(&mut self, to: PartitionId, offsets: &[i64]) -> Option<i64> {
        if let Some(buffer) = self.buffers.get_mut(&to) {
            buffer.in_flight = false;
            if buffer.waiting.is_empty() {
                self.buffers.remove(&to);
            }
        }
        for offset in offsets {
            if let Ok(index) = self.pending.binary_search_by_key(offset, |(offset, _)| *offset) {
                self.pending[index].1 = true;
            }
        }
        let mut stored_up_to = None;
        while let Some((offset, _)) = self.pending.pop_front_if(|(_, accepted)| *accepted) {
            stored_up_to = Some(offset);
        }
        stored_up_to
    }

    /// Whether the cluster has accepted all messages.
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Size of the messages that were not sent yet.
    pub fn waiting_bytes(&self) -> usize {
        let buffers = self.buffers.values();
        buffers.flat_map(|buffer| &buffer.waiting).map(|waiting| waiting.bytes).sum()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    const A: PartitionId = PartitionId(0);
    const B: PartitionId = PartitionId(1);

    fn source(messages: &[(i64, PartitionId)]) -> Source<i64> {
        let mut source = Source::default();
        for (offset, to) in messages {
            source.push(*offset, *to, 10, *offset);
        }
        source
    }

    #[test]
    fn a_lane_has_one_batch_in_flight() {
        let mut source = source(&[(1, A), (2, A), (5, A)]);
        let first = source.next_batch(A, 20).unwrap();
        assert_eq!((&first.messages, first.bytes), (&vec![1, 2], 20));
        assert_eq!(source.next_batch(A, 20), None);
        assert_eq!(source.accepted(A, &first.offsets), Some(2));
        let second = source.next_batch(A, 20).unwrap();
        assert_eq!(second.messages, [5]);
        assert_eq!(source.accepted(A, &second.offsets), Some(5));
        assert_eq!(source.next_batch(A, 20), None);
        assert_eq!(source.waiting_bytes(), 0);
    }

    #[test]
    fn lanes_are_independent_but_the_offset_waits_for_all() {
        let mut source = source(&[(1, A), (2, B), (3, A), (4, B)]);
        let a = source.next_batch(A, 100).unwrap();
        let b = source.next_batch(B, 100).unwrap();
        assert_eq!((&a.offsets[..], &b.offsets[..]), (&[1, 3][..], &[2, 4][..]));
        assert_eq!(source.accepted(B, &b.offsets), None);
        assert_eq!(source.accepted(A, &a.offsets), Some(4));
    }

    #[test]
    fn a_message_larger_than_a_batch_is_sent_alone() {
        let mut source = Source::default();
        source.push(0, A, 5, "small");
        source.push(1, A, 500, "large");
        source.push(2, A, 5, "small");
        for expected in ["small", "large", "small"] {
            let batch = source.next_batch(A, 100).unwrap();
            assert_eq!(batch.messages, [expected]);
            source.accepted(A, &batch.offsets);
        }
    }
}
