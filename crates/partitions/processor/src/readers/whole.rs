//! Shows rows that refer to shared values as if they contained them, or had empty ones. Start at [`WholeRows::of`].

use abide_partition_store::{PartitionReader, View};
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{Invocation, JournalEntry, Promise, SharedValue};
use abide_state_machine::{HasOutcome, StoreError, StoredEntry, read_state};
use bytes::Bytes;
use prost::Message;

/// The field `Invocation.shared_outcome` alone, which is quicker to decode than the whole row.
#[derive(Message)]
struct SharedOutcome {
    #[prost(message, optional, tag = "53")]
    value: Option<SharedValue>,
}

/// Reads the values for one page.
pub(super) struct WholeRows<'a> {
    reader: &'a PartitionReader,
    /// See [`abide_partition_client::scan::ScanRequest::omits_values`].
    omits_values: bool,
    /// Made for the first reference, because it can cost the partition a copy of its changes.
    view: Option<View<'a>>,
}

impl<'a> WholeRows<'a> {
    pub(super) fn new(reader: &'a PartitionReader, omits_values: bool) -> Self {
        Self {
            reader,
            omits_values,
            view: None,
        }
    }

    /// A row with its value. A reference is read again, together with its pieces, so the row can be newer or gone. A row that
    /// cannot be decoded is returned as it is, and the client reports it.
    pub(super) fn of(&mut self, key: &[u8], row: Bytes) -> Result<Option<Bytes>, StoreError> {
        let is = |table: Table| key[0] == table as u8;
        if is(Table::Journal)
            && let Some(entry) = decode::<JournalEntry>(&row).filter(|it| it.shared.is_some())
        {
            return self.entry(key, entry);
        }
        if is(Table::Invocation) && has_shared_failure(&row) {
            return self.read_again::<Invocation>(key);
        }
        if self.omits_values {
            return Ok(Some(row));
        }
        if is(Table::State) && row.is_empty() {
            return read_state(self.view()?, key);
        }
        if is(Table::Promise)
            && decode::<Promise>(&row).is_some_and(|it| it.shared_outcome.is_some())
        {
            return self.read_again::<Promise>(key);
        }
        Ok(Some(row))
    }

    fn entry(&mut self, key: &[u8], entry: JournalEntry) -> Result<Option<Bytes>, StoreError> {
        let (at, entry) = if self.omits_values {
            (entry.at, StoredEntry::from(entry).outline())
        } else {
            let view = self.view()?;
            let Some(entry) = view.get(key)?.as_ref().and_then(decode::<JournalEntry>) else {
                return Ok(None);
            };
            (entry.at, StoredEntry::from(entry).read(view)?)
        };
        let row = JournalEntry {
            ty: entry.ty.into(),
            payload: entry.payload,
            at,
            ..JournalEntry::default()
        };
        Ok(Some(row.encode_to_vec().into()))
    }

    fn read_again<Row: Message + Default + HasOutcome>(
        &mut self,
        key: &[u8],
    ) -> Result<Option<Bytes>, StoreError> {
        let view = self.view()?;
        let Some(mut row) = view.get(key)?.as_ref().and_then(decode::<Row>) else {
            return Ok(None);
        };
        row.read_outcome(view)?;
        Ok(Some(row.encode_to_vec().into()))
    }

    fn view(&mut self) -> Result<&View<'a>, StoreError> {
        let view = self.view.take().map_or_else(|| self.reader.view(), Ok)?;
        Ok(self.view.insert(view))
    }
}

fn decode<Row: Message + Default>(row: &Bytes) -> Option<Row> {
    Row::decode(row.clone()).ok()
}

/// No table shows the value of a success.
fn has_shared_failure(row: &Bytes) -> bool {
    decode::<SharedOutcome>(row).is_some_and(|it| it.value.is_some())
        && (decode::<Invocation>(row).and_then(|mut it| it.take_outcome()))
            .is_some_and(|it| it.is_failure())
}
