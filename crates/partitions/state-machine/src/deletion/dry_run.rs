//! Reads the rows that a deletion will need, by performing the deletion on a store that discards its changes.
//!
//! A partition does nothing else while it waits for the disk. Another thread therefore makes a *dry run* shortly before
//! the deletion, which then finds its rows in the cache. The dry run is the code of the deletion itself, so the two
//! cannot drift apart. It decides nothing: replicas reach the same rows without it. Start at [`due_pages`] and
//! [`StateMachine::dry_run`].

use std::ops::ControlFlow;

use abide_types::{InvocationId, Lsn, Timestamp};
use bytes::Bytes;

use crate::apply::{StateMachine, Transaction};
use crate::deletion::expiry::{decode_page, page_time};
use crate::deletion::heads::Head;
use crate::keys::{self, Table};
use crate::proto::RowList;
use crate::store::{Store, StoreError};

/// The most rows of one invocation that a dry run deletes. Further rows would only displace others from the cache.
const ROWS_MAX: usize = 64;
/// The same for the pieces of its large values, which have a few kilobytes each.
const PIECES_MAX: usize = 512;
/// A record that no log reaches, so that the garbage of a dry run sorts after all real garbage.
const FUTURE_RECORD: Lsn = Lsn(1 << 56);

/// A deletion that a record will soon perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deletion {
    /// That of a workflow's state and promises, by the timer with this key.
    Workflow(Bytes),
    /// That of an invocation or its journal, by a page of the index of expiry.
    Listed {
        /// The invocation.
        id: InvocationId,
        /// The time of the page.
        due: Timestamp,
        /// Whether the page is for journals only.
        is_for_journals: bool,
    },
}

/// A page of the index of expiry.
#[derive(Debug)]
pub struct DuePage {
    /// The key of its row.
    pub key: Bytes,
    /// One deletion for each id without a row list. The other invocations need no dry run.
    pub deletions: Vec<Deletion>,
    /// The number of all its invocations.
    pub invocations: usize,
    /// How much of a record's allowance its row lists use, in rows.
    pub listed_rows: usize,
}

/// Consecutive pages of the index of expiry.
#[derive(Debug)]
pub struct DuePages {
    /// The pages, in the order in which they are processed.
    pub pages: Vec<DuePage>,
    /// The key at which the next pages begin.
    pub next: Bytes,
}

impl DuePages {
    /// No pages, and the key after all that are due by `until`.
    pub fn none_until(until: Timestamp) -> Self {
        let later = Timestamp(page_time(Timestamp(until.0.saturating_add(1))));
        Self { pages: Vec::new(), next: keys::expiring_at(later) }
    }
}

/// Lists the pages from the key `from` on that are due by `until`. Stops when they have `enough` invocations.
///
/// # Errors
/// A page cannot be read.
pub fn due_pages(store: &dyn Store, from: &[u8], until: Timestamp, enough: usize) -> Result<DuePages, StoreError> {
    let mut listed = DuePages::none_until(until);
    let mut ids = 0;
    let mut result = Ok(());
    store.scan(from, &listed.next.clone(), &mut |key, row| {
        let key = Bytes::copy_from_slice(key);
        if ids >= enough {
            listed.next = key;
            return ControlFlow::Break(());
        }
        result = due_page(key, row).map(|page| {
            ids += page.invocations;
            listed.pages.push(page);
        });
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    result.map(|()| listed)
}

fn due_page(key: Bytes, row: &Bytes) -> Result<DuePage, StoreError> {
    let page = decode_page(&key, row.clone())?;
    let due = Timestamp(keys::number_in(&key).unwrap_or_default());
    let is_for_journals = page.is_for_journals;
    let ids = page.ids.iter().filter_map(|id| InvocationId::from_bytes(id));
    Ok(DuePage {
        key,
        deletions: ids.map(|id| Deletion::Listed { id, due, is_for_journals }).collect(),
        invocations: page.invocations().count(),
        listed_rows: page.row_lists.iter().map(RowList::allowance).sum(),
    })
}

impl StateMachine {
    /// Performs `deletion` on `scratch`, which must be a store that is then discarded. Returns how much of a record's
    /// allowance the deletion has used, in rows.
    ///
    /// # Errors
    /// A row cannot be read, or the rows contradict each other because the partition has changed them meanwhile.
    pub fn dry_run(&mut self, scratch: &mut dyn Store, deletion: &Deletion) -> Result<usize, StoreError> {
        let due = match deletion {
            Deletion::Workflow(timer) => Timestamp(keys::number_in(timer).unwrap_or_default()),
            Deletion::Listed { due, .. } => *due,
        };
        self.outside_of_log(scratch, FUTURE_RECORD, due, |transaction| transaction.delete_with_garbage(deletion))
    }
}

impl Transaction<'_> {
    /// Performs a deletion, and the collection of its garbage that later records do.
    fn delete_with_garbage(&mut self, deletion: &Deletion) -> Result<usize, StoreError> {
        self.heads.garbage = Head::at_end_of(Table::Garbage);
        let mut rows = ROWS_MAX;
        match deletion {
            Deletion::Workflow(timer) => self.fire_timer(timer)?,
            Deletion::Listed { id, due, is_for_journals } => _ = self.expire(id, due.0, *is_for_journals, &mut rows)?,
        }
        self.collect_garbage(FUTURE_RECORD, PIECES_MAX)?;
        Ok(ROWS_MAX - rows)
    }
}
