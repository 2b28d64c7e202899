//! Explains why an invocation waits. The command `why`, SQL and the metrics all report this answer. Start at
//! [`Scheduler::why`].

use std::collections::BTreeMap;

use abide_clock::Instant;
use abide_state_machine::LaneId;
use abide_state_machine::proto as state;
use abide_types::{Blocked, InvocationId};

use crate::entry::EntryState;
use crate::handlers::Gate;
use crate::lane::{Lane, LaneState};
use crate::scheduler::Scheduler;

/// The numbers of invocations that need an instance of a service, for autoscaling. They include those in memory and
/// those on disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The invocations that could start now: no key, delay, pause or rule holds them back.
    pub ready: u64,
    /// The invocations that wait for a retry, for example because the service has no instance.
    pub retrying: u64,
    /// The invocations with a running attempt.
    pub running: u64,
}

/// An invocation that waits for an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting<'a> {
    /// What the invocation waits for.
    pub blocked: Blocked,
    /// With [`Blocked::Rule`], the pattern of the rule.
    pub rule: Option<String>,
    /// Whether this is a retry that can start late, because due retries of its handler wait for the retry budget.
    pub is_retry_late: bool,
    /// The description of the invocation's lane.
    pub lane: &'a state::Lane,
}

impl Scheduler {
    /// Why an invocation in memory waits. `None` if it is unknown, needs no attempt, or is running.
    pub fn why(&self, id: &InvocationId) -> Option<Waiting<'_>> {
        let (lane, entry_state) = self.entries.get(id)?.in_lane?;
        match entry_state {
            EntryState::Running(_) => None,
            EntryState::BackingOff(_) | EntryState::Deferring(Some(_)) => self.why_in(lane, false),
            EntryState::Ready(_) | EntryState::Held(_) | EntryState::Deferring(None) => self.why_in(lane, true),
        }
    }

    /// Why the invocations of a lane wait, including those on disk. For a retry, `is_due` tells whether its back-off
    /// has ended. `None` if the lane does not exist.
    pub fn why_in(&self, lane: LaneId, is_due: bool) -> Option<Waiting<'_>> {
        let lane = self.lanes.get(lane)?;
        let retries = lane.description.retries;
        let blocked = if retries && !is_due { Blocked::BackOff } else { self.blocked(lane) };
        let rule = match &lane.lane_state {
            LaneState::AtLevel(_, level, _) => self.rules.pattern(level, self.ranks.now),
            _ => None,
        };
        let parked = &self.handlers[lane.handler].parked[Gate::Retries as usize];
        Some(Waiting {
            blocked,
            rule: rule.filter(|_| blocked == Blocked::Rule),
            is_retry_late: retries && !parked.is_empty(),
            lane: &lane.description,
        })
    }

    fn blocked(&self, lane: &Lane) -> Blocked {
        match lane.lane_state {
            _ if self.is_paused => Blocked::ClusterPaused,
            _ if self.is_queue_paused(lane) => Blocked::QueuePaused,
            LaneState::AtLevel(..) => Blocked::Rule,
            LaneState::AtRunners(..) => Blocked::Runner,
            LaneState::AtGate(_, Gate::Retries) => Blocked::RetryBudget,
            LaneState::AtGate(_, Gate::Service) => Blocked::Service,
            LaneState::AtGate(_, Gate::Sends) => Blocked::Capacity,
            LaneState::InTurn(_) if !self.window.has_room() => Blocked::Capacity,
            LaneState::InTurn(_) if self.lacks_slots => Blocked::Slots,
            LaneState::InTurn(_) | LaneState::Aside => Blocked::Commit,
        }
    }

    /// When the next attempt of an invocation in memory is due, which can be in the past. `None` unless it waits for a
    /// retry.
    pub fn retry_at(&self, id: &InvocationId) -> Option<Instant> {
        match self.entries.get(id)?.in_lane? {
            (_, EntryState::BackingOff(at) | EntryState::Deferring(Some(at))) => Some(at),
            (lane, _) => self.lanes[lane].description.retries.then_some(self.ranks.now),
        }
    }

    /// Whether an invocation is on its way to the disk.
    pub fn is_deferring(&self, id: &InvocationId) -> bool {
        matches!(self.entry_state(id), Some(EntryState::Deferring(_)))
    }

    /// The number of waiting invocations for each reason in [`Blocked::ALL`]. Retries on disk count under the same
    /// reason as the head of their lane, or as backing off if the head is empty.
    pub fn waiting(&self) -> [u64; Blocked::ALL.len()] {
        let mut counts = [0; _];
        for (_, lane) in self.lanes.iter() {
            let blocked =
                if lane.description.retries && lane.head.is_empty() { Blocked::BackOff } else { self.blocked(lane) };
            counts[blocked as usize] += lane.waiting();
            counts[Blocked::BackOff as usize] += lane.backing_off as u64;
        }
        counts
    }

    /// The counts of each service that has ready, retrying or running invocations.
    pub fn backlogs(&self) -> BTreeMap<String, Backlog> {
        let mut backlogs = BTreeMap::<&str, Backlog>::new();
        for (_, lane) in self.lanes.iter() {
            let backlog = backlogs.entry(&lane.description.service).or_default();
            let is_held = matches!(lane.lane_state, LaneState::InTurn(turn)
                if self.rules.would_block(&lane.levels, turn, self.ranks.now));
            match self.blocked(lane) {
                Blocked::ClusterPaused | Blocked::QueuePaused | Blocked::Rule => {}
                _ if is_held => {}
                _ if lane.description.retries => {
                    backlog.retrying += lane.waiting() + lane.backing_off as u64;
                }
                _ => backlog.ready += lane.waiting(),
            }
        }
        for (_, handler) in self.handlers.iter() {
            let running = handler.running_alone.own() + handler.running_for_holders.own();
            backlogs.entry(&handler.service).or_default().running += running as u64;
        }
        backlogs.retain(|_, backlog| *backlog != Backlog::default());
        backlogs.into_iter().map(|(name, backlog)| (name.to_owned(), backlog)).collect()
    }
}
