//! The metrics of partitions. Their handles are created once, so that an event costs an atomic addition and no lookup
//! by label.
//!
//! Gauges that follow from the status of a partition, such as lag and queue lengths, are not here. The node sets those
//! when a client reads the metrics.

use std::time::Duration;

use abide_invoker::api::{Effect, Effects};
use abide_scheduler::Refusal;
use abide_service_protocol::MessageType;
use abide_state_machine::{Action, Expired};
use abide_types::{Lsn, PartitionId, Timestamp};
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

const TASKS: &str = "restate_invoker_invocation_tasks_total";
const FLARE: &str = "restate_partition_blocked_flare";

/// The handles of the metrics for a node and for each partition.
pub(crate) struct Metrics {
    partitions: Vec<PartitionMetrics>,
    append: Histogram,
    apply: Histogram,
    read_latency: Histogram,
    record_commands: Histogram,
    record_bytes: Histogram,
    records: Counter,
    bytes: Counter,
    commands: Counter,
    starts: Counter,
    stops: Counter,
    takeovers: Counter,
    takeovers_failed: Counter,
    takeover: Histogram,
    timers_fired: Counter,
    refused: [Counter; Refusal::ALL.len()],
    outbox_sent: Counter,
    rebuilds: Counter,
    copied_bytes: Counter,
    expired: Counter,
    expiry_reads: Counter,
    counting_reads: Counter,
    actions: [(Counter, Counter); ACTIONS.len()],
    /// The counters of journal entries, indexed by type code minus the code of [`MessageType::Input`].
    entries: Vec<Option<Counter>>,
}

struct PartitionMetrics {
    applied: Gauge,
    completed: Counter,
    stopped: Gauge,
    snapshot_age: Gauge,
    snapshot_overdue: Gauge,
    expiry_lag: Gauge,
    enqueued: Counter,
    started: Counter,
    ended: Counter,
    suspended: Counter,
    failed: Counter,
    failed_transiently: Counter,
}

/// The names of [`Action`]s, indexed by [`place_of`].
const ACTIONS: [&str; 22] = [
    "invocation-created",
    "invoke",
    "pause-queue",
    "notify",
    "ack-command",
    "stop-attempt",
    "retry-now",
    "invocation-completed",
    "arm-timer",
    "disarm-timer",
    "send",
    "ack-delivery",
    "status-changed",
    "instances-changed",
    "state-expired",
    "deferred",
    "undeferred",
    "trouble-changed",
    "stream-changed",
    "stream-send-rejected",
    "ended-changed",
    "resting-changed",
];

fn place_of(action: &Action) -> usize {
    match action {
        Action::Created { .. } => 0,
        Action::Start { .. } => 1,
        Action::PauseQueue { .. } => 2,
        Action::Notify { .. } => 3,
        Action::CommandAck { .. } => 4,
        Action::Stop { .. } => 5,
        Action::RetryNow { .. } => 6,
        Action::Completed { .. } => 7,
        Action::ArmTimer { .. } => 8,
        Action::DisarmTimer { .. } => 9,
        Action::Send { .. } => 10,
        Action::AckDelivery { .. } => 11,
        Action::StatusChanged { .. } => 12,
        Action::InstancesChanged { .. } => 13,
        Action::StateExpired => 14,
        Action::Deferred { .. } => 15,
        Action::Undeferred { .. } => 16,
        Action::TroubleChanged { .. } => 17,
        Action::StreamChanged { .. } => 18,
        Action::StreamSendRejected { .. } => 19,
        Action::EndedChanged(_) => 20,
        Action::RestingChanged { .. } => 21,
    }
}

/// A record that a leader has appended.
pub(crate) struct Appended {
    pub(crate) commands: usize,
    pub(crate) bytes: usize,
}

impl Metrics {
    pub(crate) fn new(partitions: u16) -> Self {
        let entry = |code: u16| {
            let name = MessageType::from_code(code)?.name();
            Some(counter!("restate_usage_leader_journal_entry_count_total", "entry" => name))
        };
        let first = MessageType::Input.code();
        let last = MessageType::ALL.iter().map(|ty| ty.code()).filter(|code| *code < first + ENTRIES_MAX).max();
        Self {
            partitions: (0..partitions).map(PartitionMetrics::new).collect(),
            append: histogram!("restate_bifrost_sequencer_append_duration_seconds"),
            apply: histogram!("restate_partition_apply_command_duration_seconds"),
            read_latency: histogram!("restate_partition_record_committed_to_read_latency_seconds"),
            record_commands: histogram!("abide_partition_record_commands"),
            record_bytes: histogram!("abide_partition_record_bytes"),
            records: counter!("restate_bifrost_sequencer_committed_records_total"),
            bytes: counter!("restate_bifrost_sequencer_committed_records_bytes_total"),
            commands: counter!("abide_partition_commands_total"),
            starts: counter!("restate_partition_start_total"),
            stops: counter!("restate_partition_stop_total"),
            takeovers: counter!("abide_partition_takeovers_total", "outcome" => "done"),
            takeovers_failed: counter!("abide_partition_takeovers_total", "outcome" => "failed"),
            takeover: histogram!("abide_partition_takeover_duration_seconds"),
            timers_fired: counter!("abide_timers_fired_total"),
            refused: Refusal::ALL.map(|refusal| counter!("abide_calls_refused_total", "reason" => refusal.name())),
            outbox_sent: counter!("restate_partition_shuffle_message_total"),
            rebuilds: counter!("abide_partition_rebuilds_total"),
            copied_bytes: counter!("abide_partition_copied_bytes_total"),
            expired: counter!("abide_partition_expired_invocations_total"),
            expiry_reads: counter!("abide_partition_expiry_rows_read_total"),
            counting_reads: counter!("abide_partition_counts_rows_read_total"),
            actions: ACTIONS.map(|action| {
                (
                    counter!("restate_partition_handle_leader_action_total", "action" => action),
                    counter!("restate_usage_leader_action_count_total", "action" => action),
                )
            }),
            entries: (first..=last.unwrap_or(first)).map(entry).collect(),
        }
    }

    fn of(&self, partition: PartitionId) -> Option<&PartitionMetrics> {
        self.partitions.get(usize::from(partition.0))
    }

    pub(crate) fn applied(&self, partition: PartitionId, lsn: Lsn) {
        if let Some(metrics) = self.of(partition) {
            metrics.applied.set(lsn.0 as f64);
        }
    }

    /// Sets the age of the partition's newest snapshot, as its leader knows it.
    pub(crate) fn snapshot_age(&self, partition: PartitionId, age: Duration) {
        if let Some(metrics) = self.of(partition) {
            metrics.snapshot_age.set(age.as_secs_f64());
        }
    }

    /// Sets how long a snapshot has been due, as the leader knows it.
    pub(crate) fn snapshot_overdue(&self, partition: PartitionId, overdue: Duration) {
        if let Some(metrics) = self.of(partition) {
            metrics.snapshot_overdue.set(overdue.as_secs_f64());
        }
    }

    /// Sets how long the oldest expired invocation has waited for its deletion, as the leader knows it.
    pub(crate) fn expiry_lag(&self, partition: PartitionId, lag: Duration) {
        if let Some(metrics) = self.of(partition) {
            metrics.expiry_lag.set(lag.as_secs_f64());
        }
    }

    /// Clears the gauges that only the leader of the partition sets.
    pub(crate) fn term_ended(&self, partition: PartitionId) {
        if let Some(metrics) = self.of(partition) {
            for gauge in [&metrics.applied, &metrics.snapshot_age, &metrics.snapshot_overdue, &metrics.expiry_lag] {
                gauge.set(0.0);
            }
        }
    }

    /// Counts the expired invocations that a record of this leader has deleted, and the rows that it read for that.
    pub(crate) fn expired(&self, expired: Expired) {
        if expired.rows_read > 0 {
            self.expired.increment(expired.invocations);
            self.expiry_reads.increment(expired.rows_read);
        }
    }

    /// Counts the rows that a leader has read in order to count its invocations.
    pub(crate) fn counted(&self, rows: usize) {
        self.counting_reads.increment(rows as u64);
    }

    /// Counts a committed record of this leader. `took` is the time from its append to its commit.
    pub(crate) fn committed(&self, took: Duration, record: &Appended) {
        self.append.record(took);
        self.records.increment(1);
        self.bytes.increment(record.bytes as u64);
        self.commands.increment(record.commands as u64);
        self.record_commands.record(record.commands as f64);
        self.record_bytes.record(record.bytes as f64);
    }

    /// Records how long it took to apply one record.
    pub(crate) fn took_to_apply(&self, took: Duration) {
        self.apply.record(took);
    }

    /// Records the delay with which a replica reads a record from the log. `at` is when the record was proposed.
    pub(crate) fn read(&self, at: Timestamp) {
        let now = Timestamp::from_system(abide_clock::time_of_day());
        self.read_latency.record(now.since(at));
    }

    /// Counts an action that the leader performs.
    pub(crate) fn acts(&self, partition: PartitionId, action: &Action) {
        let (handled, used) = &self.actions[place_of(action)];
        handled.increment(1);
        used.increment(1);
        if let Some(metrics) = self.of(partition) {
            match action {
                Action::Start { .. } => metrics.enqueued.increment(1),
                Action::Completed { .. } => metrics.completed.increment(1),
                _ => {}
            }
        }
    }

    /// An attempt was started.
    pub(crate) fn attempt_started(&self, partition: PartitionId) {
        if let Some(metrics) = self.of(partition) {
            metrics.started.increment(1);
        }
    }

    /// Counts the effects of a running attempt: its journal entries, and its end, suspension or failure.
    pub(crate) fn attempt_did(&self, partition: PartitionId, effects: &Effects) {
        let Some(metrics) = self.of(partition) else {
            return;
        };
        for effect in &effects.effects {
            match effect {
                Effect::Command { entry, .. } => self.entry(entry.ty),
                Effect::End => metrics.ended.increment(1),
                Effect::Suspended { .. } => metrics.suspended.increment(1),
                Effect::Failed(failure) => match failure.retry {
                    abide_invoker::api::Retry::Fail => metrics.failed.increment(1),
                    abide_invoker::api::Retry::Resend => {}
                    _ => metrics.failed_transiently.increment(1),
                },
                Effect::RunProposal { .. }
                | Effect::Pinned(_)
                | Effect::Awaiting(_)
                | Effect::Idle(_)
                | Effect::AwaitsConnection(_)
                | Effect::Held
                | Effect::Released
                | Effect::ReadState { .. }
                | Effect::Unreachable(_) => {}
            }
        }
    }

    fn entry(&self, code: u16) {
        let place = code.checked_sub(MessageType::Input.code()).map(usize::from);
        if let Some(Some(counter)) = place.and_then(|place| self.entries.get(place)) {
            counter.increment(1);
        }
    }

    pub(crate) fn stopped(&self, partition: PartitionId) {
        if let Some(metrics) = self.of(partition) {
            metrics.stopped.set(1.0);
        }
    }

    /// The partition runs again after it had stopped.
    pub(crate) fn resumed(&self, partition: PartitionId) {
        if let Some(metrics) = self.of(partition) {
            metrics.stopped.set(0.0);
        }
    }

    /// Counts a start of a partition's task on this node.
    pub(crate) fn placed(&self) {
        self.starts.increment(1);
    }

    /// Counts a stop of a partition's task on this node. Also clears the gauge that shows the partition as stopped by a
    /// failure, because that no longer applies here.
    pub(crate) fn removed(&self, partition: PartitionId) {
        self.stops.increment(1);
        if let Some(metrics) = self.of(partition) {
            metrics.stopped.set(0.0);
        }
    }

    /// Counts a takeover of a log and records its duration. `done` is `false` if the takeover failed.
    pub(crate) fn took_over(&self, took: Duration, done: bool) {
        if done {
            self.takeovers.increment(1)
        } else {
            self.takeovers_failed.increment(1)
        }
        self.takeover.record(took);
    }

    pub(crate) fn refused(&self, refusal: Refusal) {
        self.refused[refusal as usize].increment(1);
    }

    pub(crate) fn timer_fired(&self) {
        self.timers_fired.increment(1);
    }

    pub(crate) fn outbox_sent(&self, messages: usize) {
        self.outbox_sent.increment(messages as u64);
    }

    /// A replica has fetched data from another node or from a snapshot.
    pub(crate) fn copied(&self, bytes: usize) {
        self.copied_bytes.increment(bytes as u64);
    }

    /// The store was filled with another replica's rows.
    pub(crate) fn rebuilt(&self) {
        self.rebuilds.increment(1);
    }
}

/// Only this many type codes, starting at that of [`MessageType::Input`], are counted as journal entries. Custom
/// entries have higher codes and are not counted.
const ENTRIES_MAX: u16 = 0x100;

impl PartitionMetrics {
    fn new(partition: u16) -> Self {
        let partition = partition.to_string();
        let tasks = |status: &'static str| counter!(TASKS, "partition_id" => partition.clone(), "status" => status);
        let failed = |transient: &'static str| counter!(TASKS, "partition_id" => partition.clone(), "status" => "failed", "transient" => transient);
        Self {
            applied: gauge!("abide_partition_applied_lsn", "partition" => partition.clone()),
            completed: counter!("abide_partition_invocations_completed_total", "partition" => partition.clone()),
            stopped: gauge!(FLARE, "partition" => partition.clone(), "reason" => "stopped"),
            snapshot_age: gauge!("restate_partition_snapshot_age_seconds", "partition" => partition.clone()),
            snapshot_overdue: gauge!("abide_partition_snapshot_overdue_seconds", "partition" => partition.clone()),
            expiry_lag: gauge!("abide_partition_expiry_lag_seconds", "partition" => partition.clone()),
            enqueued: counter!("restate_invoker_enqueue_total", "partition_id" => partition.clone()),
            started: tasks("started"),
            ended: tasks("completed"),
            suspended: tasks("suspended"),
            failed: failed("false"),
            failed_transiently: failed("true"),
        }
    }
}
