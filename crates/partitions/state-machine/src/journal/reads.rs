//! Reads the [rows of a journal](crate::journal::rows). Start at [`read_journal`].

use std::ops::{ControlFlow, Range};

use abide_service_protocol::RawEntry;
use abide_types::InvocationId;
use bytes::Bytes;

use crate::fields::{Fields, InvalidRow, Span, Value};
use crate::keys;
use crate::proto::{Invocation, JournalEntry, SharedValue};
use crate::store::{Lookup, Store, StoreError, decode_row};
use crate::values::pieces::splice_value;

/// The tag of `JournalEntry.packed`.
const PACKED_TAG: u32 = 4;

/// A journal entry in the form in which its row stores it.
#[derive(Debug, Clone, PartialEq)]
pub struct StoredEntry {
    /// The entry. If it has a `shared` value, the payload lacks that value and cannot be decoded.
    pub rest: RawEntry,
    /// Its large value, which belongs at [`SharedValue::offset`] of the payload.
    pub shared: Option<Box<SharedValue>>,
}

impl From<JournalEntry> for StoredEntry {
    fn from(entry: JournalEntry) -> Self {
        Self { rest: RawEntry { ty: entry.ty as u16, payload: entry.payload }, shared: entry.shared }
    }
}

impl StoredEntry {
    /// Returns the entry with an empty value in place of its shared value. Unlike `rest`, the result can be decoded.
    pub fn outline(&self) -> RawEntry {
        match &self.shared {
            Some(value) => self.rest.outline(value.offset as usize, value.size as usize),
            None => self.rest.clone(),
        }
    }

    /// Returns the whole entry as the SDK has sent or received it, with the bytes of its shared value.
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
    visit_journal(store, id, invocation, 0..length, &mut |entry| entries.push(entry))?;
    Ok(entries)
}

/// Decodes a row of a journal into its entries. Only row 0 can contain more than one.
pub fn unpack_entries(id: &InvocationId, row: Bytes) -> Result<impl Iterator<Item = JournalEntry> + use<>, StoreError> {
    let mut first: JournalEntry = decode_row("decode journal entry", id, row)?;
    let packed = std::mem::take(&mut first.packed);
    Ok(std::iter::once(first).chain(packed))
}

/// Splits a row of a journal into its encoded entries, which [`unpack_entries`] would decode. Appends them to `entries`.
///
/// # Errors
/// The row is damaged.
pub fn split_entries(row: &[u8], entries: &mut Vec<Range<usize>>) -> Result<(), InvalidRow> {
    let first = entries.len();
    entries.push(0..0);
    let mut fields = Fields::new(row, Span::all_of(row)?);
    while let Some(field) = fields.next()? {
        match field {
            (PACKED_TAG, Value::Bytes(entry)) => entries.push(entry.range()),
            // Entries are packed by appending them, so the first one ends where the second begins.
            _ => entries[first].end = fields.position() as usize,
        }
    }
    Ok(())
}

/// The fields of an encoded [`JournalEntry`], read without an allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BriefEntry {
    /// The type of its message.
    pub ty: u32,
    /// The position of its payload.
    pub payload: Range<usize>,
    /// When it was appended.
    pub at: u64,
    /// Whether it refers to a shared value.
    pub is_shared: bool,
}

impl BriefEntry {
    /// Reads an entry.
    ///
    /// # Errors
    /// The entry is damaged.
    pub fn read(entry: &[u8]) -> Result<Self, InvalidRow> {
        let mut brief = Self::default();
        let mut fields = Fields::new(entry, Span::all_of(entry)?);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Number(ty)) => brief.ty = ty as u32,
                (2, Value::Bytes(payload)) => brief.payload = payload.range(),
                (3, Value::Number(at)) => brief.at = at,
                (5, _) => brief.is_shared = true,
                _ => {}
            }
        }
        Ok(brief)
    }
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
        entries.skip(indexes.start as usize).for_each(|entry| visit(entry.into()));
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
    let from = keys::journal(id, later.start);
    let to = keys::journal(id, later.end);
    store.scan(&from, &to, &mut |_, row| {
        result = visit_row(row.clone(), 0..1);
        match result {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        }
    })?;
    result
}

/// Returns the indexes of all rows of a journal. Entries that are packed into row 0 have no rows of their own.
pub(crate) fn journal_rows(invocation: &Invocation) -> impl Iterator<Item = u32> + use<> {
    (0..invocation.journal_length.min(1)).chain(later_rows(invocation))
}

/// Returns the indexes of the rows after row 0, each of which has one entry.
pub(crate) fn later_rows(invocation: &Invocation) -> Range<u32> {
    let length = invocation.journal_length;
    length.min(invocation.packed_entries + 1)..length
}
