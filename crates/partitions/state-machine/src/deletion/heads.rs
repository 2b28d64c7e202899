//! Remembers where the first row is in each table that the [upkeep](crate::deletion::upkeep) uses as a queue.
//!
//! The upkeep deletes rows from the front of these tables. A scan from the start of a table would have to step over the
//! deleted rows each time, so it starts at the remembered *head* instead. The heads are only a cache in memory. A new
//! state machine begins at the start of each table, and finds the same rows.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::keys::{self, Table};
use crate::store::{Store, StoreError};

/// The heads of all four queues.
#[derive(Debug, Clone)]
pub(crate) struct Heads {
    pub(crate) expiry: Head,
    pub(crate) garbage: Head,
    pub(crate) streams: Head,
    pub(crate) stream_requests: Head,
}

impl Default for Heads {
    fn default() -> Self {
        Self {
            expiry: Head::of(Table::Expiry),
            garbage: Head::of(Table::Garbage),
            streams: Head::of(Table::StreamExpiry),
            stream_requests: Head::of(Table::StreamRequest),
        }
    }
}

/// The head of one queue. The keys of its table begin with a number, such as a due time, by which the rows are sorted.
#[derive(Debug, Clone)]
pub(crate) struct Head {
    table: Table,
    /// Invariant: the table has no row before this key.
    from: Bytes,
}

impl Head {
    fn of(table: Table) -> Self {
        Self { table, from: keys::table_start(table) }
    }

    /// The head of a table that is taken to be empty.
    pub(super) fn at_end_of(table: Table) -> Self {
        Self { table, from: keys::table_end(table) }
    }

    /// A key before which the table has no row.
    pub(crate) fn key(&self) -> &Bytes {
        &self.from
    }

    /// Moves the head back if `key` is before it. Must be called for each row that is added to the table.
    pub(crate) fn note(&mut self, key: &Bytes) {
        if *key < self.from {
            self.from = key.clone();
        }
    }

    /// Returns the key and the value of the first row. Returns `None` if the table is empty, or if the number in that
    /// key is greater than `until`.
    pub(crate) fn first(&mut self, store: &dyn Store, until: u64) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        if self.is_later(&self.from, until) {
            return Ok(None);
        }
        let mut first = store.get(&self.from)?;
        if first.is_none() {
            let mut next = keys::table_end(self.table);
            store.scan(&self.from, &next.clone(), &mut |key, value| {
                next = Bytes::copy_from_slice(key);
                first = Some(value.clone());
                ControlFlow::Break(())
            })?;
            self.from = next;
        }
        Ok(first.filter(|_| !self.is_later(&self.from, until)).map(|value| (self.from.clone(), value)))
    }

    /// Deletes up to `rows` rows from the front of the table, as long as the numbers in their keys are at most `until`.
    pub(crate) fn delete(&mut self, store: &mut dyn Store, until: u64, rows: usize) -> Result<(), StoreError> {
        if self.is_later(&self.from, until) {
            return Ok(());
        }
        let mut due = Vec::new();
        let mut next = keys::table_end(self.table);
        store.scan(&self.from, &next.clone(), &mut |key, _| {
            let key = Bytes::copy_from_slice(key);
            if due.len() == rows || self.is_later(&key, until) {
                next = key;
                return ControlFlow::Break(());
            }
            due.push(key);
            ControlFlow::Continue(())
        })?;
        self.from = next;
        due.into_iter().for_each(|key| store.delete(key));
        Ok(())
    }

    /// Whether `key` is beyond the table, or has a number greater than `until`.
    fn is_later(&self, key: &[u8], until: u64) -> bool {
        key[0] != self.table as u8 || keys::number_in(key).is_some_and(|number| until < number)
    }
}
