//! Resolves references to shared values in the rows that a scan returns.
//!
//! A large value is stored once, in pieces, and rows only refer to it. A scan returns such a row as if it contained the
//! value. If the value exceeds the limit of the request, the row is returned without it. Start at [`WholeRows::of`].

use abide_partition_store::{PartitionReader, View};
use abide_service_protocol::RawEntry;
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{Invocation, JournalEntry, Promise, SharedValue};
use abide_state_machine::{HasOutcome, StateValue, StoreError, StoredEntry};
use bytes::Bytes;
use prost::Message;

/// A row as a scan returns it.
pub(super) struct Shown {
    pub(super) value: Bytes,
    /// See [`abide_partition_client::scan::ScanRow::omitted_bytes`].
    pub(super) omitted_bytes: u64,
}

impl Shown {
    fn new(value: impl Into<Bytes>) -> Self {
        Self { value: value.into(), omitted_bytes: 0 }
    }
}

/// Resolves the references to shared values for one page.
pub(super) struct WholeRows<'a> {
    reader: &'a PartitionReader,
    /// Shared values above this size are not read.
    value_bytes_max: u64,
    /// The view from which values are read. It is created only when a row needs it, because it can make the processor
    /// copy its overlay.
    view: Option<View<'a>>,
}

impl<'a> WholeRows<'a> {
    pub(super) fn new(reader: &'a PartitionReader, value_bytes_max: Option<u64>) -> Self {
        Self { reader, value_bytes_max: value_bytes_max.unwrap_or(u64::MAX), view: None }
    }

    /// Returns a row with its shared value filled in, if it has one.
    ///
    /// A row with a reference is read again from the same view as its pieces. The result can therefore be newer than
    /// `row`, or `None` if the row was deleted meanwhile. A row that cannot be decoded is returned unchanged, and the
    /// client reports it.
    pub(super) fn of(&mut self, key: &[u8], row: Bytes) -> Result<Option<Shown>, StoreError> {
        let is = |table: Table| key[0] == table as u8;
        let bytes_max = self.value_bytes_max;
        let is_wanted = |value: Option<&SharedValue>| value.is_some_and(|value| value.size <= bytes_max);
        if is(Table::Journal)
            && let Some(entry) = decode::<JournalEntry>(&row).filter(|entry| entry.shared.is_some())
        {
            return if is_wanted(entry.shared.as_deref()) { self.entry(key) } else { Ok(Some(outline(entry))) };
        }
        if is(Table::State) && row.is_empty() {
            return self.state(key);
        }
        if is(Table::Invocation)
            && decode::<Invocation>(&row).is_some_and(|row| is_wanted(row.shared_outcome.as_deref()))
        {
            return self.read_again::<Invocation>(key);
        }
        if is(Table::Promise)
            && decode::<Promise>(&row).is_some_and(|promise| is_wanted(promise.shared_outcome.as_deref()))
        {
            return self.read_again::<Promise>(key);
        }
        Ok(Some(Shown::new(row)))
    }

    fn entry(&mut self, key: &[u8]) -> Result<Option<Shown>, StoreError> {
        let view = self.view()?;
        let Some(entry) = view.get(key)?.as_ref().and_then(decode::<JournalEntry>) else {
            return Ok(None);
        };
        let at = entry.at;
        Ok(Some(entry_row(StoredEntry::from(entry).read(view)?, at)))
    }

    fn state(&mut self, key: &[u8]) -> Result<Option<Shown>, StoreError> {
        let bytes_max = self.value_bytes_max;
        let view = self.view()?;
        Ok(match StateValue::read(view, key)? {
            Some(StateValue::Shared(value)) if bytes_max < value.size => {
                Some(Shown { value: Bytes::new(), omitted_bytes: value.size })
            }
            Some(value) => Some(Shown::new(value.into_bytes(view)?)),
            None => None,
        })
    }

    fn read_again<Row: Message + Default + HasOutcome>(&mut self, key: &[u8]) -> Result<Option<Shown>, StoreError> {
        let view = self.view()?;
        let Some(mut row) = view.get(key)?.as_ref().and_then(decode::<Row>) else {
            return Ok(None);
        };
        row.read_outcome(view)?;
        Ok(Some(Shown::new(row.encode_to_vec())))
    }

    fn view(&mut self) -> Result<&View<'a>, StoreError> {
        let view = self.view.take().map_or_else(|| self.reader.view(), Ok)?;
        Ok(self.view.insert(view))
    }
}

fn decode<Row: Message + Default>(row: &Bytes) -> Option<Row> {
    Row::decode(row.clone()).ok()
}

/// Returns a journal entry with an empty value in place of its shared one, and counts the omitted bytes.
fn outline(entry: JournalEntry) -> Shown {
    let whole_bytes = entry.payload.len() as u64 + entry.shared.as_ref().map_or(0, |shared| shared.size);
    let at = entry.at;
    let outline = StoredEntry::from(entry).outline();
    Shown { omitted_bytes: whole_bytes.saturating_sub(outline.payload.len() as u64), ..entry_row(outline, at) }
}

fn entry_row(entry: RawEntry, at: u64) -> Shown {
    let row = JournalEntry { ty: entry.ty.into(), payload: entry.payload, at, ..JournalEntry::default() };
    Shown::new(row.encode_to_vec())
}
