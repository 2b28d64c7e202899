//! Moves waiting invocations to the disk and reads them again, as the scheduler asks.
//!
//! Start at [`Attempts::propose_deferrals`] and [`Attempts::read_backlog`].

use std::ops::ControlFlow;
use std::time::Duration;

use abide_clock::Instant;
use abide_memory::Reservation;
use abide_partition_store::PartitionStore;
use abide_probe::{self as probe, Probe};
use abide_scheduler::{Read, Unread};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, command::Kind};
use abide_state_machine::{LaneId, StoreError, read_lanes};
use abide_types::{InvocationId, Timestamp};
use bytes::Bytes;

use super::Attempts;
use crate::leader::deadlines::{Deadline, Deadlines};
use crate::leader::proposals::{Callback, Proposals};
use crate::leader::rows::{preload_invocation, read_invocation};
use crate::node::context::CLOCK_SKEW_MAX;

impl Attempts {
    /// Proposes a command for each invocation that the scheduler wants to move to the backlog. `now` and `time` are the
    /// same moment on the two clocks.
    pub(crate) fn propose_deferrals(&mut self, proposals: &mut Proposals<'_>, now: Instant, time: Timestamp) {
        // Rounded up, so that no retry is early.
        let wait = |due: Instant| due.saturating_duration_since(now) + Duration::from_millis(1);
        for deferral in self.scheduler.take_deferrals() {
            let active = &self.active[&deferral.id];
            let defer = state::Defer {
                id: Bytes::from(deferral.id),
                incarnation: active.start.incarnation,
                start: active.start.number,
                lane: Some(deferral.description),
                due: deferral.due.map_or(0, |due| time.plus(wait(due)).0),
                attempts: active.past(now, time),
                is_unreached: active.is_unreached,
            };
            let callback = Callback::Effects(deferral.id, active.start, Reservation::default());
            proposals.propose(Kind::Defer(Box::new(defer)), callback);
        }
    }

    /// Handles an invocation that has entered the backlog, where its row has the key `from`. Drops the invocation from
    /// memory if the scheduler does so.
    pub(crate) fn on_deferred(&mut self, id: &InvocationId, from: Bytes, stored: state::StoredLane, time: Timestamp) {
        probe::reached(Probe::InvocationDeferred);
        let is_retry = stored.lane.as_ref().is_some_and(|lane| lane.retries);
        let due = keys::parse_backlog(&from).filter(|_| is_retry);
        let wait = due.map_or(Duration::ZERO, |(due, _)| Timestamp(due).since(time));
        let due = abide_clock::now() + wait;
        let lane = self.scheduler.add_rows(stored, Unread { from, due });
        if self.scheduler.on_deferred(id, lane)
            && let Some(outage_waiter) = self.active.remove(id).and_then(|active| active.outage_waiter)
        {
            self.outage_waiters.insert(lane, outage_waiter);
        }
    }

    /// Tells the scheduler that an invocation has left the backlog. Drops the lane's outage waiter with its last row.
    pub(crate) fn on_undeferred(&mut self, id: &InvocationId, lane: LaneId) {
        self.scheduler.on_undeferred(id, lane);
        if !self.scheduler.has_rows(lane) {
            self.outage_waiters.remove(&lane);
        }
    }

    pub(super) fn load_lanes(&mut self, store: &PartitionStore, due: Instant) -> Result<(), StoreError> {
        for stored in read_lanes(store)? {
            let id = stored.lane.as_ref().map_or(LaneId(0), state::Lane::id);
            let from = keys::lane(Table::Backlog, id);
            self.scheduler.add_rows(stored, Unread { from, due });
        }
        Ok(())
    }

    /// Notes that a client has begun or stopped waiting for an invocation that the client has not just created.
    /// [`Self::update_awaited`] processes the change.
    pub(crate) fn note_awaited(&mut self, id: InvocationId, deadlines: &mut Deadlines) {
        deadlines.touch(Deadline::Attempts);
        self.awaited_changes.push(id);
    }

    /// Tells the scheduler which of the noted invocations have waiting clients now. Reads such an invocation from the
    /// backlog, unless its lane must keep its order.
    ///
    /// This is separate from [`Self::note_awaited`], because the store can be ahead of the leader's memory while a
    /// record is applied.
    pub(crate) fn update_awaited(
        &mut self,
        is_awaited: impl Fn(&InvocationId) -> bool,
        store: &PartitionStore,
        now: Instant,
        time: Timestamp,
    ) -> Result<(), StoreError> {
        for id in std::mem::take(&mut self.awaited_changes) {
            let may_be_on_disk = self.scheduler.on_disk() > 0 && !self.active.contains_key(&id);
            if may_be_on_disk
                && is_awaited(&id)
                && let Some(row) = read_invocation(store, &id)?
                && row.deferred.as_ref().is_some_and(|deferred| !self.scheduler.keeps_order(deferred.lane_id()))
            {
                self.recall(id, row, now, time);
            }
            self.scheduler.set_awaited(&id, is_awaited(&id));
        }
        Ok(())
    }

    /// Reads invocations from the backlog for the lanes that have room in memory. Returns whether it has read any.
    /// `now` and `time` are the same moment on the two clocks.
    pub(crate) fn read_backlog(
        &mut self,
        store: &PartitionStore,
        now: Instant,
        time: Timestamp,
    ) -> Result<bool, StoreError> {
        let before = self.active.len();
        while let Some(read) = self.scheduler.next_read(now) {
            let (found, unread) = self.scan(&read, store, now, time)?;
            for id in found {
                if let Some(row) = preload_invocation(store, &id)? {
                    self.recall(id, row, now, time);
                }
            }
            self.scheduler.on_read(read.lane, unread);
        }
        Ok(before < self.active.len())
    }

    /// Finds up to `read.count` invocations of a lane that are due and not in memory. Also returns where and when the
    /// next read continues, or `None` at the end of the lane.
    fn scan(
        &self,
        read: &Read,
        store: &PartitionStore,
        now: Instant,
        time: Timestamp,
    ) -> Result<(Vec<InvocationId>, Option<Unread>), StoreError> {
        // In a lane of retries, the keys are due times. If a row seems to have been added in the future, a wrong clock
        // chose these times, and all retries count as due.
        let has_times = read.retries_deferred_at.is_some_and(|at| at.since(time) <= CLOCK_SKEW_MAX);
        let mut found = Vec::new();
        let mut unread = None;
        let end = keys::prefix_end(&keys::lane(Table::Backlog, read.lane));
        store.scan(&read.from, &end, &mut |key, _| {
            let entry = keys::parse_backlog(key).filter(|(_, id)| !self.active.contains_key(id));
            let Some((order, id)) = entry else {
                return ControlFlow::Continue(());
            };
            let wait = if has_times { Timestamp(order).since(time) } else { Duration::ZERO };
            if wait.is_zero() && found.len() < read.count {
                found.push(id);
                return ControlFlow::Continue(());
            }
            let from = Bytes::copy_from_slice(key);
            let due = now + wait;
            unread = Some(Unread { from, due });
            ControlFlow::Break(())
        })?;
        Ok((found, unread))
    }

    /// Takes an invocation of the backlog into memory.
    pub(crate) fn recall(&mut self, id: InvocationId, row: state::Invocation, now: Instant, time: Timestamp) {
        probe::reached(Probe::BacklogRead);
        let Some(deferred) = &row.deferred else {
            return;
        };
        let lane = deferred.lane_id();
        let is_inherited = Timestamp(deferred.at) <= self.loaded_at;
        let active = self.insert_row(id, &row, deferred.attempts.is_some() || row.starts > 1, now);
        // An invocation leaves the backlog only with its first entry, which can follow a long step.
        active.may_have_orphan = is_inherited || deferred.attempts.is_some();
        if let Some(past) = deferred.attempts.clone() {
            active.restore(past, now, time);
        }
        // A retry waits for the rest of its delay. If it seems to have been deferred in the future, the clock was
        // wrong, and it is due now.
        let is_wrong = Timestamp(deferred.at).since(time) > CLOCK_SKEW_MAX;
        let due = if is_wrong { time } else { Timestamp(deferred.order) };
        self.scheduler.recall(&id, lane, due.since(time));
    }
}
