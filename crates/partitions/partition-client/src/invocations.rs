//! Lists and describes invocations with scans, so that even long lists do not occupy the leader's task.
//!
//! That task only adds what it knows about the attempts of the invocations on each page. Start at
//! [`PartitionClient::list`].

use std::collections::{BTreeMap, HashMap};
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use abide_service_protocol::Failure;
use abide_state_machine::is_forgotten;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Status, command::Kind};
use abide_types::{DeploymentId, InvocationId, PartitionId, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use crate::PartitionClient;
use crate::api::{
    AttachOutcome, HeldMemory, InvocationFilter, InvocationInfo, InvocationStatus, MayRead, OperateOutcome, Outcome,
    RouteError,
};
use crate::client::unexpected;
use crate::codec::describe;
use crate::protocol::{Request, Response};
use crate::rows::{described_page_of, only_key};
use crate::scan::{AttemptInfo, ScanError, ScanRequest, ScanRow};

/// The number of invocations that a listing returns by default.
const LIST_DEFAULT: usize = 1000;

impl PartitionClient {
    /// Lists the invocations of all partitions that match `filter` and that the client may read.
    pub async fn list(
        &self,
        filter: InvocationFilter,
        may_read: MayRead<'_>,
    ) -> Result<Vec<InvocationInfo>, ScanError> {
        let limit = match filter.limit {
            0 => LIST_DEFAULT,
            limit => limit,
        };
        let now = Timestamp::from_system(abide_clock::times().expiry);
        let table = keys::table_start(Table::Invocation)..keys::table_end(Table::Invocation);
        let request = ScanRequest {
            services: filter.service.iter().cloned().collect(),
            statuses: filter.status.map(InvocationStatus::stored).unwrap_or_default(),
            ..described_page_of(vec![table])
        };
        let mut found = Vec::new();
        for partition in (0..self.partition_count()).map(PartitionId) {
            self.for_each_row(partition, request.clone(), |row| {
                let info = read(partition, row, now)?;
                found.extend(info.filter(|info| matches(&filter, info) && may_read(info)));
                Ok(if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            })
            .await?;
            if limit <= found.len() {
                break;
            }
        }
        Ok(found)
    }

    /// Describes invocations. The result has `None` for an invocation that does not exist, and omits those whose
    /// partitions do not answer within `timeout`.
    pub async fn describe(
        &self,
        ids: &[InvocationId],
        timeout: Duration,
    ) -> HashMap<InvocationId, Option<InvocationInfo>> {
        let client = &self.clone().with_leader_timeout(timeout);
        let partitions = self.by_partition(ids).into_iter();
        let described = partitions.map(|(partition, ids)| async move {
            // The leader timeout is not enough, because a node that hangs does not answer at all.
            let described = client.describe_in(partition, ids.clone());
            let found = abide_clock::timeout(timeout, described).await;
            (ids, found)
        });
        let mut known = HashMap::with_capacity(ids.len());
        for (ids, found) in futures::future::join_all(described).await {
            if let Ok(Ok(found)) = found {
                known.extend(ids.into_iter().map(|id| (id, None)));
                known.extend(found.into_iter().map(|info| (info.id, Some(info))));
            }
        }
        known
    }

    /// Returns the complete failure with which an invocation has ended, and the memory that is reserved for it. `None`
    /// if the invocation has not failed, or if its result has expired.
    pub async fn whole_failure(&self, id: InvocationId) -> Result<Option<(Failure, HeldMemory)>, RouteError> {
        let AttachOutcome::Finished(finished) = self.output(id).await? else {
            return Ok(None);
        };
        Ok(match finished.outcome {
            Outcome::Failure(failure) => Some((failure, finished.memory)),
            Outcome::Value(_) => None,
        })
    }

    /// Pins an invocation to another deployment, unless it is running or its journal has changed since `stored` was
    /// read.
    pub async fn move_to(&self, stored: &Stored, to: DeploymentId) -> Result<OperateOutcome, RouteError> {
        let info = &stored.info;
        let row = &stored.row;
        let command = Kind::Move(state::Move {
            id: info.id.into(),
            incarnation: row.incarnation,
            journal_length: row.journal_length,
            from: row.pinned.clone().unwrap_or_default().deployment,
            to: Bytes::copy_from_slice(&to.0.to_be_bytes()),
            runs: false,
        });
        match self.ask(info.partition, Request::Propose(command)).await? {
            Response::OperateOutcome(outcome) => Ok(outcome),
            other => Err(unexpected(info.partition, &other)),
        }
    }

    /// The ranges of the rows of invocations in each partition, in the order that a scan needs.
    pub fn ranges_of(&self, ids: &[InvocationId]) -> impl Iterator<Item = (PartitionId, Vec<Range<Bytes>>)> + use<> {
        self.by_partition(ids).into_iter().map(|(partition, ids)| (partition, ranges_of(ids)))
    }

    fn by_partition(&self, ids: &[InvocationId]) -> BTreeMap<PartitionId, Vec<InvocationId>> {
        let mut partitions: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for id in ids {
            let partition = partitions.entry(self.partition_of(id));
            partition.or_default().push(*id);
        }
        partitions
    }

    async fn describe_in(
        &self,
        partition: PartitionId,
        ids: Vec<InvocationId>,
    ) -> Result<Vec<InvocationInfo>, ScanError> {
        let now = Timestamp::from_system(abide_clock::times().expiry);
        let found = self.stored(partition, described_page_of(ranges_of(ids)), now).await?;
        Ok(found.into_iter().map(|stored| stored.info).collect())
    }

    /// Reads all invocations of a request that are retained `at` this time. Its ranges must keep them few.
    pub async fn stored(
        &self,
        partition: PartitionId,
        request: ScanRequest,
        at: Timestamp,
    ) -> Result<Vec<Stored>, ScanError> {
        let mut found = Vec::new();
        self.for_each_row(partition, request, |row| {
            found.extend(Stored::read(partition, row, at)?);
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        Ok(found)
    }
}

/// The ranges of a scan are ascending and disjoint.
fn ranges_of(mut ids: Vec<InvocationId>) -> Vec<Range<Bytes>> {
    ids.sort_unstable();
    ids.dedup();
    ids.iter().map(|id| only_key(keys::invocation(id))).collect()
}

/// Describes the invocation of a row, unless its retention has passed.
fn read(partition: PartitionId, row: ScanRow, now: Timestamp) -> Result<Option<InvocationInfo>, ScanError> {
    Ok(Stored::read(partition, row, now)?.map(|stored| stored.info))
}

/// An invocation with its row.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The description of the invocation.
    pub info: InvocationInfo,
    /// The row in the partition store.
    pub row: state::Invocation,
    /// What the leader knows about the attempts of the invocation.
    pub attempt: AttemptInfo,
}

impl Stored {
    /// Decodes the scanned row of an invocation. `None` if the retention of the invocation has passed.
    pub fn read(partition: PartitionId, row: ScanRow, now: Timestamp) -> Result<Option<Self>, ScanError> {
        let damaged =
            |what: &str| ScanError::Unreadable { partition, reason: format!("the {what} of an invocation is damaged") };
        let id = keys::parse_invocation(&row.key).ok_or_else(|| damaged("key"))?;
        // Copy the row: a search keeps only a few rows of each page, and a slice would keep the whole page in memory.
        let invocation = state::Invocation::decode(Bytes::copy_from_slice(&row.value)).map_err(|_| damaged("row"))?;
        let attempt = row.attempt.map(|attempt| *attempt).unwrap_or_default();
        Ok((!is_forgotten(&invocation, now)).then(|| Self {
            info: describe_attempted(id, partition, &invocation, &attempt),
            row: invocation,
            attempt,
        }))
    }

    /// The names and values of the invocation's labels.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.row.labels.iter().map(|label| (label.key.as_str(), label.value.as_str()))
    }

    /// Whether a cancellation or a kill has ended the invocation.
    pub fn was_interrupted(&self) -> bool {
        match self.row.outcome.as_ref().and_then(|stored| stored.outcome.as_ref()) {
            Some(state::outcome::Outcome::Failure(failure)) => abide_state_machine::is_interruption(&self.row, failure),
            _ => false,
        }
    }

    /// The deployment to which the invocation is pinned, or else that of its last attempt.
    pub fn deployment(&self) -> Option<DeploymentId> {
        self.info.deployment.or(self.attempt.deployment)
    }
}

/// Describes an invocation, with what its leader knows about its attempts.
pub fn describe_attempted(
    id: InvocationId,
    partition: PartitionId,
    invocation: &state::Invocation,
    attempt: &AttemptInfo,
) -> InvocationInfo {
    let failure = attempt.failure.as_ref();
    let failure = failure.or(invocation.last_failure.as_deref());
    InvocationInfo {
        retry_count: attempt.failures,
        next_retry_at: attempt.next_retry_at,
        last_failure: failure.and_then(last_failure),
        ..describe(id, partition, status(invocation, attempt), invocation)
    }
}

fn status(invocation: &state::Invocation, attempt: &AttemptInfo) -> InvocationStatus {
    match invocation.status() {
        Status::Invoked if attempt.in_flight => InvocationStatus::Running,
        Status::Invoked if attempt.next_retry_at.is_some() => InvocationStatus::BackingOff,
        // The invocation waits for its first attempt in its scope.
        Status::Invoked
            if invocation.concurrency_scope.is_some() && invocation.pinned.is_none() && attempt.started == 0 =>
        {
            InvocationStatus::Pending
        }
        Status::Invoked => InvocationStatus::Ready,
        status => InvocationStatus::of_stored(status),
    }
}

fn last_failure(failure: &state::AttemptFailure) -> Option<(u16, String, Option<String>)> {
    let documented = Some(failure.documented_code.clone()).filter(|code| !code.is_empty());
    let failure = failure.failure.as_ref()?;
    let code = u16::try_from(failure.code).unwrap_or(500);
    Some((code, failure.message.clone(), documented))
}

impl InvocationStatus {
    /// The statuses that the row of an invocation with this status can have.
    pub fn stored(self) -> Vec<Status> {
        match self {
            Self::Scheduled => vec![Status::Scheduled],
            // An invocation that waits in its scope is stored as invoked.
            Self::Pending => vec![Status::Inboxed, Status::Invoked],
            Self::Ready | Self::Running | Self::BackingOff => {
                vec![Status::Invoked]
            }
            Self::Suspended => vec![Status::Suspended],
            Self::Paused => vec![Status::Paused],
            Self::Completed => vec![Status::Completed],
        }
    }
}

fn matches(filter: &InvocationFilter, info: &InvocationInfo) -> bool {
    filter.service.as_ref().is_none_or(|service| *service == info.target.service)
        && filter.key.as_ref().is_none_or(|key| Some(key) == info.target.key.as_ref())
        && (filter.scope.is_none() || filter.scope == info.scope)
        && filter.status.is_none_or(|status| status == info.status)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_types::PartitionKey;

    use super::*;
    use crate::fake::FakePartitions;

    const PARTITION: PartitionId = PartitionId(0);

    fn id(number: u8) -> InvocationId {
        InvocationId::new(PartitionKey(number.into()), [number; 16])
    }

    /// Five invocations: three of `A`, of which the second backs off and the third is forgotten, and two of `B`.
    fn partitions() -> FakePartitions {
        let partitions = FakePartitions::new(1);
        for (number, service, status) in [
            (1, "A", Status::Invoked),
            (2, "A", Status::Invoked),
            (3, "A", Status::Completed),
            (4, "B", Status::Paused),
            (5, "B", Status::Inboxed),
        ] {
            let row = state::Invocation {
                target: Some(state::Target { service: service.to_owned(), ..Default::default() }),
                status: status.into(),
                created_at: number.into(),
                ..Default::default()
            };
            let row = row.encode_to_vec().into();
            partitions.insert_row(PARTITION, keys::invocation(&id(number)), row);
        }
        let attempt =
            AttemptInfo { started: 2, failures: 2, next_retry_at: Some(Timestamp(9)), ..AttemptInfo::default() };
        partitions.insert_attempt(PARTITION, keys::invocation(&id(2)), attempt);
        partitions
    }

    async fn listed(filter: InvocationFilter) -> Vec<(InvocationId, &'static str)> {
        let infos = partitions().client().list(filter, &|_| true).await.unwrap();
        let shown = infos.iter().map(|info| (info.id, info.status.name()));
        shown.collect()
    }

    #[tokio::test]
    async fn a_list_covers_all_pages_and_respects_its_filter() {
        let all = listed(InvocationFilter::default()).await;
        let expected = [(id(1), "ready"), (id(2), "backing-off"), (id(4), "paused"), (id(5), "pending")];
        assert_eq!(all, expected);
        let of_b = InvocationFilter { service: Some("B".to_owned()), ..InvocationFilter::default() };
        assert_eq!(listed(of_b).await, expected[2..]);
        let failing = InvocationFilter { status: Some(InvocationStatus::BackingOff), ..InvocationFilter::default() };
        assert_eq!(listed(failing).await, expected[1..2]);
        let first = InvocationFilter { limit: 3, ..InvocationFilter::default() };
        assert_eq!(listed(first).await, expected[..3]);
    }

    #[tokio::test]
    async fn invocations_that_do_not_exist_are_known_as_such() {
        let client = partitions().client();
        let ids = [id(4), id(9), id(2), id(2)];
        let known = client.describe(&ids, Duration::from_secs(20)).await;
        let retries = |id| known[&id].as_ref().map(|info| info.retry_count);
        assert_eq!(known.len(), 3);
        assert_eq!(retries(id(2)), Some(2));
        assert_eq!(retries(id(4)), Some(0));
        assert_eq!(retries(id(9)), None);
    }
}
