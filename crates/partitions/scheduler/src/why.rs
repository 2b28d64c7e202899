//! Says why an invocation waits. `why`, SQL and the metrics all report this answer. Start at [`Scheduler::why`].

use std::collections::BTreeMap;

use abide_clock::Instant;
use abide_state_machine::LaneId;
use abide_state_machine::proto as state;
use abide_types::{Blocked, InvocationId};

use crate::entry::EntryState;
use crate::handlers::Gate;
use crate::lane::{Lane, LaneState};
use crate::scheduler::Scheduler;

/// The invocations of a service that need one of its instances.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Those that could start now: no key, delay, pause or rule holds them.
    pub ready: u64,
    /// Those that wait for a retry, for example because the service has no instance.
    pub retrying: u64,
    /// Those with a running attempt.
    pub running: u64,
}

/// An invocation that waits for an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting<'a> {
    /// What it waits for.
    pub blocked: Blocked,
    /// With [`Blocked::Rule`], the pattern of the rule.
    pub rule: Option<String>,
    /// Whether it is a retry, and due retries of its handler wait for their budget.
    pub is_retry_late: bool,
    /// The description of its lane.
    pub lane: &'a state::Lane,
}

impl Scheduler {
    /// Why an invocation in memory waits. `None` if it needs no attempt, or has one.
    pub fn why(&self, id: &InvocationId) -> Option<Waiting<'_>> {
        let (lane, entry_state) = self.entries.get(id)?.in_lane?;
        match entry_state {
            EntryState::Running(_) => None,
            EntryState::BackingOff(_) | EntryState::Deferring(Some(_)) => self.why_in(lane, false),
            EntryState::Ready(_) | EntryState::Held(_) | EntryState::Deferring(None) => self.why_in(lane, true),
        }
    }

    /// Why an invocation in a lane waits. `is_due` tells whether its back-off has ended, if it is a retry.
    pub fn why_in(&self, lane: LaneId, is_due: bool) -> Option<Waiting<'_>> {
        let lane = self.lanes.get(lane)?;
        let retries = lane.description.retries;
        let blocked = if retries && !is_due { Blocked::BackOff } else { self.blocked(lane) };
        let rule = match &lane.lane_state {
            LaneState::AtLevel(_, level, _) => self.rules.pattern(level),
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
            LaneState::AtGate(_, Gate::Retries) => Blocked::RetryBudget,
            LaneState::AtGate(_, Gate::Service) => Blocked::Service,
            LaneState::AtGate(_, Gate::Sends) => Blocked::Capacity,
            LaneState::InTurn(_) if !self.window.has_room() => Blocked::Capacity,
            LaneState::InTurn(_) if self.lacks_slots => Blocked::Slots,
            LaneState::InTurn(_) | LaneState::Aside => Blocked::Commit,
        }
    }

    /// When the next attempt of an invocation in memory is due, if it waits for a retry. That can be in the past.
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

    /// The number of invocations that wait for each of [`Blocked::ALL`]. Retries on disk count like the head of their
    /// lane.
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

    /// The backlog of each service that has one.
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
        backlogs.into_iter().map(|(name, it)| (name.to_owned(), it)).collect()
    }
}
