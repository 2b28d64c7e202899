//! Makes [dry runs](StateMachine::dry_run) of deletions on the store's threads for reading ahead.

use std::task::{Context, Poll, Waker};

use abide_partition_store::{BackgroundReader, PartitionStore};
use abide_state_machine::keys::{self, TimerKind};
use abide_state_machine::{Deletion, DuePages, StateMachine, due_pages};
use abide_types::Timestamp;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};

/// The dry runs that one thread makes in a row. Higher: fewer wake-ups. Lower: more reads at once for one partition.
const DELETIONS_A_JOB: usize = 16;

/// Whether `key` is that of the timer which deletes the state of a workflow.
pub(crate) fn is_expiry_timer(key: &[u8]) -> bool {
    keys::parse_timer(key).is_some_and(|timer| timer.kind == TimerKind::Expire)
}

/// Starts reads for one partition. They ignore errors, which the real deletion finds again and handles.
pub(crate) struct DryRuns {
    reader: BackgroundReader,
    machine: StateMachine,
}

impl DryRuns {
    pub(crate) fn new(store: &PartitionStore, machine: &StateMachine) -> Self {
        Self { reader: store.background().clone(), machine: machine.for_dry_runs() }
    }

    /// Reads what the firing of these [expiry timers](is_expiry_timer) needs.
    pub(crate) async fn of_timers(&self, timers: &[Bytes]) {
        let deletions: Vec<_> = timers.iter().cloned().map(Deletion::Workflow).collect();
        self.of(&deletions).await;
    }

    /// Reads what `deletions` need, and returns how many rows they delete.
    pub(super) async fn of(&self, deletions: &[Deletion]) -> usize {
        let jobs = deletions.chunks(DELETIONS_A_JOB).map(|deletions| {
            let deletions = deletions.to_vec();
            let mut machine = self.machine.clone();
            self.reader.read(move |scratch| {
                let rows = deletions.iter().map(|deletion| machine.dry_run(scratch, deletion).unwrap_or(1));
                rows.sum::<usize>()
            })
        });
        join_all(jobs).await.into_iter().flatten().sum()
    }

    /// See [`due_pages`]. Pages that cannot be read are skipped.
    pub(super) async fn due_pages(&self, from: Bytes, until: Timestamp, enough: usize) -> DuePages {
        let listed = self.reader.read(move |scratch| due_pages(scratch, &from, until, enough).ok());
        listed.await.flatten().unwrap_or_else(|| DuePages::none_until(until))
    }
}

/// The place of at most one read that is in progress. Waiting for it can be cancelled and resumed.
pub(crate) struct Pending<T>(Option<BoxFuture<'static, T>>);

impl<T> Default for Pending<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> Pending<T> {
    pub(crate) fn is_idle(&self) -> bool {
        self.0.is_none()
    }

    /// Starts a read. Returns its result if it has ended at once, as it does in a store without threads.
    pub(crate) fn start(&mut self, read: impl Future<Output = T> + Send + 'static) -> Option<T> {
        assert!(self.is_idle(), "one read at a time");
        self.0 = Some(read.boxed());
        match self.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        }
    }

    /// Returns the result of the read once. Stays pending if no read has been started.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<T> {
        let Some(read) = &mut self.0 else { return Poll::Pending };
        let result = std::task::ready!(read.poll_unpin(cx));
        self.0 = None;
        Poll::Ready(result)
    }
}
