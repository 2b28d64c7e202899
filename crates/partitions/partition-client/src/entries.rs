//! Reads the state of a key in pages, and changes single entries of it.
//!
//! The cost of both operations is independent of the size of the state. Start at [`PartitionClient::state_page`] and
//! [`PartitionClient::change_entry`].

use std::ops::ControlFlow;

use abide_state_machine::keys;
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::ServiceKind;
use bytes::Bytes;

use crate::api::{OperateOutcome, RouteError};
use crate::client::unexpected;
use crate::protocol::{Request, Response};
use crate::rows::page_of;
use crate::scan::{ScanError, ScanRequest};
use crate::{ObjectId, PartitionClient};

/// A page ends with the entry that reaches this size.
const PAGE_BYTES: usize = 1 << 20;

/// Which entries of a state to read.
#[derive(Debug, Clone, Copy)]
pub struct EntryRange<'a> {
    /// Only names that begin with this text.
    pub prefix: &'a str,
    /// The name at which the page begins, inclusive.
    pub from: &'a [u8],
    /// The maximum number of entries.
    pub limit: usize,
}

/// Consecutive entries of a state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StatePage {
    /// Names and values, in the order of the names.
    pub entries: Vec<(Bytes, Bytes)>,
    /// The first name of the next page. `None` after the last page.
    pub next: Option<Bytes>,
}

/// A new value for one entry of an object or workflow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryChange {
    /// The owner of the state.
    pub object: ObjectId,
    /// The kind of the service. Only objects and workflows have state.
    pub service_kind: ServiceKind,
    /// The name of the entry.
    pub name: String,
    /// The new value. `None` deletes the entry.
    pub value: Option<Bytes>,
    /// If set, the change applies only to an entry with this [version](crate::entry_version).
    pub version: Option<String>,
}

/// What has become of an [`EntryChange`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryOutcome {
    /// The entry has the new value.
    Applied,
    /// An invocation holds the key, and the change waits in its inbox.
    Queued,
    /// The entry has another version.
    Conflict,
}

impl PartitionClient {
    /// One page of a key's state.
    pub async fn state_page(&self, object: &ObjectId, range: EntryRange<'_>) -> Result<StatePage, ScanError> {
        let service = object.stored_service();
        let service = &*service;
        let key = &*object.key;
        let name_at = keys::state_of(service, key).len();
        let prefix = keys::state(service, key, range.prefix.as_bytes());
        let end = keys::prefix_end(&prefix);
        let start = keys::state(service, key, range.from).max(prefix);
        let mut page = StatePage::default();
        let mut bytes = 0;
        if end <= start {
            return Ok(page);
        }
        let request = ScanRequest {
            // The additional row shows whether another page follows.
            rows_max: range.limit.saturating_add(1),
            ..page_of(vec![start..end])
        };
        self.for_each_row(object.partition(self.partition_count()), request, |row| {
            let name = row.key.slice(name_at..);
            if range.limit <= page.entries.len() || bytes >= PAGE_BYTES {
                page.next = Some(name);
                return Ok(ControlFlow::Break(()));
            }
            bytes += name.len() + row.value.len();
            page.entries.push((name, row.value));
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        Ok(page)
    }

    /// Sets or deletes one entry. If the leader fails before it answers, a change without a version may be applied
    /// twice.
    pub async fn change_entry(&self, change: EntryChange) -> Result<EntryOutcome, RouteError> {
        let partition = change.object.partition(self.partition_count());
        let command = Kind::MutateEntry(Box::new(state::MutateEntry {
            shared_value: None,
            service: change.object.stored_service().into_owned(),
            key: change.object.key,
            service_kind: state::ServiceKind::from(change.service_kind) as i32,
            name: change.name,
            value: change.value,
            version: change.version,
            // Set by the leader.
            expires: false,
        }));
        match self.ask(partition, Request::Propose(command)).await? {
            Response::OperateOutcome(OperateOutcome::Done) => Ok(EntryOutcome::Applied),
            Response::OperateOutcome(OperateOutcome::Appended) => Ok(EntryOutcome::Queued),
            Response::OperateOutcome(OperateOutcome::WrongState) => Ok(EntryOutcome::Conflict),
            other => Err(unexpected(partition, &other)),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_types::PartitionId;

    use super::*;
    use crate::fake::FakePartitions;

    #[tokio::test]
    async fn a_page_ends_at_its_limit_its_size_or_its_prefix() {
        let partitions = FakePartitions::new(1);
        for (name, bytes) in [("a", 1), ("b1", 1), ("b2", 1), ("b3", PAGE_BYTES), ("c", 1)] {
            let row = keys::state("S", "k", name.as_bytes());
            partitions.insert_row(PartitionId(0), row, vec![0; bytes].into());
        }
        let client = partitions.client();
        let object = ObjectId { scope: None, service: "S".to_owned(), key: "k".to_owned() };
        for (prefix, from, limit, expected) in [
            ("", "", 3, "a b1 b2, next b3"),
            ("", "b2", 9, "b2 b3, next c"),
            ("", "c", 1, "c, next "),
            ("b", "", 3, "b1 b2 b3, next "),
            ("b", "z", 3, ", next "),
        ] {
            let from = from.as_bytes();
            let range = EntryRange { prefix, from, limit };
            let page = client.state_page(&object, range).await.unwrap();
            let text = |name: &Bytes| String::from_utf8(name.to_vec()).unwrap();
            let names: Vec<String> = page.entries.iter().map(|(name, _)| text(name)).collect();
            let next = text(&page.next.unwrap_or_default());
            assert_eq!(format!("{}, next {next}", names.join(" ")), expected);
        }
    }
}
