//! The state of a scheduler, and the events that move an invocation between lanes.
//!
//! Lanes, handlers, rules and the congestion window all count invocations. Every move goes through
//! [`Scheduler::move_to_lane`], which keeps these counts right. Start at [`Scheduler::add`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_probe::{self as probe, Probe};
use abide_schema::Schema;
use abide_state_machine::LaneId;
use abide_state_machine::proto as state;
use abide_types::InvocationId;

use crate::callers::Callers;
use crate::congestion_window::CongestionWindow;
use crate::entry::{Entry, EntryState, NewEntry};
use crate::fair_queue::{FairQueue, Party, Precedence, QueuedLane, RankCounter};
use crate::handlers::{Gate, HandlerId, Handlers};
use crate::lane::{Clients, Lane, LaneState, Lanes, lane_id};
use crate::limits::Limits;
use crate::rules::Rules;
use crate::runner_gates::RunnerGates;
use crate::shared::NodeLoad;

/// Once a partition has this many lanes, further scopes get no lane of their own for retries. They share that of their
/// handler instead. Each lane needs memory, and there can be a scope for each user.
const LANES_MAX: usize = 4096;

/// The scheduler of one partition's leader.
#[derive(Debug)]
pub struct Scheduler {
    pub(crate) limits: Limits,
    pub(crate) ranks: RankCounter,
    pub(crate) entries: HashMap<InvocationId, Entry>,
    pub(crate) lanes: Lanes,
    /// The lanes that take turns. They wait only for the congestion window and a slot, unless their turn reveals a
    /// closed gate or a full level.
    pub(crate) fair_queue: FairQueue,
    pub(crate) backing_off: BTreeSet<(Instant, InvocationId)>,
    /// The invocations that have to move to the backlog, and whose command for that is not proposed yet.
    pub(crate) deferring: Vec<InvocationId>,
    pub(crate) handlers: Handlers,
    /// For each closed gate at which lanes wait, the time at which to check it again.
    pub(crate) gates: BTreeMap<(HandlerId, Gate), Instant>,
    pub(crate) rules: Rules,
    pub(crate) runners: RunnerGates,
    /// The schema against which the routes of lanes are checked.
    pub(crate) schema: Option<Arc<Schema>>,
    pub(crate) window: CongestionWindow,
    pub(crate) callers: Callers,
    /// The number of running attempts.
    pub(crate) running: usize,
    /// The number of running attempts of each [holder](Lane::holder) that has any.
    pub(crate) running_of: HashMap<Party, usize>,
    /// Whether the whole cluster is paused, so that nothing starts.
    pub is_paused: bool,
    /// Whether the node has no ordinary slot for this leader, so that only the reserve remains. The reserve is a part
    /// of the slots that is kept from the parties with the most attempts.
    pub lacks_slots: bool,
    /// The fraction of the reserved slots that is free, from 0 to 1.
    pub free_reserve: f64,
}

impl Scheduler {
    /// Creates the scheduler of a new leader, in a cluster with this number of `partitions`.
    pub fn new(limits: Limits, partitions: u16, node: &Arc<NodeLoad>, now: Instant) -> Self {
        Self {
            limits,
            ranks: RankCounter::new(now),
            entries: HashMap::default(),
            lanes: Lanes::default(),
            fair_queue: FairQueue::default(),
            backing_off: BTreeSet::new(),
            deferring: Vec::new(),
            handlers: Handlers::new(limits, partitions.into(), node.clone(), now),
            gates: BTreeMap::new(),
            rules: Rules::new(now),
            runners: RunnerGates::default(),
            schema: None,
            window: CongestionWindow::new(limits.recent_min.div_ceil(partitions.into()), now),
            callers: Callers::new(limits.calls_min),
            running: 0,
            running_of: HashMap::default(),
            is_paused: false,
            lacks_slots: false,
            free_reserve: 1.0,
        }
    }

    /// Returns the id of the handler with the name `service/handler`, and adds the handler if it is new.
    pub fn handler(&mut self, name: &str) -> HandlerId {
        self.handlers.id(name)
    }

    /// The names of a handler's service and of the handler.
    pub fn names(&self, handler: HandlerId) -> (&str, &str) {
        let handler = &self.handlers[handler];
        (&handler.service, &handler.name)
    }

    /// Adds an invocation that is not in memory yet. The caller must then put it into a lane with [`Self::enqueue`],
    /// [`Self::resume_retry`] or [`Self::recall`].
    pub fn add(&mut self, new: NewEntry) {
        let id = new.id;
        let mut entry = Entry::new(new, self.ranks.number());
        if let Some(call) = self.callers.on_key_acquired(&id, &self.handlers, self.ranks.now) {
            entry.is_awaited = true;
            entry.shared_key = call.key_queue.map(Party);
        }
        let former = self.entries.insert(id, entry);
        debug_assert!(former.is_none(), "{id} is added once");
    }

    /// Forgets an invocation.
    pub fn remove(&mut self, id: &InvocationId) {
        self.move_to_lane(id, None);
        self.set_stored(id, None);
        self.entries.remove(id);
        self.callers.leave(id);
    }

    /// Lets an invocation wait for its turn: in the head of its lane, or in the backlog if it does not fit there.
    pub fn enqueue(&mut self, id: &InvocationId) {
        let Some(lane) = self.lane_for(id, false) else {
            return;
        };
        let entry = &self.entries[id];
        let found = &self.lanes[lane];
        let entry_state =
            if self.overflows(entry, found) { EntryState::Deferring(None) } else { entry.ready(entry.age) };
        if found.runners.is_some() || self.rules.restricts(found.queue, &found.levels) {
            // A wait for a runner, a rule or a pause is not a sign of overload, so the call no longer counts toward refusals.
            self.callers.leave(id);
        }
        self.move_to_lane(id, Some((lane, entry_state)));
    }

    /// Notes that the attempt has ended and that no further one is needed. The invocation leaves its lane, but stays in
    /// memory until it is [removed](Self::remove).
    pub fn ended(&mut self, id: &InvocationId) {
        self.move_to_lane(id, None);
    }

    /// Delays the next attempt until `at`, and keeps the invocation in memory. Unlike [`Self::retry`], this does not
    /// mark the attempt as a retry that needs the handler's retry budget.
    pub fn delay(&mut self, id: &InvocationId, at: Instant) {
        if let Some(lane) = self.lane_for(id, true) {
            self.move_to_lane(id, Some((lane, EntryState::BackingOff(at))));
        }
    }

    /// Continues a back-off that a former leader began. The retry is due at `at`, and waits in memory.
    pub fn resume_retry(&mut self, id: &InvocationId, at: Instant) {
        self.change(id, |entry| entry.is_retry = true);
        self.delay(id, at);
    }

    /// Notes that the attempt has failed, and that the retry is due at `at`. The invocation moves to the backlog if its
    /// lane of retries is full.
    pub fn retry(&mut self, id: &InvocationId, at: Instant) {
        self.change(id, |entry| entry.is_retry = true);
        let Some(lane) = self.lane_for(id, true) else {
            return;
        };
        let entry_state = if self.overflows(&self.entries[id], &self.lanes[lane]) {
            EntryState::Deferring(Some(at))
        } else {
            EntryState::BackingOff(at)
        };
        self.move_to_lane(id, Some((lane, entry_state)));
    }

    /// Notes that an attempt has stored a journal entry or has ended without a failure. If the attempt was a retry,
    /// this refills the retry budget of its handler.
    pub fn progressed(&mut self, id: &InvocationId) {
        if let Some(entry) = self.entries.get_mut(id)
            && std::mem::take(&mut entry.is_retry)
        {
            let handler = entry.handler;
            self.handlers[handler].on_retry_succeeded();
            self.try_gate(handler, Gate::Retries);
        }
    }

    /// Lets an invocation react to its cancellation: its back-off ends, and pauses no longer apply to it.
    pub fn cancel(&mut self, id: &InvocationId) {
        self.change(id, |entry| entry.is_cancelled = true);
        if !matches!(self.entry_state(id), None | Some(EntryState::Running(_))) {
            self.enqueue(id);
        }
    }

    /// Notes that the first client has begun to wait for an invocation, or that the last one has stopped. Awaited
    /// invocations have their own lanes, so a waiting invocation usually moves.
    pub fn set_awaited(&mut self, id: &InvocationId, is_awaited: bool) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        if std::mem::replace(&mut entry.is_awaited, is_awaited) == is_awaited {
            return;
        }
        let is_retry = entry.is_retry;
        match (self.entry_state(id), self.retry_at(id)) {
            (None | Some(EntryState::Running(_)), _) => {}
            (_, Some(at)) if is_retry => self.retry(id, at),
            (_, Some(at)) => self.delay(id, at),
            // In a limited scope, awaited invocations share the lane with the others and keep their position.
            (_, None) if self.lane_for(id, false) == self.lane_of(id) => {}
            (_, None) => self.enqueue(id),
        }
    }

    /// Notes that a command of the invocation is proposed. No attempt starts until [`Self::release`] is called for it.
    pub fn hold(&mut self, id: &InvocationId) {
        self.set_holds(id, |holds| holds + 1);
    }

    /// Notes that a command for which [`Self::hold`] was called is applied.
    pub fn release(&mut self, id: &InvocationId) {
        self.set_holds(id, |holds| holds.saturating_sub(1));
    }

    /// The number of an invocation's commands that are proposed but not applied.
    pub fn holds(&self, id: &InvocationId) -> u32 {
        self.entries.get(id).map_or(0, |entry| entry.holds)
    }

    fn set_holds(&mut self, id: &InvocationId, change: impl FnOnce(u32) -> u32) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        entry.holds = change(entry.holds);
        if let Some((lane, entry_state @ (EntryState::Ready(age) | EntryState::Held(age)))) = entry.in_lane
            && entry_state != entry.ready(age)
        {
            let entry_state = entry.ready(age);
            self.move_to_lane(id, Some((lane, entry_state)));
        }
    }

    pub(crate) fn change(&mut self, id: &InvocationId, change: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.entries.get_mut(id) {
            change(entry);
        }
    }

    pub(crate) fn entry_state(&self, id: &InvocationId) -> Option<EntryState> {
        Some(self.entries.get(id)?.in_lane?.1)
    }

    pub(crate) fn lane_of(&self, id: &InvocationId) -> Option<LaneId> {
        Some(self.entries.get(id)?.in_lane?.0)
    }

    /// Returns the lane in which an invocation has to wait, and creates it if necessary. With `retries`, this is the
    /// lane in which it backs off. `None` if the invocation is not in memory.
    pub(crate) fn lane_for(&mut self, id: &InvocationId, retries: bool) -> Option<LaneId> {
        let entry = self.entries.get(id)?;
        let handler = &self.handlers[entry.handler];
        let mut clients = match entry.shared_key.filter(|_| !retries) {
            _ if !entry.is_awaited => Clients::None,
            Some(key) => Clients::OfKey(key),
            None => Clients::Any,
        };
        let plain = lane_id(handler.plain_lane, clients);
        let has_tenant = entry.concurrency_scope.is_some() || !entry.tenant.is_empty();
        let is_plain = !has_tenant && entry.subjects.is_empty() && !entry.is_cancelled;
        if is_plain && !retries && self.lanes.get(plain).is_some() {
            return Some(plain);
        }
        let mut description = state::Lane {
            service: handler.service.clone(),
            handler: handler.name.clone(),
            concurrency_scope: entry.concurrency_scope.as_deref().cloned().map(Into::into),
            tenant: entry.tenant.clone(),
            retries,
            ..Default::default()
        };
        if retries {
            let own = || self.lanes.get(lane_id(description.id(), clients));
            if self.lanes.len() >= LANES_MAX && own().is_none() {
                (description.concurrency_scope, description.tenant) = Default::default();
            }
            return Some(self.open(description, clients));
        }
        description.subjects.clone_from(&entry.subjects);
        description.cancelled = entry.is_cancelled;
        // A limited scope has one lane for each service and limit key. Applications rely on its order, whichever
        // handlers they call and whether or not a client waits.
        let concurrency_scope = entry.concurrency_scope.as_deref();
        if concurrency_scope.is_some_and(|scoped| self.rules.restricts_scope(&description.service, scoped)) {
            description.handler = String::new();
            clients = Clients::None;
        }
        Some(self.open(description, clients))
    }

    /// Returns the id of a lane, and creates the lane if it does not exist.
    pub(crate) fn open(&mut self, description: state::Lane, clients: Clients) -> LaneId {
        let stored = description.id();
        let id = lane_id(stored, clients);
        if self.lanes.get(id).is_none() {
            let name = [&*description.service, &*description.handler].join("/");
            let handler = self.handlers.id(&name);
            self.lanes.insert(id, Lane::new(description, stored, clients, handler));
        }
        id
    }

    /// Moves an invocation to another lane or state, or out of its lane with `None`, and updates all counts.
    pub(crate) fn move_to_lane(&mut self, id: &InvocationId, in_lane: Option<(LaneId, EntryState)>) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        let former = std::mem::replace(&mut entry.in_lane, in_lane);
        if let Some((lane, entry_state)) = former {
            self.count(*id, lane, entry_state, false);
        }
        if let Some((lane, entry_state)) = in_lane {
            self.count(*id, lane, entry_state, true);
        }
        // Settle the former lane first. The lanes that have waited for what it frees then come before the new lane.
        for (lane, _) in former.into_iter().chain(in_lane) {
            self.settle(lane);
        }
    }

    /// Adds an invocation to all counts and indexes for its lane and state, or removes it if `enters` is false. When
    /// an attempt ends, this frees its room under the rules. When one starts, the caller must count it under the rules
    /// itself.
    fn count(&mut self, id: InvocationId, lane: LaneId, entry_state: EntryState, enters: bool) {
        let count = |count: &mut usize| *count = if enters { *count + 1 } else { *count - 1 };
        self.lanes.change(lane, |lane| {
            count(&mut lane.members);
            match entry_state {
                EntryState::Ready(age) if enters => _ = lane.head.insert(age, id),
                EntryState::Ready(age) => _ = lane.head.remove(&age),
                EntryState::BackingOff(_) => count(&mut lane.backing_off),
                EntryState::Deferring(_) => count(&mut lane.deferring),
                EntryState::Held(_) | EntryState::Running(_) => {}
            }
        });
        let lane = &self.lanes[lane];
        let handler = &mut self.handlers[lane.handler];
        if lane.description.retries {
            count(&mut handler.retrying);
        }
        match entry_state {
            EntryState::Ready(_) if lane.description.retries => {
                count(&mut handler.due);
                handler.budget_share.set(handler.due.min(1));
            }
            EntryState::Held(_) if enters => probe::reached(Probe::WaitedForEffects),
            EntryState::BackingOff(at) if enters => _ = self.backing_off.insert((at, id)),
            EntryState::BackingOff(at) => _ = self.backing_off.remove(&(at, id)),
            EntryState::Deferring(_) if enters => self.deferring.push(id),
            EntryState::Running(period) => {
                count(&mut self.running);
                let part = match lane.holder {
                    Some(_) => &mut handler.running_for_holders,
                    None => &mut handler.running_alone,
                };
                let mut of_handler = part.own();
                count(&mut of_handler);
                part.set(of_handler);
                if let Some(holder) = lane.holder {
                    count(self.running_of.entry(holder).or_default());
                    if self.running_of[&holder] == 0 {
                        self.running_of.remove(&holder);
                    }
                }
                if enters {
                    return self.window.on_start();
                }
                self.window.on_end(period);
                self.rules.leave(&lane.levels, &mut self.ranks);
                self.take_freed();
            }
            EntryState::Ready(_) | EntryState::Held(_) | EntryState::Deferring(_) => {}
        }
    }

    /// Updates a lane after its invocations have changed. A lane that has gained a head joins the fair queue, unless it
    /// is paused. A lane without a head leaves the queue in which it waits, and is deleted if
    /// [`Lane::can_be_forgotten`] allows it.
    pub(crate) fn settle(&mut self, id: LaneId) {
        let Some(lane) = self.lanes.get(id) else {
            return;
        };
        match (&lane.lane_state, lane.head.is_empty()) {
            (LaneState::Aside, false) if !self.is_queue_paused(lane) => {
                let precedence = if lane.description.cancelled { Precedence::Cancelled } else { Precedence::Normal };
                let rank = self.ranks.next_rank(precedence, self.rules.head_start(&lane.levels));
                let party = lane.party;
                let lane = id;
                return self.give_turn(QueuedLane { rank, party, lane });
            }
            (_, false) => return,
            (LaneState::Aside, true) => {}
            (LaneState::InTurn(turn), true) => self.fair_queue.remove(*turn),
            (LaneState::AtGate(turn, gate), true) => {
                self.handlers[lane.handler].parked[*gate as usize].remove(*turn);
            }
            (LaneState::AtLevel(turn, level, _), true) => self.rules.unblock(level, *turn),
            (LaneState::AtRunners(turn, subject), true) => self.runners.unblock(subject, *turn),
        }
        if lane.lane_state != LaneState::Aside {
            self.leave_turn(id, LaneState::Aside);
        }
        if self.lanes[id].can_be_forgotten() {
            self.lanes.forget(id);
        }
    }

    pub(crate) fn is_queue_paused(&self, lane: &Lane) -> bool {
        !lane.description.cancelled && self.rules.is_paused(lane.queue)
    }

    pub(crate) fn give_turn(&mut self, turn: QueuedLane) {
        self.fair_queue.insert(turn);
        self.lanes.change(turn.lane, |lane| lane.lane_state = LaneState::InTurn(turn));
    }

    /// Sets the state of a lane that no longer takes turns. The caller has removed it from the fair queue.
    ///
    /// An open gate or level releases only one waiting lane at a time, and that may have been this lane. Each of the
    /// lane's gates and levels therefore releases its next lane now.
    pub(crate) fn leave_turn(&mut self, id: LaneId, lane_state: LaneState) {
        self.lanes.change(id, |lane| lane.lane_state = lane_state);
        let lane = &self.lanes[id];
        self.rules.pass_on(&lane.levels, &mut self.ranks);
        let handler = lane.handler;
        self.take_freed();
        for gate in Gate::ALL {
            self.try_gate(handler, gate);
        }
    }

    /// Moves the lanes that the rules have released into the fair queue.
    pub(crate) fn take_freed(&mut self) {
        while let Some(turn) = self.rules.freed.pop() {
            self.give_turn(turn);
        }
    }

    /// Releases the first lane that waits at a gate if the gate is open. Otherwise notes when to check it again.
    pub(crate) fn try_gate(&mut self, of: HandlerId, gate: Gate) {
        let handler = &mut self.handlers[of];
        if handler.parked[gate as usize].is_empty() {
            return;
        }
        if let Some(at) = handler.opens_at(gate, self.ranks.now) {
            let known = self.gates.entry((of, gate)).or_insert(at);
            *known = at.min(*known);
        } else if let Some(turn) = handler.parked[gate as usize].pop(&mut self.ranks) {
            self.give_turn(turn);
        }
    }
}
