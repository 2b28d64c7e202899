//! Answers handlers that read state without a journal entry.
//!
//! The handler gets the value that is committed and applied at that moment. The read is not replayed, so a later
//! attempt can get a different value.

use abide_invoker::api::ToAttempt;
use abide_partition_store::PartitionStore;
use abide_state_machine::proto as state;
use abide_state_machine::{Store, StoreError, keys, read_state};
use abide_types::InvocationId;
use bytes::Bytes;

use super::invoked::Attempts;
use crate::leader::rows::read_invocation;

/// The request of a running attempt for a state value.
pub(crate) struct StateRead {
    /// The number of the request.
    pub(crate) completion: u32,
    /// The name of the state entry.
    pub(crate) name: Bytes,
}

/// Sends the requested state values to the running attempt of an invocation.
pub(crate) fn answer(
    attempts: &mut Attempts,
    store: &PartitionStore,
    id: &InvocationId,
    reads: Vec<StateRead>,
) -> Result<(), StoreError> {
    let row = read_invocation(store, id)?.unwrap_or_default();
    for StateRead { completion, name } in reads {
        let value = value_for(store, &row, &name)?;
        let message = ToAttempt::StateValue { completion, value };
        attempts.notify(id, message);
    }
    Ok(())
}

/// The current value of a state entry of the invocation's key.
fn value_for(store: &impl Store, row: &state::Invocation, name: &[u8]) -> Result<Option<Bytes>, StoreError> {
    let Some(target) = &row.target else {
        return Ok(None);
    };
    let service = keys::service_in(row.concurrency_scope.as_deref(), &target.service);
    let key = target.key.as_deref().unwrap_or_default();
    read_state(store, &keys::state(&service, key, name))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::leader::tests::MemoryRows;

    #[test]
    fn a_handler_reads_the_state_of_its_own_key() {
        let mut rows = MemoryRows::default();
        for (service, key, value) in [("cart", "k1", "1"), ("cart", "k2", "2"), ("s/cart", "k1", "3")] {
            rows.put(keys::state(service, key, b"total"), Bytes::from_static(value.as_bytes()));
        }
        let read = |key: &str, scope: Option<&str>, name: &[u8]| {
            let row = state::Invocation {
                target: Some(state::Target {
                    service: "cart".to_owned(),
                    key: Some(key.to_owned()),
                    ..Default::default()
                }),
                concurrency_scope: scope
                    .map(|scope| Box::new(state::ConcurrencyScope { scope: scope.to_owned(), limit_key: None })),
                ..Default::default()
            };
            value_for(&rows, &row, name).unwrap()
        };
        assert_eq!(read("k1", None, b"total").unwrap(), "1");
        assert_eq!(read("k2", None, b"total").unwrap(), "2");
        assert_eq!(read("k1", Some("s"), b"total").unwrap(), "3");
        assert_eq!(read("k1", None, b"other"), None);
    }
}
