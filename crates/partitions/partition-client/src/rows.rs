//! Reads payloads of journals and the state of keys, without the leader's task.
//!
//! Each method is a short [scan](PartitionClient::scan) of exactly the rows that it needs. Start at
//! [`PartitionClient::journal_payload`].

use std::ops::{ControlFlow, Range};

use abide_service_protocol::{Notification, NotificationId, RawEntry};
use abide_state_machine::StateVersion;
use abide_state_machine::keys;
use abide_state_machine::proto as state;
use abide_types::{InvocationId, PartitionId, PartitionKey, partition_of};
use bytes::Bytes;
use prost::Message as _;

use crate::scan::{ScanError, ScanRequest, ScanRow};
use crate::{ObjectId, PartitionClient};

/// The maximum numbers of rows and bytes in one page. A single row may be larger.
const PAGE_ROWS_MAX: usize = 1000;
const PAGE_BYTES_MAX: usize = 1 << 20;

/// A payload of a journal entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JournalPayload {
    /// What the entry passes on, such as the argument of a call.
    Input,
    /// The result of the entry. For a command, it is read from the notification that completes the command.
    Output,
}

/// The state of a key, without the values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateSummary {
    /// The version of the state, for a [`StateChange`](crate::api::StateChange). If the state changes while it is read,
    /// the version matches no state, so that a change with it is not applied.
    pub version: String,
    /// The name and the size of each value in bytes, in the order of the names.
    pub entries: Vec<(String, usize)>,
}

impl PartitionClient {
    /// Reads a payload of the journal entry at `index`. `None` if the entry does not exist or has no such payload.
    pub async fn journal_payload(
        &self,
        id: InvocationId,
        index: u32,
        payload: JournalPayload,
    ) -> Result<Option<Bytes>, ScanError> {
        let partition = self.partition_of(&id);
        let Some(row) = self.row(partition, keys::journal(&id, index)).await? else {
            return Ok(None);
        };
        let entry = decode_entry(partition, row)?;
        match payload {
            JournalPayload::Input => Ok(entry.input_payload()),
            JournalPayload::Output => match entry.result_completion() {
                Some(completion) => self.completion(id, index, completion).await,
                None => Ok(entry.output_payload()),
            },
        }
    }

    /// The result that completes the command at `index`.
    async fn completion(&self, id: InvocationId, index: u32, completion: u32) -> Result<Option<Bytes>, ScanError> {
        let partition = self.partition_of(&id);
        let journal = keys::rows_of(keys::Table::Journal, &id);
        let behind = keys::journal(&id, index.saturating_add(1))..keys::prefix_end(&journal);
        let wanted = NotificationId::Completion(completion);
        let request = ScanRequest { value_bytes_max: Some(0), ..page_of(vec![behind]) };
        let mut key = None;
        self.for_each_row(partition, request, |row| {
            let entry = decode_entry(partition, row.value)?;
            if Notification::decode(&entry).is_ok_and(|read| read.id == wanted) {
                key = Some(row.key);
                return Ok(ControlFlow::Break(()));
            }
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        let Some(key) = key else { return Ok(None) };
        let entry = self.row(partition, key).await?.map(|row| decode_entry(partition, row));
        Ok(entry.transpose()?.and_then(|entry| entry.output_payload()))
    }

    /// The names and sizes of a key's state.
    pub async fn state(&self, object: &ObjectId) -> Result<StateSummary, ScanError> {
        let prefix = keys::state_of(&object.stored_service(), &object.key);
        let range = prefix.clone()..keys::prefix_end(&prefix);
        let mut version = StateVersion::default();
        let mut entries = Vec::new();
        let partition = object.partition(self.partition_count());
        self.for_each_row(partition, page_of(vec![range]), |row| {
            let name = &row.key[prefix.len()..];
            version.add(name, &row.value);
            entries.push((String::from_utf8_lossy(name).into_owned(), row.value.len()));
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        Ok(StateSummary { version: version.finish(), entries })
    }

    /// One value of a key's state.
    pub async fn state_value(&self, object: &ObjectId, name: &str) -> Result<Option<Bytes>, ScanError> {
        let row = keys::state(&object.stored_service(), &object.key, name.as_bytes());
        self.row(object.partition(self.partition_count()), row).await
    }

    /// The last position of each partition that has accepted a message from a producer.
    pub async fn accepted(&self, producer: &[u8]) -> Result<Vec<u64>, ScanError> {
        let rows =
            (0..self.partition_count()).map(|partition| self.row(PartitionId(partition), keys::producer(producer)));
        let rows = futures::future::try_join_all(rows).await?;
        let positions = rows.iter().flatten().filter_map(|row| row[..].try_into().ok());
        Ok(positions.map(u64::from_be_bytes).collect())
    }

    pub(crate) fn partition_of_key(&self, key: &str) -> PartitionId {
        partition_of(PartitionKey::of_key(key), self.partition_count())
    }

    /// Reads the value of one row. `None` if the row does not exist.
    pub async fn row(&self, partition: PartitionId, key: Bytes) -> Result<Option<Bytes>, ScanError> {
        let mut page = self.scan(partition, page_of(vec![only_key(key)])).await?;
        Ok(page.rows.pop().map(|row| row.value))
    }

    /// Reads rows page by page until `visit` breaks or fails.
    pub async fn for_each_row(
        &self,
        partition: PartitionId,
        mut request: ScanRequest,
        mut visit: impl FnMut(ScanRow) -> Result<ControlFlow<()>, ScanError> + Send,
    ) -> Result<(), ScanError> {
        loop {
            let page = self.scan(partition, request.clone()).await?;
            for row in page.rows {
                if visit(row)?.is_break() {
                    return Ok(());
                }
            }
            let Some(next) = page.next else {
                return Ok(());
            };
            request.continue_at(&next);
        }
    }
}

/// A request for the first page of the rows in `ranges`.
pub fn page_of(ranges: Vec<Range<Bytes>>) -> ScanRequest {
    ScanRequest { ranges, rows_max: PAGE_ROWS_MAX, bytes_max: PAGE_BYTES_MAX, ..ScanRequest::default() }
}

/// Like [`page_of`], for describing invocations: it also asks for their attempts, and leaves out large values.
pub fn described_page_of(ranges: Vec<Range<Bytes>>) -> ScanRequest {
    ScanRequest { attempts: true, value_bytes_max: Some(0), ..page_of(ranges) }
}

/// The range that contains only `key`.
pub fn only_key(key: Bytes) -> Range<Bytes> {
    // The next possible key.
    let end = [&key[..], &[0]].concat();
    key..end.into()
}

/// Decodes a row of a journal.
pub fn decode_entry(partition: PartitionId, row: Bytes) -> Result<RawEntry, ScanError> {
    let stored = state::JournalEntry::decode(row)
        .map_err(|error| ScanError::Unreadable { partition, reason: format!("a journal entry is damaged: {error}") })?;
    Ok(RawEntry { ty: u16::try_from(stored.ty).unwrap_or(u16::MAX), payload: stored.payload })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_service_protocol::{MessageType, Outcome, proto as sdk};
    use abide_state_machine::state_version;

    use super::*;
    use crate::fake::FakePartitions;

    const PARTITION: PartitionId = PartitionId(0);

    fn text(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    #[tokio::test]
    async fn the_output_of_a_command_is_in_the_notification_that_completes_it() {
        let partitions = FakePartitions::new(1);
        let id = InvocationId::new(PartitionKey(1), [2; 16]);
        let run = |completion| {
            let run = sdk::RunCommand { result_completion_id: completion, ..Default::default() };
            RawEntry { ty: MessageType::Run.code(), payload: run.encode_to_vec().into() }
        };
        let result = |completion, value| Notification::run(completion, Outcome::Value(text(value))).into_entry();
        let journal =
            [RawEntry::input(Vec::new(), text("in")), run(1), run(2), run(3), result(2, "two"), result(1, "one")];
        for (index, entry) in (0..).zip(journal) {
            let row = state::JournalEntry { ty: entry.ty.into(), payload: entry.payload, ..Default::default() };
            let row = row.encode_to_vec().into();
            partitions.insert_row(PARTITION, keys::journal(&id, index), row);
        }
        let client = partitions.client();
        let read = async |index, payload| client.journal_payload(id, index, payload).await.unwrap();
        assert_eq!(read(0, JournalPayload::Input).await, Some(text("in")));
        for (index, output) in [(0, None), (1, Some("one")), (2, Some("two")), (3, None), (4, Some("two")), (9, None)] {
            let found = read(index, JournalPayload::Output).await;
            assert_eq!(found, output.map(text), "{index}");
        }
    }

    #[tokio::test]
    async fn the_version_covers_all_pages_of_a_state() {
        let partitions = FakePartitions::new(1);
        let entries: Vec<(Bytes, Bytes)> = ["a", "b", "c", "d", "e"].map(|name| (text(name), text("value"))).into();
        for (name, value) in &entries {
            partitions.insert_row(PARTITION, keys::state("S", "k", name), value.clone());
        }
        partitions.insert_row(PARTITION, keys::state("S", "other", b"a"), text("x"));
        let client = partitions.client();
        let object = ObjectId { scope: None, service: "S".to_owned(), key: "k".to_owned() };
        let found = client.state(&object).await.unwrap();
        assert_eq!(found.version, state_version(&entries));
        assert_eq!(found.entries.len(), entries.len());
        assert_eq!(found.entries[4], ("e".to_owned(), 5));
        let value = async |name| client.state_value(&object, name).await.unwrap();
        assert_eq!(value("b").await, Some(text("value")));
        assert_eq!(value("bb").await, None);
    }
}
