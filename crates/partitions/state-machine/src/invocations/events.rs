//! The events of an invocation: failed attempts, pauses and suspensions. They are stored beside the
//! journal and help users to find out what went wrong.

use std::ops::Range;

use abide_types::InvocationId;
use bytes::Bytes;
use prost::Message as _;

use crate::apply::Transaction;
use crate::keys;
use crate::proto::{self, Invocation, JournalEvent, journal_event::Kind};
use crate::store::{StoreError, decode_row};

/// The number of events that are kept per invocation. Without a limit, an invocation that fails
/// with a new message every minute would fill the disk.
pub const EVENTS_MAX: u32 = 256;

/// The first version of the service protocol in which a suspension contains its await tree.
const PROTOCOL_WITH_TREES: u32 = 7;

/// The numbers of the events that an invocation still has.
pub(crate) fn event_numbers(invocation: &Invocation) -> Range<u32> {
    invocation.event_count.saturating_sub(EVENTS_MAX)..invocation.event_count
}

impl Transaction<'_> {
    /// Appends an event unless it repeats the previous failure. The caller saves the invocation.
    pub(crate) fn append_event(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        kind: Kind,
    ) -> Result<(), StoreError> {
        if matches!(kind, Kind::TransientError(_)) && self.last_event(id, invocation)?.as_ref() == Some(&kind) {
            return Ok(());
        }
        let event =
            JournalEvent { at: self.at.0, after_index: invocation.journal_length.saturating_sub(1), kind: Some(kind) };
        let number = invocation.event_count;
        self.store.put(keys::event(id, number), event.encode_to_vec().into());
        if let Some(oldest) = number.checked_sub(EVENTS_MAX) {
            self.store.delete(keys::event(id, oldest));
        }
        invocation.event_count += 1;
        Ok(())
    }

    fn last_event(&self, id: &InvocationId, invocation: &Invocation) -> Result<Option<Kind>, StoreError> {
        let Some(number) = invocation.event_count.checked_sub(1) else {
            return Ok(None);
        };
        let Some(row) = self.store.get(&keys::event(id, number))? else {
            return Ok(None);
        };
        decode_row::<JournalEvent>("decode journal event", id, row).map(|event| event.kind)
    }

    /// Records a suspension as an event with its await tree. Does nothing if the invocation uses a protocol version
    /// without await trees.
    pub(crate) fn record_suspension(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        awaiting: &Bytes,
    ) -> Result<(), StoreError> {
        let has_trees = invocation.pinned.as_ref().is_some_and(|pinned| pinned.protocol >= PROTOCOL_WITH_TREES);
        if !has_trees {
            return Ok(());
        }
        self.append_event(id, invocation, Kind::Suspended(awaiting.clone()))
    }

    /// Records an event that the leader reported, and the back-off that follows it.
    pub(crate) fn record_event(&mut self, record: proto::RecordEvent) -> Result<(), StoreError> {
        let Some((id, mut invocation)) = self.invoked(&record.id, record.incarnation, record.start)? else {
            return Ok(());
        };
        if let Some(kind) = record.event.and_then(|event| event.kind) {
            self.append_event(&id, &mut invocation, kind)?;
        }
        if let Some(retry) = record.retry {
            self.back_off(&id, &mut invocation, retry)?;
        }
        self.save_unmodified(&id, &invocation)?;
        Ok(())
    }

    /// Deletes the events. The caller saves the invocation.
    pub(crate) fn delete_events(&mut self, id: &InvocationId, invocation: &mut Invocation) {
        for number in event_numbers(invocation) {
            self.store.delete(keys::event(id, number));
        }
        invocation.event_count = 0;
    }
}
