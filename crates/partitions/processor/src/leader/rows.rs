//! Reads rows of invocations from the partition's store.

use std::ops::ControlFlow;

use abide_partition_store::PartitionStore;
use abide_state_machine::StoreError;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto as state;
use abide_types::InvocationId;
use bytes::Bytes;
use prost::Message as _;

/// The row of an invocation, if there is one.
pub(crate) fn read_invocation(
    store: &PartitionStore,
    id: &InvocationId,
) -> Result<Option<state::Invocation>, StoreError> {
    let value = store.get(&keys::invocation(id))?;
    value.map(|value| decode_invocation(id, value)).transpose()
}

/// Like [`read_invocation`], for an invocation that is about to start. The store keeps a small row in memory, because
/// it will soon be read again and changed.
pub(crate) fn preload_invocation(
    store: &PartitionStore,
    id: &InvocationId,
) -> Result<Option<state::Invocation>, StoreError> {
    let value = store.preload(&keys::invocation(id))?;
    value.map(|value| decode_invocation(id, value)).transpose()
}

/// Returns the IDs of the invocations that have the status `Invoked` and are not in the backlog.
pub(crate) fn invoked_ids(store: &PartitionStore) -> Result<Vec<InvocationId>, StoreError> {
    let mut ids = Vec::new();
    let from = keys::table_start(Table::Invoked);
    let to = keys::table_end(Table::Invoked);
    store.scan(&from, &to, &mut |key, _| {
        ids.extend(keys::parse_invocation(key));
        ControlFlow::Continue(())
    })?;
    Ok(ids)
}

fn decode_invocation(id: &InvocationId, value: Bytes) -> Result<state::Invocation, StoreError> {
    state::Invocation::decode(value).map_err(|source| StoreError {
        what: "decode invocation",
        place: id.to_string(),
        source: Some(Box::new(source)),
    })
}
