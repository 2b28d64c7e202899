//! Takes snapshots of the partition, as scheduled or on request.
//!
//! A snapshot is due after a configured time, a number of records, or both. Start at [`SnapshotSchedule::run`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_partition_client::Responder;
use abide_probe::{self as probe, Probe};
use abide_rpc::proto::partition::{Begun, SnapshotStatus, TakeSnapshot, snapshot_reply::Kind as Answer};
use abide_snapshots::{Provenance, RepositoryError, Saved, SnapshotRef};
use abide_types::{Lsn, Timestamp, error_chain};

use super::background::{BackgroundTasks, Outcome};
use super::tickets::{TicketState, Tickets, to_json};
use crate::leader::partition::Partition;
use crate::node::chain_store::superseded;
use crate::node::context::CLOCK_SKEW_MAX;
use crate::node::context::Context;
use crate::reporting::status::SnapshotHealth;
use crate::snapshots::{Retained, SnapshotAuthor, SnapshotError, read_retained};

/// An overdue snapshot never counts as a problem before this time. That leaves time for a second attempt, even if
/// snapshots are scheduled only by records.
const OVERDUE_MIN: Duration = Duration::from_secs(60);

/// What the leader knows of its snapshots.
pub(super) struct SnapshotSchedule {
    /// The retained snapshots of this history, the oldest first; `None` until the repository was read.
    retained: Option<Vec<SnapshotRef>>,
    /// The other snapshots in the repository, until this leader has stored one. The log is not trimmed for them.
    unusable: Vec<(SnapshotRef, Provenance)>,
    /// The LSN of the oldest snapshot in the repository after the last upload. `retained` can lack that snapshot,
    /// because a former leader may have added it after the repository was read.
    oldest: Option<Lsn>,
    /// Whether the repository is being read.
    reading: bool,
    /// The ticket of the snapshot that is being taken.
    taking: Option<u64>,
    /// Whether to trim the log when the running snapshot is stored.
    trim_after: bool,
    /// After a failure, scheduled work does not use the repository before this time.
    not_before: Instant,
    led_since: Instant,
    /// Since when a snapshot has been due. An unreadable repository also counts as a due snapshot.
    due_since: Option<Instant>,
    problem: Option<String>,
    /// The size of the snapshots that were set aside after recoveries.
    pub(super) bytes_set_aside: u64,
}

impl SnapshotSchedule {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            retained: None,
            unusable: Vec::new(),
            oldest: None,
            reading: false,
            taking: None,
            trim_after: false,
            not_before: now,
            led_since: now,
            due_since: None,
            problem: None,
            bytes_set_aside: 0,
        }
    }

    /// The last record that all retained snapshots contain.
    pub(super) fn snapshot_lsn(&self) -> Option<Lsn> {
        // Take the minimum, not the first: after a recovery of the log, an older snapshot can have a higher LSN.
        let known = self.retained.as_ref()?.iter().map(|snapshot| Lsn(snapshot.lsn));
        known.chain(self.oldest).min()
    }

    fn newest(&self) -> Option<&SnapshotRef> {
        self.retained.as_ref()?.last()
    }

    fn overdue(&self, now: Instant) -> Duration {
        self.due_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Takes a snapshot if one is due. Reads the repository first if that has not been done.
    pub(super) fn run(
        &mut self,
        now: Instant,
        partition: &mut Partition<'_>,
        tasks: &mut BackgroundTasks,
        tickets: &mut Tickets,
    ) {
        let context = partition.context;
        let snapshots = context.snapshots.snapshots_of(&context.view(), partition.id);
        let Some(snapshots) = snapshots else {
            return;
        };
        let due = self.is_due(now, partition);
        if due {
            _ = self.due_since.get_or_insert(now)
        } else {
            self.due_since = None
        }
        context.metrics.snapshot_overdue(partition.id, self.overdue(now));
        if self.retained.is_none() {
            if !self.reading && self.not_before <= now {
                self.reading = true;
                let view = context.view();
                let id = partition.id;
                tasks.spawn(async move { Outcome::SnapshotsRead(read_retained(&snapshots, &view, id).await) });
            }
            return;
        }
        if let Some(newest) = self.newest() {
            let age = context.now().since(Timestamp(newest.created_at));
            context.metrics.snapshot_age(partition.id, age);
        }
        if due && self.taking.is_none() && self.not_before <= now {
            self.take(partition, tasks, tickets);
        }
    }

    fn is_due(&self, now: Instant, partition: &Partition<'_>) -> bool {
        let options = &partition.context.snapshots.options;
        let scheduled = options.interval.is_some() || options.records.is_some();
        if self.retained.is_none() {
            // While the repository cannot be read, assume that a snapshot is due.
            return scheduled && self.problem.is_some();
        }
        // Only a new snapshot sets these aside.
        if self.unusable.iter().any(|(_, provenance)| provenance.is_set_aside()) {
            return true;
        }
        let newest = self.newest();
        if newest.is_none() && !self.unusable.is_empty() {
            // The log may have been trimmed for a snapshot that no longer exists.
            return scheduled;
        }
        let contained = newest.map_or(0, |newest| newest.lsn);
        let new_records = partition.store.applied().0.saturating_sub(contained);
        let age = match newest {
            Some(newest) => assumed_age(Timestamp(newest.created_at), partition.context.now()),
            None => now.saturating_duration_since(self.led_since),
        };
        let by_time = options.interval.map(|interval| interval <= age);
        let by_records = options.records.map(|records| records <= new_records);
        // Without new records the last snapshot stays up to date.
        new_records > 0 && scheduled && by_time.unwrap_or(true) && by_records.unwrap_or(true)
    }

    /// Starts a snapshot, and returns its ticket and the last record that it contains. Returns `None` if there is no
    /// repository, too many other partitions are taking a snapshot, or the export cannot start.
    fn take(
        &mut self,
        partition: &mut Partition<'_>,
        tasks: &mut BackgroundTasks,
        tickets: &mut Tickets,
    ) -> Option<(u64, Lsn)> {
        let context = Arc::clone(partition.context);
        let snapshots = context.snapshots.snapshots_of(&context.view(), partition.id)?;
        let permit = context.snapshots.try_transfer_permit()?;
        let ticket = context.snapshots.ticket();
        let (lsn, exporting) = match context.snapshots.begin_export(partition.store, ticket) {
            Ok(begun) => begun,
            // Do not stop the partition here, because a full disk can get room again. The store's own maintenance
            // decides whether the error is fatal.
            Err(error) => {
                self.on_failure(partition, &SnapshotError::Store(error), "cannot start a snapshot");
                return None;
            }
        };
        self.taking = Some(ticket);
        tickets.set(ticket, TicketState::Running);
        let author = author(partition);
        tasks.spawn(async move {
            let saved = async {
                let (export, _staged) = exporting.done().await?;
                context.snapshots.publish(snapshots, &*context.snapshot_records, &export, author).await
            };
            let saved = saved.await;
            drop(permit);
            Outcome::SnapshotStored(ticket, saved)
        });
        Some((ticket, lsn))
    }

    /// Takes a snapshot on request, unless the newest one already contains the requested records. Returns the answer,
    /// and whether to trim the log now. The answer is `None` if the client should repeat its request.
    pub(super) fn take_on_request(
        &mut self,
        request: &TakeSnapshot,
        partition: &mut Partition<'_>,
        tasks: &mut BackgroundTasks,
        tickets: &mut Tickets,
    ) -> (Option<Answer>, bool) {
        let refuse = |reason: String| (Some(Answer::Refused(reason)), false);
        if partition.context.snapshots.url().is_none() {
            return refuse("`worker.snapshots.destination` is not configured".to_owned());
        }
        let applied = partition.store.applied();
        if applied.0 < request.min_lsn {
            return refuse(format!("only records up to {applied} are applied"));
        }
        let epoch = partition.epoch.0;
        if request.min_lsn > 0
            && let Some(newest) = self.newest()
            && request.min_lsn <= newest.lsn
        {
            let lsn = newest.lsn;
            let ticket = partition.context.snapshots.ticket();
            tickets.set(ticket, TicketState::Done(newest.clone()));
            return (Some(Answer::Begun(Begun { ticket, lsn, epoch })), request.trim);
        }
        // A snapshot that is already running may lack the client's last changes, so the client has to ask again later.
        let begun = match self.taking {
            Some(_) => None,
            None => self.take(partition, tasks, tickets),
        };
        let answer = begun.map(|(ticket, Lsn(lsn))| {
            self.trim_after |= request.trim;
            Answer::Begun(Begun { ticket, lsn, epoch })
        });
        (answer, false)
    }

    pub(super) fn on_read(&mut self, read: Result<Retained, SnapshotError>, partition: &Partition<'_>) {
        self.reading = false;
        match read {
            // A snapshot on request has been stored during the read, whose result is outdated.
            _ if self.retained.is_some() => {}
            Ok(Retained { epoch, snapshots, bytes_set_aside }) => {
                self.bytes_set_aside = bytes_set_aside;
                let chain = partition.context.chains.subscribe(partition.id).borrow().clone();
                let retained = self.retained.insert(Vec::new());
                for (snapshot, provenance) in snapshots {
                    // A log that was lost begins again, and a recovery can have replaced records.
                    let lsn = Lsn(snapshot.lsn);
                    let is_in_log = lsn <= partition.store.applied() && superseded(&chain, epoch, lsn).is_none();
                    match provenance {
                        Provenance::Own if is_in_log => retained.push(snapshot),
                        Provenance::Unproven if is_in_log => self.unusable.push((snapshot, provenance)),
                        Provenance::Forgotten | Provenance::Discarded => self.unusable.push((snapshot, provenance)),
                        _ => {
                            tracing::warn!(partition = %partition.id, snapshot = snapshot.folder, "ignoring a snapshot of another history");
                            self.unusable.push((snapshot, Provenance::Foreign));
                        }
                    }
                }
                self.problem = None;
            }
            // The pointer, which lists the snapshots, is damaged. Continue without it, because the next snapshot
            // replaces it.
            Err(SnapshotError::Repository(error @ RepositoryError::Damaged { .. })) => {
                self.retained.get_or_insert_default();
                self.problem = Some(error_chain(&error));
            }
            Err(error) => self.on_failure(partition, &error, "cannot read the snapshot repository"),
        }
    }

    /// Handles the outcome of a snapshot. Returns whether to trim the log now.
    pub(super) fn on_stored(
        &mut self,
        ticket: u64,
        saved: Result<Saved, SnapshotError>,
        partition: &Partition<'_>,
        tickets: &mut Tickets,
    ) -> bool {
        self.taking = None;
        let trim = std::mem::take(&mut self.trim_after);
        match saved {
            Ok(saved) => {
                metrics::counter!("abide_partition_snapshots_total").increment(1);
                probe::reached(Probe::SnapshotUploaded);
                metrics::counter!("abide_partition_snapshot_sent_bytes_total").increment(saved.sent_bytes);
                tracing::info!(partition = %partition.id, lsn = saved.snapshot.lsn, bytes = saved.snapshot.bytes,
                    sent = saved.sent_bytes, "snapshot stored");
                let retained_max = partition.context.snapshots.options.num_retained.max(1);
                let retained = self.retained.get_or_insert_default();
                retained.retain(|older| saved.snapshot_lsn.0 <= older.lsn);
                retained.push(saved.snapshot.clone());
                // Limit the number as well. If there were no new records, a deleted snapshot can have the same LSN as a
                // retained one.
                let surplus = retained.len().saturating_sub(retained_max);
                retained.drain(..surplus);
                self.unusable.clear();
                self.bytes_set_aside = saved.bytes_set_aside;
                self.oldest = Some(saved.snapshot_lsn);
                self.problem = None;
                self.due_since = None;
                tickets.set(ticket, TicketState::Done(saved.snapshot));
                trim
            }
            Err(error) => {
                tickets.set(ticket, TicketState::Failed(error_chain(&error)));
                self.on_failure(partition, &error, "cannot take a snapshot");
                false
            }
        }
    }

    fn on_failure(&mut self, partition: &Partition<'_>, error: &SnapshotError, what: &'static str) {
        let reason = error_chain(error);
        tracing::warn!(partition = %partition.id, reason, "{what}");
        metrics::counter!("abide_partition_snapshot_failures_total").increment(1);
        self.not_before = abide_clock::now() + partition.context.options.snapshot_retry_after;
        self.problem = Some(reason);
    }

    /// The state of scheduled snapshots; `None` if none are scheduled.
    pub(super) fn health(&self, now: Instant, context: &Context) -> Option<SnapshotHealth> {
        let repository = &context.snapshots;
        let options = &repository.options;
        if repository.url().is_none() || (options.interval.is_none() && options.records.is_none()) {
            return None;
        }
        let age = |newest: &SnapshotRef| context.now().since(Timestamp(newest.created_at));
        Some(SnapshotHealth {
            age: self.newest().map(age),
            overdue: self.overdue(now),
            overdue_max: options.interval.unwrap_or_default().max(OVERDUE_MIN),
            problem: self.problem.clone(),
        })
    }

    pub(super) fn describe(&self, partition: &Partition<'_>) -> Answer {
        let unproven = self
            .unusable
            .iter()
            .filter(|(_, provenance)| *provenance == Provenance::Unproven)
            .map(|(snapshot, _)| snapshot);
        let mut listed: Vec<_> = unproven.chain(self.retained.iter().flatten()).cloned().collect();
        listed.sort_by_key(|snapshot| snapshot.lsn);
        Answer::Status(SnapshotStatus {
            destination: partition.context.snapshots.url().unwrap_or_default().to_owned(),
            retained: to_json(&listed),
            known: self.retained.is_some(),
            problem: self.problem.clone().unwrap_or_default(),
        })
    }
}

/// Begins to delete the snapshots that were set aside. An operator has asked for that.
pub(super) fn delete_set_aside(partition: &Partition<'_>, tasks: &mut BackgroundTasks, responder: Responder) {
    let context = partition.context;
    let snapshots = context.snapshots.snapshots_of(&context.view(), partition.id);
    tasks.spawn(async move {
        let deleted = match snapshots {
            Some(snapshots) => snapshots.delete_set_aside().await,
            None => Ok(()),
        };
        Outcome::SetAsideDeleted(responder, deleted.map_err(SnapshotError::from))
    });
}

/// Returns the age of a snapshot. A snapshot from the future was taken with a wrong clock and can have any age, so it
/// counts as infinitely old.
fn assumed_age(created_at: Timestamp, now: Timestamp) -> Duration {
    if created_at.since(now) <= CLOCK_SKEW_MAX { now.since(created_at) } else { Duration::MAX }
}

/// This leader, as the author of a snapshot.
pub(super) fn author(partition: &Partition<'_>) -> SnapshotAuthor {
    SnapshotAuthor {
        epoch: partition.epoch,
        node: partition.context.node.node.0,
        partitions: partition.context.partitions,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
