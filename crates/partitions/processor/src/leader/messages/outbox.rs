//! Messages to other partitions, which are delivered exactly once.
//!
//! The outbox table holds every message until the leader of the receiving partition acknowledges it. The first messages
//! to each partition are also in memory, in a window that moves with the acknowledgements. [`super::inbound`] is the
//! receiving side.
//!
//! The receiver remembers only the last position that it has accepted. If it accepted message 6 while message 5 was
//! lost, it would later reject 5 as a repetition. Messages are therefore sent in order, and each names its predecessor
//! unless that is already acknowledged.
//!
//! The row of a large message only refers to its value. The leader reads the value when it sends the message and the
//! node has [memory](crate::node::value_memory) for it. If the leader cannot read a row, that message and later ones to
//! the same partition wait for another leader.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::time::Duration;

use abide_clock::Instant;
use abide_memory::MemoryPool;
use abide_partition_client::api::HeldMemory;
use abide_probe::{self as probe, Probe};
use abide_rpc::proto::partition as wire;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{OutboxAcked, command::Kind};
use abide_state_machine::{OutboxPosition, Store, StoreError, value_of_message, whole_message};
use abide_types::PartitionId;
use bytes::Bytes;

use super::encoding::{Unreadable, check_row};
use super::inbound::{from_wire, to_wire};
use crate::leader::partition::Partition;
use crate::leader::proposals::{Callback, Laziness, Proposals};
use crate::limits::ProcessorOptions;
use crate::node::value_memory::FREE_BYTES;
use crate::reporting::status::UnreadableMessage;

/// The pause before the leader tries again to send a message for whose large value no memory was available.
const MEMORY_WAIT: Duration = Duration::from_millis(10);

struct Waiting {
    position: OutboxPosition,
    row: Bytes,
    /// The size of the value that the row refers to, if it refers to one.
    value_bytes: Option<usize>,
    /// The complete message including its large value. Kept until the message is acknowledged or counts as lost.
    whole: Option<Bytes>,
}

impl Waiting {
    fn bytes(&self) -> usize {
        self.row.len() + self.value_bytes.unwrap_or(0)
    }

    /// Returns the encoded message, reading its large value if it has one. `None` if no memory is available for the
    /// value.
    fn message(&mut self, store: &dyn Store, memory: &MemoryPool) -> Result<Option<Bytes>, StoreError> {
        let Some(value_bytes) = self.value_bytes else {
            return Ok(Some(self.row.clone()));
        };
        if self.whole.is_none()
            && let Some(reservation) = memory.try_reserve(if value_bytes <= FREE_BYTES { 0 } else { value_bytes })
        {
            self.whole = Some(HeldMemory::new(reservation).attach_to(whole_message(store, &self.row)?));
        }
        Ok(self.whole.clone())
    }
}

#[derive(Default)]
struct Destination {
    /// The first messages that are not acknowledged, in order. The first `sent` of them are sent.
    window: VecDeque<Waiting>,
    window_bytes: usize,
    sent: usize,
    /// The last message that entered the window.
    last: OutboxPosition,
    /// Whether later messages are only in the table.
    has_more: bool,
    last_progress: Option<Instant>,
    /// Why the first message that is not sent cannot be read.
    unreadable: Option<Unreadable>,
}

impl Destination {
    fn is_full(&self, options: &ProcessorOptions) -> bool {
        options.outbox_window_max <= self.window.len() || options.outbox_window_bytes_max <= self.window_bytes
    }

    /// Whether the window has room for a refill. Each refill costs a seek in the store, so it is not done for every
    /// acknowledgement.
    fn is_half_empty(&self, options: &ProcessorOptions) -> bool {
        self.window.len() <= options.outbox_window_max / 2 && self.window_bytes <= options.outbox_window_bytes_max / 2
    }

    /// Adds a message at the end of the window. If the window is full or earlier messages are only in the table, this
    /// message also stays only in the table.
    fn push(&mut self, position: OutboxPosition, row: Bytes, options: &ProcessorOptions) {
        if self.has_more || self.is_full(options) {
            probe::reached(Probe::OutboxWindowFull);
            self.has_more = true;
            return;
        }
        self.last = position;
        let waiting = Waiting {
            position,
            value_bytes: value_of_message(&row).map(|value| value.size as usize),
            row,
            whole: None,
        };
        self.window_bytes += waiting.bytes();
        self.window.push_back(waiting);
    }

    /// Reads the messages that follow the window from the table.
    fn refill(&mut self, to: PartitionId, store: &dyn Store, options: &ProcessorOptions) -> Result<(), StoreError> {
        probe::reached(Probe::OutboxWindowRefilled);
        self.has_more = false;
        store.scan(&keys::outbox(to, self.last), &keys::outbox_end(to), &mut |key, value| {
            if let Some((_, position)) = keys::parse_outbox(key)
                && self.last < position
            {
                self.push(position, value.clone(), options);
            }
            if self.has_more { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
    }
}

/// The unacknowledged messages to all other partitions.
pub(crate) struct Outbox<'a> {
    options: &'a ProcessorOptions,
    destinations: BTreeMap<PartitionId, Destination>,
    /// When to try again to send the messages for whose values no memory was available.
    memory_retry_at: Option<Instant>,
}

impl<'a> Outbox<'a> {
    pub(crate) fn new(options: &'a ProcessorOptions) -> Self {
        Self { options, destinations: BTreeMap::new(), memory_retry_at: None }
    }

    /// Finds the partitions to which former leaders left messages. [`Self::refill`] loads the messages.
    pub(crate) fn load(&mut self, store: &dyn Store) -> Result<(), StoreError> {
        let mut from = keys::table_start(Table::Outbox);
        loop {
            let mut first = None;
            store.scan(&from, &keys::table_end(Table::Outbox), &mut |key, _| {
                first = keys::parse_outbox(key);
                match first {
                    Some(_) => ControlFlow::Break(()),
                    None => ControlFlow::Continue(()),
                }
            })?;
            let Some((to, _)) = first else {
                return Ok(());
            };
            self.destinations.entry(to).or_default().has_more = true;
            from = keys::outbox_end(to);
        }
    }

    /// Adds a message that is stored.
    pub(crate) fn add(&mut self, to: PartitionId, position: OutboxPosition, message: Bytes) {
        let destination = self.destinations.entry(to).or_default();
        destination.push(position, message, self.options);
    }

    /// Reads further messages from the table into each window that is at least half empty.
    pub(crate) fn refill(&mut self, store: &dyn Store) -> Result<(), StoreError> {
        let needs_more = |(_, destination): &(&PartitionId, &mut Destination)| {
            destination.has_more && destination.is_half_empty(self.options)
        };
        while let Some((to, destination)) = self.destinations.iter_mut().find(needs_more) {
            let to = *to;
            destination.refill(to, store, self.options)?;
            if destination.window.is_empty() {
                self.destinations.remove(&to);
            }
        }
        Ok(())
    }

    /// Sends the messages that are new or count as lost.
    pub(crate) fn send(&mut self, partition: &Partition<'_>, now: Instant) -> Result<(), StoreError> {
        self.resend_lost(now);
        let context = partition.context;
        let store = &*partition.store;
        let memory = &context.value_memory.for_peers;
        for deliveries in self.poll_send(partition.id, store, memory, now)? {
            let to = PartitionId(u16::try_from(deliveries.to).unwrap_or(u16::MAX));
            context.metrics.outbox_sent(deliveries.messages.len());
            context.post(to, wire::post::Kind::Deliveries(deliveries));
        }
        Ok(())
    }

    fn poll_send(
        &mut self,
        from: PartitionId,
        store: &dyn Store,
        memory: &MemoryPool,
        now: Instant,
    ) -> Result<Vec<wire::Deliveries>, StoreError> {
        let mut posts = Vec::new();
        self.memory_retry_at = None;
        for (to, destination) in &mut self.destinations {
            let mut messages = Vec::new();
            while let Some(next) = destination.window.get_mut(destination.sent) {
                let position = next.position;
                if let Err(cause) = check_row(&next.row) {
                    if destination.unreadable.is_none() {
                        tracing::error!(partition = %from, %to, %cause,
                            "cannot read a message to another partition; it and later ones wait in the outbox");
                    }
                    destination.unreadable = Some(cause);
                    destination.last_progress.get_or_insert(now);
                    break;
                }
                let Some(message) = next.message(store, memory)? else {
                    self.memory_retry_at = Some(now + MEMORY_WAIT);
                    break;
                };
                let previous = destination.sent.checked_sub(1).map(|index| to_wire(destination.window[index].position));
                messages.push(wire::Delivered { position: Some(to_wire(position)), previous, message });
                destination.sent += 1;
            }
            if !messages.is_empty() {
                destination.last_progress.get_or_insert(now);
                posts.push(wire::Deliveries { from: from.0.into(), to: to.0.into(), messages });
            }
        }
        Ok(posts)
    }

    /// Handles acknowledgements, or a receiver's request to send all unacknowledged messages again. Proposes to delete
    /// the acknowledged messages.
    pub(crate) fn receive(&mut self, acks: &wire::DeliveryAcks, proposals: &mut Proposals<'_>) {
        let delivered = self.on_acks(acks, abide_clock::now());
        if !delivered.is_empty() {
            let with_values = delivered.iter().filter(|message| message.value_bytes.is_some());
            let acked = OutboxAcked {
                to_partition: acks.to,
                positions: delivered.iter().map(|message| message.position.into()).collect(),
                with_values: with_values.map(|message| message.position.into()).collect(),
            };
            proposals.propose_lazily(Kind::OutboxAcked(acked), Callback::None, Laziness::Long);
        }
    }

    /// Removes the acknowledged messages from their window and returns them, so that their rows can be deleted.
    fn on_acks(&mut self, acks: &wire::DeliveryAcks, now: Instant) -> Vec<Waiting> {
        let Ok(to) = u16::try_from(acks.to) else {
            return Vec::new();
        };
        let Some(destination) = self.destinations.get_mut(&PartitionId(to)) else {
            return Vec::new();
        };
        let mut forgotten = Vec::new();
        for position in acks.positions.iter().map(from_wire) {
            // The receiver accepts messages in order, so that an acknowledgement covers all earlier ones.
            while destination.sent > 0
                && let Some(first) = destination.window.pop_front_if(|first| first.position <= position)
            {
                destination.window_bytes -= first.bytes();
                destination.sent -= 1;
                forgotten.push(first);
            }
        }
        destination.last_progress = (destination.sent > 0).then_some(now);
        if acks.resend {
            destination.sent = 0;
        }
        if destination.window.is_empty() && !destination.has_more {
            self.destinations.remove(&PartitionId(to));
        }
        forgotten
    }

    /// Marks all messages to the partition `to` as not sent, because its leader has changed.
    pub(crate) fn resend(&mut self, to: PartitionId) {
        if let Some(destination) = self.destinations.get_mut(&to) {
            destination.sent = 0;
            destination.last_progress = None;
        }
    }

    /// Number of unacknowledged messages in memory, and how many of them are sent.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let destinations = self.destinations.values();
        destinations
            .fold((0, 0), |(waiting, sent), destination| (waiting + destination.window.len(), sent + destination.sent))
    }

    /// The messages of the partition `own` that hold back their successors.
    pub(crate) fn unreadable(&self, own: PartitionId) -> impl Iterator<Item = UnreadableMessage> {
        self.destinations.iter().filter_map(move |(to, destination)| {
            Some(UnreadableMessage { from: own, to: *to, cause: destination.unreadable.as_ref()?.to_string() })
        })
    }

    /// The partitions with unacknowledged messages.
    pub(crate) fn destinations(&self) -> impl Iterator<Item = PartitionId> {
        self.destinations.keys().copied()
    }

    /// Returns when the next messages count as lost, or when to try again to get memory for a large one.
    pub(crate) fn next_resend(&self) -> Option<Instant> {
        let progress = self.destinations.values().filter_map(|destination| destination.last_progress);
        let lost_at = progress.map(|at| at + self.options.outbox_resend_after);
        lost_at.chain(self.memory_retry_at).min()
    }

    /// Marks messages without a timely acknowledgement as not sent.
    fn resend_lost(&mut self, now: Instant) {
        for destination in self.destinations.values_mut() {
            if destination.last_progress.is_some_and(|progress| progress + self.options.outbox_resend_after <= now) {
                probe::reached(Probe::OutboxResent);
                // Release the large values, so that a partition that is down does not keep their memory from all
                // others.
                destination.window.iter_mut().for_each(|message| message.whole = None);
                destination.sent = 0;
                destination.last_progress = None;
            }
        }
    }
}

impl Outbox<'_> {
    /// Checks that each window has the first unacknowledged rows of `stored`. Its messages must either wait for memory,
    /// or be sent up to an unreadable one and have a deadline.
    pub(crate) fn check_invariants(&self, stored: &BTreeSet<(PartitionId, OutboxPosition)>, proposals: &Proposals<'_>) {
        let mut acknowledged = BTreeSet::new();
        for command in proposals.commands() {
            if let Kind::OutboxAcked(acked) = command {
                let positions = acked.positions.iter().map(|at| OutboxPosition::from(*at));
                acknowledged.extend(positions.map(|at| (acked.to_partition, at)));
            }
        }
        let mut rows: BTreeMap<PartitionId, Vec<OutboxPosition>> = BTreeMap::new();
        for (to, position) in stored {
            if acknowledged.contains(&(u32::from(to.0), *position)) {
                assert!(!rows.contains_key(to), "messages to {to} are acknowledged in order");
            } else {
                rows.entry(*to).or_default().push(*position);
            }
        }
        assert!(
            rows.keys().eq(self.destinations.keys()),
            "exactly the partitions with unacknowledged messages have a window: {rows:?}"
        );
        for ((to, destination), rows) in self.destinations.iter().zip(rows.values()) {
            let window = destination.window.iter();
            let positions: Vec<_> = window.clone().map(|waiting| waiting.position).collect();
            assert!(
                rows.starts_with(&positions) && destination.has_more == (positions.len() < rows.len()),
                "the window {positions:?} has the first of the messages {rows:?} to {to}, and knows of further ones"
            );
            assert_eq!(positions.last(), Some(&destination.last), "a refill continues after the window");
            let bytes = window.map(Waiting::bytes);
            assert_eq!(destination.window_bytes, bytes.sum::<usize>());
            assert!(positions.len() <= self.options.outbox_window_max);
            let is_sent = destination.sent == positions.len() || destination.unreadable.is_some();
            assert!(
                is_sent && destination.last_progress.is_some() || self.memory_retry_at.is_some(),
                "the messages to {to} wait for memory, or are sent and have a deadline for their acknowledgement"
            );
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_state_machine::proto as state;
    use prost::Message as _;

    use super::*;
    use crate::leader::messages::inbound::{Arrival, Inbound};
    use crate::leader::tests::MemoryRows;
    use crate::node::value_memory::ValueMemory;

    const FROM: PartitionId = PartitionId(1);
    const TO: PartitionId = PartitionId(2);

    fn position(lsn: u64) -> OutboxPosition {
        OutboxPosition { lsn, ..Default::default() }
    }

    /// An encoded call with an input of this size.
    fn call(bytes: usize) -> Vec<u8> {
        let invoke = state::Invoke { input: vec![0; bytes].into(), ..Default::default() };
        state::Message { kind: Some(state::message::Kind::Invoke(invoke)) }.encode_to_vec()
    }

    fn acks(positions: &[u64], resend: bool) -> wire::DeliveryAcks {
        wire::DeliveryAcks {
            from: FROM.0.into(),
            to: TO.0.into(),
            positions: positions.iter().map(|lsn| to_wire(position(*lsn))).collect(),
            resend,
        }
    }

    fn sent(outbox: &mut Outbox<'_>, now: Instant) -> Vec<wire::Deliveries> {
        let memory = ValueMemory::new(outbox.options).for_peers;
        let rows = MemoryRows::default();
        outbox.poll_send(FROM, &rows, &memory, now).unwrap()
    }

    fn acked(outbox: &mut Outbox<'_>, acks: &wire::DeliveryAcks, now: Instant) -> Vec<OutboxPosition> {
        Vec::from_iter(outbox.on_acks(acks, now).iter().map(|message| message.position))
    }

    fn outbox<'a>(options: &'a ProcessorOptions, lsns: &[u64]) -> Outbox<'a> {
        let mut outbox = Outbox::new(options);
        for lsn in lsns {
            outbox.add(TO, position(*lsn), Bytes::new());
        }
        outbox
    }

    #[test]
    fn a_receiver_that_missed_one_takes_none_behind_it() {
        let now = abide_clock::now();
        let options = ProcessorOptions::default();
        let mut sender = outbox(&options, &[5, 6]);
        let first = sent(&mut sender, now).remove(0);
        sender.add(TO, position(7), Bytes::new());
        let second = sent(&mut sender, now).remove(0);

        let mut receiver = Inbound::default();
        // `first` is lost.
        assert_eq!(receiver.arrive(FROM, &second.messages[0], || None), Arrival::Gap);
        assert!(acked(&mut sender, &acks(&[], true), now).is_empty());
        let again = sent(&mut sender, now).remove(0);
        assert_eq!(again.messages.len(), 3);
        for message in &again.messages {
            assert_eq!(receiver.arrive(FROM, message, || None), Arrival::Next);
            receiver.accept(FROM, message);
        }
        assert_eq!(receiver.arrive(FROM, &first.messages[0], || None), Arrival::Known);
    }

    #[test]
    fn a_new_receiver_knows_what_is_stored_and_takes_what_follows() {
        let now = abide_clock::now();
        let options = ProcessorOptions::default();
        let mut sender = outbox(&options, &[5, 6]);
        let post = sent(&mut sender, now).remove(0);
        let mut receiver = Inbound::default();
        let stored = || Some(position(5));
        assert_eq!(receiver.arrive(FROM, &post.messages[0], stored), Arrival::Known);
        assert_eq!(receiver.arrive(FROM, &post.messages[1], stored), Arrival::Next);
    }

    #[test]
    fn acks_forget_and_silence_sends_again() {
        let now = abide_clock::now();
        let options = ProcessorOptions::default();
        let mut sender = outbox(&options, &[5, 6, 7]);
        assert_eq!(sent(&mut sender, now).len(), 1);
        assert!(sent(&mut sender, now).is_empty());
        assert_eq!(acked(&mut sender, &acks(&[6], false), now), [position(5), position(6)]);
        assert!(sent(&mut sender, now).is_empty());
        sender.resend_lost(now + sender.options.outbox_resend_after);
        let again = sent(&mut sender, now).remove(0);
        assert_eq!(again.messages.len(), 1);
        assert_eq!(again.messages[0].previous, None);
        assert_eq!(acked(&mut sender, &acks(&[7], false), now), [position(7)]);
        assert_eq!(sender.next_resend(), None);
    }

    #[test]
    fn an_unreadable_row_holds_only_the_later_messages_to_its_partition() {
        let value = Some(state::SharedValue { size: 5000, ..Default::default() });
        let reference = state::LargeMessage { value }.encode_to_vec();
        // The first field has the number of a call, but invalid content. The second one has an unknown number.
        for rest in [&[1 << 3 | 2, 1, 0][..], &[15 << 3 | 2, 0], &call(10)[..5]] {
            let now = abide_clock::now();
            let options = ProcessorOptions::default();
            let other = PartitionId(3);
            let mut sender = outbox(&options, &[5]);
            sender.add(TO, position(6), [&reference, rest].concat().into());
            sender.add(TO, position(7), Bytes::new());
            sender.add(other, position(8), Bytes::new());

            let posts = sent(&mut sender, now);
            let positions = posts.iter().flat_map(|post| &post.messages).filter_map(|message| message.position);
            assert_eq!(Vec::from_iter(positions.map(|position| position.lsn)), [5, 8]);
            assert_eq!(acked(&mut sender, &acks(&[7], false), now), [position(5)]);
            assert!(sent(&mut sender, now).is_empty());
            assert_eq!(Vec::from_iter(sender.unreadable(FROM).map(|message| message.to)), [TO]);
            let stored = [(TO, 6), (TO, 7), (other, 8)].map(|(to, lsn)| (to, position(lsn)));
            sender.check_invariants(&stored.into(), &Proposals::new(&options));
        }
    }

    #[test]
    #[should_panic(expected = "has the first of the messages")]
    fn the_invariants_notice_a_message_that_the_window_skips() {
        let options = ProcessorOptions::default();
        let mut sender = outbox(&options, &[5, 7]);
        sent(&mut sender, abide_clock::now());
        let stored = [5, 6, 7].map(|lsn| (TO, position(lsn)));
        sender.check_invariants(&stored.into(), &Proposals::new(&options));
    }

    /// The next leader reads what it needs, and the window moves with the acknowledgements.
    #[test]
    fn only_the_first_messages_are_in_memory() {
        let options = ProcessorOptions::default();
        let mut rows = MemoryRows::default();
        for lsn in 1..=30 {
            rows.put(keys::outbox(TO, position(lsn)), call(options.outbox_window_bytes_max / 8).into());
        }
        let mut sender = Outbox::new(&options);
        sender.load(&rows).expect("a map cannot fail");
        let mut received = Vec::new();
        loop {
            sender.refill(&rows).expect("a map cannot fail");
            assert!(sender.counts().0 <= 8);
            let Some(post) = sent(&mut sender, abide_clock::now()).pop() else {
                break;
            };
            // A message that is committed meanwhile has to wait for its turn as well.
            if received.is_empty() {
                rows.put(keys::outbox(TO, position(31)), Bytes::new());
                sender.add(TO, position(31), Bytes::new());
            }
            let lsns = post.messages.iter();
            let lsns = lsns.filter_map(|message| Some(message.position.as_ref()?.lsn));
            let lsns: Vec<u64> = lsns.collect();
            for delivered in acked(&mut sender, &acks(&lsns, false), abide_clock::now()) {
                rows.delete(keys::outbox(TO, delivered));
            }
            received.extend(lsns);
        }
        assert_eq!(received, Vec::from_iter(1..=31));
        assert_eq!(sender.destinations().count(), 0);
    }
}
