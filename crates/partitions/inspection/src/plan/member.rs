//! Reads the invocations of a tree, and follows them to their repairs. Start at [`Planner::caller_of`].

use std::ops::ControlFlow;
use std::sync::Arc;

use abide_partition_client::Stored;
use abide_partition_client::rows::{decode_entry, described_page_of, only_key, page_of};
use abide_partition_client::scan::{ScanError, ScanRequest};
use abide_state_machine::proto::{Failure, Status, outcome::Outcome};
use abide_state_machine::{is_interruption, journal_expires_at, keys};
use abide_types::{HandlerKind, InvocationId, Timestamp};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::Planner;
use super::steps::{Kind, Steps};

/// An invocation with the summary of its journal.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) stored: Stored,
    pub(super) steps: Steps,
    /// False if the journal has expired, also in part.
    pub(super) has_journal: bool,
}

impl Member {
    /// Whether this invocation has received the failure of `callee` or waits for it. Without its journal, only a
    /// one-way call is known to have no receiver.
    pub(super) fn awaits(&self, callee: &Stored) -> bool {
        let is_it = |id: InvocationId| id == callee.info.id || id.to_bytes() == callee.row.restarted_from[..];
        let mut steps = self.steps.unfinished.values();
        steps.any(|step| matches!(step.kind, Kind::Call(id) if is_it(id))) || !self.has_journal && !callee.row.is_sent
    }
}

/// The failure with which an invocation has completed.
pub(super) fn failure(stored: &Stored) -> Option<&Failure> {
    match stored.row.outcome.as_ref()?.outcome.as_ref()? {
        Outcome::Failure(failure) if stored.row.status() == Status::Completed => Some(failure),
        _ => None,
    }
}

/// Whether an invocation was cancelled or killed, whatever its handler has made of that.
pub(super) fn is_cancelled(stored: &Stored) -> bool {
    stored.row.cancelled || failure(stored).is_some_and(|it| is_interruption(&stored.row, it))
}

/// The `new_id` of an invocation's repair. It is derived, so that all who repair a tree create the same invocations,
/// and so that a later plan finds them.
pub(super) fn repair_id(stored: &Stored) -> InvocationId {
    let id = stored.info.id;
    InvocationId::new(id.partition_key(), xxh3_128_with_seed(&id.to_bytes(), stored.row.incarnation).to_be_bytes())
}

/// The id under which an invocation continues after its repair.
pub(super) fn successor(stored: &Stored) -> InvocationId {
    if stored.info.target.handler_kind == HandlerKind::Workflow { stored.info.id } else { repair_id(stored) }
}

fn now() -> Timestamp {
    Timestamp::from_system(abide_clock::times().expiry)
}

impl Planner<'_> {
    /// Reads the row of an invocation. `None` if it does not exist.
    pub async fn read(&self, id: InvocationId) -> Result<Option<Stored>, ScanError> {
        let (partition, request) =
            (self.client.partition_of(&id), described_page_of(vec![only_key(keys::invocation(&id))]));
        let row = self.client.scan(partition, request).await?.rows.pop();
        row.map_or(Ok(None), |row| Stored::read(partition, row, now()))
    }

    /// Reads an invocation, or its last repair if it has any.
    pub(super) async fn latest(&self, id: InvocationId) -> Result<Option<Stored>, ScanError> {
        let mut found = self.read(id).await?;
        while let Some(old) = found.as_ref().filter(|it| it.row.is_restarted)
            && let Some(repair) = self.read(repair_id(old)).await?
        {
            found = Some(repair);
        }
        Ok(found)
    }

    /// Reads the journal of an invocation.
    pub(super) async fn member(&self, stored: Stored) -> Result<Arc<Member>, ScanError> {
        let (id, partition, row) = (stored.info.id, stored.info.partition, &stored.row);
        let (mut steps, mut count) = (Steps::default(), 0);
        if 0 < row.journal_length && (row.status() != Status::Completed || now() < journal_expires_at(row)) {
            let range = keys::journal(&id, 0)..keys::journal(&id, row.journal_length);
            let request = ScanRequest { value_bytes_max: Some(0), ..page_of(vec![range]) };
            let visited = self.client.for_each_row(partition, request, |row| {
                steps.add(&decode_entry(partition, row.value)?, self.client.service_keys());
                count += 1;
                Ok(ControlFlow::Continue(()))
            });
            visited.await?;
        }
        Ok(Arc::new(Member { has_journal: 0 < count && count == row.journal_length, stored, steps }))
    }

    /// The invocation that has called or sent `callee`, or its last repair. `None` if there is none, or it has expired.
    pub(super) async fn caller_of(&self, callee: &Stored) -> Result<Option<Arc<Member>>, ScanError> {
        let Some(id) = callee.info.invoked_by else {
            return Ok(None);
        };
        let shared = Arc::clone(self.callers.lock().await.entry(id).or_default());
        let mut caller = shared.lock().await;
        if caller.is_none()
            && let Some(stored) = self.latest(id).await?
        {
            *caller = Some(self.member(stored).await?);
        }
        Ok(caller.clone())
    }
}
