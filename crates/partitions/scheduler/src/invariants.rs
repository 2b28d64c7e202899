//! The invariants that hold for a scheduler whenever its leader is about to wait. Only tests and the simulation check
//! them.

use std::collections::BTreeMap;

use abide_state_machine::LaneId;
use abide_types::InvocationId;

use crate::entry::EntryState;
use crate::fair_queue::FairQueue;
use crate::lane::{Lane, LaneState};
use crate::scheduler::Scheduler;

impl Scheduler {
    /// Checks that the counts are right, and that nothing waits which could start.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn check_invariants(&self) {
        assert!(!self.wants_slot() || self.lacks_slots, "nothing waits for its turn while capacity is free");
        let mut levels = BTreeMap::<&str, u32>::new();
        let mut members = BTreeMap::<LaneId, Vec<EntryState>>::new();
        for (id, entry) in &self.entries {
            let Some((lane, entry_state)) = entry.in_lane else {
                continue;
            };
            members.entry(lane).or_default().push(entry_state);
            let lane = &self.lanes[lane];
            let is_right = match entry_state {
                EntryState::Ready(age) => entry.holds == 0 && lane.head.get(&age) == Some(id),
                EntryState::Held(_) | EntryState::Deferring(_) => entry.holds > 0,
                EntryState::BackingOff(at) => self.backing_off.contains(&(at, *id)),
                EntryState::Running(_) => {
                    lane.levels.iter().for_each(|level| *levels.entry(level).or_default() += 1);
                    true
                }
            };
            assert!(is_right, "{id} waits for something that will come: {entry:?}");
        }
        let counted = self.rules.levels.iter().filter(|(_, level)| level.running > 0);
        let counted = counted.map(|(name, level)| (name.as_str(), level.running));
        assert_eq!(levels, counted.collect(), "the levels count the running attempts");
        let is_running = |entry_state: &&EntryState| matches!(entry_state, EntryState::Running(_));
        assert_eq!(self.running, members.values().flatten().filter(is_running).count());
        let alone = self.handlers.iter().map(|(_, handler)| handler.running_alone.own());
        let for_holders = self.running_of.values().copied();
        assert_eq!(self.running, alone.chain(for_holders).sum::<usize>());
        for (id, lane) in self.lanes.iter() {
            let stages = members.remove(&id).unwrap_or_default();
            let ready = stages.iter().filter(|state| matches!(state, EntryState::Ready(_)));
            assert_eq!((lane.members, lane.head.len()), (stages.len(), ready.count()));
            assert!(!lane.can_be_forgotten(), "empty lanes are forgotten");
            assert!(self.has_reason(lane), "a lane waits for a reason: {lane:?}");
        }
    }

    fn has_reason(&self, lane: &Lane) -> bool {
        let has = |fair_queue: &FairQueue, turn| fair_queue.iter().any(|queued| queued == turn);
        let in_turn = || self.fair_queue.iter().map(|turn| &self.lanes[turn.lane]);
        match &lane.lane_state {
            LaneState::Aside => lane.head.is_empty() || self.is_queue_paused(lane),
            _ if lane.head.is_empty() => false,
            LaneState::InTurn(turn) => has(&self.fair_queue, *turn),
            LaneState::AtGate(turn, gate) => {
                has(&self.handlers[lane.handler].parked[*gate as usize], *turn)
                    && (self.gates.contains_key(&(lane.handler, *gate))
                        || in_turn().any(|other| other.handler == lane.handler && other.meets(*gate)))
            }
            LaneState::AtRunners(turn, subject) => self.runners.is_parked(subject, *turn),
            LaneState::AtLevel(turn, level, _) => {
                has(&self.rules.levels[level].blocked, *turn)
                    && (!self.rules.has_room(level, self.ranks.now)
                        || in_turn().any(|other| other.levels.contains(level)))
            }
        }
    }

    /// Checks that an invocation is in memory or will be read from the backlog. If it is in the backlog, `row` has its
    /// lane and the key of its row.
    ///
    /// # Panics
    /// If the scheduler has lost track of the invocation.
    pub fn check_invocation(&self, id: &InvocationId, row: Option<(LaneId, &[u8])>) {
        if let Some(entry) = self.entries.get(id) {
            return assert_eq!(entry.stored, row.map(|(lane, _)| lane), "the lane of {id}");
        }
        let will_be_read = row.is_some_and(|(lane, key)| {
            let unread = self.lanes.get(lane).and_then(|lane| lane.rows.unread.as_ref());
            unread.is_some_and(|unread| unread.from[..] <= *key)
        });
        assert!(will_be_read, "{id} is in memory or will be read");
    }

    /// The accepted calls that count as waiting for their start.
    pub fn waiting_calls(&self) -> impl Iterator<Item = &InvocationId> {
        self.callers.ids()
    }
}
