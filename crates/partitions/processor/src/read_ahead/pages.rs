//! Keeps the invocations on the next due pages of the index of expiry in the cache. Start at [`PagesAhead::refill`].

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use abide_partition_store::PartitionStore;
use abide_state_machine::{DuePage, DuePages, StateMachine, keys};
use abide_types::Timestamp;
use bytes::Bytes;
use futures::future::join_all;

use super::dry_runs::{DryRuns, Pending};

/// The invocations that are read at a time, and that are kept ready. Higher: fewer records delete a wave. Lower: the
/// blocks are less likely to leave a small cache before they are used.
const IDS_AHEAD: usize = 96;
/// How long before its time a page is read, because the first record after that time begins to delete it.
const LEAD_TIME: Duration = Duration::from_millis(250);
/// The times of pages are whole seconds.
const PAGE_INTERVAL: Duration = Duration::from_secs(1);

/// The pages whose invocations were read and are not deleted yet.
pub(crate) struct PagesAhead {
    /// In the order of their keys. The first one can be partly deleted.
    ready: VecDeque<ReadPage>,
    /// The key at which the next read begins, unless the deletions are further.
    next: Bytes,
    reading: Pending<(Vec<ReadPage>, Bytes)>,
}

struct ReadPage {
    key: Bytes,
    ids: usize,
    /// The rows that its deletion counts.
    rows: usize,
}

impl Default for PagesAhead {
    fn default() -> Self {
        Self { ready: VecDeque::new(), next: keys::expiring_at(Timestamp(0)), reading: Pending::default() }
    }
}

impl PagesAhead {
    /// Starts to read further pages if few are ready, and if some may be due around `time`. Costs a few comparisons
    /// otherwise. The read continues only while [`Self::poll`] is called.
    pub(crate) fn refill(&mut self, store: &PartitionStore, machine: &StateMachine, time: Timestamp) {
        let until = time.plus(LEAD_TIME);
        if !is_due(&self.next, until.plus(PAGE_INTERVAL)) {
            // The clock was set back, so new pages can precede those that were read.
            *self = Self::default();
        }
        let head = machine.expiry_head();
        while self.ready.pop_front_if(|page| page.key < *head).is_some() {}
        let from = head.max(&self.next);
        if !self.reading.is_idle() || !is_due(from, until) || self.rows_of_batch().is_some() {
            return;
        }
        if let Some(read) = self.reading.start(read(DryRuns::new(store, machine), from.clone(), until)) {
            self.add(read);
        }
    }

    /// Ready when a read has ended.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.reading.poll(cx).map(|read| self.add(read))
    }

    /// Waits for the read that is in progress, if there is one.
    pub(crate) async fn finish(&mut self) {
        if !self.reading.is_idle() {
            poll_fn(|cx| self.poll(cx)).await;
        }
    }

    /// How many rows a record at `time` can delete without waiting for the disk. `None` if more have to be read first.
    pub(crate) fn deletable_rows(&self, machine: &StateMachine, time: Timestamp) -> Option<usize> {
        let has_unread = is_due(machine.expiry_head().max(&self.next), time);
        self.rows_of_batch().or((!has_unread).then_some(usize::MAX))
    }

    /// The rows of the first [`IDS_AHEAD`] invocations that are certain to be ready, or `None` if there are fewer.
    fn rows_of_batch(&self) -> Option<usize> {
        let mut ids = 0;
        let mut rows = 0;
        for page in self.ready.iter().skip(1) {
            ids += page.ids;
            rows += page.rows;
            if ids >= IDS_AHEAD {
                return Some(rows.max(ids));
            }
        }
        None
    }

    fn add(&mut self, (pages, next): (Vec<ReadPage>, Bytes)) {
        self.ready.extend(pages);
        self.next = next;
    }
}

/// Whether the index of expiry can have a page at `key` or later that is due by `time`.
fn is_due(key: &[u8], time: Timestamp) -> bool {
    key.first() == Some(&(keys::Table::Expiry as u8)) && keys::number_in(key).is_none_or(|due| due <= time.0)
}

/// Reads the next pages with their invocations. Also returns the key at which the next read begins.
async fn read(dry_runs: DryRuns, from: Bytes, until: Timestamp) -> (Vec<ReadPage>, Bytes) {
    let DuePages { pages, next } = dry_runs.due_pages(from, until, IDS_AHEAD).await;
    let read_page = async |page: DuePage| {
        let rows = page.listed_rows + dry_runs.of(&page.deletions).await;
        ReadPage { key: page.key, ids: page.invocations, rows }
    };
    (join_all(pages.into_iter().map(read_page)).await, next)
}
