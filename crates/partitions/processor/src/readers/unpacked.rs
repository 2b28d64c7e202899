//! Presents each journal entry to scans as a row of its own. In the store, the first entries of a journal are packed
//! into one row. Start at [`scan`].

use std::ops::{ControlFlow, Range};

use abide_partition_store::PartitionReader;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::{PACKED_ENTRIES_MAX, StoreError, unpack_entries};
use abide_types::InvocationId;
use bytes::Bytes;
use prost::Message as _;

type Visit<'a> = dyn FnMut(&[u8], &Bytes) -> ControlFlow<()> + 'a;

/// Passes the rows of a [range](PartitionReader::range) to `visit` until it breaks, with packed journal entries as
/// separate rows. Returns the key at which to continue if the result ends before `range` does. Returns `None` if the
/// range is complete or `visit` has ended the scan.
pub(super) fn scan(
    reader: &PartitionReader,
    range: &Range<Bytes>,
    changed_max: usize,
    visit: &mut Visit<'_>,
) -> Result<Option<Bytes>, StoreError> {
    let first_row = journal_key(&range.start)
        .filter(|(_, index)| (1..=PACKED_ENTRIES_MAX).contains(index))
        .map(|(id, _)| keys::journal(&id, 0)..keys::journal(&id, 1));
    let mut end = None;
    for part in first_row.iter().chain([range]) {
        let rows = reader.range(&part.start, &part.end, changed_max)?;
        let mut flow = ControlFlow::Continue(());
        rows.scan(&mut |key, row| {
            flow = visit_entries(key, row, range, visit);
            flow
        })?;
        if flow.is_break() {
            return Ok(None);
        }
        end = rows.end().cloned();
    }
    Ok(end)
}

fn visit_entries(key: &[u8], row: &Bytes, range: &Range<Bytes>, visit: &mut Visit<'_>) -> ControlFlow<()> {
    let first = journal_key(key).filter(|(_, index)| *index == 0);
    // A row that cannot be unpacked is passed on unchanged, and the client reports the damage.
    let unpack = |(id, _)| Some((id, unpack_entries(&id, row.clone()).ok()?));
    let Some((id, entries)) = first.and_then(unpack) else {
        return visit(key, row);
    };
    for (index, entry) in (0..).zip(entries) {
        let key = keys::journal(&id, index);
        if range.contains(&key) {
            visit(&key, &entry.encode_to_vec().into())?;
        }
    }
    ControlFlow::Continue(())
}

fn journal_key(key: &[u8]) -> Option<(InvocationId, u32)> {
    keys::parse_journal(key).filter(|_| key[0] == Table::Journal as u8)
}
