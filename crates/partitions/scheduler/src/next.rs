//! Decides which invocation starts next. Start at [`Scheduler::next`].
//!
//! Gates and rules are checked only when the turn of a lane comes. A lane that fails a check leaves the fair queue and
//! waits at that gate or level, so it costs nothing until that opens.
//!
//! **Invariant:** if lanes wait at a gate or level that is open, then one lane that needs it is in the fair queue. If
//! it opens at a known time, [`Scheduler::next_wake`] returns that time or an earlier one.

use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_pacing::LimitedPlace;
use abide_probe::{self as probe, Probe};
use abide_types::{DeploymentId, InvocationId};

use crate::congestion_window::COMMITS;
use crate::entry::EntryState;
use crate::fair_queue::QueuedLane;
use crate::handlers::{Gate, HandlerId};
use crate::lane::{Clients, Lane, LaneState};
use crate::leader_queue::Claim;
use crate::quickest_commits::CommitPath;
use crate::scheduler::Scheduler;

/// How often a leader that lacks slots looks for a reserved one. It has to poll, because it is not woken when another
/// partition frees a reserved slot.
const RESERVE_INTERVAL: Duration = Duration::from_millis(100);

impl Scheduler {
    /// Whether the leader should acquire a slot and call [`Self::next`]: a lane waits for its turn, and the congestion
    /// window has room.
    pub fn wants_slot(&self) -> bool {
        self.has_turns() && self.window.has_room()
    }

    fn has_turns(&self) -> bool {
        !self.is_paused && !self.fair_queue.is_empty()
    }

    /// Returns the next invocation that may start, and counts it as running from now on. `None` if nothing can start.
    pub fn next(&mut self, now: Instant) -> Option<InvocationId> {
        self.ranks.advance(now);
        let running = self.lacks_slots.then(|| self.handlers.node.running());
        while self.wants_slot() {
            let has_slot = |turn: &QueuedLane| {
                running.as_ref().is_none_or(|running| self.may_use_reserve(&self.lanes[turn.lane], running))
            };
            let turn = self.fair_queue.iter().find(has_slot)?;
            if let Some(lane_state) = self.obstacle(turn) {
                self.fair_queue.remove(turn);
                self.leave_turn(turn.lane, lane_state);
            } else if let Some(id) = self.serve(turn) {
                return Some(id);
            }
        }
        None
    }

    /// The party whose turn it is. The leader waits for a slot of the node on behalf of that party.
    pub fn claim(&self, now: Instant) -> Claim {
        self.fair_queue.claim(now)
    }

    /// Whether a lane may use a reserved slot. `running` has the node's running attempts for each deployment.
    ///
    /// Attempts that hang never return their slots, so the reserve is kept for the parties that do not hang. The first
    /// of these that has more than a quarter of the node's running attempts decides:
    ///
    /// - The lane's scope or key, or else its handler's attempts without either: the lane gets no reserved slot.
    /// - Its handler, in all scopes and keys: the lane leaves two thirds of the reserve free.
    /// - Its deployment: the lane leaves one third free.
    ///
    /// Whichever of the three hangs, the invocations outside of it thus still find a slot.
    fn may_use_reserve(&self, lane: &Lane, running: &HashMap<Option<DeploymentId>, usize>) -> bool {
        let handler = &self.handlers[lane.handler].load;
        let of_party = match lane.holder {
            Some(holder) => self.running_of.get(&holder).copied().unwrap_or(0),
            None => handler.running_alone.get(),
        };
        let of_deployment = running.get(&*handler.deployment.lock()).copied();
        let counts = [of_party, handler.running(), of_deployment.unwrap_or(0)];
        let quarter = running.values().sum::<usize>() / 4;
        let left_thirds = [3.0, 2.0, 1.0].into_iter().zip(counts);
        let mut left_thirds = left_thirds.filter(|(_, count)| quarter < *count);
        left_thirds.next().is_none_or(|(thirds, _)| thirds / 3.0 < self.free_reserve)
    }

    /// Checks the pause, the gates, the rules and the runners for a lane whose turn it is. If one of them stops the lane, makes the
    /// lane wait there and returns its new state. `None` if the lane can start an attempt.
    fn obstacle(&mut self, turn: QueuedLane) -> Option<LaneState> {
        let lane = &self.lanes[turn.lane];
        let now = self.ranks.now;
        if self.is_queue_paused(lane) {
            return Some(LaneState::Aside);
        }
        if self.is_outdated(lane) {
            return None;
        }
        let handler = &mut self.handlers[lane.handler];
        if lane.meets(Gate::Sends) && !lane.has_pass {
            match handler.load.desertions.take_pass(lane.stored, now) {
                Some(true) => self.lanes.change(turn.lane, |lane| lane.has_pass = true),
                Some(false) => {
                    handler.parked[Gate::Sends as usize].insert(turn);
                    return Some(LaneState::AtGate(turn, Gate::Sends));
                }
                None => {}
            }
        }
        let lane = &self.lanes[turn.lane];
        if let Some(level) = self.rules.block(&lane.levels, turn, now) {
            return Some(LaneState::AtLevel(turn, level, now));
        }
        let gates = [Gate::Retries, Gate::Service].into_iter();
        let mut gates = gates.filter(|gate| lane.meets(*gate));
        let Some(gate) = gates.find(|gate| handler.opens_at(*gate, now).is_some()) else {
            // Last, so that only an invocation that could start takes the slot of a runner.
            let subject = lane.runners.as_ref().filter(|subject| self.runners.block(subject, turn))?;
            return Some(LaneState::AtRunners(turn, subject.clone()));
        };
        if gate == Gate::Retries {
            probe::reached(Probe::RetriesLimited);
        }
        handler.parked[gate as usize].insert(turn);
        Some(LaneState::AtGate(turn, gate))
    }

    /// Gives a lane its turn, and returns the invocation that starts. Returns `None` for a lane of retries. Such a
    /// retry has only passed the retry budget, and moves to its ordinary lane to pass the rules. The same goes for
    /// an invocation whose route is outdated.
    fn serve(&mut self, turn: QueuedLane) -> Option<InvocationId> {
        let lane = &self.lanes[turn.lane];
        let now = self.ranks.now;
        let desertions = &self.handlers[lane.handler].load.desertions;
        let first = if lane.clients == Clients::Any && desertions.on_call(lane.stored, lane.head.len(), now) {
            lane.head.values().next_back()
        } else {
            lane.head.values().next()
        };
        let id = *first.expect("a lane in turn has a head");
        debug_assert!(
            self.lacks_slots || !self.fair_queue.has_earlier(turn, lane.served),
            "a lane delays each other party by one turn"
        );
        let is_retry = lane.description.retries;
        let is_outdated = self.is_outdated(lane);
        if is_retry {
            self.handlers[lane.handler].take_retry(&self.limits, now)
        } else if !is_outdated {
            self.rules.enter(&lane.levels, now)
        }
        if let Some(subject) = &lane.runners {
            self.runners.close(subject);
        }
        let served = self.ranks.number();
        self.lanes.change(turn.lane, |lane| {
            lane.served = served;
            lane.has_pass = false;
        });
        self.fair_queue.served(turn, &mut self.ranks);
        self.leave_turn(turn.lane, LaneState::Aside);
        if is_outdated {
            self.change(&id, |entry| entry.subjects.clear());
        }
        if is_retry || is_outdated {
            self.enqueue(&id);
            return None;
        }
        self.move_to_lane(&id, Some((turn.lane, EntryState::Running(self.window.period))));
        Some(id)
    }

    /// Checks an invocation that [`Self::next`] returned against `subjects`, the subjects with a rule to which it
    /// belongs now. Returns true if it may start. If the subjects have changed, it returns false, and the invocation
    /// waits in the lane for the new ones.
    pub fn confirm(&mut self, id: &InvocationId, subjects: Vec<String>) -> bool {
        let Some(lane) = self.lane_of(id).map(|lane| &self.lanes[lane]) else {
            return false;
        };
        if lane.description.subjects == subjects {
            return true;
        }
        self.rules.refund(&lane.levels);
        self.change(id, |entry| entry.subjects = subjects);
        self.enqueue(id);
        false
    }

    /// Notes that an attempt was sent to a deployment. The caller must later pass the returned handler to
    /// [`Self::answered`]. `None` if the invocation is not in a lane.
    pub fn began(&mut self, id: &InvocationId, deployment: Option<DeploymentId>) -> Option<HandlerId> {
        let handler = self.lanes[self.lane_of(id)?].handler;
        self.change(id, |entry| entry.has_run = true);
        self.callers.leave(id);
        self.handlers[handler].runs_at(deployment);
        self.handlers[handler].unanswered += 1;
        Some(handler)
    }

    /// Notes that a service has begun its response after `delay`, or that the attempt has stopped waiting for the
    /// response.
    pub fn answered(&mut self, handler: HandlerId, delay: Duration) {
        self.handlers[handler].unanswered -= 1;
        self.handlers[handler].answers.observe(delay);
        self.try_gate(handler, Gate::Service);
    }

    /// The place of a running attempt, if it counts toward a limit on concurrency.
    pub fn limited_place(&self, id: &InvocationId) -> Option<LimitedPlace> {
        self.rules.place(&self.lanes[self.lane_of(id)?].levels)
    }

    /// Adapts the congestion window to a record that was applied `waited` after it was appended. `is_full` tells
    /// whether the leader's queue of commands is full.
    pub fn on_commit(&mut self, path: CommitPath, waited: Duration, is_full: bool, now: Instant) {
        self.ranks.advance(now);
        self.window.on_quickest(self.handlers.node.commits.lock().observe(path, waited, now));
        self.window.on_commit(waited, is_full, now);
    }

    /// The next time at which [`Self::wake`] has something to do, or rows of a lane have to be read.
    pub fn next_wake(&self) -> Option<Instant> {
        let is_paced = self.has_turns() && !self.window.has_room();
        let wakes = [
            self.backing_off.first().map(|(at, _)| *at),
            self.gates.values().min().copied(),
            self.rules.next_wake(),
            self.lanes.next_to_read().map(|(at, _)| at),
            is_paced.then(|| self.ranks.now + COMMITS.step),
            (self.lacks_slots && self.wants_slot()).then(|| self.ranks.now + RESERVE_INTERVAL),
        ];
        wakes.into_iter().flatten().min()
    }

    /// Does what is due because time has passed: ends back-offs, and releases lanes at gates and levels that have
    /// opened. `is_idle` tells that no command is on its way into the log.
    pub fn wake(&mut self, is_idle: bool, now: Instant) {
        self.ranks.advance(now);
        self.window.advance(is_idle, now);
        self.rules.wake(&mut self.ranks);
        self.take_freed();
        let due: Vec<_> = self.gates.extract_if(.., |_, at| *at <= now).collect();
        for ((handler, gate), _) in due {
            self.try_gate(handler, gate);
        }
        while let Some(&(at, id)) = self.backing_off.first()
            && at <= now
        {
            self.end_back_off(&id);
        }
    }

    /// Ends the back-off of an invocation. A retry stays in its lane to pass the retry budget if its handler is failing
    /// or the lane has rows on disk. Otherwise it moves to its ordinary lane at once.
    fn end_back_off(&mut self, id: &InvocationId) {
        let entry = &self.entries[id];
        let (lane, _) = entry.in_lane.expect("it backs off in a lane");
        let is_failing =
            self.limits.failing_min <= self.handlers[entry.handler].retrying || self.lanes[lane].rows.length > 0;
        if entry.is_retry && is_failing {
            let entry_state = entry.ready((0, self.ranks.number()));
            self.move_to_lane(id, Some((lane, entry_state)));
        } else {
            self.enqueue(id);
        }
    }
}
