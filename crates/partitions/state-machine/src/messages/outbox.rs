//! Messages between invocations. A message for another partition waits in the outbox until the receiver has
//! acknowledged it. Start at [`Transaction::send`].
//!
//! The row of a large message refers to a [shared value](crate::values::references). That value is the input of a call,
//! the result in a response, or else the whole encoded message. The leader puts the message together with
//! [`whole_message`] before it sends it.

use abide_types::{Feature, InvocationId, PartitionId, partition_of};
use bytes::Bytes;
use prost::Message as _;

use crate::action::Action;
use crate::apply::{LocalMessage, Transaction};
use crate::keys;
use crate::legacy::restrictions::OldVersion;
use crate::messages::position::{OutboxPosition, Received};
use crate::proto::{self, message::Kind};
use crate::store::{Lookup, StoreError};
use crate::values::outcomes::HasOutcome as _;
use crate::values::pieces::{read_value, splice_value};

/// The first byte of an encoded message that is a response.
const RESPONSE_TAG: u8 = 3 << 3 | 2;

/// The first byte of a row that begins with a [`proto::LargeMessage`].
const LARGE_TAG: u8 = 6 << 3 | 2;

/// Returns the reference in a row that begins with a [`proto::LargeMessage`], or `None` for any other row.
fn large_message(row: &Bytes) -> Option<proto::SharedValue> {
    let row = (row.first() == Some(&LARGE_TAG)).then(|| row.clone())?;
    proto::LargeMessage::decode(row).ok()?.value
}

/// Decodes a row of the outbox if it is a response whose result is a shared value.
fn response_with_value(row: &Bytes) -> Option<proto::Response> {
    // Check the first byte before decoding, because most messages are calls, which are expensive to decode.
    let row = (row.first() == Some(&RESPONSE_TAG)).then(|| row.clone())?;
    match proto::Message::decode(row).ok()?.kind? {
        Kind::Response(response) if response.shared_outcome.is_some() => Some(response),
        _ => None,
    }
}

/// Returns the shared value to which a row of the outbox refers, if any.
pub fn value_of_message(row: &Bytes) -> Option<proto::SharedValue> {
    large_message(row).or_else(|| Some(*response_with_value(row)?.shared_outcome?))
}

/// Returns the encoded message for a row of the outbox, with the bytes of its shared value inserted.
///
/// # Errors
/// A piece of its value cannot be read.
pub fn whole_message(rows: &(impl Lookup + ?Sized), row: &Bytes) -> Result<Bytes, StoreError> {
    if let Some(value) = large_message(row) {
        let Some(Kind::Invoke(mut invoke)) = proto::Message::decode(row.clone()).unwrap_or_default().kind else {
            return read_value(rows, &value);
        };
        invoke.input = splice_value(rows, &value, &invoke.input)?;
        return Ok(encode(Kind::Invoke(invoke)).into());
    }
    let Some(mut response) = response_with_value(row) else {
        return Ok(row.clone());
    };
    response.read_outcome(rows)?;
    Ok(encode(Kind::Response(response)).into())
}

fn encode(kind: Kind) -> Vec<u8> {
    proto::Message { kind: Some(kind) }.encode_to_vec()
}

impl Transaction<'_> {
    /// Sends `message` to the partition that owns `to`: directly if it is this one, otherwise
    /// through the outbox.
    pub(crate) fn send(&mut self, to: &InvocationId, mut message: Kind) {
        if let Some(old) = OldVersion::of(self.term) {
            old.restrict_sent(&mut message);
        }
        let Some(partition) = self.other_partition(to) else {
            return self.local.push_back(LocalMessage { kind: message, shared_input: None });
        };
        // The large values of calls and responses have been replaced by references before.
        let can_be_large = !matches!(message, Kind::Invoke(_) | Kind::Response(_));
        let mut row = encode(message);
        if can_be_large && self.is_large(row.len()) {
            let value = Some(self.store_value(&row));
            row = proto::LargeMessage { value }.encode_to_vec();
        }
        self.add_to_outbox(partition, row.into());
    }

    /// Like [`Self::send`], for a call. `shared_input` is a stored value that was cut out of the input. A row in the
    /// outbox holds a reference to that value until the call is acknowledged.
    pub(crate) fn send_call(
        &mut self,
        to: &InvocationId,
        invoke: proto::Invoke,
        shared_input: Option<Box<proto::SharedValue>>,
    ) -> Result<(), StoreError> {
        let mut kind = Kind::Invoke(invoke);
        if let Some(old) = OldVersion::of(self.term) {
            old.restrict_sent(&mut kind);
        }
        match (self.other_partition(to), shared_input) {
            (None, shared_input) => self.local.push_back(LocalMessage { kind, shared_input }),
            (Some(partition), None) => self.add_to_outbox(partition, encode(kind).into()),
            (Some(partition), Some(value)) => {
                self.retain(&value, &[])?;
                let large = proto::LargeMessage { value: Some(*value) };
                self.add_to_outbox(partition, [large.encode_to_vec(), encode(kind)].concat().into());
            }
        }
        Ok(())
    }

    fn add_to_outbox(&mut self, partition: PartitionId, message: Bytes) {
        let (lsn, index) = self.unique();
        let position = OutboxPosition {
            // Receivers ignore positions that are not above the last one. A recovery of the log can reuse LSNs, so only
            // the term keeps the positions increasing.
            term: self.term.number,
            lsn: lsn.0,
            index,
        };
        self.store.put(keys::outbox(partition, position), message.clone());
        self.actions.push(Action::Send { to: partition, position, message });
    }

    /// Like [`Self::send`], for a response. A row in the outbox holds a reference to a shared result until the response
    /// is acknowledged.
    pub(crate) fn send_response(&mut self, to: &InvocationId, response: proto::Response) -> Result<(), StoreError> {
        if let Some(value) = &response.shared_outcome
            && self.other_partition(to).is_some()
        {
            self.retain(value, &[])?;
        }
        self.send(to, Kind::Response(response));
        Ok(())
    }

    fn other_partition(&self, id: &InvocationId) -> Option<PartitionId> {
        Some(partition_of(id.partition_key(), self.partitions)).filter(|partition| *partition != self.partition)
    }

    pub(crate) fn deliver_local(&mut self) -> Result<(), StoreError> {
        while let Some(LocalMessage { kind, shared_input }) = self.local.pop_front() {
            match kind {
                Kind::Invoke(invoke) => drop(self.invoke_with(invoke, shared_input)?),
                kind => self.message(proto::Message { kind: Some(kind) })?,
            }
        }
        Ok(())
    }

    fn message(&mut self, message: proto::Message) -> Result<(), StoreError> {
        match message.kind {
            Some(Kind::Invoke(invoke)) => self.invoke(invoke).map(drop),
            Some(Kind::Signal(signal)) => self.signal(signal),
            Some(Kind::Response(response)) => self.response(response),
            Some(Kind::Attach(attach)) => self.attach(attach),
            Some(Kind::Operate(operate)) => self.operate(operate).map(drop),
            Some(Kind::ChangeStream(change)) => self.on_stream_message(*change),
            None => Ok(()),
        }
    }

    /// Processes a message of another partition exactly once, even if it is delivered repeatedly.
    pub(crate) fn delivery(&mut self, delivery: proto::Delivery) -> Result<(), StoreError> {
        let Ok(from) = u16::try_from(delivery.from_partition) else {
            return Ok(());
        };
        let from = PartitionId(from);
        let position = OutboxPosition::from(delivery.position.unwrap_or_default());
        let key = keys::inbound(from);
        let last = self.store.get(&key)?.and_then(|value| Received::from_bytes(&value));
        if last.is_none_or(|last| last.position < position) {
            let term_changed_at = match last {
                Some(last) if last.position.term < position.term && self.has(Feature::SingleResults) => {
                    Some(self.lsn.0)
                }
                _ => last.and_then(|last| last.term_changed_at),
            };
            self.store.put(key, Received { position, term_changed_at }.to_bytes());
            let mut message = delivery.message.unwrap_or_default();
            if let Some(Kind::Response(response)) = &mut message.kind {
                // A reference would point into the sender's store. Leaders never send one, so ignore it.
                response.shared_outcome = None;
                // A recovery of the sender can have lost the end of the callee, which then answers again in a later term.
                if let Some(sink) = &response.sink
                    && term_changed_at.is_some_and(|changed_at| sink.lsn <= changed_at)
                    && self.is_answered(sink)?
                {
                    message.kind = None;
                }
            }
            self.message(message)?;
        }
        self.actions.push(Action::AckDelivery { to: from, position });
        Ok(())
    }

    pub(crate) fn outbox_acked(&mut self, acked: &proto::OutboxAcked) -> Result<(), StoreError> {
        let Ok(to) = u16::try_from(acked.to_partition) else {
            return Ok(());
        };
        for position in &acked.positions {
            let key = keys::outbox(PartitionId(to), OutboxPosition::from(*position));
            if acked.with_values.contains(position)
                && let Some(value) = self.store.get(&key)?.as_ref().and_then(value_of_message)
            {
                self.release(&value.root)?;
            }
            self.store.delete(key);
        }
        Ok(())
    }
}
