//! Applies committed records to a replica's store, and checks that they continue its history.

use std::time::Duration;

use abide_log::{Found, LogChain, Record};
use abide_memory::Reservation;
use abide_partition_store::PartitionStore;
use abide_state_machine::proto::{Batch, command::Kind};
use abide_state_machine::{ApplyError, StateMachine, batch_bytes};
use abide_types::{Lsn, PartitionId, Timestamp};
use bytes::Bytes;

use crate::error::PartitionError;
use crate::node::chain_store::superseded;
use crate::node::context::Context;
use crate::read_ahead::{DryRuns, PagesAhead, is_expiry_timer};
use crate::store_writes;

/// The pause before another attempt to read a record that no reachable log server had.
pub(super) const READ_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// A store is flushed soon after it applies *borrowed* records, which this node's log server lacks. After that flush,
/// this node's disk has the whole partition without help from other nodes. The first maintenance after this time starts
/// the flush; an idle follower maintains its store every few seconds.
const FLUSH_BORROWED_WITHIN: Duration = Duration::from_secs(2);

/// The bytes of records after which a replica lets other tasks run.
pub(super) const TURN_BYTES: usize = 32 << 10;
/// A turn also ends with this many timers that delete the state of workflows, so that their rows stay in the cache until
/// they are applied.
const TURN_EXPIRIES: usize = 64;

/// Applies the records of a partition without acting on them. Create a new one when the store is replaced.
pub(super) struct Applier {
    machine: StateMachine,
    pages: PagesAhead,
}

/// The records that a replica applies before it lets other tasks run.
#[derive(Default)]
struct Turn {
    /// A record that cannot be decoded fails only after the earlier ones are applied.
    batches: Vec<(Lsn, Result<Batch, ApplyError>)>,
    expiry_timers: Vec<Bytes>,
}

impl Applier {
    pub(super) fn new(partition: PartitionId, partitions: u16) -> Self {
        Self { machine: StateMachine::new(partition, partitions), pages: PagesAhead::default() }
    }

    /// Applies records that were read from the log. The `memory` of a large one stays reserved while its rows are in
    /// the overlay, because each partition could otherwise keep a copy there.
    pub(super) async fn apply_found(
        &mut self,
        context: &Context,
        store: &mut PartitionStore,
        found: Found,
        memory: Reservation,
    ) -> Result<(), PartitionError> {
        if found.borrowed {
            store.flush_within(FLUSH_BORROWED_WITHIN);
        }
        self.apply(context, store, found.records).await?;
        if memory.bytes() > 0 {
            store.until_spilled().await;
        }
        Ok(())
    }

    /// Skips the records that are applied already. Fails at a gap.
    pub(super) async fn apply(
        &mut self,
        context: &Context,
        store: &mut PartitionStore,
        records: Vec<Record>,
    ) -> Result<(), PartitionError> {
        let applied = store.applied();
        let mut records = records.into_iter().filter(|record| applied < record.lsn()).peekable();
        loop {
            self.apply_turn(context, store, Turn::take(&mut records)).await?;
            // Check the limits of the store in between, because a few compressed records can contain many rows.
            store_writes::maintain(store).await?;
            if records.peek().is_none() {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    async fn apply_turn(
        &mut self,
        context: &Context,
        store: &mut PartitionStore,
        turn: Turn,
    ) -> Result<(), PartitionError> {
        if !turn.expiry_timers.is_empty() {
            DryRuns::new(store, &self.machine).of_timers(&turn.expiry_timers).await;
        }
        for (lsn, batch) in turn.batches {
            if lsn <= store.applied() {
                continue;
            }
            PartitionError::check_sequence(store.applied(), lsn)?;
            let batch = batch?;
            let at = Timestamp(batch.at);
            context.metrics.read(at);
            self.pages.refill(store, &self.machine, at);
            self.pages.finish().await;
            self.machine.apply(store, lsn, batch)?;
            store.set_applied(lsn);
        }
        Ok(())
    }
}

impl Turn {
    /// Takes and decodes the next records.
    fn take(records: &mut impl Iterator<Item = Record>) -> Self {
        let mut turn = Self::default();
        let mut bytes = 0;
        while bytes < TURN_BYTES
            && turn.expiry_timers.len() < TURN_EXPIRIES
            && let Some(record) = records.next()
        {
            let lsn = record.lsn();
            bytes += record.weight().max(batch_bytes(record.payload()));
            let batch = StateMachine::decode(lsn, record.into_payload());
            for command in batch.iter().flat_map(|batch| &batch.commands) {
                if let Some(Kind::FireTimer(timer)) = &command.kind
                    && is_expiry_timer(&timer.key)
                {
                    turn.expiry_timers.push(timer.key.clone());
                }
            }
            turn.batches.push((lsn, batch));
        }
        turn
    }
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
    use abide_types::Epoch;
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
        let mut applier = Applier::new(partition, 1);
        let record = |lsn| Record::new(partition, Epoch(1), Lsn(lsn), Batch::default().encode_to_vec().into());
        let applied = applier.apply(&world.context, &mut store, [1, 1, 2, 4].map(record).into()).await;
        assert!(matches!(applied, Err(PartitionError::Gap { applied: Lsn(2), next: Lsn(4) })), "{applied:?}");
        assert_eq!(store.applied(), Lsn(2));
    }
}
