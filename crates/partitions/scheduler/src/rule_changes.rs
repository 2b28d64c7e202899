//! Applies changes of the rules, and handles a leader's requests to the keeper and their answers.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_schema::{Pattern, RuleBook};
use abide_types::{InvocationId, PartitionId, QueueId, Timestamp};

use crate::entry::EntryState;
use crate::fair_queue::QueuedLane;
use crate::keeper::{Grant, Need};
use crate::lane::LaneState;
use crate::rule_bucket::RateOrigin;
use crate::scheduler::Scheduler;

impl Scheduler {
    /// The rules in force.
    pub fn book(&self) -> &RuleBook {
        self.rules.book()
    }

    /// Whether former leaders may have used the starts of the rule with this pattern.
    pub fn rate_origin(&self, pattern: &Pattern) -> RateOrigin {
        self.rules.origin(pattern)
    }

    /// Whether this leader has ever seen a rule for a subject other than a scope. If so, each start needs
    /// [`Self::confirm`].
    pub fn has_subjects(&self) -> bool {
        self.rules.has_subjects
    }

    /// Replaces the rules. Running attempts continue and count toward the new limits. `now` and `time` are the same
    /// moment. A new leader calls this at once, even without rules, so that it knows which later ones are new.
    pub fn set_book(&mut self, book: Arc<RuleBook>, now: Instant, time: Timestamp) {
        self.ranks.advance(now);
        self.rules.set_book(book, time, &mut self.ranks);
        self.take_freed();
        // Rank all lanes again, because their priorities may have changed.
        for turn in std::mem::take(&mut self.fair_queue).iter() {
            self.leave_turn(turn.lane, LaneState::Aside);
            self.settle(turn.lane);
        }
    }

    /// Counts a running attempt toward `subjects`, whose rules may have been created after it started.
    pub fn count_toward(&mut self, id: &InvocationId, mut subjects: Vec<String>) {
        let Some((former, EntryState::Running(_))) = self.entries.get(id).and_then(|entry| entry.in_lane) else {
            return;
        };
        // The attempt still counts toward the subjects whose rules were deleted.
        let known = self.lanes[former].description.subjects.iter();
        let deleted: Vec<_> = known.filter(|subject| !subjects.contains(subject)).cloned().collect();
        subjects.extend(deleted);
        self.change(id, |entry| entry.subjects = subjects);
        if let Some(lane) = self.lane_for(id, false).filter(|lane| *lane != former) {
            self.rules.join(&self.lanes[lane].levels);
            // The congestion window counts the attempt as a new start.
            self.move_to_lane(id, Some((lane, EntryState::Running(self.window.period))));
        }
    }

    /// Counts an attempt that runs without a turn, such as that of a former leader. It can exceed a limit, and further
    /// starts then wait. `subjects` replaces those that the invocation is known to belong to.
    pub fn count_as_running(&mut self, id: &InvocationId, subjects: Option<Vec<String>>) {
        self.change(id, |entry| {
            entry.has_run = true;
            if let Some(subjects) = subjects {
                entry.subjects = subjects;
            }
        });
        if let Some(lane) = self.lane_for(id, false) {
            self.rules.join(&self.lanes[lane].levels);
            self.move_to_lane(id, Some((lane, EntryState::Running(self.window.period))));
        }
    }

    /// Pauses or resumes the queue of a scope and limit key. Running attempts continue.
    pub fn pause_queue(&mut self, queue: QueueId, is_paused: bool) {
        self.rules.pause(queue, is_paused);
        let lanes = self.lanes.iter().filter(|(_, lane)| lane.queue == Some(queue));
        for lane in lanes.map(|(id, _)| id).collect::<Vec<_>>() {
            self.settle(lane);
        }
    }

    /// Converts the ends of pauses again after the time of day has jumped, and makes all unread rows due for another
    /// look. `now` and `time` are the same moment.
    pub fn set_time(&mut self, now: Instant, time: Timestamp) {
        self.ranks.advance(now);
        self.rules.set_time(time, &mut self.ranks);
        self.take_freed();
        for id in self.lanes.iter().map(|(id, _)| id).collect::<Vec<_>>() {
            self.lanes.change(id, |lane| {
                if let Some(unread) = &mut lane.rows.unread {
                    unread.due = unread.due.min(now);
                }
            });
        }
    }

    /// Whether a rule limits the concurrency of a subject that spans partitions.
    pub fn has_shared_concurrency(&self) -> bool {
        self.rules.has_shared_concurrency
    }

    /// Whether [`Self::ask_keeper`] has something to ask for.
    pub fn wants_to_ask(&self) -> bool {
        self.rules.wants_to_ask()
    }

    /// Returns the contents of a request to the keeper: the subjects, each with what this leader needs of it.
    ///
    /// `request` is this leader's partition and the number of the request. With `is_complete`, the request also covers
    /// all subjects whose running attempts the keeper counts. If no answer arrives, the scheduler wants to ask again at
    /// `lost_at`.
    pub fn ask_keeper(
        &mut self,
        request: (PartitionId, u64),
        is_complete: bool,
        now: Instant,
        lost_at: Instant,
    ) -> Vec<(String, Need)> {
        let wanted = |turn: QueuedLane| match &self.lanes[turn.lane] {
            lane if lane.has_pass => 1,
            lane => lane.head.len(),
        };
        self.rules.ask(request, is_complete, wanted, now, lost_at)
    }

    /// Accepts the keeper's grant for a subject, in answer to request `number`. The grant expires `lease` after the
    /// request was sent.
    pub fn grant(&mut self, number: u64, grant: (&str, Grant), lease: Duration, now: Instant) {
        self.ranks.advance(now);
        self.rules.grant(number, grant, lease, &mut self.ranks);
        self.take_freed();
    }

    /// Accepts the keeper's notice that invocations wait, because a subject has reached its limit on concurrency.
    pub fn on_needed(&mut self, subject: &str, now: Instant) {
        self.rules.on_needed(subject, now);
    }

    /// Makes the next request for a subject due now. The keeper asks for this when attempts have ended in other
    /// partitions, or when it recalls a standing grant.
    pub fn ask_now(&mut self, subject: &str, now: Instant) {
        self.ranks.advance(now);
        self.rules.ask_now(subject, &mut self.ranks);
        self.take_freed();
    }
}
