//! Receives messages from other partitions, and acknowledges them.
//!
//! A sender repeats its messages until they are acknowledged. The leader proposes each message once, in the sender's
//! order. Applying a message stores its position, so that later leaders also recognize a repetition. [`super::outbox`]
//! is the sending side.
//!
//! A message that the leader cannot read is neither proposed nor acknowledged. Its successors then lack their
//! predecessor, so they wait at the sender until a repetition of the message is readable.

use std::collections::BTreeMap;

use abide_partition_store::PartitionStore;
use abide_probe::{self as probe, Probe};
use abide_rpc::proto::partition as wire;
use abide_state_machine::proto::{self as state, command::Kind};
use abide_state_machine::{OutboxPosition, StoreError, keys};
use abide_types::PartitionId;

use super::encoding::{Unreadable, decode};
use crate::leader::proposals::{Callback, Proposals};
use crate::node::context::Context;
use crate::reporting::status::UnreadableMessage;

/// What the leader knows of the messages of other partitions.
#[derive(Default)]
pub(crate) struct Inbound {
    /// For each sender, the position of the last message that is proposed or stored.
    proposed: BTreeMap<PartitionId, OutboxPosition>,
    /// Acknowledgements that are not sent yet.
    acknowledgements: BTreeMap<PartitionId, Acknowledgements>,
    /// The last message of each sender that was acknowledged.
    acknowledged: BTreeMap<PartitionId, OutboxPosition>,
    /// The senders whose next message cannot be read.
    unreadable: BTreeMap<PartitionId, Unreadable>,
}

#[derive(Default)]
struct Acknowledgements {
    positions: Vec<OutboxPosition>,
    /// Whether the sender has to repeat its unacknowledged messages.
    resend: bool,
}

/// What to do with a message of another partition.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// Propose the message, because it is the next one from its sender.
    Next,
    /// Ignore the message, because it is already proposed or stored. It is acknowledged once it is stored.
    Known,
    /// Ignore the message, because an earlier one is missing. The sender is asked to repeat its messages.
    Gap,
}

impl Inbound {
    /// Proposes the messages that are new.
    pub(crate) fn receive(
        &mut self,
        deliveries: wire::Deliveries,
        store: &PartitionStore,
        proposals: &mut Proposals<'_>,
    ) -> Result<(), StoreError> {
        let Ok(from) = u16::try_from(deliveries.from) else {
            return Ok(());
        };
        let from = PartitionId(from);
        for delivered in deliveries.messages {
            let stored = last_stored(store, from)?;
            let position = delivered.position.as_ref().map(from_wire);
            match self.arrive(from, &delivered, || stored) {
                Arrival::Next => {
                    let message = match decode(&delivered.message) {
                        Ok(message) => message,
                        Err(cause) => {
                            self.hold(from, store.partition(), cause);
                            break;
                        }
                    };
                    self.accept(from, &delivered);
                    proposals.propose(
                        Kind::Delivery(state::Delivery {
                            from_partition: from.0.into(),
                            position: position.map(Into::into),
                            message: Some(message),
                        }),
                        Callback::None,
                    );
                }
                Arrival::Known => {
                    probe::reached(Probe::DuplicateMessageDropped);
                    if let Some(position) = position
                        && stored.is_some_and(|stored| position <= stored)
                    {
                        self.acknowledge(from, position);
                    }
                }
                Arrival::Gap => {
                    probe::reached(Probe::MessageOutOfOrder);
                    // A sender whose message is unreadable repeats it after a timeout, which is often enough.
                    if !self.unreadable.contains_key(&from) {
                        self.acknowledgements.entry(from).or_default().resend = true;
                    }
                    break;
                }
            }
        }
        Ok(())
    }

    /// Decides what to do with a message by comparing its position with the last proposed one. `stored` supplies that
    /// position if none was proposed in this term.
    pub(crate) fn arrive(
        &mut self,
        from: PartitionId,
        message: &wire::Delivered,
        stored: impl FnOnce() -> Option<OutboxPosition>,
    ) -> Arrival {
        let position = message.position.as_ref().map(from_wire).unwrap_or_default();
        let proposed = *self.proposed.entry(from).or_insert_with(|| stored().unwrap_or_default());
        if position <= proposed {
            return Arrival::Known;
        }
        match message.previous.as_ref().map(from_wire) {
            Some(previous) if previous > proposed => Arrival::Gap,
            _ => Arrival::Next,
        }
    }

    /// Counts the next message of `from` as proposed.
    pub(crate) fn accept(&mut self, from: PartitionId, message: &wire::Delivered) {
        self.proposed.insert(from, message.position.as_ref().map(from_wire).unwrap_or_default());
        self.unreadable.remove(&from);
    }

    /// Notes that the next message of `from` cannot be read.
    fn hold(&mut self, from: PartitionId, own: PartitionId, cause: Unreadable) {
        if !self.unreadable.contains_key(&from) {
            tracing::error!(partition = %own, %from, %cause,
                "cannot read a message from another partition; it and later ones wait at their sender");
        }
        self.unreadable.insert(from, cause);
    }

    /// The messages to the partition `own` that hold back their successors.
    pub(crate) fn unreadable(&self, own: PartitionId) -> impl Iterator<Item = UnreadableMessage> {
        let senders = self.unreadable.iter();
        senders.map(move |(from, cause)| UnreadableMessage { from: *from, to: own, cause: cause.to_string() })
    }

    /// Asks all other partitions to repeat their messages, which were lost while this partition had no leader. Without
    /// this request, the senders would repeat them only after a timeout.
    pub(crate) fn ask_for_messages(&mut self, partitions: u16, own: PartitionId) {
        for from in (0..partitions).map(PartitionId) {
            if from != own {
                self.acknowledgements.entry(from).or_default().resend = true;
            }
        }
    }

    /// Queues the acknowledgement of a message that is stored.
    pub(crate) fn acknowledge(&mut self, from: PartitionId, position: OutboxPosition) {
        let acknowledgements = self.acknowledgements.entry(from).or_default();
        acknowledgements.positions.push(position);
    }

    /// Sends the acknowledgements.
    pub(crate) fn send_acknowledgements(&mut self, context: &Context, own: PartitionId) {
        for (from, acknowledgements) in std::mem::take(&mut self.acknowledgements) {
            if let Some(last) = acknowledgements.positions.last() {
                self.acknowledged.insert(from, *last);
            }
            let acks = wire::DeliveryAcks {
                from: from.0.into(),
                to: own.0.into(),
                positions: acknowledgements.positions.into_iter().map(to_wire).collect(),
                resend: acknowledgements.resend,
            };
            context.post(from, wire::post::Kind::DeliveryAcks(acks));
        }
    }

    /// Checks that only stored messages are acknowledged, and that later ones are proposed once and in order. `stored`
    /// has the last applied message of each sender.
    pub(crate) fn check_invariants(&self, stored: &BTreeMap<PartitionId, OutboxPosition>, proposals: &Proposals<'_>) {
        assert!(self.acknowledgements.is_empty(), "all acknowledgements are sent");
        for (from, acknowledged) in &self.acknowledged {
            assert!(
                Some(acknowledged) <= stored.get(from),
                "the acknowledged message {acknowledged:?} of {from} is stored"
            );
        }
        for (from, proposed) in &self.proposed {
            let mut last = stored.get(from).copied().unwrap_or_default();
            for command in proposals.commands() {
                if let Kind::Delivery(delivery) = command
                    && delivery.from_partition == u32::from(from.0)
                {
                    let position = OutboxPosition::from(delivery.position.unwrap_or_default());
                    assert!(last < position, "the message {position:?} of {from} is new");
                    last = position;
                }
            }
            assert_eq!(*proposed, last, "the last accepted message of {from} is proposed or stored");
        }
    }
}

/// The position of the last message of `from` that is applied.
fn last_stored(store: &PartitionStore, from: PartitionId) -> Result<Option<OutboxPosition>, StoreError> {
    let value = store.get(&keys::inbound(from))?;
    Ok(value.and_then(|value| OutboxPosition::from_bytes(&value)))
}

pub(crate) fn to_wire(position: OutboxPosition) -> wire::Position {
    wire::Position { lsn: position.lsn, index: position.index, term: position.term }
}

pub(crate) fn from_wire(position: &wire::Position) -> OutboxPosition {
    OutboxPosition { term: position.term, lsn: position.lsn, index: position.index }
}
