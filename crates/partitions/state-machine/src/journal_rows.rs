//! How the entries of a journal are stored.
//!
//! Most journals are short, and a row costs more than its bytes. The first entries therefore share
//! row 0 while it is small, and each later entry has its own row. A large value is [stored apart](crate::values), so
//! that all rows are small. Start at [`Transaction::append`].

use std::ops::{ControlFlow, Range};

use abide_service_protocol::{MessageType, RawEntry};
use abide_types::{Feature, InvocationId};
use bytes::Bytes;
use prost::Message as _;

use crate::apply::Transaction;
use crate::keys;
use crate::lifecycle::decode_row;
use crate::proto::{Invocation, JournalEntry, Piece, SharedValue};
use crate::store::{Lookup, Store, StoreError};
use crate::values::splice_value;

/// The highest index of an entry in row 0.
pub const PACKED_ENTRIES_MAX: u32 = 31;
/// The size up to which row 0 grows. Each append copies it.
const PACKED_BYTES_MAX: usize = 2048;
/// After an invocation has waited this long, row 0 has probably left the memory of the followers.
const COLD_AFTER_MS: u64 = 10_000;

/// An entry as its row has it.
#[derive(Debug, Clone, PartialEq)]
pub struct StoredEntry {
    /// The entry. If it has a `shared` value, the payload lacks that value and cannot be decoded.
    pub rest: RawEntry,
    /// Its large value, which belongs at [`SharedValue::offset`] of the payload.
    pub shared: Option<Box<SharedValue>>,
}

impl From<JournalEntry> for StoredEntry {
    fn from(entry: JournalEntry) -> Self {
        Self {
            rest: RawEntry {
                ty: entry.ty as u16,
                payload: entry.payload,
            },
            shared: entry.shared,
        }
    }
}

impl StoredEntry {
    /// The entry with an empty value instead of a shared one.
    pub fn outline(&self) -> RawEntry {
        match &self.shared {
            Some(value) => (self.rest).outline(value.offset as usize, value.size as usize),
            None => self.rest.clone(),
        }
    }

    /// The entry that the SDK has sent or received.
    ///
    /// # Errors
    /// A piece of its value cannot be read.
    pub fn read(mut self, rows: &(impl Lookup + ?Sized)) -> Result<RawEntry, StoreError> {
        if let Some(value) = self.shared {
            self.rest.payload = splice_value(rows, &value, &self.rest.payload)?;
        }
        Ok(self.rest)
    }
}

/// Reads all entries of a journal in order, without their shared values.
///
/// # Errors
/// A row cannot be read.
pub fn read_journal(
    store: &dyn Store,
    id: &InvocationId,
    invocation: &Invocation,
) -> Result<Vec<StoredEntry>, StoreError> {
    let length = invocation.journal_length;
    let mut entries = Vec::with_capacity(length as usize);
    visit_journal(store, id, invocation, 0..length, &mut |it| entries.push(it))?;
    Ok(entries)
}

/// The entries in a row of a journal.
pub fn unpack_entries(
    id: &InvocationId,
    row: Bytes,
) -> Result<impl Iterator<Item = JournalEntry> + use<>, StoreError> {
    let mut first: JournalEntry = decode_row("decode journal entry", id, row)?;
    let packed = std::mem::take(&mut first.packed);
    Ok(std::iter::once(first).chain(packed))
}

/// Passes the entries with these indexes to `visit`.
pub(crate) fn visit_journal(
    store: &dyn Store,
    id: &InvocationId,
    invocation: &Invocation,
    indexes: Range<u32>,
    visit: &mut dyn FnMut(StoredEntry),
) -> Result<(), StoreError> {
    let mut visit_row = |row: Bytes, indexes: Range<u32>| {
        let entries = unpack_entries(id, row)?.take(indexes.end as usize);
        (entries.skip(indexes.start as usize)).for_each(|entry| visit(entry.into()));
        Ok(())
    };
    let later = later_rows(invocation);
    if indexes.start < later.start
        && let Some(row) = store.get(&keys::journal(id, 0))?
    {
        visit_row(row, indexes.clone())?;
    }
    let later = indexes.start.max(later.start)..indexes.end.min(later.end);
    if later.is_empty() {
        return Ok(());
    }
    let mut result = Ok(());
    let (from, to) = (keys::journal(id, later.start), keys::journal(id, later.end));
    store.scan(&from, &to, &mut |_, row| {
        result = visit_row(row.clone(), 0..1);
        match result {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    })?;
    result
}

/// The indexes of the rows of a journal.
pub(crate) fn journal_rows(invocation: &Invocation) -> impl Iterator<Item = u32> + use<> {
    (0..invocation.journal_length.min(1)).chain(later_rows(invocation))
}

/// Those after row 0.
pub(crate) fn later_rows(invocation: &Invocation) -> Range<u32> {
    let length = invocation.journal_length;
    length.min(invocation.packed_entries + 1)..length
}

impl Transaction<'_> {
    /// Appends an entry. Returns its index, and what its row has.
    pub(crate) fn append(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        mut rest: RawEntry,
    ) -> Result<(u32, StoredEntry), StoreError> {
        let value = (self.is_large(rest.payload.len())).then(|| rest.value_range());
        let shared = (value.flatten().filter(|it| self.is_large(it.len()))).map(|range| {
            let value = self.store_value(&rest.payload[range.clone()]);
            let around = [&rest.payload[..range.start], &rest.payload[range.end..]];
            rest.payload = around.concat().into();
            let offset = range.start as u32;
            Box::new(SharedValue { offset, ..value })
        });
        let entry = StoredEntry { rest, shared };
        Ok((self.write_entry(id, invocation, &entry)?, entry))
    }

    /// Appends an entry whose value is stored or among `pieces`, and returns its index.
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
        // For a single last entry, reading row 0 from disk costs more than another row.
        let is_cold_end = stored.rest.ty == MessageType::Output.code()
            && invocation.modified_at.saturating_add(COLD_AFTER_MS) <= self.at.0;
        let may_pack = self.has(Feature::Packed)
            && entry.shared.is_none()
            && !is_cold_end
            && index == invocation.packed_entries + 1
            && index <= PACKED_ENTRIES_MAX
            && entry.payload.len() < PACKED_BYTES_MAX;
        let key = keys::journal(id, 0);
        if may_pack
            && let Some(row) = self.store.get(&key)?
            && row.len() + entry.payload.len() <= PACKED_BYTES_MAX
        {
            // Concatenated messages decode as one.
            let more = JournalEntry {
                packed: vec![entry],
                ..JournalEntry::default()
            };
            let mut longer = Vec::with_capacity(row.len() + more.encoded_len());
            longer.extend_from_slice(&row);
            more.encode(&mut longer).expect("a vector grows");
            self.store.put(key, longer.into());
            invocation.packed_entries = index;
        } else {
            (self.store).put(keys::journal(id, index), entry.encode_to_vec().into());
        }
        Ok(index)
    }

    /// Deletes up to `rows` rows of a journal, the last ones first, and finally the events.
    pub(crate) fn shorten_journal(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        rows: &mut usize,
    ) -> Result<(), StoreError> {
        // Each step uses up the rows unless it ends.
        self.kill_callees(id, invocation, rows)?;
        self.delete_notification_index(id, invocation, rows)?;
        while 0 < *rows && 0 < invocation.journal_length {
            let index = later_rows(invocation).next_back().unwrap_or(0);
            let key = keys::journal(id, index);
            if invocation.shares_values
                && let Some(row) = self.store.get(&key)?
                && let Some(value) =
                    decode_row::<JournalEntry>("decode journal entry", id, row)?.shared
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
}
