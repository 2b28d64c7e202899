//! The work that each record does after its commands: it deletes what has expired, collects garbage, and indexes the
//! invocations of earlier versions.
//!
//! A record earns this work by what it writes, so deleting keeps up with any rate, whichever replica leads. An idle leader
//! orders more with a `Purge`. Start at [`Transaction::do_upkeep`].

use std::ops::ControlFlow;

use abide_types::{Feature, Lsn, Timestamp};
use bytes::Bytes;

use crate::apply::Transaction;
use crate::keys::{self, Table};
use crate::store::{Store, StoreError};

/// The rows that a record may delete for each journal entry and each piece that it writes. An invocation has one row more than
/// it has entries.
const ROWS_A_WRITE: usize = 2;

/// The upkeep that the commands of a record have earned or ordered.
#[derive(Default)]
pub(crate) struct Allowance {
    pub(crate) rows: usize,
    /// The last record that their leader had applied when it proposed them, if one of them says so.
    pub(crate) seen: Option<Lsn>,
}

/// The upkeep that a partition has ahead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Upkeep {
    /// When the next invocations expire.
    pub expires_at: Option<Timestamp>,
    /// Whether it has garbage, or invocations to index.
    pub has_other_work: bool,
}

/// What the upkeep of a record has deleted.
#[derive(Debug, Clone, Copy, Default)]
pub struct Expired {
    /// Completed invocations.
    pub invocations: u64,
    /// The rows that it has read for this.
    pub rows_read: u64,
}

/// Where the queues of the upkeep begin. This only saves stepping over deleted rows.
#[derive(Debug, Clone)]
pub(crate) struct Heads {
    pub(crate) expiry: Head,
    pub(crate) garbage: Head,
}

impl Default for Heads {
    fn default() -> Self {
        Self {
            expiry: Head::of(Table::Expiry),
            garbage: Head::of(Table::Garbage),
        }
    }
}

/// The beginning of a table whose keys start with a number.
#[derive(Debug, Clone)]
pub(crate) struct Head {
    table: Table,
    /// Invariant: the table has no row before this key.
    from: Bytes,
}

impl Head {
    fn of(table: Table) -> Self {
        Self {
            table,
            from: keys::table_start(table),
        }
    }

    /// Takes note of a new row.
    pub(crate) fn note(&mut self, key: &Bytes) {
        if *key < self.from {
            self.from = key.clone();
        }
    }

    /// The first row, if its number is at most `until`.
    pub(crate) fn first(
        &mut self,
        store: &dyn Store,
        until: u64,
    ) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        let is_later = |key: &[u8]| {
            key[0] != self.table as u8 || keys::number_in(key).is_some_and(|it| until < it)
        };
        if is_later(&self.from) {
            return Ok(None);
        }
        let mut first = store.get(&self.from)?;
        if first.is_none() {
            let mut next = keys::table_end(self.table);
            store.scan(&self.from, &next.clone(), &mut |key, value| {
                (next, first) = (Bytes::copy_from_slice(key), Some(value.clone()));
                ControlFlow::Break(())
            })?;
            self.from = next;
        }
        Ok((first.filter(|_| !is_later(&self.from))).map(|value| (self.from.clone(), value)))
    }
}

impl Transaction<'_> {
    /// Takes note of a row that the upkeep will have to delete.
    pub(crate) fn earn_upkeep(&mut self) {
        self.allowance.rows += ROWS_A_WRITE;
    }

    /// Takes note of the last record that the leader had applied when it proposed the current command.
    pub(crate) fn note_seen(&mut self, seen: u64) {
        self.allowance.seen = self.allowance.seen.max(Some(Lsn(seen)));
    }

    /// Returns the number of deleted invocations.
    pub(crate) fn do_upkeep(&mut self) -> Result<Expired, StoreError> {
        let Allowance { rows, seen } = std::mem::take(&mut self.allowance);
        if rows == 0 || !self.has(Feature::History) {
            return Ok(Expired::default());
        }
        self.index_earlier(rows)?;
        let before = self.reads.get();
        let expired = Expired {
            invocations: self.expire_due(rows)?,
            rows_read: self.reads.get() - before,
        };
        if let Some(seen) = seen {
            self.collect_garbage(seen, rows)?;
        }
        Ok(expired)
    }
}
