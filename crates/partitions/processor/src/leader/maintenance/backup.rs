//! The leader's part in a backup of the whole cluster.
//!
//! A backup must show all partitions at the same moment, so it first *holds* every partition. A held leader appends no
//! more records, and reports when all appended records are applied. When all partitions have reported, each one
//! captures its state, which is called the *cut*. A cut needs no flush, because its files are written afterwards.
//!
//! All holds overlap, so the cuts are consistent. A message between partitions is in the outbox of its sender, or
//! applied at its receiver, or both. Everything that a client was told before is included. A hold ends when its lease
//! expires, when the leader changes, or when all partitions have their cuts.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_partition_client::Responder;
use abide_partition_client::protocol::Response;
use abide_probe::flaw::{self, Flaw};
use abide_rpc::proto::partition::{Begun, SnapshotReply, snapshot_reply::Kind as Answer};
use abide_snapshots::SnapshotRef;
use abide_types::{Lsn, error_chain};

use super::background::{BackgroundTasks, Outcome};
use super::snapshots::author;
use super::tickets::{TicketState, Tickets};
use crate::leader::partition::Partition;
use crate::snapshots::{SnapshotError, cluster_id};

/// The longest time that a backup can hold the partition.
const LEASE_MAX: Duration = Duration::from_secs(30);

/// The hold of a backup, if there is one.
#[derive(Default)]
pub(super) struct Backup(Option<Hold>);

struct Hold {
    id: u64,
    until: Instant,
    /// Clients to tell when all appended records are applied.
    waiting: Vec<Responder>,
    /// Ticket and position of the cut, after it was made.
    cut: Option<(u64, Lsn)>,
}

impl Hold {
    fn new(id: u64, lease: Duration) -> Self {
        Self { id, until: abide_clock::now() + lease.min(LEASE_MAX), waiting: Vec::new(), cut: None }
    }
}

/// Answers a request about snapshots.
pub(super) fn answer(responder: Responder, kind: Answer) {
    responder.answer(Response::SnapshotRepository(SnapshotReply { kind: Some(kind) }));
}

impl Backup {
    /// Whether the partition is held, so that the leader must not append records.
    pub(super) fn holds(&self) -> bool {
        self.0.is_some()
    }

    /// Whether a client waits for the hold to take effect.
    pub(super) fn is_awaited(&self) -> bool {
        self.0.as_ref().is_some_and(|hold| !hold.waiting.is_empty())
    }

    /// When the lease expires.
    pub(super) fn expiry(&self) -> Option<Instant> {
        self.0.as_ref().map(|hold| hold.until)
    }

    /// Holds the partition. Answers when all appended records are applied.
    pub(super) fn hold(&mut self, id: u64, lease: Duration, responder: Responder) {
        match &mut self.0 {
            Some(hold) if hold.id != id => {
                let reason = "another backup holds the partition".to_owned();
                answer(responder, Answer::Refused(reason));
            }
            // A repeated request does not extend the lease.
            Some(hold) => hold.waiting.push(responder),
            None => self.0.insert(Hold::new(id, lease)).waiting.push(responder),
        }
    }

    /// Reports when all appended records are applied, and ends a hold whose lease has expired.
    pub(super) fn update(&mut self, now: Instant, partition: &Partition<'_>) {
        let Some(hold) = &mut self.0 else {
            return;
        };
        if hold.until <= now {
            tracing::warn!(partition = %partition.id, "the hold of a backup has expired");
            self.end("its lease has expired");
        } else if partition.proposals.is_applied() {
            for responder in hold.waiting.drain(..) {
                answer(responder, Answer::Held(partition.epoch.0));
            }
        }
    }

    /// Ends the hold if it belongs to the backup `id`.
    pub(super) fn release(&mut self, id: u64) {
        if self.0.as_ref().is_some_and(|hold| hold.id == id) {
            self.end("it was released");
        }
    }

    fn end(&mut self, reason: &str) {
        let waiting = self.0.take().map_or_else(Vec::new, |hold| hold.waiting);
        for responder in waiting {
            answer(responder, Answer::Refused(format!("the hold has ended: {reason}")));
        }
    }

    /// Captures the state of the partition and starts to upload it to `url`. Refuses unless the partition is held for
    /// the backup `id`. A repeated request returns the ticket of the first one.
    pub(super) fn cut(
        &mut self,
        id: u64,
        url: String,
        partition: &mut Partition<'_>,
        tasks: &mut BackgroundTasks,
        tickets: &mut Tickets,
    ) -> Answer {
        self.update(abide_clock::now(), partition);
        let epoch = partition.epoch.0;
        let hold = self.0.as_mut().filter(|hold| hold.id == id && partition.proposals.is_applied());
        let mut unheld = flaw::is_planted(Flaw::CutWithoutHold).then(|| Hold::new(id, LEASE_MAX));
        let Some(hold) = hold.or(unheld.as_mut()) else {
            return Answer::Refused("the partition is no longer held for this backup".to_owned());
        };
        if let Some((ticket, Lsn(lsn))) = hold.cut {
            return Answer::Begun(Begun { ticket, lsn, epoch });
        }
        let context = Arc::clone(partition.context);
        let partition_id = partition.id;
        let Some(cluster) = cluster_id(&context.view()) else {
            return Answer::Refused("the node does not know its cluster".to_owned());
        };
        let ticket = context.snapshots.ticket();
        let (lsn, exporting) = match context.snapshots.begin_export(partition.store, ticket) {
            Ok(begun) => begun,
            Err(error) => return Answer::Refused(error_chain(&error)),
        };
        hold.cut = Some((ticket, lsn));
        tickets.set(ticket, TicketState::Running);
        let author = author(partition);
        tasks.spawn(async move {
            let stored = async {
                let (export, _staged) = exporting.done().await?;
                let _permit = context.snapshots.transfer_permit().await;
                context.snapshots.back_up(&url, &cluster, partition_id, &export, author).await
            };
            Outcome::BackupStored(ticket, stored.await)
        });
        let Lsn(lsn) = lsn;
        Answer::Begun(Begun { ticket, lsn, epoch })
    }
}

/// Notes the outcome of an upload.
pub(super) fn on_stored(
    ticket: u64,
    stored: Result<(SnapshotRef, u64), SnapshotError>,
    partition: &Partition<'_>,
    tickets: &mut Tickets,
) {
    let outcome = match stored {
        Ok((snapshot, sent)) => {
            tracing::info!(partition = %partition.id, lsn = snapshot.lsn, sent, "partition backed up");
            TicketState::Done(snapshot)
        }
        Err(error) => {
            let reason = error_chain(&error);
            tracing::warn!(partition = %partition.id, reason, "cannot back up the partition");
            TicketState::Failed(reason)
        }
    };
    tickets.set(ticket, outcome);
}
