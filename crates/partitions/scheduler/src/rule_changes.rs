//! Applies changes of the rules, and exchanges starts with the keeper.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_schema::RuleBook;
use abide_types::{InvocationId, PartitionId, QueueId, Timestamp};

use crate::entry::EntryState;
use crate::fair_queue::QueuedLane;
use crate::keeper::{Grant, Need};
use crate::lane::LaneState;
use crate::scheduler::Scheduler;

impl Scheduler {
    /// The rules in force.
    pub fn book(&self) -> &RuleBook {
        self.rules.book()
    }

    /// Whether there have been rules for other subjects than scopes, so that starts need [`Self::confirm`].
    pub fn has_subjects(&self) -> bool {
        self.rules.has_subjects
    }

    /// Replaces the rules. Running attempts continue and count toward the new limits. `now` and `time` are the same
    /// moment.
    pub fn set_book(&mut self, book: Arc<RuleBook>, now: Instant, time: Timestamp) {
        self.ranks.advance(now);
        self.rules.set_book(book, time, &mut self.ranks);
        self.take_freed();
        // Priorities may have changed.
        for turn in std::mem::take(&mut self.turns).iter() {
            self.leave_turn(turn.lane, LaneState::Aside);
            self.settle(turn.lane);
        }
    }

    /// Counts a running attempt toward further subjects, whose rules are new.
    pub fn count_toward(&mut self, id: &InvocationId, mut subjects: Vec<String>) {
        let Some((former, EntryState::Running(_))) = self.entries.get(id).and_then(|it| it.in_lane) else {
            return;
        };
        // It still counts toward those whose rules were deleted.
        let known = self.lanes[former].description.subjects.iter();
        let deleted: Vec<_> = known.filter(|it| !subjects.contains(it)).cloned().collect();
        subjects.extend(deleted);
        self.change(id, |entry| entry.subjects = subjects);
        if let Some(lane) = self.lane_for(id, false).filter(|lane| *lane != former) {
            self.rules.join(&self.lanes[lane].levels);
            // For the pace, it starts again.
            self.move_to_lane(id, Some((lane, EntryState::Running(self.window.period))));
        }
    }

    /// Pauses or resumes the queue of a scope and limit key. Running attempts continue.
    pub fn pause_queue(&mut self, queue: QueueId, is_paused: bool) {
        self.rules.pause(queue, is_paused);
        let lanes = self.lanes.iter().filter(|(_, it)| it.queue == Some(queue));
        for lane in lanes.map(|(id, _)| id).collect::<Vec<_>>() {
            self.settle(lane);
        }
    }

    /// Turns dates into instants again after the time of day has jumped. `now` and `time` are the same moment.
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

    /// Whether rules limit the concurrency of subjects that all partitions run.
    pub fn has_shared_concurrency(&self) -> bool {
        self.rules.has_shared_concurrency
    }

    /// Whether [`Self::ask_keeper`] has something to ask for.
    pub fn wants_to_ask(&self) -> bool {
        self.rules.wants_to_ask()
    }

    /// The subjects for which the keeper should grant starts, with what this leader needs. Its partition and a number
    /// identify the `request`. `is_complete` adds all subjects whose running attempts the keeper counts. Without an
    /// answer, it is repeated at `lost_at`.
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

    /// The keeper has answered request `number` with a grant for a subject. It is valid for `lease` since the request.
    pub fn grant(&mut self, number: u64, grant: (&str, Grant), lease: Duration, now: Instant) {
        self.ranks.advance(now);
        self.rules.grant(number, grant, lease, &mut self.ranks);
        self.take_freed();
    }

    /// The keeper says that attempts of a subject have ended elsewhere, or that it needs the standing grant.
    pub fn ask_now(&mut self, subject: &str, now: Instant) {
        self.ranks.advance(now);
        self.rules.ask_now(subject, &mut self.ranks);
        self.take_freed();
    }
}
