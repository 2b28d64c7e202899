//! How the entries of a journal are stored.
//!
//! Most journals are short, and a row costs more than its bytes. The first entries therefore share
//! row 0 while it is small, and each later entry has its own row, like one that refers to a shared value.
//! Start at [`Transaction::append`].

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

/// Reads the whole journal of an invocation, in order.
pub fn read_journal(
    store: &dyn Store,
    id: &InvocationId,
    invocation: &Invocation,
) -> Result<Vec<RawEntry>, StoreError> {
    let mut entries = Vec::with_capacity(invocation.journal_length as usize);
    visit_journal(store, id, invocation, 0, &mut |entry| entries.push(entry))?;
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

/// An entry with the payload that the SDK has sent or received.
///
/// # Errors
/// A piece of its value cannot be read.
pub fn whole_entry(
    rows: &(impl Lookup + ?Sized),
    mut entry: JournalEntry,
) -> Result<JournalEntry, StoreError> {
    if let Some(value) = entry.shared.take() {
        entry.payload = splice_value(rows, &value, &entry.payload)?;
    }
    Ok(entry)
}

/// Passes the entries from the index `from` on to `visit`.
pub(crate) fn visit_journal(
    store: &dyn Store,
    id: &InvocationId,
    invocation: &Invocation,
    from: u32,
    visit: &mut dyn FnMut(RawEntry),
) -> Result<(), StoreError> {
    let mut visit_row = |row: Bytes, skipped: u32| {
        for entry in unpack_entries(id, row)?.skip(skipped as usize) {
            let entry = whole_entry(store, entry)?;
            visit(RawEntry {
                ty: entry.ty as u16,
                payload: entry.payload,
            });
        }
        Ok(())
    };
    let later = later_rows(invocation);
    if from < later.start
        && let Some(row) = store.get(&keys::journal(id, 0))?
    {
        visit_row(row, from)?;
    }
    let from = from.max(later.start);
    if later.end <= from {
        return Ok(());
    }
    let mut result = Ok(());
    let (from, to) = (keys::journal(id, from), keys::journal(id, later.end));
    store.scan(&from, &to, &mut |_, row| {
        result = visit_row(row.clone(), 0);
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
fn later_rows(invocation: &Invocation) -> Range<u32> {
    let length = invocation.journal_length;
    length.min(invocation.packed_entries + 1)..length
}

impl Transaction<'_> {
    /// Appends an entry and returns its index.
    pub(crate) fn append(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        ty: u16,
        payload: Bytes,
    ) -> Result<u32, StoreError> {
        let (index, entry) = self.next_entry(invocation, ty, payload);
        // For a single last entry, reading row 0 from disk costs more than another row.
        let is_cold_end = ty == MessageType::Output.code()
            && invocation.modified_at.saturating_add(COLD_AFTER_MS) <= self.at.0;
        let may_pack = self.has(Feature::Packed)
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

    /// Appends an entry whose payload lacks a value, and returns its index. `pieces` are those that are not stored.
    pub(crate) fn append_shared(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        rest: RawEntry,
        value: SharedValue,
        pieces: &[Piece],
    ) -> Result<u32, StoreError> {
        self.retain(&value, pieces)?;
        invocation.shares_values = true;
        let (index, mut entry) = self.next_entry(invocation, rest.ty, rest.payload);
        entry.shared = Some(Box::new(value));
        (self.store).put(keys::journal(id, index), entry.encode_to_vec().into());
        Ok(index)
    }

    fn next_entry(
        &mut self,
        invocation: &mut Invocation,
        ty: u16,
        payload: Bytes,
    ) -> (u32, JournalEntry) {
        self.earn_upkeep();
        invocation.journal_length += 1;
        let entry = JournalEntry {
            ty: ty.into(),
            payload,
            at: self.at.0,
            ..JournalEntry::default()
        };
        (invocation.journal_length - 1, entry)
    }

    /// Deletes up to `rows` rows of a journal, the last ones first, and finally the events.
    pub(crate) fn shorten_journal(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        rows: &mut usize,
    ) -> Result<(), StoreError> {
        while 0 < *rows && 0 < invocation.journal_length {
            let index = later_rows(invocation).next_back().unwrap_or(0);
            let key = keys::journal(id, index);
            if invocation.shares_values
                && 0 < index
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
