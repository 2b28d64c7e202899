//! Finds the notifications of a long journal by their ids.
//!
//! When a handler suspends, each replica has to know which of the awaited notifications have arrived. Reading the
//! journal for this would make the cost of a suspension grow with its length. From [`INDEXED_FROM`] on, each
//! notification therefore has a row in [`keys::Table::Notification`]. Start at [`first_arrival`].

use std::ops::ControlFlow;

use abide_service_protocol::awaiting::IsFailure;
use abide_service_protocol::{Notification, NotificationId};
use abide_types::InvocationId;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use crate::journal::reads::{StoredEntry, visit_journal};
use crate::keys;
use crate::proto::Invocation;
use crate::store::{Store, StoreError};

/// The first journal index from which notifications are indexed. Most journals are shorter, and reading them is cheap.
pub(crate) const INDEXED_FROM: u32 = 128;

fn hash_of(id: &NotificationId) -> u128 {
    match id {
        NotificationId::Completion(number) => u128::from(*number),
        NotificationId::Signal(number) => 1 << 32 | u128::from(*number),
        NotificationId::NamedSignal(name) => xxh3_128(name.as_bytes()),
    }
}

/// Returns the key and the value of the index row for the entry at `index`, or `None` if it is not a notification.
pub(crate) fn row_of(id: &InvocationId, index: u32, entry: &StoredEntry) -> Option<(Bytes, Bytes)> {
    let outline = entry.rest.is_notification().then(|| entry.outline())?;
    let notification = Notification::decode(&outline).ok()?;
    let key = keys::notification(id, hash_of(&notification.id), index);
    let value: &[u8] = if notification.is_failure() { &[1] } else { &[0] };
    Some((key, Bytes::from_static(value)))
}

/// Whether the journal of an invocation has a notification with this id.
pub(crate) fn has_arrived(
    store: &dyn Store,
    id: &InvocationId,
    invocation: &Invocation,
    notification: &NotificationId,
) -> Result<bool, StoreError> {
    let indexed_from = Some(invocation.indexed_from).filter(|from| *from > 0);
    let mut is_found = false;
    visit_journal(store, id, invocation, 0..indexed_from.unwrap_or(invocation.journal_length), &mut |entry| {
        is_found |= entry.rest.is_notification()
            && Notification::decode(&entry.outline()).is_ok_and(|found| found.id == *notification);
    })?;
    match indexed_from {
        Some(from) if !is_found => Ok(first_arrival(store, id, notification, from)?.is_some()),
        _ => Ok(is_found),
    }
}

/// Finds the first notification with this id in the indexed part of a journal, from the index `from` on. Returns its
/// journal index and whether it is a failure.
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
