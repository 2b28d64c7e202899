//! Applies committed records to a replica's store, and checks that they continue its history.

use std::time::Duration;

use abide_log::{Found, LogChain, Record};
use abide_memory::Reservation;
use abide_partition_store::PartitionStore;
use abide_state_machine::{StateMachine, batch_bytes};
use abide_types::Timestamp;

use crate::error::PartitionError;
use crate::node::chain_store::superseded;
use crate::node::context::Context;
use crate::store_writes;

/// The pause before another attempt to read a record that no reachable log server had.
pub(super) const READ_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// A store is flushed soon after it applies *borrowed* records, which this node's log server lacks. After that flush,
/// this node's disk has the whole partition without help from other nodes. The first maintenance after this time starts
/// the flush; an idle follower maintains its store every few seconds.
const FLUSH_BORROWED_WITHIN: Duration = Duration::from_secs(2);

/// The bytes of records after which a replica lets other tasks run.
pub(super) const TURN_BYTES: usize = 32 << 10;

/// Applies records that were read from the log. The `memory` of a large one stays reserved while its rows are in the
/// overlay, because each partition could otherwise keep a copy there.
pub(super) async fn apply_found(
    context: &Context,
    machine: &mut StateMachine,
    store: &mut PartitionStore,
    found: Found,
    memory: Reservation,
) -> Result<(), PartitionError> {
    if found.borrowed {
        store.flush_within(FLUSH_BORROWED_WITHIN);
    }
    apply(context, machine, store, found.records).await?;
    if memory.bytes() > 0 {
        store.until_spilled().await;
    }
    Ok(())
}

/// Applies records without acting on them. Records that are applied already are skipped. Fails at a gap.
pub(super) async fn apply(
    context: &Context,
    machine: &mut StateMachine,
    store: &mut PartitionStore,
    records: Vec<Record>,
) -> Result<(), PartitionError> {
    let mut turn_bytes = 0;
    for record in records {
        let lsn = record.lsn();
        if lsn <= store.applied() {
            continue;
        }
        PartitionError::check_sequence(store.applied(), lsn)?;
        if turn_bytes >= TURN_BYTES {
            turn_bytes = 0;
            // Check the limits of the store in between, because a few compressed records can contain many rows.
            store_writes::maintain(store).await?;
            tokio::task::yield_now().await;
        }
        turn_bytes += record.weight().max(batch_bytes(record.payload()));
        let batch = StateMachine::decode(lsn, record.into_payload())?;
        context.metrics.read(Timestamp(batch.at));
        machine.apply(store, lsn, batch)?;
        store.set_applied(lsn);
    }
    Ok(store_writes::maintain(store).await?)
}

/// Compares the store with the recoveries of the log. Fails if a recovery has discarded records that the store has
/// applied. Otherwise records the last recovery in the store, and returns `true` if the store did not know it yet.
pub(super) fn check_history(store: &mut PartitionStore, chain: &LogChain) -> Result<bool, PartitionError> {
    let known = store.history();
    let Some(newest) = chain.recoveries().last().filter(|mark| known < mark.epoch) else {
        return Ok(false);
    };
    if let Some(mark) = superseded(chain, known, store.applied()) {
        let epoch = mark.epoch;
        let at = mark.at;
        return Err(PartitionError::Superseded { epoch, at });
    }
    store.set_history(newest.epoch);
    // The log may no longer have the records that this store has only in memory.
    store.flush_within(Duration::ZERO);
    Ok(true)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_partition_store::{PartitionStores, StoreOptions};
    use abide_state_machine::proto::Batch;
    use abide_types::{Epoch, Lsn, PartitionId};
    use prost::Message as _;

    use super::*;
    use crate::leader::tests::World;

    #[tokio::test]
    async fn a_replica_stops_before_it_skips_a_record() {
        let world = World::new(Default::default()).await;
        let partition = PartitionId(0);
        let dir = tempfile::tempdir().unwrap();
        let mut store =
            PartitionStores::open(dir.path(), StoreOptions::default()).unwrap().partition(partition).unwrap();
        let mut machine = StateMachine::new(partition, 1);
        let record = |lsn| Record::new(partition, Epoch(1), Lsn(lsn), Batch::default().encode_to_vec().into());
        let applied = apply(&world.context, &mut machine, &mut store, [1, 1, 2, 4].map(record).into()).await;
        assert!(matches!(applied, Err(PartitionError::Gap { applied: Lsn(2), next: Lsn(4) })), "{applied:?}");
        assert_eq!(store.applied(), Lsn(2));
    }
}
