//! Moves waiting invocations between memory and the backlog, and refuses new ones when too many wait.
//!
//! Each line and queue has a window in memory. An invocation that does not fit is deferred, and is read again when the
//! window has room. Start at [`Attempts::overflow`] and [`Attempts::read_backlog`].

use std::ops::ControlFlow;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::probe::{self, Probe};
use abide_partition_store::PartitionStore;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, command::Kind};
use abide_state_machine::{LaneId, StoreError, read_lanes};
use abide_types::{InvocationId, Timestamp};
use bytes::Bytes;

use super::{Attempts, Started, line_of};
use crate::context::CLOCK_SKEW_MAX;
use crate::handler_load::Wait;
use crate::leader::attempts::backlog::Unread;
use crate::leader::attempts::handlers::{Handler, Line};
use crate::leader::attempts::running::{Phase, Running, Stored, Urgency};
use crate::leader::proposals::{Callback, Proposals};
use crate::leader::rows::preload_invocation;

/// Invocations that should not wait behind the backlog can use this many windows.
const URGENT_WINDOWS: usize = 4;
/// Retries have a window that is smaller by this factor, because a new leader starts all of them.
const RETRIES_DIVISOR: usize = 4;
/// Windows shrink by [`SCARCE_DIVISOR`] while this many of them are full, for example with many scopes.
const WINDOWS_MAX: usize = 16;
const SCARCE_DIVISOR: usize = 64;
/// An invocation with at most this many failures in a row need not wait behind those in the backlog.
const FEW_FAILURES: u32 = 3;

impl Attempts {
    /// The calls of a handler that wait for their start on this node.
    pub(crate) fn calls_of(&mut self, target: &state::Target) -> &Wait {
        let handler = self.handlers.id(&target.name());
        &self.handlers[handler].load.calls
    }

    /// Whether invocations of a handler wait for a slot.
    pub(crate) fn has_ready_of(&self, target: &state::Target) -> bool {
        let handler = self.handlers.find(&target.name());
        handler.is_some_and(|handler| !self.handlers[handler].ready.is_empty())
    }

    /// Whether an invocation that no client waits for is refused, because the partition is saturated and its handler has enough
    /// to do.
    pub(crate) fn refuses_send(&self, target: &state::Target) -> bool {
        let now = abide_clock::now();
        if !self.pacer.is_saturated(now) {
            return false;
        }
        let Some(handler) = self.handlers.find(&target.name()) else {
            return false;
        };
        let handler = &self.handlers[handler];
        let lane = self.backlog.get(plain_lane(handler).id());
        let backlog_max = handler.backlog_max(now).max(self.urgent_max() as u64);
        self.window() <= handler.ready.len(Line::Other)
            && lane.is_some_and(|lane| backlog_max < lane.on_disk())
    }

    /// The lane for an invocation that becomes ready, if it cannot stay in memory.
    pub(super) fn overflow(&mut self, id: &InvocationId) -> Option<state::Lane> {
        let running = self.running.get(id).filter(|_| self.can_defer)?;
        let next_of = (running.stored).and_then(|it| it.is_next.then_some(it.lane));
        let Some(queue) = &running.queue else {
            let (handler, line) = (&self.handlers[running.handler], line_of(running));
            let is_full = match line {
                Line::Urgent => self.urgent_max() <= handler.ready.len(line),
                Line::Other => self.window() <= handler.ready.len(line),
            };
            return (is_full && next_of.is_none()).then(|| plain_lane(handler));
        };
        let waiting = self.queues.len(queue);
        if waiting < self.window() && self.backlog.is_empty() {
            return None;
        }
        let lane = self.lane_of(running);
        if next_of == Some(lane.id()) {
            return None;
        }
        // A queue starts its oldest invocation first, and those that have run before are older than the backlog.
        let is_old = running.urgency == Urgency::Inherited
            || running.started > 0
            || running.start.number > 1;
        let is_full = match is_old {
            true => URGENT_WINDOWS * self.window() <= waiting,
            false => self.window() <= waiting || self.backlog.has_waiting(lane.id()),
        };
        if is_full {
            return Some(lane);
        }
        // Its queue can be blocked for long, which must not hold up the rest of its former lane.
        self.make_room_in_lane(id);
        None
    }

    /// The lane for an invocation that has failed, if it cannot stay in memory.
    pub(super) fn retry_overflow(&self, id: &InvocationId) -> Option<state::Lane> {
        let running = self.running.get(id).filter(|_| self.can_defer)?;
        let handler = &self.handlers[running.handler];
        let lane = state::Lane {
            retries: true,
            ..plain_lane(handler)
        };
        let is_full = self.retry_window() <= handler.retrying;
        let must_yield = FEW_FAILURES < running.streak && self.backlog.has_waiting(lane.id());
        (is_full || must_yield).then_some(lane)
    }

    fn lane_of(&self, running: &Running) -> state::Lane {
        let lane = plain_lane(&self.handlers[running.handler]);
        let Some(queue) = &running.queue else {
            return lane;
        };
        state::Lane {
            flow: queue.flow.as_ref().map(|(_, flow)| flow.clone().into()),
            subjects: queue.subjects.clone(),
            cancelled: queue.is_cancelled,
            ..lane
        }
    }

    fn window(&self) -> usize {
        let window = self.limits.waiting_max;
        match self.running.len() - self.attempts < WINDOWS_MAX * window {
            true => window,
            false => window.div_ceil(SCARCE_DIVISOR),
        }
    }

    fn retry_window(&self) -> usize {
        self.limits.waiting_max.div_ceil(RETRIES_DIVISOR)
    }

    fn urgent_max(&self) -> usize {
        URGENT_WINDOWS * self.limits.waiting_max
    }

    /// Begins to move an invocation to a lane.
    pub(super) fn defer(&mut self, id: InvocationId, lane: state::Lane, due: Option<Instant>) {
        self.release(&id);
        let Some(running) = self.running.get(&id) else {
            return;
        };
        let demand = running.demand.clone();
        let lane = self.backlog.open(lane, running.handler);
        self.set_phase(&id, Phase::Deferring { lane, due });
        (self.backlog).change(lane, |lane| lane.demand = demand.or(lane.demand.take()));
        self.deferring.push(id);
    }

    /// Proposes the commands that move invocations to the backlog. `now` and `time` are the same moment.
    pub(crate) fn propose_deferrals(
        &mut self,
        proposals: &mut Proposals<'_>,
        now: Instant,
        time: Timestamp,
    ) {
        for id in self.deferring.drain(..) {
            let Some(running) = self.running.get_mut(&id) else {
                continue;
            };
            let Phase::Deferring { lane, due } = running.phase else {
                continue;
            };
            // Rounded up, so that no retry is early.
            let wait = |due: Instant| due.saturating_duration_since(now) + Duration::from_millis(1);
            let defer = state::Defer {
                id: Bytes::from(id),
                incarnation: running.start.incarnation,
                start: running.start.number,
                lane: self.backlog.get(lane).map(|lane| lane.description.clone()),
                due: due.map_or(0, |due| time.plus(wait(due)).0),
                attempts: running.past(now, time),
            };
            running.unapplied += 1;
            let callback = Callback::Effects(id, running.start);
            proposals.propose(Kind::Defer(Box::new(defer)), callback);
        }
    }

    /// An invocation has entered the backlog under `key`.
    pub(crate) fn on_deferred(
        &mut self,
        id: &InvocationId,
        key: Bytes,
        stored: state::StoredLane,
        time: Timestamp,
    ) {
        probe::reached(Probe::InvocationDeferred);
        let is_retry = stored.lane.as_ref().is_some_and(|lane| lane.retries);
        let due = keys::parse_backlog(&key).filter(|_| is_retry);
        let wait = due.map_or(Duration::ZERO, |(due, _)| Timestamp(due).since(time));
        let lane = self.add_unread(stored, key, abide_clock::now() + wait);
        let Some(running) = self.running.get(id) else {
            return;
        };
        // An operation can have made it ready again, or have moved it to another lane.
        let has_arrived = matches!(running.phase, Phase::Deferring { lane: to, .. } if to == lane);
        if has_arrived && running.unapplied == 0 {
            self.remove(id);
        } else {
            let is_next = false;
            self.set_stored(id, Some(Stored { lane, is_next }));
        }
    }

    /// An invocation has left the backlog.
    pub(crate) fn on_undeferred(&mut self, id: &InvocationId, lane: LaneId) {
        self.set_stored(id, None);
        (self.backlog).change(lane, |lane| lane.length = lane.length.saturating_sub(1));
    }

    pub(super) fn load_lanes(
        &mut self,
        store: &PartitionStore,
        now: Instant,
    ) -> Result<(), StoreError> {
        for stored in read_lanes(store)? {
            let id = stored.lane.as_ref().map_or(LaneId(0), state::Lane::id);
            self.add_unread(stored, keys::lane(Table::Backlog, id), now);
        }
        Ok(())
    }

    /// Notes that a lane has unread rows from `from` on, the first of which may be `due`.
    fn add_unread(&mut self, stored: state::StoredLane, from: Bytes, due: Instant) -> LaneId {
        let description = stored.lane.unwrap_or_default();
        let name = [&*description.service, &*description.handler].join("/");
        let id = self.backlog.open(description, self.handlers.id(&name));
        self.backlog.change(id, |lane| {
            (lane.length, lane.deferred_at) = (stored.length, stored.deferred_at);
            lane.unread = Some(match lane.unread.take() {
                Some(former) => Unread {
                    from: from.min(former.from),
                    due: due.min(former.due),
                },
                None => Unread { from, due },
            });
        });
        id
    }

    /// The long lanes. Those of a rule are left out, because they could not make up for a rest.
    pub(crate) fn lanes_longer_than(&self, length: usize) -> Vec<LaneId> {
        let lanes = self.backlog.iter().filter(|(_, lane)| lane.queue.is_none());
        let long = lanes.filter(|(_, lane)| (length as u64) < lane.on_disk());
        long.map(|(id, _)| id).collect()
    }

    /// Looks at the next retry of each lane again, because their rows have dates and the time of day has jumped.
    pub(crate) fn recheck_lanes(&mut self, now: Instant) {
        for id in self.backlog.iter().map(|(id, _)| id).collect::<Vec<_>>() {
            self.backlog.change(id, |lane| {
                if let Some(unread) = &mut lane.unread {
                    unread.due = unread.due.min(now);
                }
            });
        }
    }

    /// Leaves lanes unread for a while.
    pub(crate) fn rest_lanes(&mut self, lanes: &[LaneId], until: Instant) {
        for id in lanes {
            (self.backlog).change(*id, |lane| lane.rests_until = Some(until));
        }
    }

    /// Reads the heads of the lanes that have room in memory, and returns whether there were any. `now` and `time` are the
    /// same moment.
    pub(crate) fn read_backlog(
        &mut self,
        store: &PartitionStore,
        now: Instant,
        time: Timestamp,
    ) -> Result<bool, StoreError> {
        let before = self.running.len();
        while let Some((at, lane)) = self.backlog.next_to_read()
            && at <= now
        {
            for id in self.read_lane(lane, store, now, time)? {
                if let Some(row) = preload_invocation(store, &id)? {
                    self.take(id, row, now, time);
                }
            }
        }
        Ok(before < self.running.len())
    }

    /// Returns the next invocations of a lane that are due, and moves behind them.
    fn read_lane(
        &mut self,
        id: LaneId,
        store: &PartitionStore,
        now: Instant,
        time: Timestamp,
    ) -> Result<Vec<InvocationId>, StoreError> {
        let lane = self.backlog.get(id).expect("lanes to read exist");
        let from = &lane.unread.as_ref().expect("lanes to read have rows").from;
        // The other half of the window is for invocations that have not been in the backlog.
        let next_max = match lane.description.retries {
            true => self.retry_window().div_ceil(2),
            false => self.window().div_ceil(2),
        };
        // After a wrong clock, retries that seem to be far away are due.
        let has_times =
            lane.description.retries && Timestamp(lane.deferred_at).since(time) <= CLOCK_SKEW_MAX;
        let (mut found, mut unread) = (Vec::new(), None);
        let end = keys::prefix_end(&keys::lane(Table::Backlog, id));
        store.scan(from, &end, &mut |key, _| {
            let entry = keys::parse_backlog(key).filter(|(_, id)| !self.running.contains_key(id));
            let Some((order, id)) = entry else {
                return ControlFlow::Continue(());
            };
            let wait = match has_times {
                true => Timestamp(order).since(time),
                false => Duration::ZERO,
            };
            if wait.is_zero() && lane.next + found.len() < next_max {
                found.push(id);
                return ControlFlow::Continue(());
            }
            let (from, due) = (Bytes::copy_from_slice(key), now + wait);
            unread = Some(Unread { from, due });
            ControlFlow::Break(())
        })?;
        (self.backlog).change(id, |lane| {
            (lane.unread, lane.next_min) = (unread, next_max / 2)
        });
        Ok(found)
    }

    /// Takes an invocation of the backlog into memory.
    fn take(
        &mut self,
        id: InvocationId,
        mut row: state::Invocation,
        now: Instant,
        time: Timestamp,
    ) {
        probe::reached(Probe::BacklogRead);
        let Some(deferred) = row.deferred.take() else {
            return;
        };
        let lane = deferred.lane_id();
        let found = self.backlog.get(lane);
        let is_retry = found.is_some_and(|lane| lane.description.retries);
        let queue = found.and_then(|lane| lane.queue.clone());
        let handler = (row.target.as_ref()).map_or_else(String::new, state::Target::name);
        let running = self.insert(Started::of_row(id, &row, &handler), now);
        running.created_at = Timestamp(row.created_at);
        running.is_retry = is_retry;
        if queue.is_some() {
            running.queue = queue;
        }
        if let Some(past) = deferred.attempts {
            running.restore(past, now, time);
        }
        let is_next = true;
        self.set_stored(&id, Some(Stored { lane, is_next }));
        if is_retry {
            // The rest of its delay, which is left only after a wrong clock.
            let wait = Timestamp(deferred.order).since(time);
            let is_wrong = CLOCK_SKEW_MAX < Timestamp(deferred.at).since(time);
            self.back_off(&id, if is_wrong { Duration::ZERO } else { wait }, now);
        } else {
            self.enqueue(id);
        }
    }

    /// Lets the lane of an invocation read another one.
    pub(super) fn make_room_in_lane(&mut self, id: &InvocationId) {
        if let Some(stored) = self.running.get(id).and_then(|running| running.stored) {
            let is_next = false;
            self.set_stored(id, Some(Stored { is_next, ..stored }));
        }
    }

    /// Changes where an invocation in memory is stored, and the counts of the lanes.
    pub(super) fn set_stored(&mut self, id: &InvocationId, stored: Option<Stored>) {
        let Some(running) = self.running.get_mut(id) else {
            return;
        };
        if let Some(former) = std::mem::replace(&mut running.stored, stored) {
            self.backlog.change(former.lane, |lane| {
                lane.in_memory -= 1;
                lane.next -= usize::from(former.is_next);
            });
        }
        if let Some(stored) = stored {
            self.backlog.change(stored.lane, |lane| {
                lane.in_memory += 1;
                lane.next += usize::from(stored.is_next);
            });
        }
    }
}

/// The lane in which invocations of a handler wait for a slot.
fn plain_lane(handler: &Handler) -> state::Lane {
    state::Lane {
        service: handler.service.clone(),
        handler: handler.name.clone(),
        ..Default::default()
    }
}
