//! The state of each partition on this node, for operators and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_scheduler::{Backlog, Blocked};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};
use parking_lot::Mutex;

/// The invocations of one handler that belong to incidents, and do not continue by themselves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OpenFailures {
    /// Those that have completed with a failure.
    pub failed: u64,
    /// Those that are paused.
    pub paused: u64,
}

/// The state of a partition on this node.
#[derive(Debug, Clone)]
pub struct PartitionStatus {
    /// What the partition does here.
    pub role: PartitionRole,
    /// The epoch in which the replica leads or follows.
    pub epoch: Epoch,
    /// The last applied record.
    pub applied: Lsn,
    /// The last record whose effects survive a crash of this node without the log.
    pub durable: Lsn,
    /// On a leader: the last record that all retained snapshots contain; zero without a snapshot.
    pub snapshot_lsn: Lsn,
    /// On a leader: the size of the snapshots that were set aside after recoveries.
    pub snapshot_bytes_set_aside: u64,
    /// On a leader with scheduled snapshots: their state.
    pub snapshots: Option<SnapshotHealth>,
    /// On a leader: the position of the next record.
    pub tail: Lsn,
    /// On a leader: the copies of its log.
    pub log_copies: LogCopies,
    /// On a leader: the number of invoked invocations.
    pub invoked: usize,
    /// On a leader: the version of the concurrency rules that it applies; `None` without rules.
    pub rule_book_version: Option<u64>,
    /// Why the replica has stopped or is being rebuilt. `None` while it runs.
    pub stopped: Option<String>,
    /// Why no snapshot or backup could be restored, while no other replica sends its state either.
    pub restore_failure: Option<String>,
    /// The bytes that the replica has fetched from other nodes and from snapshots since it started here.
    pub copied_bytes: u64,
    /// The damage in the files of the store, if any is known.
    pub damage: Option<String>,
    /// On a leader: the messages from or to other partitions that it cannot read.
    pub unreadable_messages: Vec<UnreadableMessage>,
    /// On a learner: how much of the log it has to apply.
    pub learner: Option<LearnerTarget>,
    /// The lengths of the partition's queues.
    pub load: PartitionLoad,
    /// The backlog of each service, if the replica leads. A few seconds old at most.
    pub backlogs: Arc<BTreeMap<String, Backlog>>,
    /// For a leader: the invocations that wait for a person, by service and handler.
    pub open_failures: Arc<BTreeMap<(String, String), OpenFailures>>,
    /// On a leader: its recent work.
    pub throughput: Throughput,
    /// When the replica learned of its current epoch.
    pub epoch_since: Instant,
    /// When the replica last made progress: it fetched data, applied a record, or learned of a new epoch.
    pub advanced_at: Instant,
    /// When the partition last updated its status.
    pub said_at: Instant,
}

impl PartitionStatus {
    /// The status of a replica that starts at `now`.
    pub fn new(now: Instant) -> Self {
        Self {
            role: PartitionRole::Follower,
            epoch: Epoch::default(),
            applied: Lsn::ZERO,
            durable: Lsn::ZERO,
            snapshot_lsn: Lsn::ZERO,
            snapshot_bytes_set_aside: 0,
            snapshots: None,
            tail: Lsn::ZERO,
            log_copies: LogCopies::default(),
            invoked: 0,
            rule_book_version: None,
            stopped: None,
            restore_failure: None,
            copied_bytes: 0,
            damage: None,
            unreadable_messages: Vec::new(),
            learner: None,
            load: PartitionLoad::default(),
            backlogs: Arc::default(),
            open_failures: Arc::default(),
            throughput: Throughput::default(),
            epoch_since: now,
            advanced_at: now,
            said_at: now,
        }
    }

    /// Whether this node serves as the leader of the partition in this epoch or a later one.
    pub fn serves(&self, epoch: Epoch) -> bool {
        self.role == PartitionRole::Leader && epoch <= self.epoch
    }
}

/// A message that stays in the outbox of its sender. Later messages between the two partitions wait behind it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreadableMessage {
    /// The sender.
    pub from: PartitionId,
    /// The receiver.
    pub to: PartitionId,
    /// Why the leader cannot read it.
    pub cause: String,
}

/// A replica with at most this many records left to apply has caught up and can replace another one. The limit is
/// higher than the number of records that are in flight at any moment.
pub const MAX_SETTLED_LAG_RECORDS: u64 = 200;

/// How much of the log a learner has to apply before it may vote.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LearnerTarget {
    /// The end of the committed records, as the voters have last reported it.
    pub committed: Lsn,
    /// The end of the records that were committed a moment earlier. `None` while no voter answers.
    pub required: Option<Lsn>,
}

impl LearnerTarget {
    /// Whether a learner that has applied the record `applied` has caught up. It must have reached [`Self::required`],
    /// and lack at most [`MAX_SETTLED_LAG_RECORDS`] records. The count alone would not be enough, because a few records
    /// can be very large.
    pub fn is_reached(&self, applied: Lsn) -> bool {
        self.required.is_some_and(|end| end <= applied.next())
            && applied.next().until(self.committed) <= MAX_SETTLED_LAG_RECORDS
    }
}

/// What a partition does on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionRole {
    /// Applies the log.
    Follower,
    /// Takes the log over in order to lead.
    TakingOver,
    /// Leads.
    Leader,
    /// Replaces its store with the state of a snapshot or of another replica.
    Rebuilding,
    /// Has failed. It starts again unless the cause needs an operator.
    Stopped,
}

/// The copies of a partition's log on log servers, as the partition's leader sees them.
#[derive(Debug, Clone, Default)]
pub struct LogCopies {
    copies: Vec<LogCopy>,
    committed: Lsn,
}

/// A copy of a log on one log server.
#[derive(Debug, Clone)]
pub struct LogCopy {
    /// The log server.
    pub node: NodeId,
    /// Whether the leader is connected to the log server.
    pub connected: bool,
    /// The end of the records that the log server has acknowledged.
    pub acknowledged: Lsn,
    /// A commit position and when it was observed. It advances only when the copy has reached it, so its age shows how
    /// long the copy has been behind.
    checkpoint: (Lsn, Instant),
}

impl LogCopies {
    /// Updates the copies from the progress that the sequencer reports.
    pub(crate) fn update(&mut self, replicas: impl Iterator<Item = (NodeId, bool, Lsn)>, committed: Lsn, now: Instant) {
        self.committed = committed;
        let mut count = 0;
        for (node, connected, acknowledged) in replicas {
            if self.copies.get(count).is_none_or(|copy| copy.node != node) {
                let checkpoint = (committed, now);
                let copy = LogCopy { node, connected, acknowledged, checkpoint };
                self.copies.truncate(count);
                self.copies.push(copy);
            }
            let copy = &mut self.copies[count];
            copy.connected = connected;
            copy.acknowledged = acknowledged;
            if copy.checkpoint.0 <= acknowledged {
                copy.checkpoint = (committed, now);
            }
            count += 1;
        }
        self.copies.truncate(count);
    }

    /// Each copy, and for how long it has lacked a committed record. This is zero for a complete copy.
    pub fn iter(&self, now: Instant) -> impl Iterator<Item = (&LogCopy, Duration)> {
        self.copies.iter().map(move |copy| {
            let behind = if copy.acknowledged < self.committed {
                now.saturating_duration_since(copy.checkpoint.1)
            } else {
                Duration::ZERO
            };
            (copy, behind)
        })
    }
}

/// What waits in the queues of a partition. Most of them are used by the leader only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionLoad {
    /// Requests and messages that the partition's task has not taken.
    pub events: usize,
    /// Messages of attempts that the partition's task has not taken.
    pub effects: usize,
    /// Commands that are not in a record yet.
    pub proposals: usize,
    /// The approximate size in bytes of the commands that are not in a record yet.
    pub proposals_bytes: usize,
    /// Records that are not committed.
    pub records: usize,
    /// The size in bytes of the uncommitted records.
    pub records_bytes: u64,
    /// When the oldest uncommitted record was appended.
    pub oldest_uncommitted: Option<Instant>,
    /// Invocations whose next attempt is delayed after a failure.
    pub backing_off: usize,
    /// Invoked invocations that wait in the backlog and are not in memory.
    pub on_disk: usize,
    /// The number of invocations that wait for an attempt, for each reason in [`Blocked::ALL`]. Up to a second old.
    pub blocked: [u64; Blocked::ALL.len()],
    /// Timers in memory.
    pub timers: usize,
    /// Messages to other partitions that are not acknowledged.
    pub outbox: usize,
    /// The messages in [`Self::outbox`] that have been sent.
    pub outbox_sent: usize,
    /// For how long the oldest expired invocation has waited for its deletion. Up to five seconds old.
    pub expiry_lag: Duration,
}

/// The limits of the queues in a server.
impl PartitionLoad {
    /// The limit of [`Self::events`].
    pub const EVENTS_MAX: usize = 4096;
    /// The limit of [`Self::effects`].
    pub const EFFECTS_MAX: usize = 1024;
    /// The limit of [`Self::proposals`].
    pub const PROPOSALS_MAX: usize = 4096;
    /// The limit of [`Self::proposals_bytes`].
    pub const PROPOSALS_BYTES_MAX: usize = 32 << 20;
    /// The limit of [`Self::records`].
    pub const RECORDS_MAX: usize = 16;
}

/// The state of a partition's scheduled snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotHealth {
    /// The age of the newest snapshot, if there is one and it is known.
    pub age: Option<Duration>,
    /// How long the next snapshot has been due.
    pub overdue: Duration,
    /// The value of [`Self::overdue`] above which the delay counts as a problem.
    pub overdue_max: Duration,
    /// Why the last snapshot failed, or why the repository cannot be read.
    pub problem: Option<String>,
}

/// The work of a leader in the last few seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Throughput {
    /// The number of invocations completed per second.
    pub per_second: u64,
    /// The mean number of records on their way into the log, times 100.
    pub committing_percent: u64,
    /// Set if most of the invocations belong to one key or scope.
    pub hot_spot: Option<HotSpot>,
}

/// A key or a scope that receives most of the invocations of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HotSpot {
    /// The service of the key; `None` for a scope.
    pub service: Option<String>,
    /// The beginning of the key or the scope.
    pub name: String,
    /// The number of its invocations completed per second.
    pub per_second: u64,
    /// The mean number of invocations that held the key or waited for it.
    pub queue_length: u64,
}

/// The status of every partition that runs here. Each has its own lock, because a leader reports in each pass of its
/// loop.
pub(crate) struct Statuses(Box<[Mutex<Option<PartitionStatus>>]>);

impl Statuses {
    pub(crate) fn new(partitions: u16) -> Self {
        Self((0..partitions).map(|_| Mutex::new(None)).collect())
    }

    /// Updates the status of a partition.
    pub(crate) fn report(&self, partition: PartitionId, change: impl FnOnce(&mut PartitionStatus)) {
        let Some(slot) = self.0.get(usize::from(partition.0)) else {
            return;
        };
        let now = abide_clock::now();
        let mut slot = slot.lock();
        let status = slot.get_or_insert_with(|| PartitionStatus::new(now));
        let before = (status.epoch, status.applied, status.copied_bytes);
        status.said_at = now;
        change(status);
        if status.epoch != before.0 {
            status.epoch_since = now;
        }
        if (status.epoch, status.applied, status.copied_bytes) != before {
            status.advanced_at = now;
        }
    }

    pub(crate) fn remove(&self, partition: PartitionId) {
        if let Some(slot) = self.0.get(usize::from(partition.0)) {
            *slot.lock() = None;
        }
    }

    pub(crate) fn all(&self) -> BTreeMap<PartitionId, PartitionStatus> {
        let slots = self.0.iter().zip(0..=u16::MAX);
        let statuses = slots.filter_map(|(slot, id)| Some((PartitionId(id), slot.lock().clone()?)));
        statuses.collect()
    }

    /// The number of partitions that this node leads.
    pub(crate) fn leading(&self) -> usize {
        let roles = self.0.iter().filter_map(|slot| slot.lock().as_ref().map(|status| status.role));
        roles.filter(|role| *role == PartitionRole::Leader).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_reports_while_another_one_does() {
        let statuses = Statuses::new(3);
        statuses.report(PartitionId(0), |status| {
            status.role = PartitionRole::Leader;
            statuses.report(PartitionId(2), |other| other.applied = Lsn(7));
        });
        assert_eq!((statuses.all().len(), statuses.leading()), (2, 1));
        statuses.remove(PartitionId(0));
        let left = statuses.all().into_iter().map(|(id, status)| (id, status.applied));
        assert_eq!(Vec::from_iter(left), [(PartitionId(2), Lsn(7))]);
    }

    #[test]
    fn a_copy_is_behind_since_it_lacks_a_committed_record() {
        let start = abide_clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut copies = LogCopies::default();
        let mut update = |seconds, acknowledged: [u64; 2], committed| {
            let nodes = [NodeId(1), NodeId(2)].into_iter().zip(acknowledged);
            let replicas = nodes.map(|(node, end)| (node, true, Lsn(end)));
            copies.update(replicas, Lsn(committed), at(seconds));
            let behind = copies.iter(at(seconds)).map(|(_, behind)| behind.as_secs());
            behind.collect::<Vec<_>>()
        };
        assert_eq!(update(0, [10, 10], 10), [0, 0]);
        assert_eq!(update(60, [10, 10], 10), [0, 0], "an idle log");
        // The second copy makes progress, but never has the latest record.
        assert_eq!(update(61, [20, 15], 20), [0, 0]);
        assert_eq!(update(62, [30, 25], 30), [0, 0]);
        // It does not make progress any more.
        assert_eq!(update(63, [40, 25], 40), [0, 1]);
        assert_eq!(update(70, [40, 25], 40), [0, 8]);
        assert_eq!(update(71, [40, 40], 40), [0, 0]);
    }
}
