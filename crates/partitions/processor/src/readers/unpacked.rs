//! Presents each journal entry to scans as a row of its own. In the store, the first entries of a journal are packed
//! into one row. Start at [`scan`].

use std::ops::{ControlFlow, Range};

use abide_partition_store::PartitionReader;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::{PACKED_ENTRIES_MAX, StoreError, split_entries};
use abide_types::InvocationId;
use bytes::Bytes;

/// Changed rows that are copied at a time. The partition's task may have to wait for the copy.
pub(super) const CHANGED_ROWS_MAX: usize = 1024;

/// Passes the rows of a [range](PartitionReader::range) to `visit` until it breaks, with packed journal entries as
/// separate rows. Returns the key at which to continue if the result ends before `range` does. Returns `None` if the
/// range is complete or `visit` has ended the scan.
pub(super) fn scan(
    reader: &PartitionReader,
    range: &Range<Bytes>,
    changed_max: usize,
    mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
) -> Result<Option<Bytes>, StoreError> {
    let first_row = journal_key(&range.start)
        .filter(|(_, index)| (1..=PACKED_ENTRIES_MAX).contains(index))
        .map(|(id, _)| keys::journal(&id, 0)..keys::journal(&id, 1));
    let mut end = None;
    let mut entries = Vec::new();
    for part in first_row.iter().chain([range]) {
        let rows = reader.range(&part.start, &part.end, changed_max)?;
        let mut flow = ControlFlow::Continue(());
        rows.scan(&mut |key, row| {
            entries.clear();
            let is_first_row = journal_key(key).is_some_and(|(_, index)| index == 0);
            // A row that cannot be split is passed on unchanged, and the client reports the damage.
            flow = if is_first_row && split_entries(row, &mut entries).is_ok() {
                visit_entries(key, entries.iter().map(|entry| &row[entry.clone()]), range, &mut visit)
            } else {
                visit(key, row)
            };
            flow
        })?;
        if flow.is_break() {
            return Ok(None);
        }
        end = rows.end().cloned();
    }
    Ok(end)
}

/// Visits those entries of the row with `first_key` that are in `range`.
fn visit_entries<'a>(
    first_key: &[u8],
    entries: impl Iterator<Item = &'a [u8]>,
    range: &Range<Bytes>,
    visit: &mut impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let mut key = [0; 1 + InvocationId::LENGTH + size_of::<u32>()];
    key.copy_from_slice(first_key);
    for (index, entry) in (0_u32..).zip(entries) {
        key[1 + InvocationId::LENGTH..].copy_from_slice(&index.to_be_bytes());
        if range.start[..] <= key[..] && key[..] < range.end[..] {
            visit(&key, entry)?;
        }
    }
    ControlFlow::Continue(())
}

fn journal_key(key: &[u8]) -> Option<(InvocationId, u32)> {
    key.starts_with(&[Table::Journal as u8]).then(|| keys::parse_journal(key))?
}
