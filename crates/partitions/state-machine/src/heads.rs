//! Where the queues of the [upkeep](crate::upkeep) begin.
//!
//! Remembering that only saves stepping over deleted rows, so a new state machine starts without it.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::keys::{self, Table};
use crate::store::{Store, StoreError};

/// The head of each queue.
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
