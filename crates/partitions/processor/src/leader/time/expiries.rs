//! The due timers that delete the state of workflows.
//!
//! Their rows are a whole retention old, so each timer waits until its rows are [read ahead](crate::read_ahead). Other
//! timers do not wait for that. Start at [`Expiries::take`].

use std::task::{Context, Poll};

use abide_partition_store::PartitionStore;
use abide_state_machine::{StateMachine, StoreError};
use bytes::Bytes;

use super::queue::Queue;
use crate::read_ahead::{DryRuns, Pending, is_expiry_timer};

/// The timers whose rows are read at a time, and which then share a record.
const BATCH_MAX: usize = 64;

/// Timers that are due and not proposed yet.
pub(super) struct Expiries {
    unread: Queue,
    /// The timers whose rows are being read or, if `reading` is idle, were read.
    batch: Vec<Bytes>,
    reading: Pending<()>,
}

impl Expiries {
    pub(super) fn new(in_memory_max: usize) -> Self {
        Self { unread: Queue::new(in_memory_max), batch: Vec::new(), reading: Pending::default() }
    }

    pub(super) fn add(&mut self, key: Bytes) {
        self.unread.add(key);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unread.is_empty() && self.batch.is_empty()
    }

    pub(super) fn in_memory(&self) -> usize {
        self.unread.in_memory() + self.batch.len()
    }

    pub(super) fn has(&self, key: &Bytes) -> bool {
        self.unread.has(key) || self.batch.contains(key)
    }

    /// Whether [`Self::take`] can make progress now.
    pub(super) fn has_work(&self) -> bool {
        self.reading.is_idle() && !self.is_empty()
    }

    /// Takes up to `count` timers whose rows were read. Starts the next read if there are none.
    pub(super) fn take(
        &mut self,
        count: usize,
        store: &PartitionStore,
        machine: &StateMachine,
    ) -> Result<Vec<Bytes>, StoreError> {
        if self.batch.is_empty() {
            self.unread.refill(store, |key| is_expiry_timer(key))?;
            self.batch.extend(std::iter::from_fn(|| self.unread.pop()).take(BATCH_MAX));
            if !self.batch.is_empty() {
                let dry_runs = DryRuns::new(store, machine);
                let timers = self.batch.clone();
                self.reading.start(async move { dry_runs.of_timers(&timers).await });
            }
        }
        let ready = if self.reading.is_idle() { self.batch.len() } else { 0 };
        Ok(self.batch.drain(..ready.min(count)).collect())
    }

    /// Ready when a read has ended.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.reading.poll(cx)
    }
}
