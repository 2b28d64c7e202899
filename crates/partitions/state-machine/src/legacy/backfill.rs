//! Adds the invocations that versions before 7 have stored to the index of unfinished invocations and to the tallies.
//!
//! A partition can have millions of them, which one record must not read. The upkeep of each record therefore adds a
//! few, in the order of their ids, and [`Indexed`] stores the progress. Start at [`Transaction::index_earlier`].

use std::ops::ControlFlow;

use abide_types::{Feature, InvocationId, PartitionKey};
use bytes::Bytes;

use super::indexed::Indexed;
use crate::apply::Transaction;
use crate::keys::{self, Table};
use crate::proto::{Invocation, Status};
use crate::store::{StoreError, decode_row};

/// One record stops reading earlier invocations after this many bytes. Their rows can be large, because they contain
/// their results.
const EARLIER_BYTES_MAX: usize = 1 << 20;

impl Transaction<'_> {
    /// Creates the index when version 7 or later is announced for the first time. In a partition without invocations,
    /// the index is complete at once.
    pub(crate) fn begin_index(&mut self) -> Result<(), StoreError> {
        if self.has(Feature::History) && self.indexed == Indexed::None {
            self.indexed = Indexed::Below(InvocationId::new(PartitionKey(0), [0; 16]));
            self.index_earlier(0)?;
        }
        Ok(())
    }

    /// Adds up to `count` invocations that an earlier version has stored to the index and to the table of names.
    pub(crate) fn index_earlier(&mut self, count: usize) -> Result<(), StoreError> {
        let Indexed::Below(first) = self.indexed else {
            return Ok(());
        };
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut next = None;
        let from = keys::invocation(&first);
        let to = keys::table_end(Table::Invocation);
        self.store.scan(&from, &to, &mut |key, row| {
            let id = keys::parse_invocation(key);
            if rows.len() == count || bytes >= EARLIER_BYTES_MAX {
                next = id;
                return ControlFlow::Break(());
            }
            bytes += row.len();
            rows.extend(id.map(|id| (id, row.clone())));
            ControlFlow::Continue(())
        })?;
        self.indexed = next.map_or(Indexed::All, Indexed::Below);
        let progress = next.map(Bytes::from).unwrap_or_default();
        self.store.put(keys::table_start(Table::Unfinished), progress);
        for (id, row) in rows {
            let row: Invocation = decode_row("decode invocation", &id, row)?;
            match row.status() {
                Status::Completed => self.count(&id, &row)?,
                _ => self.index_creation(&id),
            }
            self.add_missing_names(&id, row)?;
        }
        if next.is_none() {
            self.complete_names();
        }
        Ok(())
    }
}
