//! Counts the invocations of the partition by service and status, and remembers the latest and the oldest of each.
//! It also [ranks](rankings) the completed and the resting ones, and counts the [destinations] of the latter.
//!
//! The index is only in memory, and every change of a status updates it. A new leader builds it with a [`Walk`], which
//! reads the store in small steps. Start at [`StatusIndex::change`] and [`StatusIndex::ask`].

mod destinations;
mod lists;
mod rankings;
mod walk;

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::Instant;
use abide_partition_client::Responder;
use abide_partition_client::api::InvocationStatus;
use abide_partition_client::protocol::Response;
use abide_partition_client::ranking::{Candidate, Candidates, Ranking, RankingRequest};
use abide_partition_client::summary::{Listed, PartitionSummary, SummaryFilter};
use abide_partition_client::troubles::TroubleSum;
use abide_state_machine::proto::Status;
use abide_state_machine::{Ended, Resting, StateMachine, Store, StoreError, Trouble, TroubleKind};
use abide_types::{InvocationId, Timestamp};

use self::destinations::Destinations;
use self::lists::{Failing, OLDEST_MAX, Services};
use self::rankings::Rankings;
use self::walk::{Source, Walk};
use super::troubles::Troubles;
use crate::leader::attempts::invoked::Attempts;
use crate::reporting::status::OpenFailures;

/// The pause between two steps of a walk.
const STEP_AFTER: Duration = Duration::from_millis(20);
/// The delay before the first walk, because a new leader has more urgent work.
const FIRST_STEP_AFTER: Duration = Duration::from_secs(1);
/// How long a request waits for the first walk. Shorter than the time after which the client leaves the partition out.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The most requests that may wait for the first walk. Further requests get an incomplete summary at once.
const WAITING_MAX: usize = 256;
/// The minimum pause between two walks that only refill the lists of remembered invocations.
const WALK_AFTER: Duration = Duration::from_secs(60);
/// How long after the end of a short retention its deletion is due.
const DELETION_DELAY_MAX: Duration = Duration::from_secs(61);

/// The invocations of the partition by service and status.
pub(crate) struct StatusIndex {
    /// The counts and lists of all services. `None` until the first walk ends.
    counted: Option<Services>,
    /// The counts of stuck and failed invocations. Empty until the first walk ends.
    troubles: Troubles,
    /// Empty until the first walk ends.
    destinations: Destinations,
    /// Has each invocation that has completed or begun to rest under this leader, and each that a walk has read.
    rankings: Rankings,
    /// Whether those include all completed invocations. Each walk reads all resting ones.
    has_ranked_all: bool,
    walk: Option<Walk>,
    /// When the walk continues, or when the next one may start.
    next_step: Instant,
    /// The requests that wait for the counts. Invariant: empty unless the first walk is in progress, because only its
    /// steps answer them.
    waiting: Vec<Waiting>,
}

/// What a summary needs besides the index.
#[derive(Clone, Copy)]
pub(crate) struct Known<'a> {
    pub(crate) attempts: &'a Attempts,
    pub(crate) store: &'a dyn Store,
    /// When the next invocations or journals are due for their deletion.
    pub(crate) next_deletion: Option<Timestamp>,
}

impl<'a> Known<'a> {
    pub(crate) fn of(
        attempts: &'a Attempts,
        store: &'a dyn Store,
        machine: &mut StateMachine,
    ) -> Result<Self, StoreError> {
        Ok(Self { attempts, store, next_deletion: machine.upkeep(store)?.expires_at })
    }
}

/// A request that waits for the first walk.
struct Waiting {
    filter: SummaryFilter,
    responder: Responder,
    time: Timestamp,
    until: Instant,
}

impl StatusIndex {
    /// An index that begins to count.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            counted: None,
            troubles: Troubles::default(),
            destinations: Destinations::default(),
            rankings: Rankings::default(),
            has_ranked_all: false,
            walk: Some(Walk::new(Source::Undecided)),
            next_step: now + FIRST_STEP_AFTER,
            waiting: Vec::new(),
        }
    }

    /// Moves an invocation from one status to another. A status of `None` means that the invocation is not listed. A
    /// completed invocation is counted only up to `until`, the end of its retention.
    pub(crate) fn change(
        &mut self,
        service: String,
        listed: Listed,
        until: Timestamp,
        from: Option<Status>,
        to: Option<Status>,
    ) {
        // Update a running walk only for rows that it has passed. It will read the new status of the others itself.
        if let Some(walk) = &mut self.walk {
            let is_counted =
                |status: &Status| walk.has_passed(&listed.id, (*status == Status::Completed).then_some(until));
            let from = from.filter(is_counted);
            let to = to.filter(is_counted);
            walk.counted.change(service.clone(), listed, until, from, to);
        }
        if let Some(counted) = &mut self.counted {
            counted.change(service, listed, until, from, to);
        }
    }

    /// Updates the counts of stuck and failed invocations when the trouble of one changes. `None` means no trouble.
    pub(crate) fn change_trouble(&mut self, id: &InvocationId, from: Option<&Trouble>, to: Option<&Trouble>) {
        if let Some(walk) = &mut self.walk {
            let is_counted = |trouble: &&Trouble| {
                walk.has_passed(id, (trouble.kind == TroubleKind::Failed).then_some(trouble.until))
            };
            let from = from.filter(is_counted);
            let to = to.filter(is_counted);
            walk.troubles.change(from, to);
        }
        if self.counted.is_some() {
            self.troubles.change(from, to);
        }
    }

    /// Updates the counts and the ranking of resting invocations. `None` means that the invocation does not rest.
    pub(crate) fn change_resting(&mut self, id: InvocationId, from: Option<&Resting>, to: Option<&Resting>) {
        if let Some(walk) = self.walk.as_mut().filter(|walk| walk.has_passed(&id, None)) {
            walk.destinations.change(from, to);
        }
        if self.counted.is_some() {
            self.destinations.change(from, to);
        }
        self.rankings.change_resting(id, from, to);
    }

    /// Ranks a completed invocation. `time` is that by which retentions end.
    pub(crate) fn rank(&mut self, ended: Ended, time: Timestamp) {
        self.rankings.add(ended, time);
    }

    /// The failed and the paused invocations at `time`, by service and handler.
    pub(crate) fn open_failures(&self, time: Timestamp) -> BTreeMap<(String, String), OpenFailures> {
        self.troubles.open_failures(time)
    }

    /// Returns when the next [`Self::step`] is due, or `None` if no walk is in progress.
    pub(crate) fn next_step(&self) -> Option<Instant> {
        self.walk.as_ref().map(|_| self.next_step)
    }

    /// Continues the walk if that is due. Returns the number of rows that it has read.
    pub(crate) fn step(&mut self, store: &dyn Store, now: Instant) -> Result<usize, StoreError> {
        let Some(walk) = self.walk.as_mut().filter(|_| self.next_step <= now) else {
            return Ok(0);
        };
        let rows = walk.step(store)?;
        for ended in walk.completed.drain(..) {
            // No list needs to be pruned for this.
            self.rankings.add(ended, Timestamp::default());
        }
        for (id, resting) in walk.resting.drain(..) {
            self.rankings.change_resting(id, None, Some(&resting));
        }
        self.next_step = now + STEP_AFTER;
        if let Some(walk) = self.walk.take_if(|walk| walk.has_ended()) {
            self.has_ranked_all |= walk.has_read_all();
            self.troubles = walk.troubles;
            self.destinations = walk.destinations;
            if self.counted.replace(walk.counted).is_some() {
                self.next_step = now + WALK_AFTER;
            }
        }
        Ok(rows)
    }

    /// Answers with a summary when all invocations are counted, or with an incomplete one after [`WAIT_MAX`].
    /// Invocations whose retention has ended by `time` are not counted.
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
        self.waiting.push(Waiting { filter, responder, time, until: now + WAIT_MAX });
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
        Known { attempts, store, next_deletion }: Known<'_>,
        time: Timestamp,
        now: Instant,
    ) -> PartitionSummary {
        if let Some(request) = &filter.ranking {
            return PartitionSummary { candidates: self.candidates(request, time, now), ..PartitionSummary::default() };
        }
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
            let mut waiting = BTreeMap::<_, TroubleSum>::new();
            for (part, sum) in attempts.waiting_for_runners(time) {
                waiting.entry(part).and_modify(|known| known.add(&sum)).or_insert(sum);
            }
            counts.counts.extend(waiting);
            counts
        });
        let mut summary = PartitionSummary {
            invoked: with_invoked.and_then(Services::invoked),
            resting: (filter.counts_resting && self.counted.is_some()).then(|| self.destinations.counts()),
            troubles,
            is_expiring: next_deletion.is_some_and(|at| at <= time.plus(DELETION_DELAY_MAX)),
            complete: self.counted.is_some(),
            ..counted.summarize(filter, &failing, time)
        };
        // The list can be too short: many remembered invocations have left the status, and the others were only
        // counted. A new walk then refills the lists.
        let is_short = summary.latest.len() < filter.limit && summary.forgotten.is_some();
        if is_short && filter.before.is_none() {
            // The state machine's index yields only the latest completed invocations, so a list that can include
            // others needs all rows.
            let source = match filter.status {
                None | Some(InvocationStatus::Completed) => Source::Rows,
                Some(_) => Source::Undecided,
            };
            self.walk_again(source, now);
            summary.complete &= self.walk.is_none();
        }
        summary
    }

    /// `None` if the index lacks invocations. A walk through all rows then adds them for later requests.
    fn candidates(&mut self, request: &RankingRequest, time: Timestamp, now: Instant) -> Option<Candidates> {
        let counted = self.counted.as_ref()?;
        let mut candidates = if matches!(request.ranking, Ranking::Newest | Ranking::Oldest) {
            counted.candidates(request)
        } else if self.has_ranked_all || !request.has_status(Status::Completed) {
            self.rankings.candidates(request, time)
        } else {
            self.walk_again(Source::Rows, now);
            return None;
        };
        if request.ranking == Ranking::LastModified && request.has_status(Status::Invoked) {
            let invoked = counted.invoked()?.into_iter();
            candidates.listed.extend(invoked.map(|id| Candidate { rank: Candidate::UNKNOWN_RANK, id }));
        }
        candidates.rows_of_scan = counted.rows_of_scan(&request.statuses);
        let is_drained = candidates.bound.is_some() && candidates.listed.len() < request.limit.min(OLDEST_MAX);
        if request.ranking == Ranking::Oldest && is_drained {
            self.walk_again(Source::Rows, now);
        }
        candidates.truncate(request.limit);
        Some(candidates)
    }

    /// Begins another walk, unless one is in progress or has ended a moment ago.
    fn walk_again(&mut self, source: Source, now: Instant) {
        if self.walk.is_none() && self.next_step <= now + STEP_AFTER {
            self.walk = Some(Walk::new(source));
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod indexed_tests;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
