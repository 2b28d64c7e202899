//! Finds the notifications of a long journal by their ids.
//!
//! When a handler suspends, each replica has to know which of the awaited notifications have arrived. Reading the journal
//! for this would make the cost of a suspension grow with its length. From [`INDEXED_FROM`] on, each notification therefore
//! has a row in [`Table::Notification`]. Start at [`first_arrival`].

use std::ops::ControlFlow;

use abide_service_protocol::awaiting::IsFailure;
use abide_service_protocol::{Notification, NotificationId};
use abide_types::{Feature, InvocationId};
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use crate::apply::Transaction;
use crate::journal_rows::StoredEntry;
use crate::keys::{self, Table};
use crate::proto::Invocation;
use crate::store::{Store, StoreError};

/// The index of the first entry that gets a row. Shorter journals are read quickly, and most journals are shorter.
pub(crate) const INDEXED_FROM: u32 = 128;

fn hash_of(id: &NotificationId) -> u128 {
    match id {
        NotificationId::Completion(number) => u128::from(*number),
        NotificationId::Signal(number) => 1 << 32 | u128::from(*number),
        NotificationId::NamedSignal(name) => xxh3_128(name.as_bytes()),
    }
}

/// The row for the entry at `index`, if it is a notification.
pub(crate) fn row_of(id: &InvocationId, index: u32, entry: &StoredEntry) -> Option<(Bytes, Bytes)> {
    let outline = entry.rest.is_notification().then(|| entry.outline())?;
    let notification = Notification::decode(&outline).ok()?;
    let key = keys::notification(id, hash_of(&notification.id), index);
    let value: &[u8] = if notification.is_failure() {
        &[1]
    } else {
        &[0]
    };
    Some((key, Bytes::from_static(value)))
}

/// The first notification with this id in the indexed part of a journal, from the index `from` on.
pub(crate) fn first_arrival(
    store: &dyn Store,
    id: &InvocationId,
    notification: &NotificationId,
    from: u32,
) -> Result<Option<(u32, IsFailure)>, StoreError> {
    let key = |index| keys::notification(id, hash_of(notification), index);
    let mut first = None;
    store.scan(&key(from), &key(u32::MAX), &mut |key, value| {
        let index = key.last_chunk().copied().map(u32::from_be_bytes);
        first = index.map(|index| (index, IsFailure(value[..] == [1])));
        ControlFlow::Break(())
    })?;
    Ok(first)
}

impl Transaction<'_> {
    /// Adds the last entry of a journal to the index, if the journal is long.
    pub(crate) fn index_notification(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        index: u32,
        entry: &StoredEntry,
    ) {
        if index < INDEXED_FROM || !self.has(Feature::BoundedRecords) {
            return;
        }
        if invocation.indexed_from == 0 {
            invocation.indexed_from = index;
        }
        if let Some((key, value)) = row_of(id, index, entry) {
            self.store.create(key, value);
            self.earn_upkeep();
        }
    }

    /// Deletes up to `rows` rows of the index of a journal. The caller saves the invocation.
    pub(crate) fn delete_notification_index(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        rows: &mut usize,
    ) -> Result<(), StoreError> {
        if 0 < invocation.indexed_from
            && 0 < *rows
            && self.delete_some(&keys::rows_of(Table::Notification, id), rows)?
        {
            invocation.indexed_from = 0;
        }
        Ok(())
    }
}
