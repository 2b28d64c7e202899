//! Holds the parts of a leader. Only the code that dispatches events and actions borrows all of them at once.

use super::attempts::grants::Grants;
use super::attempts::invoked::Attempts;
use super::attempts::slots::Slots;
use super::clients::status_index::StatusIndex;
use super::clients::waiters::Waiters;
use super::hot_spots::HotSpots;
use super::messages::inbound::Inbound;
use super::messages::outbox::Outbox;
use super::partition::Partition;
use super::registry::instances::Registry;
use super::registry::leases::Leases;
use super::streams::{Readers, Writers};
use super::time::timers::Timers;
use crate::error::PartitionError;

/// The state that a leader keeps in memory. [`Self::load`] fills it from the store when the leader begins.
pub(crate) struct Parts<'a> {
    pub(crate) attempts: Attempts,
    pub(crate) slots: Slots,
    pub(crate) grants: Grants,
    pub(crate) timers: Timers,
    pub(crate) outbox: Outbox<'a>,
    pub(crate) inbound: Inbound,
    pub(crate) waiters: Waiters,
    pub(crate) index: StatusIndex,
    pub(crate) registry: Registry,
    pub(crate) stream_readers: Readers,
    pub(crate) stream_writers: Writers,
    pub(crate) hot_spots: HotSpots,
}

impl<'a> Parts<'a> {
    /// The parts of a leader that has not applied anything yet.
    pub(crate) fn new(&Partition { context, id, epoch, .. }: &Partition<'a>) -> Self {
        let options = &context.options;
        let now = abide_clock::now();
        Self {
            attempts: Attempts::new(options, context.partitions, &context.load, now),
            slots: Slots::new(id, context.slot_queue.clone(), context.invoker.clone()),
            grants: Grants::new(epoch),
            timers: Timers::new(options.timers_in_memory_max),
            outbox: Outbox::new(options),
            inbound: Inbound::default(),
            waiters: Waiters::new(options.waiters_max),
            index: StatusIndex::new(now),
            registry: Registry::new(epoch),
            stream_readers: Readers::default(),
            stream_writers: Writers::default(),
            hot_spots: HotSpots::new(now),
        }
    }

    /// Loads what the former leader left: timers, messages, instances, and the invocations that it was running.
    pub(crate) fn load(&mut self, partition: &Partition<'_>) -> Result<(), PartitionError> {
        let context = partition.context;
        let store = &*partition.store;
        self.timers = Timers::load(store, context.options.timers_in_memory_max)?;
        self.outbox.load(store)?;
        self.registry.leases = Leases::load(store, abide_clock::now())?;
        self.inbound.ask_for_messages(context.partitions, partition.id);
        Ok(self.attempts.load(store, context.now())?)
    }
}
