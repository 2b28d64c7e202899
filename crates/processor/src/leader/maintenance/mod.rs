//! What the leader does beside its commands: it takes snapshots, trims the log, takes part in backups
//! and deletes expired invocations.
//!
//! Long operations run as [`background`] tasks, whose outcomes the loop passes to [`Maintenance::on_outcome`]. Start at
//! [`Maintenance::run`].

mod background;
mod backup;
mod retention;
mod snapshots;
mod state_expiry;
mod sweep;
mod tickets;
mod trim;

use std::time::Duration;

use abide_clock::Instant;
use abide_clock::probe::{self, Probe};
use abide_log::Sequencer;
use abide_partition_client::Responder;
use abide_partition_client::protocol::Response;
use abide_rpc::proto::partition::{
    ArchiveRequest, Empty, Progress, archive_reply::Kind as Answer, archive_request::Kind as Ask,
};
use abide_state_machine::StoreError;
use abide_state_machine::keys::Table;
use abide_state_machine::proto::command::Kind;
use abide_types::{Lsn, NodeId};

use self::background::BackgroundTasks;
pub(super) use self::background::Outcome;
use self::backup::{Backup, answer};
use self::snapshots::SnapshotSchedule;
use self::sweep::Sweep;
use self::tickets::Tickets;
use self::trim::Trimming;
use super::proposals::Callback;
use super::state::LeaderState;
use crate::status::SnapshotHealth;

/// The leader's periodic and requested maintenance.
pub(super) struct Maintenance<'a> {
    tasks: BackgroundTasks,
    trimming: Trimming,
    snapshots: SnapshotSchedule,
    backup: Backup,
    tickets: Tickets,
    retention: Sweep<'a>,
    state_expiry: Sweep<'a>,
    /// When trimming and snapshots are considered again.
    next_check: Instant,
}

impl<'a> Maintenance<'a> {
    /// The maintenance of a leader that begins now, with a log that begins at `first`.
    pub(super) fn new(state: &LeaderState<'a>, first: Lsn) -> Self {
        let (now, context) = (abide_clock::now(), state.context);
        Self {
            tasks: BackgroundTasks::default(),
            trimming: Trimming::new(first, now),
            snapshots: SnapshotSchedule::new(now, context.now()),
            backup: Backup::default(),
            tickets: Tickets::default(),
            retention: Sweep::new(Table::Invocation, &context.options, now),
            state_expiry: Sweep::new(Table::State, &context.options, now),
            next_check: now + context.snapshots.options.check_interval,
        }
    }

    /// Does what is due.
    pub(super) fn run(
        &mut self,
        now: Instant,
        state: &mut LeaderState<'_>,
        sequencer: &mut Sequencer,
    ) -> Result<(), StoreError> {
        let time = state.context.now();
        if self.retention.next_step() <= now
            && let Some(purge) = retention::step(&mut self.retention, state.store, time, now)?
        {
            probe::reached(Probe::RetentionPurged);
            state.proposals.propose(Kind::Purge(purge), Callback::None);
        }
        if self.state_expiry.next_step() <= now {
            let schema = state.context.schema.borrow().clone();
            let sweep = &mut self.state_expiry;
            if let Some(expire) = state_expiry::step(sweep, state.store, &schema, time, now)? {
                let command = Kind::ExpireState(expire);
                state.proposals.propose(command, Callback::None);
            }
        }
        self.backup.update(now, state);
        if self.next_check <= now {
            self.next_check = now + state.context.snapshots.options.check_interval;
            (self.snapshots).run(now, state, &mut self.tasks, &mut self.tickets);
            let snapshot_lsn = self.snapshots.snapshot_lsn();
            (self.trimming).run(now, snapshot_lsn, state, sequencer, &mut self.tasks)?;
        }
        Ok(())
    }

    /// When [`Self::run`] has something to do.
    pub(super) fn next_wake(&self) -> Instant {
        let scans = self
            .retention
            .next_step()
            .min(self.state_expiry.next_step());
        let next = self.next_check.min(scans);
        self.backup.expiry().map_or(next, |expiry| next.min(expiry))
    }

    /// Whether a backup holds the partition, so that the leader must not append records.
    pub(super) fn holds(&self) -> bool {
        self.backup.holds()
    }

    pub(super) fn set_replicas(&mut self, replicas: &[NodeId]) {
        self.trimming.set_replicas(replicas);
    }

    pub(super) fn on_progress(&mut self, node: NodeId, progress: &Progress) {
        self.trimming.on_progress(node, Lsn(progress.durable));
    }

    /// The last record that all retained snapshots contain.
    pub(super) fn snapshot_lsn(&self) -> Option<Lsn> {
        self.snapshots.snapshot_lsn()
    }

    pub(super) fn snapshot_health(
        &self,
        now: Instant,
        state: &LeaderState<'_>,
    ) -> Option<SnapshotHealth> {
        self.snapshots.health(now, state)
    }

    /// Waits for the outcome of an operation; `None` if none is running.
    pub(super) async fn next_outcome(&mut self) -> Option<Outcome> {
        self.tasks.next_outcome().await
    }

    /// Handles the outcome of an operation.
    pub(super) fn on_outcome(
        &mut self,
        outcome: Outcome,
        state: &mut LeaderState<'_>,
        sequencer: &mut Sequencer,
    ) {
        match outcome {
            Outcome::ChainTrimmed => {}
            Outcome::SnapshotsRead(pointer) => self.snapshots.on_read(pointer, state),
            Outcome::SnapshotStored(ticket, saved) => {
                if (self.snapshots).on_stored(ticket, saved, state, &mut self.tickets) {
                    self.trim_to_snapshot(state, sequencer);
                }
            }
            Outcome::BackupStored(ticket, stored) => {
                backup::on_stored(ticket, stored, state, &mut self.tickets);
            }
        }
    }

    fn trim_to_snapshot(&mut self, state: &mut LeaderState<'_>, sequencer: &mut Sequencer) {
        let snapshot_lsn = self.snapshots.snapshot_lsn();
        (self.trimming).trim_to_snapshot(snapshot_lsn, state, sequencer, &mut self.tasks);
    }

    /// Handles a request about snapshots, backups or trimming.
    pub(super) fn on_request(
        &mut self,
        request: ArchiveRequest,
        responder: Responder,
        state: &mut LeaderState<'_>,
        sequencer: &mut Sequencer,
    ) {
        let (tasks, tickets) = (&mut self.tasks, &mut self.tickets);
        let reply = match request.kind {
            Some(Ask::Take(take)) => {
                let (reply, trim) = (self.snapshots).take_on_request(&take, state, tasks, tickets);
                if trim {
                    self.trim_to_snapshot(state, sequencer);
                }
                match reply {
                    Some(reply) => reply,
                    None => return responder.answer(Response::Overloaded),
                }
            }
            Some(Ask::Hold(hold)) => {
                let lease = Duration::from_millis(hold.lease_ms.into());
                return self.backup.hold(hold.id, lease, responder);
            }
            Some(Ask::Cut(cut)) => self.backup.cut(cut.id, cut.url, state, tasks, tickets),
            Some(Ask::Release(id)) => {
                self.backup.release(id);
                Answer::Released(Empty {})
            }
            Some(Ask::Ticket(ticket)) => tickets.describe(ticket),
            Some(Ask::Trim(trim)) => {
                let snapshot_lsn = self.snapshots.snapshot_lsn();
                (self.trimming).trim_on_request(&trim, snapshot_lsn, state, sequencer, tasks)
            }
            Some(Ask::Describe(_)) => self.snapshots.describe(state),
            None => Answer::Refused("unknown request".to_owned()),
        };
        answer(responder, reply);
    }
}
