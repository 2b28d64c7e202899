//! How the entries of a journal are stored.
//!
//! Most journals are short, and each row has a fixed cost. The first entries are therefore *packed* into row 0 while
//! that row is small, and each later entry has its own row. A large value is [stored
//! separately](crate::values::references), so that all rows are small. Start at [`Transaction::append`].

use abide_service_protocol::{MessageType, RawEntry};
use abide_types::{Feature, InvocationId};
use prost::Message as _;

use crate::apply::Transaction;
use crate::journal::notification_index::{INDEXED_FROM, row_of};
use crate::journal::reads::{StoredEntry, later_rows};
use crate::keys::{self, Table};
use crate::proto::{Invocation, JournalEntry, Piece, SharedValue};
use crate::store::{StoreError, decode_row};

/// The highest index of an entry in row 0.
pub const PACKED_ENTRIES_MAX: u32 = 31;
/// The size up to which row 0 grows. Each append copies it.
const PACKED_BYTES_MAX: usize = 2048;
/// The byte that precedes an element of `JournalEntry.packed` in protobuf: field 4, with a length.
const PACKED_FIELD: u8 = 4 << 3 | 2;
/// After an invocation has waited this long, row 0 has probably left the memory of the followers.
const COLD_AFTER_MS: u64 = 10_000;

impl Transaction<'_> {
    /// Appends an entry, and moves a large value in it into a shared value. Returns the index and the stored form of
    /// the entry.
    pub(crate) fn append(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        mut rest: RawEntry,
    ) -> Result<(u32, StoredEntry), StoreError> {
        let value = self.is_large(rest.payload.len()).then(|| rest.value_range());
        let shared = value.flatten().filter(|value| self.is_large(value.len())).map(|range| {
            let value = self.store_value(&rest.payload[range.clone()]);
            let around = [&rest.payload[..range.start], &rest.payload[range.end..]];
            rest.payload = around.concat().into();
            let offset = range.start as u32;
            Box::new(SharedValue { offset, ..value })
        });
        let entry = StoredEntry { rest, shared };
        Ok((self.write_entry(id, invocation, &entry)?, entry))
    }

    /// Appends an entry whose shared value has been cut out already, and returns its index. Each piece of the value
    /// must be stored or among `pieces`.
    pub(crate) fn append_shared(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        entry: &StoredEntry,
        pieces: &[Piece],
    ) -> Result<u32, StoreError> {
        if let Some(value) = &entry.shared {
            self.retain(value, pieces)?;
        }
        self.write_entry(id, invocation, entry)
    }

    fn write_entry(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        stored: &StoredEntry,
    ) -> Result<u32, StoreError> {
        let index = invocation.journal_length;
        invocation.journal_length += 1;
        invocation.shares_values |= stored.shared.is_some();
        self.earn_upkeep();
        self.index_notification(id, invocation, index, stored);
        let entry = JournalEntry {
            ty: stored.rest.ty.into(),
            payload: stored.rest.payload.clone(),
            at: self.at.0,
            packed: Vec::new(),
            shared: stored.shared.clone(),
        };
        if !self.has(Feature::Packed) {
            self.store.put(keys::journal(id, index), entry.encode_to_vec().into());
            return Ok(index);
        }
        // After a long wait, packing the output would read row 0 from the disk, which costs more than another row.
        let is_cold_end = stored.rest.ty == MessageType::Output.code()
            && invocation.modified_at.saturating_add(COLD_AFTER_MS) <= self.at.0;
        let may_pack = entry.shared.is_none()
            && !is_cold_end
            && index == invocation.packed_entries + 1
            && index <= PACKED_ENTRIES_MAX
            && entry.payload.len() < PACKED_BYTES_MAX;
        let key = keys::journal(id, 0);
        if may_pack
            && let Some(row) = self.store.get(&key)?
            && row.len() + entry.payload.len() <= PACKED_BYTES_MAX
        {
            // Protobuf decodes concatenated messages as one, so appending the bytes appends the entry.
            let length = entry.encoded_len();
            let mut longer = Vec::with_capacity(row.len() + 1 + prost::length_delimiter_len(length) + length);
            longer.extend_from_slice(&row);
            longer.push(PACKED_FIELD);
            entry.encode_length_delimited(&mut longer).expect("a vector grows");
            self.store.put(key, longer.into());
            invocation.packed_entries = index;
        } else {
            self.store.put(keys::journal(id, index), entry.encode_to_vec().into());
        }
        Ok(index)
    }

    /// Deletes up to `rows` rows of a journal, from its end, and subtracts them from `rows`. The journal is gone when
    /// `journal_length` is 0, and the events are then deleted too. The caller saves the invocation.
    pub(crate) fn shorten_journal(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        rows: &mut usize,
    ) -> Result<(), StoreError> {
        // An unfinished kill needs the journal to find its callees, so it goes first. Each step either finishes or uses
        // up `rows`, so a later step never overtakes an earlier one.
        self.kill_callees(id, invocation, rows)?;
        self.delete_notification_index(id, invocation, rows)?;
        while *rows > 0 && invocation.journal_length > 0 {
            let index = later_rows(invocation).next_back().unwrap_or(0);
            let key = keys::journal(id, index);
            if invocation.shares_values
                && let Some(row) = self.store.get(&key)?
                && let Some(value) = decode_row::<JournalEntry>("decode journal entry", id, row)?.shared
            {
                self.release(&value.root)?;
            }
            self.store.delete(key);
            invocation.journal_length = index;
            *rows -= 1;
        }
        if invocation.journal_length == 0 {
            invocation.packed_entries = 0;
            invocation.shares_values = false;
            self.delete_events(id, invocation);
        }
        Ok(())
    }

    /// Adds a new entry to the index of notifications, if it is a notification and the journal is long.
    fn index_notification(&mut self, id: &InvocationId, invocation: &mut Invocation, index: u32, entry: &StoredEntry) {
        if !self.has(Feature::BoundedRecords) {
            return;
        }
        if index < INDEXED_FROM {
            return;
        }
        if invocation.indexed_from == 0 {
            invocation.indexed_from = index;
        }
        if let Some((key, value)) = row_of(id, index, entry) {
            self.store.create(key, value);
            self.earn_upkeep();
        }
    }

    /// Deletes up to `rows` rows of a journal's index of notifications. The caller saves the invocation.
    pub(crate) fn delete_notification_index(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        rows: &mut usize,
    ) -> Result<(), StoreError> {
        if invocation.indexed_from > 0
            && *rows > 0
            && self.delete_some(&keys::rows_of(Table::Notification, id), rows)?
        {
            invocation.indexed_from = 0;
        }
        Ok(())
    }
}
