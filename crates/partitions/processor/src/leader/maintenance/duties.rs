//! Runs the periodic maintenance, and passes requests and outcomes to its parts.

use std::time::Duration;

use abide_clock::Instant;
use abide_log::Sequencer;
use abide_partition_client::Responder;
use abide_partition_client::protocol::Response;
use abide_rpc::proto::partition::{
    Author, Empty, Progress, SnapshotRequest, snapshot_reply::Kind as Answer, snapshot_request::Kind as Ask,
};
use abide_state_machine::keys::Table;
use abide_state_machine::lineage::Lineage;
use abide_state_machine::proto::command::Kind;
use abide_state_machine::{StateMachine, StoreError};
use abide_types::{Lsn, NodeId};

use super::background::{BackgroundTasks, Outcome};
use super::backup::{self, Backup, answer};
use super::deletion::retention::Retention;
use super::deletion::state_expiry;
use super::deletion::sweep::Sweep;
use super::snapshots::{SnapshotSchedule, delete_set_aside};
use super::tickets::Tickets;
use super::trim::Trimming;
use crate::leader::partition::Partition;
use crate::leader::proposals::{Callback, Proposals};
use crate::limits::ProcessorOptions;
use crate::node::context::Context;
use crate::read_ahead::PagesAhead;
use crate::reporting::status::SnapshotHealth;

/// At most one in this many unapplied commands may be an `ExpireState`. A single one is always allowed.
const COMMANDS_A_DELETION: usize = 64;

/// The leader's periodic and requested maintenance.
pub(crate) struct Maintenance<'a> {
    tasks: BackgroundTasks,
    trimming: Trimming,
    snapshots: SnapshotSchedule,
    backup: Backup,
    tickets: Tickets,
    retention: Retention,
    state_expiry: Sweep<'a>,
    /// When trimming and snapshots are considered again.
    next_check: Instant,
}

impl<'a> Maintenance<'a> {
    /// The maintenance of a leader that begins now, with a log that begins at `first`.
    pub(crate) fn new(context: &'a Context, first: Lsn) -> Self {
        let now = abide_clock::now();
        Self {
            tasks: BackgroundTasks::default(),
            trimming: Trimming::new(first, now),
            snapshots: SnapshotSchedule::new(now),
            backup: Backup::default(),
            tickets: Tickets::default(),
            retention: Retention::new(&context.options, now),
            state_expiry: Sweep::new(Table::State, &context.options, now),
            next_check: now + context.snapshots.options.check_interval,
        }
    }

    /// Returns when [`Self::clean_up`] is due.
    pub(crate) fn next_cleanup(&self) -> Instant {
        self.retention.next_step
    }

    /// Proposes to delete the next invocations whose retention has passed.
    pub(crate) fn clean_up(
        &mut self,
        now: Instant,
        partition: &mut Partition<'_>,
        machine: &mut StateMachine,
        pages: &mut PagesAhead,
    ) -> Result<(), StoreError> {
        self.retention.step(partition, machine, pages, now)
    }

    /// Whether [`Self::clean_up`] waits for its rows to be read ahead.
    pub(crate) fn cleanup_awaits_read(&self) -> bool {
        self.retention.awaits_read
    }

    /// For how long the oldest expired invocation has waited for its deletion.
    pub(crate) fn expiry_lag(&self) -> Duration {
        self.retention.lag
    }

    /// Returns when [`Self::expire_state`] is due.
    pub(crate) fn next_state_expiry(&self) -> Instant {
        self.state_expiry.next_step()
    }

    /// Runs the next step of the search for expired state, and proposes to delete what it finds.
    pub(crate) fn expire_state(&mut self, now: Instant, partition: &mut Partition<'_>) -> Result<(), StoreError> {
        let schema = partition.context.schema.borrow().clone();
        if !self.state_expiry.is_due(now, state_expiry::pause_max(&schema)) {
            return Ok(());
        }
        if !may_expire_more_state(&partition.proposals, &partition.context.options) {
            self.state_expiry.postpone(now);
            return Ok(());
        }
        let time = partition.context.expiry();
        let sweep = &mut self.state_expiry;
        let store = &*partition.store;
        if let Some(expire) = state_expiry::step(sweep, store, &schema, time, now)? {
            let command = Kind::ExpireState(expire);
            partition.proposals.propose(command, Callback::None);
        }
        Ok(())
    }

    /// When [`Self::snapshot_and_trim`] is due.
    pub(crate) fn next_snapshot_check(&self) -> Instant {
        self.next_check
    }

    /// Takes a snapshot if one is due, and trims the log as far as allowed.
    pub(crate) fn snapshot_and_trim(
        &mut self,
        now: Instant,
        partition: &mut Partition<'_>,
        sequencer: &mut Sequencer,
    ) -> Result<(), StoreError> {
        self.next_check = now + partition.context.snapshots.options.check_interval;
        let tasks = &mut self.tasks;
        self.snapshots.run(now, partition, tasks, &mut self.tickets);
        let snapshot_lsn = self.snapshots.snapshot_lsn();
        self.trimming.run(now, snapshot_lsn, partition, sequencer, tasks)
    }

    /// When the hold of a backup expires.
    pub(crate) fn hold_expiry(&self) -> Option<Instant> {
        self.backup.expiry()
    }

    /// Reports a hold that has taken effect, and ends one that has expired.
    pub(crate) fn update_hold(&mut self, now: Instant, partition: &Partition<'_>) {
        self.backup.update(now, partition);
    }

    /// Checks that the log was not trimmed too far, and that a backup does not wait without a reason.
    pub(crate) fn check_invariants(&self, partition: &Partition<'_>) {
        let durable = partition.store.durable_applied();
        self.trimming.check_invariants(self.snapshot_lsn(), durable);
        assert_eq!(partition.context.refusals.list(), [], "each deletion on this node has passed its last check");
        assert!(
            !(self.backup.is_awaited() && partition.proposals.is_applied()),
            "a hold is reported when all records are applied"
        );
    }

    /// Whether a backup holds the partition, so that the leader must not append records.
    pub(crate) fn holds(&self) -> bool {
        self.backup.holds()
    }

    pub(crate) fn set_replicas(&mut self, replicas: &[NodeId]) {
        self.trimming.set_replicas(replicas);
    }

    pub(crate) fn on_progress(&mut self, node: NodeId, progress: &Progress) {
        self.trimming.on_progress(node, progress);
    }

    /// The last record that all retained snapshots contain.
    pub(crate) fn snapshot_lsn(&self) -> Option<Lsn> {
        self.snapshots.snapshot_lsn()
    }

    pub(crate) fn snapshot_bytes_set_aside(&self) -> u64 {
        self.snapshots.bytes_set_aside
    }

    pub(crate) fn snapshot_health(&self, now: Instant, context: &Context) -> Option<SnapshotHealth> {
        self.snapshots.health(now, context)
    }

    /// Waits for the outcome of an operation; `None` if none is running.
    pub(crate) async fn next_outcome(&mut self) -> Option<Outcome> {
        self.tasks.next_outcome().await
    }

    /// Handles the outcome of an operation.
    pub(crate) fn on_outcome(&mut self, outcome: Outcome, partition: &mut Partition<'_>, sequencer: &mut Sequencer) {
        match outcome {
            Outcome::ChainTrimmed => {}
            Outcome::SnapshotsRead(read) => self.snapshots.on_read(read, partition),
            Outcome::SnapshotStored(ticket, saved) => {
                if self.snapshots.on_stored(ticket, saved, partition, &mut self.tickets) {
                    self.trim_to_snapshot(partition, sequencer);
                }
            }
            Outcome::SetAsideDeleted(responder, Ok(())) => {
                self.snapshots.bytes_set_aside = 0;
                answer(responder, Answer::Released(Empty {}));
            }
            Outcome::SetAsideDeleted(responder, Err(error)) => {
                answer(responder, Answer::Refused(abide_types::error_chain(&error)));
            }
            Outcome::BackupStored(ticket, stored) => {
                backup::on_stored(ticket, stored, partition, &mut self.tickets);
            }
        }
    }

    fn trim_to_snapshot(&mut self, partition: &mut Partition<'_>, sequencer: &mut Sequencer) {
        let snapshot_lsn = self.snapshots.snapshot_lsn();
        self.trimming.trim_to_snapshot(snapshot_lsn, partition, sequencer, &mut self.tasks);
    }

    /// Handles a request about snapshots, backups or trimming.
    pub(crate) fn on_request(
        &mut self,
        request: SnapshotRequest,
        responder: Responder,
        partition: &mut Partition<'_>,
        sequencer: &mut Sequencer,
    ) {
        let tasks = &mut self.tasks;
        let tickets = &mut self.tickets;
        let reply = match request.kind {
            Some(Ask::Take(take)) => {
                let (reply, trim) = self.snapshots.take_on_request(&take, partition, tasks, tickets);
                if trim {
                    self.trim_to_snapshot(partition, sequencer);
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
            Some(Ask::Cut(cut)) => self.backup.cut(cut.id, cut.url, partition, tasks, tickets),
            Some(Ask::Release(id)) => {
                self.backup.release(id);
                Answer::Released(Empty {})
            }
            Some(Ask::Ticket(ticket)) => tickets.describe(ticket),
            Some(Ask::Trim(trim)) => {
                let snapshot_lsn = self.snapshots.snapshot_lsn();
                self.trimming.trim_on_request(&trim, snapshot_lsn, partition, sequencer, tasks)
            }
            Some(Ask::AuthorOf(lsn)) => author_of(Lsn(lsn), partition),
            Some(Ask::DeleteSetAside(_)) => return delete_set_aside(partition, tasks, responder),
            Some(Ask::Describe(_)) => self.snapshots.describe(partition),
            None => Answer::Refused("unknown request".to_owned()),
        };
        answer(responder, reply);
    }
}

/// Says which leader wrote the record `lsn`, so that a node can compare its former store with this history.
fn author_of(lsn: Lsn, partition: &Partition<'_>) -> Answer {
    let lineage = Lineage::read(&*partition.store).ok().filter(|_| lsn <= partition.store.applied());
    match lineage.and_then(|lineage| lineage.author_of(lsn)) {
        Some(author) => Answer::Author(Author { lsn: author.lsn.0, at: author.at.0 }),
        None => Answer::Refused(format!("the author of record {lsn} is unknown")),
    }
}

/// Whether another `ExpireState` command may be proposed while earlier ones are not yet applied.
///
/// The limit grows with the number of unapplied commands. The deletions then cover as many rows as those commands can
/// create, so that they keep up in an overloaded partition. With a higher limit, requests would wait behind the
/// deletions on a slow log. One such command is always allowed.
fn may_expire_more_state(proposals: &Proposals<'_>, options: &ProcessorOptions) -> bool {
    let deleting = proposals.commands().filter(|command| matches!(command, Kind::ExpireState(_)));
    let queued = proposals.commands().count().min(options.proposals_max);
    let deleting_max = queued.div_ceil(options.cleanup_rows_max.max(COMMANDS_A_DELETION));
    deleting.count() < deleting_max.max(1)
}

#[cfg(test)]
mod tests {
    use abide_state_machine::proto::{ExpireState, OutboxAcked};

    use super::*;

    #[test]
    fn deletions_take_a_share_of_the_commands_that_are_queued() {
        let options = ProcessorOptions::default();
        for (others, deletions) in [(0, 1), (10, 1), (5 * options.cleanup_rows_max / 2, 3)] {
            let mut proposals = Proposals::new(&options);
            for _ in 0..others {
                proposals.propose(Kind::OutboxAcked(OutboxAcked::default()), Callback::None);
            }
            while may_expire_more_state(&proposals, &options) {
                proposals.propose(Kind::ExpireState(ExpireState::default()), Callback::None);
            }
            assert_eq!(proposals.commands().count() - others, deletions);
        }
    }
}
