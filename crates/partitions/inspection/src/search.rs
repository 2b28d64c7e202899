//! Finds invocations by a name, a status, a handler or a deployment.
//!
//! A name is looked up in the indexes of each partition, and so are unfinished and failed invocations. Otherwise all
//! rows are read, unless [`newest_ranked`] finds the first matches. Start at [`search_newest`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

use abide_partition_client::api::{InvocationStatus, MayRead, Outcome};
use abide_partition_client::ranked::Ranked;
use abide_partition_client::ranking::{Ranking, RankingRequest};
use abide_partition_client::rows::{described_page_of, only_key, page_of};
use abide_partition_client::scan::{ScanError, ScanRequest, ScanRow};
use abide_partition_client::summary::Listed;
use abide_partition_client::troubles::IncidentId;
use abide_partition_client::{PartitionClient, Stored};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::Status;
use abide_state_machine::{NAMES_COMPLETE, is_name};
use abide_types::{Blocked, DeploymentId, InvocationId, PartitionId, PartitionKey, Timestamp, partition_of};
use bytes::Bytes;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;

use crate::incidents::incident_of;

/// The maximum number of invocations with one name that are read from the index at a time.
const NAMED_MAX: usize = 250;
/// The maximum number of partitions that are searched at a time.
const PARTITIONS_MAX: usize = 8;

/// What to find. All fields must match.
#[derive(Debug, Clone, Default)]
pub struct Search {
    /// An id, a key, an idempotency key or the value of a label. Also `name=value`, `Service/key` and
    /// `Service/key/handler`.
    pub name: Option<String>,
    /// Only invocations of this service.
    pub service: Option<String>,
    /// Only invocations of this object or workflow key.
    pub key: Option<String>,
    /// Only invocations in this scope.
    pub scope: Option<String>,
    /// Only invocations of this handler.
    pub handler: Option<String>,
    /// Only invocations with a matching status.
    pub status: Option<StatusFilter>,
    /// See [`Stored::deployment`].
    pub deployment: Option<DeploymentId>,
    /// See [`incident_of`].
    pub incident: Option<IncidentId>,
    /// Only invocations that were created at this time or later.
    pub since: Option<Timestamp>,
    /// Only invocations that were created before this time.
    pub until: Option<Timestamp>,
}

/// A status, or a group of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatusFilter {
    /// Exactly this status.
    Is(InvocationStatus),
    /// Not completed.
    Unfinished,
    /// Kept from starting by a rule, or by a pause of its queue or of the cluster.
    Held,
    /// Completed with a value.
    Succeeded,
    /// Completed with a failure.
    Failed,
}

/// The result of [`search_newest`].
#[derive(Debug, Default)]
pub struct Newest {
    /// The newest matches.
    pub found: BTreeMap<Listed, Stored>,
    /// The number of all matches.
    pub count: u64,
}

/// Counts the matching invocations that `may_read` allows, and returns the newest `limit` of them.
pub async fn search_newest(
    client: &PartitionClient,
    search: &Search,
    may_read: MayRead<'_>,
    limit: usize,
) -> Result<Newest, ScanError> {
    // All partitions share one list, so that no more than `limit` rows are in memory.
    let newest = Mutex::new(Newest::default());
    let visit = |stored: Stored| {
        if may_read(&stored.info) {
            let mut newest = newest.lock();
            newest.count += 1;
            newest.add(stored, limit);
        }
        ControlFlow::Continue(())
    };
    let of_partition = |partition| visit_matches(client, search, PartitionId(partition), None, visit);
    let parts = stream::iter(0..client.partition_count()).map(of_partition);
    parts.buffer_unordered(PARTITIONS_MAX).try_collect::<()>().await?;
    Ok(newest.into_inner())
}

/// The newest `limit` matches that `may_read` allows, from the [rankings](abide_partition_client::ranking) of the
/// leaders. It does not count the others. `None` if only [`search_newest`] can find them, or is faster.
pub async fn newest_ranked(
    client: &PartitionClient,
    search: &Search,
    may_read: MayRead<'_>,
    limit: usize,
) -> Result<Option<BTreeMap<Listed, Stored>>, ScanError> {
    if search.name.is_some() || search.key.is_some() || search.scope.is_some() {
        return Ok(None);
    }
    let ScanRequest { services, statuses, .. } = search.request(Vec::new());
    let ranking = if search.status == Some(StatusFilter::Failed) { Ranking::NewestFailed } else { Ranking::Newest };
    let mut ranked = Ranked::new(client.clone(), RankingRequest { ranking, services, statuses, rank_max: None, limit });
    let now = Timestamp::from_system(abide_clock::times().expiry);
    let mut newest = Newest::default();
    while let Some(round) = ranked.next().await {
        let reads = client
            .ranges_of(&round.ids)
            .map(|(partition, ranges)| client.stored(partition, search.request(ranges), now));
        for stored in try_join_all(reads).await?.into_iter().flatten() {
            if search.matches(&stored) && may_read(&stored.info) {
                newest.add(stored, limit);
            }
        }
        let last = newest.found.keys().next().filter(|_| newest.found.len() == limit);
        if round.bound.is_none_or(|bound| last.is_some_and(|last| last.created_at.0 > bound)) {
            return Ok(Some(newest.found));
        }
    }
    Ok(None)
}

/// The first `limit` matches whose ids follow `after`, in the order of their ids.
pub async fn search_page(
    client: &PartitionClient,
    search: &Search,
    may_read: MayRead<'_>,
    after: Option<InvocationId>,
    limit: usize,
) -> Result<Vec<Stored>, ScanError> {
    let mut page = Vec::new();
    let first = after.map_or(0, |id| client.partition_of(&id).0);
    for partition in (first..client.partition_count()).map(PartitionId) {
        if limit <= page.len() {
            break;
        }
        let visit = |stored: Stored| {
            page.extend(Some(stored).filter(|stored| may_read(&stored.info)));
            if page.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        visit_matches(client, search, partition, after, visit).await?;
    }
    Ok(page)
}

/// Visits each invocation that matches one of the searches, once.
pub async fn visit_all(
    client: &PartitionClient,
    searches: &[Search],
    mut visit: impl FnMut(Stored) + Send,
) -> Result<(), ScanError> {
    for (index, search) in searches.iter().enumerate() {
        let mut visit_new = |stored: Stored| {
            if !searches[..index].iter().any(|earlier| earlier.matches(&stored)) {
                visit(stored);
            }
            ControlFlow::Continue(())
        };
        for partition in (0..client.partition_count()).map(PartitionId) {
            visit_matches(client, search, partition, None, &mut visit_new).await?;
        }
    }
    Ok(())
}

/// Visits the matches of a partition in the order of their ids.
pub(crate) async fn visit_matches(
    client: &PartitionClient,
    search: &Search,
    partition: PartitionId,
    after: Option<InvocationId>,
    mut visit: impl FnMut(Stored) -> ControlFlow<()> + Send,
) -> Result<(), ScanError> {
    let now = Timestamp::from_system(abide_clock::times().expiry);
    let table = match search.scope.as_deref().map(PartitionKey::of_scope) {
        Some(key) if partition_of(key, client.partition_count()) != partition => return Ok(()),
        Some(key) => {
            let prefix = keys::ids_of(Table::Invocation, key);
            prefix.clone()..keys::prefix_end(&prefix)
        }
        None => keys::table_start(Table::Invocation)..keys::table_end(Table::Invocation),
    };
    let mut from = after;
    loop {
        let indexed = match search.name.as_ref().or(search.key.as_ref()) {
            Some(name) => candidates(client, partition, name, from).await?,
            None => None,
        };
        let (ranges, until) = indexed.unwrap_or_else(|| (vec![table.clone()], None));
        let request = search.request(between(ranges, from, until));
        let mut flow = ControlFlow::Continue(());
        if !request.ranges.is_empty() {
            client
                .for_each_row(partition, request, |row| {
                    let stored = Stored::read(partition, row, now)?;
                    if let Some(stored) = stored.filter(|stored| search.matches(stored)) {
                        flow = visit(stored);
                    }
                    Ok(flow)
                })
                .await?;
        }
        if flow.is_break() || until.is_none() {
            return Ok(());
        }
        from = until;
    }
}

/// Looks up `text` in the partition's index of names. Returns the key ranges of the invocations that may have this
/// name.
///
/// If the index has more matches than one page, the second value is the last id up to which the ranges are complete.
/// Returns `None` if the index is incomplete or does not cover such names, so that all rows must be scanned.
async fn candidates(
    client: &PartitionClient,
    partition: PartitionId,
    text: &str,
    after: Option<InvocationId>,
) -> Result<Option<(Vec<Range<Bytes>>, Option<InvocationId>)>, ScanError> {
    let names = readings(text);
    if !names.iter().all(|name| is_name(name)) {
        return Ok(None);
    }
    let lookups = names.iter().map(|name| {
        let prefix = keys::named(name);
        let start = after.map_or(prefix.clone(), |id| only_key(keys::name(name, &id)).end);
        let state = only_key(keys::table_start(Table::Name));
        let request = ScanRequest { rows_max: 1 + NAMED_MAX, ..page_of(vec![state, start..keys::prefix_end(&prefix)]) };
        client.scan(partition, request)
    });
    let mut ids = BTreeSet::from_iter(text.parse().ok());
    let mut until = None;
    for page in try_join_all(lookups).await? {
        let has_all = |row: &&ScanRow| row.key.len() == 1 && row.value == NAMES_COMPLETE;
        if page.rows.first().filter(has_all).is_none() {
            return Ok(None);
        }
        let named: Vec<_> = page.rows.iter().filter_map(|row| keys::parse_name(&row.key)).collect();
        if page.next.is_some() {
            let Some(last) = named.last() else {
                return Ok(None);
            };
            until = Some(until.map_or(*last, |until: InvocationId| until.min(*last)));
        }
        ids.extend(named);
    }
    let owned = |key: &PartitionKey| partition_of(*key, client.partition_count()) == partition;
    let of_keys: BTreeSet<_> = names.iter().map(|name| PartitionKey::of_key(name)).filter(owned).collect();
    ids.retain(|id: &InvocationId| owned(&id.partition_key()) && !of_keys.contains(&id.partition_key()));
    let prefixes =
        of_keys.iter().map(|key| keys::ids_of(Table::Invocation, *key)).chain(ids.iter().map(keys::invocation));
    let prefixes: BTreeSet<_> = prefixes.collect();
    let ranges = prefixes.into_iter().map(|prefix| prefix.clone()..keys::prefix_end(&prefix));
    Ok(Some((ranges.collect(), until)))
}

/// The names to look up for a search text: the text itself, and its parts that can be a label's value or a key. For
/// example, `Cart/42/add` also yields `42/add` and `42`.
fn readings(text: &str) -> BTreeSet<&str> {
    let value = text.split_once('=').map(|(_, value)| value);
    let key = text.split_once('/').map(|(_, key)| key);
    let inner = key.and_then(|key| Some(key.rsplit_once('/')?.0));
    [Some(text), value, key, inner].into_iter().flatten().collect()
}

/// Limits ranges of invocations to those after one id and up to another.
fn between(ranges: Vec<Range<Bytes>>, after: Option<InvocationId>, until: Option<InvocationId>) -> Vec<Range<Bytes>> {
    let behind = |id: InvocationId| only_key(keys::invocation(&id)).end;
    let start = after.map_or(Bytes::new(), behind);
    let end = until.map_or(keys::table_end(Table::Invocation), behind);
    let ranges = ranges.into_iter().map(|range| range.start.max(start.clone())..range.end.min(end.clone()));
    ranges.filter(|range| range.start < range.end).collect()
}

impl Search {
    /// A request for the rows in `ranges` that can match.
    fn request(&self, ranges: Vec<Range<Bytes>>) -> ScanRequest {
        ScanRequest {
            services: self.service.iter().cloned().collect(),
            statuses: self.status.map(StatusFilter::stored).unwrap_or_default(),
            only_failures: self.status == Some(StatusFilter::Failed) || self.incident.is_some(),
            ..described_page_of(ranges)
        }
    }

    /// Whether an invocation meets all conditions.
    pub fn matches(&self, stored: &Stored) -> bool {
        let info = &stored.info;
        let target = &stored.info.target;
        self.service.as_ref().is_none_or(|service| *service == target.service)
            && (self.key.is_none() || self.key == target.key)
            && (self.scope.is_none() || self.scope == info.scope)
            && self.handler.as_ref().is_none_or(|handler| *handler == target.handler)
            && self.status.is_none_or(|status| status.matches(stored))
            && self.since.is_none_or(|since| info.created_at >= since)
            && self.until.is_none_or(|until| info.created_at < until)
            && self.deployment.is_none_or(|wanted| stored.deployment() == Some(wanted))
            && self.name.as_deref().is_none_or(|name| has_name(stored, name))
            && self.incident.is_none_or(|wanted| incident_of(stored) == Some(wanted))
    }
}

fn has_name(stored: &Stored, text: &str) -> bool {
    let info = &stored.info;
    let target = &stored.info.target;
    let is_label = |(name, value): (&str, &str)| {
        value == text
            || text.split_once('=').is_some_and(|label| label.0.eq_ignore_ascii_case(name) && label.1 == value)
    };
    let is_key = |key: &str| {
        let rest = text.strip_prefix(&target.service).and_then(|rest| rest.strip_prefix('/')?.strip_prefix(key));
        key == text || rest.is_some_and(|rest| rest.is_empty() || rest.strip_prefix('/') == Some(&target.handler))
    };
    info.idempotency_key.as_deref() == Some(text)
        || target.key.as_deref().is_some_and(is_key)
        || stored.labels().any(is_label)
        || text.parse::<InvocationId>().is_ok_and(|id| id == info.id)
}

impl StatusFilter {
    fn stored(self) -> Vec<Status> {
        use Status::{Inboxed, Invoked, Paused, Scheduled, Suspended};
        match self {
            Self::Is(status) => status.stored(),
            Self::Unfinished => vec![Scheduled, Inboxed, Invoked, Suspended, Paused],
            Self::Held => vec![Invoked],
            Self::Succeeded | Self::Failed => vec![Status::Completed],
        }
    }

    fn matches(self, stored: &Stored) -> bool {
        let info = &stored.info;
        let is_completed = info.status == InvocationStatus::Completed;
        let has_failed = matches!(info.outcome, Some(Outcome::Failure(_)));
        match self {
            Self::Is(status) => info.status == status,
            Self::Unfinished => !is_completed,
            Self::Held => {
                matches!(stored.attempt.blocked, Some(Blocked::Rule | Blocked::QueuePaused | Blocked::ClusterPaused))
            }
            Self::Succeeded => is_completed && !has_failed,
            Self::Failed => is_completed && has_failed,
        }
    }
}

impl Newest {
    fn add(&mut self, stored: Stored, limit: usize) {
        let listed = Listed::from(&stored.info);
        let is_full = self.found.len() == limit;
        if is_full && self.found.keys().next().is_some_and(|oldest| listed < *oldest) {
            return;
        }
        self.found.insert(listed, stored);
        if limit < self.found.len() {
            self.found.pop_first();
        }
    }
}
