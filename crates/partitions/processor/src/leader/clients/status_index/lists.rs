//! The number of invocations of each service and status, with lists of the latest and the oldest ones.
//!
//! Memory cannot hold all invocations, so those between the two lists are only counted. For example, of 5,000 suspended
//! invocations, the latest 1,000 and the oldest 512 are listed. Start at [`Services`].

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use abide_clock::random::HashMap;
use abide_partition_client::api::InvocationStatus;
use abide_partition_client::ranking::{Candidate, Candidates, Ranking, RankingRequest};
use abide_partition_client::summary::{Listed, PartitionSummary, StatusCount, SummaryFilter};
use abide_state_machine::STATUSES;
use abide_state_machine::proto::Status;
use abide_types::{InvocationId, PartitionKey, Timestamp};

use crate::leader::attempts::invoked::Attempts;

/// How many of the latest invocations are remembered for each service and status.
pub(super) const LATEST_MAX: usize = 1000;
/// How many of the oldest invocations are remembered in addition. Those between the two lists are only counted.
/// A list of the web UI has 500, and calls without a key can all be in one partition.
pub(super) const OLDEST_MAX: usize = 512;
/// The most invocations in memory that a summary counts as backing off. Any further ones are counted as running.
const FAILING_MAX: usize = 5000;
/// The most invoked invocations that a summary lists.
pub(super) const INVOKED_MAX: u64 = 1024;

/// The invocations of each service, by stored status.
#[derive(Default)]
pub(super) struct Services(HashMap<String, [Invocations; STATUSES.len()]>);

/// The invocations of one service and status: the oldest, those that are only counted, and the latest.
#[derive(Default)]
struct Invocations {
    count: u64,
    /// The number of completed invocations whose retention ends at each time. A summary subtracts the expired ones,
    /// because their rows are deleted only later.
    expiring: BTreeMap<Timestamp, u64>,
    /// All invocations that are later than `behind`, or all invocations if `behind` is `None`.
    latest: BTreeSet<Listed>,
    behind: Option<Listed>,
    /// The invocations up to `behind` that are earlier than `ahead`. Those from `ahead` to `behind` are only counted,
    /// and `ahead` is `None` if there is no such gap.
    oldest: BTreeSet<Listed>,
    ahead: Option<Listed>,
}

impl Services {
    pub(super) fn change(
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

    /// Adds `count` completed invocations whose retention ends at `until` to the counts, without listing them.
    pub(super) fn count_completed(&mut self, service: &str, until: Timestamp, count: u64) {
        let completed = self.completed(service);
        completed.count += count;
        *completed.expiring.entry(until).or_default() += count;
    }

    /// Lists a completed invocation that [`Self::count_completed`] has already counted.
    pub(super) fn remember_completed(&mut self, service: &str, listed: Listed) {
        self.completed(service).remember(listed);
    }

    /// Records that the completed invocations which are counted but not listed were created no later than `until`. The
    /// lists have gaps up to that time, so they keep only later invocations. Does nothing if all are listed.
    pub(super) fn forget_completed(&mut self, service: &str, until: Timestamp) {
        let completed = self.completed(service);
        if completed.lists_all() {
            return;
        }
        let first_at = |created_at| Listed { created_at, id: InvocationId::new(PartitionKey(0), [0; 16]) };
        let behind = first_at(Timestamp(until.0.saturating_add(1)));
        completed.latest.retain(|listed| behind < *listed);
        completed.behind = completed.behind.max(Some(behind));
        completed.oldest.clear();
        completed.ahead = Some(first_at(Timestamp(0)));
    }

    fn completed(&mut self, service: &str) -> &mut Invocations {
        &mut self.0.entry(service.to_owned()).or_default()[Status::Completed as usize]
    }

    /// Returns the IDs of all invocations with the status `Invoked`. `None` if there are more than [`INVOKED_MAX`], or
    /// if some are counted but not listed.
    pub(super) fn invoked(&self) -> Option<Vec<InvocationId>> {
        let services = self.0.values().map(|by_status| &by_status[Status::Invoked as usize]);
        let count: u64 = services.clone().map(|invoked| invoked.count).sum();
        if count > INVOKED_MAX {
            return None;
        }
        let remembered = services.flat_map(|invoked| invoked.latest.iter().chain(&invoked.oldest));
        let mut ids: Vec<_> = remembered.map(|listed| listed.id).collect();
        ids.sort_unstable();
        (ids.len() as u64 == count).then_some(ids)
    }

    /// Whether the lists have all completed invocations.
    pub(super) fn lists_all_completed(&self) -> bool {
        self.0.values().all(|by_status| by_status[Status::Completed as usize].lists_all())
    }

    /// The number of rows that a scan for invocations with these statuses reads. All statuses if there are none.
    pub(super) fn rows_of_scan(&self, statuses: &[Status]) -> u64 {
        let reads_completed = statuses.is_empty() || statuses.contains(&Status::Completed);
        let lists = self.0.values().flat_map(|by_status| STATUSES.into_iter().zip(by_status));
        let read = lists.filter(|(status, _)| reads_completed || *status != Status::Completed);
        read.map(|(_, invocations)| invocations.count).sum()
    }

    /// The newest or the oldest invocations, up to the limit for each service and status.
    pub(super) fn candidates(&self, request: &RankingRequest) -> Candidates {
        let mut all = Candidates::default();
        let services = self.0.iter().filter(|(name, _)| request.services.is_empty() || request.services.contains(name));
        for (status, invocations) in services.flat_map(|(_, by_status)| STATUSES.into_iter().zip(by_status)) {
            if request.has_status(status) {
                all.add(invocations.candidates(request));
            }
        }
        all
    }

    pub(super) fn summarize(&self, filter: &SummaryFilter, failing: &Failing<'_>, time: Timestamp) -> PartitionSummary {
        let wants_failing = filter.status == Some(InvocationStatus::BackingOff);
        let wants_running = matches!(filter.status, Some(InvocationStatus::Running | InvocationStatus::Ready));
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
                    summary.counts.push(StatusCount { service, status, count });
                }
            };
            for (status, invocations) in STATUSES.into_iter().zip(statuses) {
                let status = InvocationStatus::of_stored(status);
                let runs = status == InvocationStatus::Running;
                let elsewhere = if runs { retrying_count } else { 0 };
                let expired: u64 = invocations.expiring.range(..=time).map(|(_, count)| count).sum();
                let left = invocations.count.saturating_sub(elsewhere + expired);
                count(status, left);
                if filter.status.is_none_or(|wanted| wanted == status) || runs && wants_running {
                    let forgotten = invocations.forgotten(filter.oldest_first);
                    summary.forgotten =
                        summary.forgotten.into_iter().chain(forgotten).min_by(|one, other| filter.compare(one, other));
                    lists.extend(invocations.remembered(filter.oldest_first));
                }
            }
            count(InvocationStatus::BackingOff, retrying_count);
            lists.extend(retrying.filter(|_| wants_failing));
        }
        summary.latest = first(&lists, filter, |listed| !(wants_running && failing.contains(listed)));
        summary
    }
}

impl Invocations {
    fn insert(&mut self, listed: Listed) {
        self.count += 1;
        self.remember(listed);
    }

    fn remember(&mut self, listed: Listed) {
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
        if self.oldest.len() > OLDEST_MAX {
            self.ahead = self.oldest.pop_last();
        }
    }

    fn remove(&mut self, listed: &Listed) {
        self.count = self.count.saturating_sub(1);
        if !self.latest.remove(listed) {
            self.oldest.remove(listed);
        }
        // If all remaining invocations are listed, the gap between the two lists has closed.
        if self.lists_all() {
            self.ahead = None;
            if self.oldest.is_empty() {
                self.behind = None;
            }
        }
    }

    fn lists_all(&self) -> bool {
        self.count == (self.latest.len() + self.oldest.len()) as u64
    }

    /// Returns the first position from one end at which [`Self::remembered`] may lack invocations. `None` if it lacks
    /// none.
    fn forgotten(&self, oldest_first: bool) -> Option<Listed> {
        match (self.ahead, oldest_first) {
            // Nothing is missing in between.
            (None, _) => None,
            (ahead, true) => ahead,
            (_, false) => self.behind,
        }
    }

    fn remembered(&self, oldest_first: bool) -> impl Iterator<Item = &BTreeSet<Listed>> {
        let is_whole = self.ahead.is_none();
        let latest = (is_whole || !oldest_first).then_some(&self.latest);
        let oldest = (is_whole || oldest_first).then_some(&self.oldest);
        latest.into_iter().chain(oldest)
    }

    fn candidates(&self, request: &RankingRequest) -> Candidates {
        let oldest_first = request.ranking == Ranking::Oldest;
        let is_wanted = |candidate: &Candidate| request.has_rank(candidate.rank);
        let candidate = |listed: &Listed| {
            let rank = if oldest_first { !listed.created_at.0 } else { listed.created_at.0 };
            Candidate { rank, id: listed.id }
        };
        // The additional one becomes the bound when the list is cut.
        let count = request.limit.saturating_add(1);
        let mut listed = Vec::new();
        for list in self.remembered(oldest_first) {
            if oldest_first {
                listed.extend(list.iter().map(candidate).filter(is_wanted).take(count));
            } else {
                listed.extend(list.iter().rev().map(candidate).filter(is_wanted).take(count));
            }
        }
        let bound = self.forgotten(oldest_first).map(|forgotten| candidate(&forgotten).rank);
        Candidates { listed, bound, rows_of_scan: 0 }
    }
}

/// The invocations that wait for a retry, by service. Their stored status is `Invoked`, so only the leader can tell
/// them from running ones.
pub(super) struct Failing<'a> {
    counts: BTreeMap<&'a str, u64>,
    /// The invocations that are in memory. Those in the backlog appear only in `counts`.
    listed: BTreeMap<&'a str, BTreeSet<Listed>>,
}

impl<'a> Failing<'a> {
    pub(super) fn of(attempts: &'a Attempts) -> Self {
        let mut counts = BTreeMap::new();
        let mut listed = BTreeMap::<_, BTreeSet<_>>::new();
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
fn first(lists: &[&BTreeSet<Listed>], filter: &SummaryFilter, is_wanted: impl Fn(&Listed) -> bool) -> Vec<Listed> {
    let position = filter.before.map_or(Bound::Unbounded, Bound::Excluded);
    let mut heads: Vec<_> = lists
        .iter()
        .filter_map(|list| {
            let mut rest: Box<dyn Iterator<Item = &Listed>> = if filter.oldest_first {
                Box::new(list.range((position, Bound::Unbounded)))
            } else {
                Box::new(list.range((Bound::Unbounded, position)).rev())
            };
            Some((rest.next()?, rest))
        })
        .collect();
    let mut first = Vec::new();
    while first.len() < filter.limit
        && let Some(next) = (0..heads.len()).min_by(|one, other| filter.compare(heads[*one].0, heads[*other].0))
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
