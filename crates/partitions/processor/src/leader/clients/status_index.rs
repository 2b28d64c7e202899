//! Counts the invocations of the partition by service and status, and remembers the latest and the oldest of each.
//!
//! Every change of a status updates the counts. A new leader counts the invocations that it finds by a walk over all
//! rows, some at a time. Start at [`StatusIndex::change`] and [`StatusIndex::ask`].

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_partition_client::Responder;
use abide_partition_client::api::InvocationStatus;
use abide_partition_client::protocol::Response;
use abide_partition_client::summary::{Listed, PartitionSummary, StatusCount, SummaryFilter};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Status};
use abide_state_machine::{STATUSES, Store, StoreError, Trouble, counted_until, listed_status};
use abide_types::{InvocationId, PartitionKey, Timestamp};
use prost::Message as _;

use super::troubles::Troubles;
use crate::leader::attempts::invoked::Attempts;

/// The latest invocations of one service and status that are remembered.
const LATEST_MAX: usize = 1000;
/// The oldest ones that are remembered besides. Those in between are only counted.
const OLDEST_MAX: usize = 200;
/// Rows that are examined in one step of a walk. The partition does nothing else meanwhile.
const ROWS_A_STEP: usize = 500;
/// A step ends early after this many bytes: rows contain the results of their invocations.
const BYTES_A_STEP: usize = 1 << 20;
/// Pause between two steps.
const STEP_AFTER: Duration = Duration::from_millis(20);
/// A new leader has more urgent work at first.
const FIRST_STEP_AFTER: Duration = Duration::from_secs(1);
/// How long a request waits for the first walk. Shorter than the time after which the client leaves the partition out.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// Requests that wait for the first walk. Any more get an incomplete summary at once.
const WAITING_MAX: usize = 256;
/// Invocations in memory that are counted as backing off. Any more are counted as running.
const FAILING_MAX: usize = 5000;
/// The most invoked invocations that a summary lists.
const INVOKED_MAX: u64 = 1024;
/// A walk that only refreshes the latest invocations starts no earlier after the last one.
const WALK_AFTER: Duration = Duration::from_secs(60);

/// The invocations of the partition by service and status.
pub(crate) struct StatusIndex {
    /// `None` until the first walk ends.
    counted: Option<Services>,
    /// Empty until then.
    troubles: Troubles,
    walk: Option<Walk>,
    /// When the walk continues, or when the next one may start.
    next_step: Instant,
    /// Invariant: empty unless the first walk is in progress, whose steps answer them.
    waiting: Vec<Waiting>,
}

/// What a summary needs besides the index.
#[derive(Clone, Copy)]
pub(crate) struct Known<'a> {
    pub(crate) attempts: &'a Attempts,
    pub(crate) store: &'a dyn Store,
}

/// A request that waits for the first walk.
struct Waiting {
    filter: SummaryFilter,
    responder: Responder,
    time: Timestamp,
    until: Instant,
}

/// A walk over all rows.
struct Walk {
    /// The invocations below `next`, in the order of their rows.
    counted: Services,
    troubles: Troubles,
    next: InvocationId,
}

impl StatusIndex {
    /// An index that begins to count.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            counted: None,
            troubles: Troubles::default(),
            walk: Some(Walk::new()),
            next_step: now + FIRST_STEP_AFTER,
            waiting: Vec::new(),
        }
    }

    /// Moves an invocation from one status to another. `None` means that it is not listed. A completed one counts
    /// only `until` the end of its retention.
    pub(crate) fn change(
        &mut self,
        service: String,
        listed: Listed,
        until: Timestamp,
        from: Option<Status>,
        to: Option<Status>,
    ) {
        // The walk will see the new status of the invocations that it has not reached.
        if let Some(walk) = &mut self.walk
            && listed.id < walk.next
        {
            (walk.counted).change(service.clone(), listed, until, from, to);
        }
        if let Some(counted) = &mut self.counted {
            counted.change(service, listed, until, from, to);
        }
    }

    /// Moves an invocation from one trouble to another.
    pub(crate) fn change_trouble(
        &mut self,
        id: &InvocationId,
        from: Option<&Trouble>,
        to: Option<&Trouble>,
    ) {
        if let Some(walk) = self.walk.as_mut().filter(|walk| *id < walk.next) {
            walk.troubles.change(from, to);
        }
        if self.counted.is_some() {
            self.troubles.change(from, to);
        }
    }

    /// When [`Self::step`] has something to do.
    pub(crate) fn next_step(&self) -> Option<Instant> {
        self.walk.as_ref().map(|_| self.next_step)
    }

    /// Continues the walk if that is due.
    pub(crate) fn step(&mut self, store: &dyn Store, now: Instant) -> Result<(), StoreError> {
        let Some(walk) = (self.walk.as_mut()).filter(|_| self.next_step <= now) else {
            return Ok(());
        };
        if walk.step(store)? {
            self.next_step = now + STEP_AFTER;
        } else {
            self.troubles = std::mem::take(&mut walk.troubles);
            self.counted = self.walk.take().map(|walk| walk.counted);
            self.next_step = now + WALK_AFTER;
        }
        Ok(())
    }

    /// Answers with a summary when all invocations are counted, or with an incomplete one after [`WAIT_MAX`]. Retentions
    /// up to `time` have ended.
    pub(crate) fn ask(
        &mut self,
        filter: SummaryFilter,
        responder: Responder,
        known: Known<'_>,
        time: Timestamp,
        now: Instant,
    ) {
        if self.counted.is_some() || self.waiting.len() == WAITING_MAX {
            let summary = self.summarize(&filter, known, time, now);
            return responder.answer(Response::Summary(summary));
        }
        self.next_step = self.next_step.min(now + STEP_AFTER);
        self.waiting.push(Waiting {
            filter,
            responder,
            time,
            until: now + WAIT_MAX,
        });
    }

    /// Answers the requests whose wait has ended. Call it after each step.
    pub(crate) fn answer_waiting(&mut self, known: Known<'_>, now: Instant) {
        for request in std::mem::take(&mut self.waiting) {
            if self.counted.is_some() || request.until <= now {
                let summary = self.summarize(&request.filter, known, request.time, now);
                request.responder.answer(Response::Summary(summary));
            } else {
                self.waiting.push(request);
            }
        }
    }

    /// Returns the counts and the latest invocations.
    fn summarize(
        &mut self,
        filter: &SummaryFilter,
        Known { attempts, store }: Known<'_>,
        time: Timestamp,
        now: Instant,
    ) -> PartitionSummary {
        let walk = self.walk.as_ref().map(|walk| &walk.counted);
        let Some(counted) = self.counted.as_ref().or(walk) else {
            return PartitionSummary::default();
        };
        let failing = Failing::of(attempts);
        let with_invoked = self.counted.as_ref().filter(|_| filter.lists_invoked);
        let troubles = filter.counts_troubles.then(|| {
            let first_walk = self.walk.as_ref().filter(|_| self.counted.is_none());
            let troubles = first_walk.map_or(&self.troubles, |walk| &walk.troubles);
            let mut counts = troubles.report(attempts.retried(time), store, time);
            counts.complete &= first_walk.is_none();
            counts
        });
        let summary = PartitionSummary {
            invoked: with_invoked.and_then(Services::invoked),
            troubles,
            complete: self.counted.is_some(),
            ..counted.summarize(filter, &failing, time)
        };
        // Many remembered invocations have left the status, and older ones were forgotten before.
        let is_short = summary.latest.len() < filter.limit && summary.forgotten.is_some();
        if is_short && filter.before.is_none() && self.walk.is_none() && self.next_step <= now {
            self.walk = Some(Walk::new());
        }
        summary
    }
}

impl Walk {
    fn new() -> Self {
        Self {
            counted: Services::default(),
            troubles: Troubles::default(),
            next: InvocationId::new(PartitionKey(0), [0; 16]),
        }
    }

    /// Counts the next rows. Returns whether there are more.
    fn step(&mut self, store: &dyn Store) -> Result<bool, StoreError> {
        let (mut rows, mut bytes) = (0, 0);
        let mut has_more = false;
        store.scan(
            &keys::invocation(&self.next),
            &keys::table_end(Table::Invocation),
            &mut |key, value| {
                let Some(id) = keys::parse_invocation(key) else {
                    return ControlFlow::Continue(());
                };
                if rows == ROWS_A_STEP || BYTES_A_STEP <= bytes {
                    self.next = id;
                    has_more = true;
                    return ControlFlow::Break(());
                }
                rows += 1;
                bytes += value.len();
                // A damaged row is skipped here. It stops the partition when it is used.
                if let Ok(row) = state::Invocation::decode(value.clone()) {
                    self.troubles.change(None, Trouble::of(&row).as_ref());
                    let created_at = Timestamp(row.created_at);
                    let (status, until) = (listed_status(&row), counted_until(&row));
                    let service = row.target.map(|target| target.service);
                    let listed = Listed { created_at, id };
                    (self.counted).change(service.unwrap_or_default(), listed, until, None, status);
                }
                ControlFlow::Continue(())
            },
        )?;
        Ok(has_more)
    }
}

/// The invocations of each service, by stored status.
#[derive(Default)]
struct Services(HashMap<String, [Invocations; STATUSES.len()]>);

/// The invocations of one service and status: the oldest, those that are only counted, and the latest.
#[derive(Default)]
struct Invocations {
    count: u64,
    /// The number of completed ones whose retention ends at each time. Their rows are deleted later.
    expiring: BTreeMap<Timestamp, u64>,
    /// All that are later than `behind`.
    latest: BTreeSet<Listed>,
    behind: Option<Listed>,
    /// All up to `behind` that are earlier than `ahead`.
    oldest: BTreeSet<Listed>,
    ahead: Option<Listed>,
}

impl Services {
    fn change(
        &mut self,
        service: String,
        listed: Listed,
        until: Timestamp,
        from: Option<Status>,
        to: Option<Status>,
    ) {
        let statuses = self.0.entry(service).or_default();
        if let Some(from) = from {
            statuses[from as usize].remove(&listed);
        }
        if let Some(to) = to {
            statuses[to as usize].insert(listed);
        }
        let expiring = &mut statuses[Status::Completed as usize].expiring;
        if from == Some(Status::Completed)
            && let Entry::Occupied(mut count) = expiring.entry(until)
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        if to == Some(Status::Completed) {
            *expiring.entry(until).or_default() += 1;
        }
    }

    /// All invoked invocations, unless they are many or some are only counted.
    fn invoked(&self) -> Option<Vec<InvocationId>> {
        let services = self.0.values().map(|it| &it[Status::Invoked as usize]);
        let count: u64 = services.clone().map(|invoked| invoked.count).sum();
        if INVOKED_MAX < count {
            return None;
        }
        let remembered = services.flat_map(|invoked| invoked.latest.iter().chain(&invoked.oldest));
        let mut ids: Vec<_> = remembered.map(|listed| listed.id).collect();
        ids.sort_unstable();
        (ids.len() as u64 == count).then_some(ids)
    }

    fn summarize(
        &self,
        filter: &SummaryFilter,
        failing: &Failing<'_>,
        time: Timestamp,
    ) -> PartitionSummary {
        let wants_failing = filter.status == Some(InvocationStatus::BackingOff);
        let wants_running = matches!(
            filter.status,
            Some(InvocationStatus::Running | InvocationStatus::Ready)
        );
        let mut summary = PartitionSummary::default();
        let mut lists = Vec::new();
        for (service, statuses) in &self.0 {
            if filter.service.as_ref().is_some_and(|name| name != service) {
                continue;
            }
            let retrying = failing.listed.get(service.as_str());
            let retrying_count = failing.counts.get(service.as_str()).copied().unwrap_or(0);
            let mut count = |status, count: u64| {
                if count > 0 {
                    let service = service.clone();
                    summary.counts.push(StatusCount {
                        service,
                        status,
                        count,
                    });
                }
            };
            for (status, invocations) in STATUSES.into_iter().zip(statuses) {
                let status = InvocationStatus::of_stored(status);
                let runs = status == InvocationStatus::Running;
                let elsewhere = if runs { retrying_count } else { 0 };
                let expired: u64 = invocations.expiring.range(..=time).map(|(_, it)| it).sum();
                let left = invocations.count.saturating_sub(elsewhere + expired);
                count(status, left);
                if filter.status.is_none_or(|wanted| wanted == status) || runs && wants_running {
                    let forgotten = invocations.forgotten(filter);
                    summary.forgotten = (summary.forgotten.into_iter().chain(forgotten))
                        .min_by(|one, other| filter.compare(one, other));
                    lists.extend(invocations.remembered(filter));
                }
            }
            count(InvocationStatus::BackingOff, retrying_count);
            lists.extend(retrying.filter(|_| wants_failing));
        }
        summary.latest = first(&lists, filter, |listed| {
            !(wants_running && failing.contains(listed))
        });
        summary
    }
}

impl Invocations {
    fn insert(&mut self, listed: Listed) {
        self.count += 1;
        let older = if self.behind.is_none_or(|behind| behind < listed) {
            self.latest.insert(listed);
            if self.latest.len() <= LATEST_MAX {
                return;
            }
            self.behind = self.latest.pop_first();
            self.behind
        } else {
            Some(listed)
        };
        let older = older.filter(|older| self.ahead.is_none_or(|ahead| *older < ahead));
        self.oldest.extend(older);
        if OLDEST_MAX < self.oldest.len() {
            self.ahead = self.oldest.pop_last();
        }
    }

    fn remove(&mut self, listed: &Listed) {
        self.count = self.count.saturating_sub(1);
        if !self.latest.remove(listed) {
            self.oldest.remove(listed);
        }
        // Those in between have left the status as well.
        if self.count == (self.latest.len() + self.oldest.len()) as u64 {
            self.ahead = None;
            if self.oldest.is_empty() {
                self.behind = None;
            }
        }
    }

    /// The first one in the order of `filter` that may be missing in [`Self::remembered`].
    fn forgotten(&self, filter: &SummaryFilter) -> Option<Listed> {
        match (self.ahead, filter.oldest_first) {
            // Nothing is missing in between.
            (None, _) => None,
            (ahead, true) => ahead,
            (_, false) => self.behind,
        }
    }

    fn remembered(&self, filter: &SummaryFilter) -> impl Iterator<Item = &BTreeSet<Listed>> {
        let is_whole = self.ahead.is_none();
        let latest = (is_whole || !filter.oldest_first).then_some(&self.latest);
        let oldest = (is_whole || filter.oldest_first).then_some(&self.oldest);
        latest.into_iter().chain(oldest)
    }
}

/// The invocations that back off, by service. The store says that they are invoked.
struct Failing<'a> {
    counts: BTreeMap<&'a str, u64>,
    /// Those in memory.
    listed: BTreeMap<&'a str, BTreeSet<Listed>>,
}

impl<'a> Failing<'a> {
    fn of(attempts: &'a Attempts) -> Self {
        let (mut counts, mut listed) = (BTreeMap::new(), BTreeMap::<_, BTreeSet<_>>::new());
        for (service, invocation) in attempts.failing().take(FAILING_MAX) {
            *counts.entry(service).or_default() += 1;
            listed.entry(service).or_default().insert(invocation);
        }
        for (service, count) in attempts.scheduler.retries_on_disk() {
            *counts.entry(service).or_default() += count;
        }
        Self { counts, listed }
    }

    fn contains(&self, listed: &Listed) -> bool {
        self.listed.values().any(|failing| failing.contains(listed))
    }
}

/// Merges `lists` in the order of `filter`, up to its limit.
fn first(
    lists: &[&BTreeSet<Listed>],
    filter: &SummaryFilter,
    is_wanted: impl Fn(&Listed) -> bool,
) -> Vec<Listed> {
    let position = filter.before.map_or(Bound::Unbounded, Bound::Excluded);
    let mut heads: Vec<_> = (lists.iter())
        .filter_map(|list| {
            let mut rest: Box<dyn Iterator<Item = &Listed>> = match filter.oldest_first {
                true => Box::new(list.range((position, Bound::Unbounded))),
                false => Box::new(list.range((Bound::Unbounded, position)).rev()),
            };
            Some((rest.next()?, rest))
        })
        .collect();
    let mut first = Vec::new();
    while first.len() < filter.limit
        && let Some(next) =
            (0..heads.len()).min_by(|one, other| filter.compare(heads[*one].0, heads[*other].0))
    {
        let (head, rest) = &mut heads[next];
        let listed = *head;
        match rest.next() {
            Some(following) => *head = following,
            None => drop(heads.swap_remove(next)),
        }
        if is_wanted(listed) {
            first.push(*listed);
        }
    }
    first
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
