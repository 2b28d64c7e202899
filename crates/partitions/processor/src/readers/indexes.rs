//! Finds unfinished and failed invocations in their indexes, so that a scan for them need not read all others.
//!
//! An index is faster only if it has few of the invocations. Ids are hashes, so the first rows of a page are a
//! [`Sample`] that shows this. Start at [`find`].

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use abide_partition_client::scan::ScanRequest;
use abide_partition_store::PartitionReader;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::Status;
use abide_state_machine::{Brief, Ending, StoreError, has_all_failures, is_indexed};
use abide_types::Timestamp;
use bytes::Bytes;

use super::unpacked::CHANGED_ROWS_MAX;

/// The most ids that one page takes from an index.
const IDS_MAX: usize = 512;
/// A lookup costs about as much as scanning this many rows.
const ROWS_A_LOOKUP: usize = 8;

/// Counts how many of the first rows are in the indexes that cover a request.
pub(super) struct Sample {
    tables: &'static [Table],
    rows: usize,
    indexed: usize,
}

impl Sample {
    /// The size of a sample.
    pub(super) const ROWS: usize = 32;

    /// `None` if no index covers this range of the request.
    pub(super) fn of(request: &ScanRequest, range: &Range<Bytes>) -> Option<Self> {
        let is_of_invocations =
            range.start.first() == Some(&(Table::Invocation as u8)) && range.end <= keys::table_end(Table::Invocation);
        let tables = tables_for(request).filter(|_| is_of_invocations)?;
        Some(Self { tables, rows: 0, indexed: 0 })
    }

    pub(super) fn add(&mut self, row: &[u8]) {
        let table = Brief::read(row).ok().and_then(|row| match (row.status, row.ending) {
            (Status::Completed, Some(Ending::Failure)) => Some(Table::Failed),
            (Status::Completed, _) => None,
            _ => Some(Table::Unfinished),
        });
        self.rows += 1;
        self.indexed += usize::from(table.is_some_and(|table| self.tables.contains(&table)));
    }

    pub(super) fn is_complete(&self) -> bool {
        self.rows == Self::ROWS
    }

    /// Whether the indexes have few enough of the rows.
    pub(super) fn is_sparse(&self) -> bool {
        self.indexed * ROWS_A_LOOKUP <= self.rows
    }
}

/// The first invocations of a range that can match a request.
pub(super) struct Found {
    /// The keys of their rows, in ascending order.
    pub(super) keys: Vec<Bytes>,
    /// The key at which the rest of the range begins, if there is a rest.
    pub(super) next: Option<Bytes>,
}

/// Reads the indexes for a range of invocations. `None` if an index is incomplete.
pub(super) fn find(
    reader: &PartitionReader,
    request: &ScanRequest,
    range: &Range<Bytes>,
) -> Result<Option<Found>, StoreError> {
    let Some(tables) = tables_for(request) else {
        return Ok(None);
    };
    let now = Timestamp::from_system(abide_clock::times().expiry);
    let is_complete =
        if tables.contains(&Table::Failed) { has_all_failures(reader, now)? } else { is_indexed(reader)? };
    if !is_complete {
        return Ok(None);
    }
    let mut keys = BTreeSet::new();
    let mut next = None;
    for table in tables {
        let end = next.as_ref().unwrap_or(&range.end);
        next = add_keys(reader, *table, &range.start..end, &mut keys)?.or(next);
    }
    let keys = keys.into_iter().take_while(|key| next.as_ref().is_none_or(|next| key < next)).collect();
    Ok(Some(Found { keys, next }))
}

/// The indexes that have all invocations of a request. That of unfinished invocations is first, so that an invocation
/// that fails between the two reads is in the second.
fn tables_for(request: &ScanRequest) -> Option<&'static [Table]> {
    if !request.has_status(Status::Completed) {
        Some(&[Table::Unfinished])
    } else if !request.only_failures {
        None
    } else if request.statuses == [Status::Completed] {
        Some(&[Table::Failed])
    } else {
        Some(&[Table::Unfinished, Table::Failed])
    }
}

/// Adds the keys of the first invocations of `range` that `index` has. Returns the key at which the rest begins.
fn add_keys(
    reader: &PartitionReader,
    index: Table,
    range: Range<&Bytes>,
    keys: &mut BTreeSet<Bytes>,
) -> Result<Option<Bytes>, StoreError> {
    let is_open = *range.end == keys::table_end(Table::Invocation);
    let to = if is_open { keys::table_end(index) } else { moved_to(index, range.end) };
    let rows = reader.range(&moved_to(index, range.start), &to, CHANGED_ROWS_MAX)?;
    let mut next = None;
    let mut count = 0;
    rows.scan(&mut |key, _| {
        if count == IDS_MAX {
            next = Some(moved_to(Table::Invocation, key));
            return ControlFlow::Break(());
        }
        count += 1;
        keys.extend(keys::parse_invocation(key).map(|id| keys::invocation(&id)));
        ControlFlow::Continue(())
    })?;
    Ok(next.or_else(|| rows.end().map(|end| moved_to(Table::Invocation, end))))
}

/// The same position in another table whose keys are ids.
fn moved_to(table: Table, key: &[u8]) -> Bytes {
    [&[table as u8], &key[1..]].concat().into()
}
