//! Passes stored journal entries to attempts. The leader does not read their large values. The attempt reads them piece
//! by piece while it sends them.

use std::collections::BTreeMap;

use abide_invoker::api::LargeValue;
use abide_partition_store::PartitionStore;
use abide_service_protocol::RawEntry;
use abide_state_machine::{StoredEntry, ValueReader};
use abide_types::error_chain;

/// Converts a stored entry for the invoker. If the entry has a large value, returns the bytes before the value and a
/// reader for the rest. Reading later is safe, because the journal keeps the value until the invocation has ended.
pub(crate) fn for_attempt(
    store: &PartitionStore,
    StoredEntry { mut rest, shared }: StoredEntry,
) -> (RawEntry, Option<LargeValue>) {
    let large_value = shared.map(|value| {
        let rows = store.reader();
        let mut reader = ValueReader::new(&value);
        let next = move || reader.next(&rows).map_err(|error| error_chain(&error)).transpose();
        let offset = rest.payload.len().min(value.offset as usize);
        LargeValue {
            size: value.size as usize,
            pieces: Box::new(std::iter::from_fn(next)),
            tail: RawEntry { ty: rest.ty, payload: rest.payload.split_off(offset) },
        }
    });
    (rest, large_value)
}

/// Converts a whole journal as [`for_attempt`] does. Returns the entries, and their large values by entry index.
pub(super) fn for_replay(
    store: &PartitionStore,
    journal: Vec<StoredEntry>,
) -> (Vec<RawEntry>, BTreeMap<usize, LargeValue>) {
    let mut large_values = BTreeMap::new();
    let entries = journal.into_iter().enumerate().map(|(index, entry)| {
        let (entry, large_value) = for_attempt(store, entry);
        large_values.extend(large_value.map(|value| (index, value)));
        entry
    });
    (entries.collect(), large_values)
}
