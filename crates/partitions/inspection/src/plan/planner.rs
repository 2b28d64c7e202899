//! Reads the invocations of a tree, and follows them to their repairs. Start at [`Planner::caller_of`].

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use abide_partition_client::rows::{decode_entry, described_page_of, only_key, page_of};
use abide_partition_client::scan::{ScanError, ScanRequest};
use abide_partition_client::{PartitionClient, Stored};
use abide_state_machine::proto::Status;
use abide_state_machine::{journal_expires_at, keys};
use abide_types::{InvocationId, PartitionId, Timestamp};
use futures::future::try_join_all;
use futures::lock::Mutex;

use super::member::{TreeMember, repair_id};
use super::obstacle::Terms;
use super::steps::Steps;
use super::turns::{LastSuccess, Object};

/// The most invocations or trees that are read at a time.
pub(super) const CONCURRENCY: usize = 16;

/// Whether an invocation is among those that the user has selected.
pub type IsMatch<'a> = &'a (dyn Fn(&Stored) -> bool + Sync);

/// Filled by the first of the tasks that need the same value.
type Shared<T> = Arc<Mutex<Option<T>>>;

/// Plans for one request.
pub struct Planner<'a> {
    pub(super) client: &'a PartitionClient,
    pub(super) terms: Terms<'a>,
    /// The callers that were read. Thousands of matches can have the same one.
    callers: Mutex<BTreeMap<InvocationId, Shared<Arc<TreeMember>>>>,
    /// The objects whose calls were searched. Thousands of matches can have the same one too.
    pub(super) successes: Mutex<BTreeMap<Object, Shared<LastSuccess>>>,
    /// The waiting callees that [`Self::order`] has found, by wave.
    pub(super) waiting: Mutex<BTreeMap<u64, Vec<InvocationId>>>,
}

impl<'a> Planner<'a> {
    /// A planner that reads through `client`.
    pub fn new(client: &'a PartitionClient, terms: Terms<'a>) -> Self {
        Self { client, terms, callers: Mutex::default(), successes: Mutex::default(), waiting: Mutex::default() }
    }

    /// Reads the row of an invocation. `None` if it does not exist.
    pub async fn read(&self, id: InvocationId) -> Result<Option<Stored>, ScanError> {
        let partition = self.client.partition_of(&id);
        let request = described_page_of(vec![only_key(keys::invocation(&id))]);
        let row = self.client.scan(partition, request).await?.rows.pop();
        row.map_or(Ok(None), |row| Stored::read(partition, row, now()))
    }

    /// Reads the rows of those of the invocations that exist, with one request for each partition.
    pub async fn read_all(&self, ids: &[InvocationId]) -> Result<Vec<Stored>, ScanError> {
        let read = |(partition, ranges)| self.client.stored(partition, described_page_of(ranges), now());
        let found = try_join_all(self.client.ranges_of(ids).map(read)).await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Reads an invocation, or its last restart if it has any. Before version 10, only repairs can be found.
    pub async fn latest(&self, id: InvocationId) -> Result<Option<Stored>, ScanError> {
        self.follow(id, |old| InvocationId::from_bytes(&old.row.restarted_as).unwrap_or_else(|| repair_id(old))).await
    }

    async fn follow(&self, id: InvocationId, next: fn(&Stored) -> InvocationId) -> Result<Option<Stored>, ScanError> {
        let mut found = self.read(id).await?;
        while let Some(old) = found.as_ref().filter(|stored| stored.row.is_restarted)
            && let Some(repair) = self.read(next(old)).await?
        {
            found = Some(repair);
        }
        Ok(found)
    }

    /// Reads the journal of an invocation.
    pub(super) async fn member(&self, stored: Stored) -> Result<Arc<TreeMember>, ScanError> {
        let mut members = self.members(stored.info.partition, vec![stored]).await?;
        Ok(Arc::new(members.pop().expect("each invocation becomes a member")))
    }

    /// Reads the journals of invocations of one partition together. Returns them in the order of their ids.
    pub(super) async fn members(
        &self,
        partition: PartitionId,
        invocations: Vec<Stored>,
    ) -> Result<Vec<TreeMember>, ScanError> {
        let unread = invocations.into_iter().map(|stored| (stored.info.id, (stored, Steps::default(), 0)));
        let mut journals: BTreeMap<_, _> = unread.collect();
        let kept = journals.iter().filter(|(_, (stored, ..))| has_entries(stored));
        let ranges = kept.map(|(id, (stored, ..))| keys::journal(id, 0)..keys::journal(id, stored.row.journal_length));
        let request = ScanRequest { value_bytes_max: Some(0), ..page_of(ranges.collect()) };
        if !request.ranges.is_empty() {
            let visited = self.client.for_each_row(partition, request, |row| {
                if let Some((_, steps, count)) = keys::parse_journal(&row.key).and_then(|(id, _)| journals.get_mut(&id))
                {
                    steps.add(&decode_entry(partition, row.value)?, self.client.service_keys());
                    *count += 1;
                }
                Ok(ControlFlow::Continue(()))
            });
            visited.await?;
        }
        let member = |(stored, steps, count): (Stored, Steps, u32)| TreeMember {
            has_journal: count > 0 && count == stored.row.journal_length,
            stored,
            steps,
        };
        Ok(journals.into_values().map(member).collect())
    }

    /// The invocation that has called or sent `callee`, or its last repair. `None` if there is none, or it has expired.
    pub(super) async fn caller_of(&self, callee: &Stored) -> Result<Option<Arc<TreeMember>>, ScanError> {
        let Some(id) = callee.info.invoked_by else {
            return Ok(None);
        };
        let shared = Arc::clone(self.callers.lock().await.entry(id).or_default());
        let mut caller = shared.lock().await;
        if caller.is_none()
            && let Some(stored) = self.follow(id, repair_id).await?
        {
            *caller = Some(self.member(stored).await?);
        }
        Ok(caller.clone())
    }
}

fn has_entries(Stored { row, .. }: &Stored) -> bool {
    row.journal_length > 0 && (row.status() != Status::Completed || now() < journal_expires_at(row))
}

pub(super) fn now() -> Timestamp {
    Timestamp::from_system(abide_clock::times().expiry)
}
