//! Passes stored entries to attempts. The leader reads none of their large values: an attempt does that while it sends
//! them.

use std::collections::BTreeMap;

use abide_invoker::api::LargeValue;
use abide_partition_store::PartitionStore;
use abide_service_protocol::RawEntry;
use abide_state_machine::{StoredEntry, ValueReader};
use abide_types::error_chain;

/// An entry in the form that the invoker takes. The journal keeps the value until the invocation has ended.
pub(crate) fn for_attempt(
    store: &PartitionStore,
    StoredEntry { mut rest, shared }: StoredEntry,
) -> (RawEntry, Option<LargeValue>) {
    let large_value = shared.map(|value| {
        let (rows, mut reader) = (store.reader(), ValueReader::new(&value));
        let next = move || reader.next(&rows).map_err(|it| error_chain(&it)).transpose();
        let offset = rest.payload.len().min(value.offset as usize);
        LargeValue {
            size: value.size as usize,
            pieces: Box::new(std::iter::from_fn(next)),
            tail: RawEntry { ty: rest.ty, payload: rest.payload.split_off(offset) },
        }
    });
    (rest, large_value)
}

/// A journal in that form, and its large values by the indexes of their entries.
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
