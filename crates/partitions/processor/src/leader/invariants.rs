//! Checks the invariants that hold after each pass of the leader's loop. Start at [`Invariants::check`].
//!
//! The checks read the store, so they run only in tests, in the simulation, and in the servers that tests start.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use abide_clock::Instant;
use abide_log::Sequencer;
use abide_partition_client::protocol::WAIT_MAX;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::Status;
use abide_state_machine::{CheckError, LaneId, OutboxPosition, StoreError, check_invariants};
use abide_types::{InvocationId, Lsn, PartitionId, Timestamp};
use bytes::Bytes;

use super::attempts::active::Start;
use super::deadlines::Deadline;
use super::maintenance::Maintenance;
use super::partition::Partition;
use super::parts::Parts;
use super::rows::{invoked_ids, read_invocation};

/// The average number of rows that the simulation checks for each record. For example, a store with 640 rows is checked
/// after every tenth record. A record thus costs the same however large the store is, and a broken row usually stays
/// broken until the next check.
const ROWS_A_RECORD: u64 = 64;
/// The tolerance for the deadline of timers. Stored times are whole milliseconds, and the leader wakes up slightly
/// after them.
const ROUNDING: Duration = Duration::from_millis(2);

/// The variable with which tests turn the checks on in a real server. Names that begin with `ABIDE_` are options.
const VARIABLE: &str = "CHECK_ABIDE_INVARIANTS";
/// A real server pauses this many times as long as a check took, so that tests with large stores keep their speed.
const PAUSE_FACTOR: u32 = 100;

/// The rows that the leader's memory has to agree with, as of one record.
#[derive(Default)]
pub(crate) struct Invariants {
    /// When a real server checks next. `None` elsewhere, where each pass is checked.
    next_check: Option<Instant>,
    applied: Lsn,
    /// The record after which all rows are checked again.
    next_whole_check: Lsn,
    /// The highest time of day so far. The clock can go back before the command of a timer is applied.
    time: Timestamp,
    timers: BTreeSet<Bytes>,
    outbox: BTreeSet<(PartitionId, OutboxPosition)>,
    inbound: BTreeMap<PartitionId, OutboxPosition>,
    invoked: BTreeMap<InvocationId, Start>,
    /// The lane and the row key of each invocation in the backlog.
    deferred: BTreeMap<InvocationId, (LaneId, Bytes)>,
}

impl Invariants {
    /// Returns a checker in tests and in the simulation, and `None` in a server without [`VARIABLE`].
    pub(crate) fn if_checked() -> Option<Box<Self>> {
        if cfg!(test) || abide_clock::simulated::is_active() {
            return Some(Box::default());
        }
        std::env::var_os(VARIABLE).map(|_| Box::new(Self { next_check: Some(abide_clock::now()), ..Self::default() }))
    }

    /// Checks an active leader that is about to wait. `needed` returns the time at which a part has work.
    ///
    /// - Exactly the committed records are applied, and the rows satisfy the invariants of the state machine.
    /// - Each stored timer is in memory, beyond the horizon or about to fire, and none fires early.
    /// - The outbox has sent the first unacknowledged rows. Only stored messages are acknowledged, and none is proposed
    ///   twice.
    /// - Each invoked invocation runs, backs off, ends, waits for a slot, a limit or its effects, or will be read from
    ///   the backlog.
    /// - Clients wait only for unfinished invocations.
    /// - The effects of trimmed records are stored elsewhere.
    /// - No deadline is later than its part asks for, or than the stored timers, the stored messages and the waiting
    ///   clients require.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub(crate) fn check(
        &mut self,
        partition: &Partition<'_>,
        parts: &Parts<'_>,
        maintenance: &Maintenance<'_>,
        sequencer: &Sequencer,
        needed: impl Fn(Deadline) -> Option<Instant>,
    ) -> Result<(), StoreError> {
        let applied = partition.store.applied();
        let proposals = &partition.proposals;
        assert!(partition.store.durable_applied() <= applied, "only applied records are durable");
        self.time = self.time.max(partition.context.now());
        let begun = abide_clock::now();
        if Some(begun) < self.next_check {
            return Ok(());
        }
        sequencer.check_invariants();
        proposals.check_invariants(applied, sequencer, maintenance.holds());
        if self.applied != applied {
            self.applied = applied;
            self.check_rows(partition, parts)?;
            self.read(partition)?;
        }
        let timers = &parts.timers;
        timers.check_invariants(&self.timers, proposals, self.time);
        parts.outbox.check_invariants(&self.outbox, proposals);
        parts.inbound.check_invariants(&self.inbound, proposals);
        parts.attempts.check_invariants(&self.invoked, &self.deferred, proposals.commands());
        parts.waiters.check_invariants();
        maintenance.check_invariants(partition);
        if let Some(next_check) = &mut self.next_check {
            *next_check = begun + (abide_clock::now() - begun) * PAUSE_FACTOR;
            // Deadlines can be compared only on a clock that stands still during a pass.
            return Ok(());
        }
        for deadline in Deadline::ALL {
            let set = partition.deadlines.get(deadline);
            let needed = needed(deadline);
            assert!(
                needed.is_none() || set.is_some() && set <= needed,
                "the deadline {deadline:?} is {set:?}, and its work is due at {needed:?}"
            );
        }
        self.check_wake_up(partition, parts);
        Ok(())
    }

    /// Checks the deadlines against limits that are derived from the stored rows and the waiting clients. Comparing
    /// them only with what the parts ask for would miss an error in a part.
    fn check_wake_up(&self, partition: &Partition<'_>, parts: &Parts<'_>) {
        let time = partition.context.now();
        let now = abide_clock::now();
        let require = |part: Deadline, latest: Instant| {
            let set = partition.deadlines.get(part);
            let wake_up = partition.deadlines.next();
            assert!(
                [set, wake_up].iter().all(|at| at.is_some_and(|at| at <= latest)),
                "{part:?} has work at {latest:?}; its deadline is {set:?}, and the leader wakes up at {wake_up:?}"
            );
        };
        if parts.waiters.awaited().next().is_some() {
            require(Deadline::Waiters, now + WAIT_MAX);
        }
        // While commands are on their way, their commit wakes the leader. They may also delete the rows checked below.
        if partition.proposals.commands().next().is_some() {
            return;
        }
        if !self.outbox.is_empty() {
            require(Deadline::Outbox, now + partition.context.options.outbox_resend_after);
        }
        // Timers wait while the disks are full or the cluster is paused. The end of either condition wakes the leader,
        // through a log server's reply or new metadata.
        if partition.proposals.lacks_space || parts.attempts.scheduler.is_paused {
            return;
        }
        // The end of a read wakes the leader too.
        let first = self.timers.iter().find(|key| !parts.timers.awaits_read(key));
        if let Some(timer) = first.and_then(|key| keys::parse_timer(key)) {
            require(Deadline::Timers, now + timer.due.since(time) + ROUNDING);
        }
    }

    fn check_rows(&mut self, partition: &Partition<'_>, parts: &Parts<'_>) -> Result<(), StoreError> {
        let number = partition.id;
        let applied = self.applied;
        for id in parts.waiters.awaited() {
            let status = read_invocation(partition.store, id)?.map(|row| row.status());
            assert!(
                status.is_some_and(|status| status != Status::Completed),
                "a client waits for {id}, which is {status:?}"
            );
        }
        for id in parts.attempts.scheduler.waiting_calls() {
            let status = read_invocation(partition.store, id)?.map(|row| row.status());
            assert!(
                matches!(status, Some(Status::Inboxed | Status::Invoked)),
                "{id} counts as a call that waits for its start, and is {status:?}"
            );
        }
        if cfg!(test) || self.next_whole_check <= applied {
            let rows = match check_invariants(partition.store) {
                Ok(rows) => rows as u64,
                Err(CheckError::Store(error)) => return Err(error),
                Err(CheckError::Violated(violation)) => {
                    panic!("partition {number} after record {applied}: {violation}")
                }
            };
            self.next_whole_check = applied.advance(rows.div_ceil(ROWS_A_RECORD));
        }
        Ok(())
    }

    fn read(&mut self, partition: &Partition<'_>) -> Result<(), StoreError> {
        self.timers.clear();
        self.outbox.clear();
        self.inbound.clear();
        self.invoked.clear();
        self.deferred.clear();
        // One scan covers the tables of timers, outgoing messages and inbound positions, because they are adjacent.
        let from = keys::table_start(Table::Timer);
        let to = keys::table_end(Table::Inbound);
        partition.store.scan(&from, &to, &mut |key, value| {
            if let Some(message) = keys::parse_outbox(key) {
                self.outbox.insert(message);
            } else if let Some(sender) = keys::parse_inbound(key) {
                let last = OutboxPosition::from_bytes(value);
                self.inbound.insert(sender, last.unwrap_or_default());
            } else {
                self.timers.insert(Bytes::copy_from_slice(key));
            }
            ControlFlow::Continue(())
        })?;
        let mut ids = invoked_ids(partition.store)?;
        let table = Table::Backlog;
        let from = keys::table_start(table);
        let to = keys::table_end(table);
        partition.store.scan(&from, &to, &mut |key, _| {
            ids.extend(keys::parse_backlog(key).map(|(_, id)| id));
            ControlFlow::Continue(())
        })?;
        for id in ids {
            let row = read_invocation(partition.store, &id)?.unwrap_or_default();
            if let Some(deferred) = &row.deferred {
                let place = (deferred.lane_id(), keys::backlog(&id, deferred));
                self.deferred.insert(id, place);
            }
            self.invoked.insert(id, Start::of(&row));
        }
        Ok(())
    }
}
