//! Shows rows that refer to shared values as if they contained them. Start at [`WholeRows::of`].

use abide_partition_store::{PartitionReader, View};
use abide_state_machine::keys::Table;
use abide_state_machine::proto::JournalEntry;
use abide_state_machine::{StoreError, read_state, whole_entry};
use bytes::Bytes;
use prost::Message as _;

/// Reads the values for one page.
pub(super) struct WholeRows<'a> {
    reader: &'a PartitionReader,
    /// Made for the first reference, because it can cost the partition a copy of its changes.
    view: Option<View<'a>>,
}

impl<'a> WholeRows<'a> {
    pub(super) fn new(reader: &'a PartitionReader) -> Self {
        Self { reader, view: None }
    }

    /// A row with its value. A reference is read again, together with its pieces, so the row can be newer or gone.
    pub(super) fn of(&mut self, key: &[u8], row: Bytes) -> Result<Option<Bytes>, StoreError> {
        // The client reports a damaged row.
        let shared = |row: &Bytes| {
            JournalEntry::decode(row.clone())
                .ok()
                .filter(|it| it.shared.is_some())
        };
        if key[0] == Table::State as u8 && row.is_empty() {
            return read_state(self.view()?, key);
        }
        if key[0] != Table::Journal as u8 || shared(&row).is_none() {
            return Ok(Some(row));
        }
        let view = self.view()?;
        let entry = view.get(key)?.as_ref().and_then(shared);
        entry
            .map(|entry| Ok(whole_entry(view, entry)?.encode_to_vec().into()))
            .transpose()
    }

    fn view(&mut self) -> Result<&View<'a>, StoreError> {
        let view = self.view.take().map_or_else(|| self.reader.view(), Ok)?;
        Ok(self.view.insert(view))
    }
}
