//! The limits of a partition: the sizes of its windows and queues, and its intervals.

use std::time::Duration;

use abide_log::SequencerLimits;
use abide_telemetry::Tracer;

use crate::reporting::status::PartitionLoad;

/// The bytes of records in one message between nodes, not counting the last record, which can be as large as a command.
const RECORDS_BYTES_MAX: usize = 4 << 20;
/// The room for the headers and metadata of a message between nodes and of the records in it.
const HEADERS_BYTES_MAX: usize = 1 << 20;

/// Limits and intervals of partitions. All are greater than zero. A node configures some of them; the simulation
/// chooses small values for the others as well, so that windows and queues overflow.
#[derive(Debug, Clone)]
pub struct ProcessorOptions {
    /// Bytes of state that are sent with the start of an attempt; the rest is fetched on demand.
    pub eager_state_bytes_max: usize,
    /// Whether the start of an attempt includes any state.
    pub eager_state: bool,
    /// Timers that are kept in memory; later ones stay in the store until they are due soon.
    pub timers_in_memory_max: usize,
    /// The number of fired timers whose commands may be on their way into the log. It is half of the scheduler's
    /// window, so that their invocations fit in memory.
    pub timers_fired_max: usize,
    /// The invocations that wait in memory, how fast they start, and when calls are refused.
    pub scheduler: abide_scheduler::Limits,
    /// Events that wait for a partition's task. Further requests are refused.
    pub events_max: usize,
    /// Messages of attempts that wait for the leader.
    pub effects_max: usize,
    /// Clients that wait for results in one partition.
    pub waiters_max: usize,
    /// Commands that wait for a record. While there are more, the leader takes in no events and no effects.
    pub proposals_max: usize,
    /// The limit on the size in bytes of the commands that wait for a record. It acts like [`Self::proposals_max`].
    pub proposals_bytes_max: usize,
    /// Commands in one record.
    pub record_commands_max: usize,
    /// The size in bytes of the commands in one record. A single command may be larger.
    pub record_bytes_max: usize,
    /// The number of records that may be appended but not yet committed.
    pub records_in_flight_max: usize,
    /// The limits on the records that a leader keeps in memory and has in flight to log servers.
    pub sequencer: SequencerLimits,
    /// Bytes of the log that a replica reads at a time.
    pub read_bytes_max: usize,
    /// The memory for the large records that the replicas of this node have read and not applied.
    pub large_records_bytes_max: usize,
    /// The number of stores that the node copies from other nodes at a time. The same limit applies separately to the
    /// stores that it sends.
    pub copies_max: usize,
    /// The bandwidth for all stores that the node sends. A second limit of the same size covers all stores, snapshots
    /// and records that it fetches.
    pub copy_bytes_per_second: u64,
    /// How often a follower reports its progress, on which trimming depends.
    pub progress_interval: Duration,
    /// Messages to one other partition that are in memory; later ones stay in the store.
    pub outbox_window_max: usize,
    /// The size in bytes of the messages to one other partition that are in memory. The last message may exceed it.
    pub outbox_window_bytes_max: usize,
    /// Messages to another partition are sent again after this time without an acknowledgement.
    pub outbox_resend_after: Duration,
    /// The memory for large results that the clients of this node are reading.
    pub client_results_bytes_max: usize,
    /// The memory for large results on their way to other nodes and partitions.
    pub peer_results_bytes_max: usize,
    /// The pause between two searches for expired state.
    pub cleanup_interval: Duration,
    /// The pause between two steps of a search for expired state, and between two commands that delete expired
    /// invocations. It is long enough that the cleanup of all partitions together leaves room for calls.
    pub cleanup_step_interval: Duration,
    /// The number of rows that one step of the cleanup examines. The partition does nothing else meanwhile.
    pub cleanup_rows_max: usize,
    /// The number of rows that one step of the cleanup may delete.
    pub cleanup_deleted_rows_max: u32,
    /// The pause after a failure to take a snapshot or to look one up in the repository.
    pub snapshot_retry_after: Duration,
    /// The largest message between nodes.
    pub message_bytes_max: usize,
    /// How long a request looks for a leader before it fails.
    pub give_up_after: Duration,
    /// Records the spans of invocations.
    pub tracer: Tracer,
}

impl ProcessorOptions {
    /// The size of the largest command. A larger one would not fit into a message to a log server, and would block all
    /// later commands.
    pub(crate) fn command_bytes_max(&self) -> usize {
        self.message_bytes_max.saturating_sub(RECORDS_BYTES_MAX + HEADERS_BYTES_MAX)
    }
}

impl Default for ProcessorOptions {
    fn default() -> Self {
        Self {
            eager_state_bytes_max: 1 << 20,
            eager_state: true,
            timers_in_memory_max: 10_000,
            timers_fired_max: 128,
            scheduler: abide_scheduler::Limits::default(),
            events_max: PartitionLoad::EVENTS_MAX,
            effects_max: PartitionLoad::EFFECTS_MAX,
            waiters_max: 100_000,
            proposals_max: PartitionLoad::PROPOSALS_MAX,
            proposals_bytes_max: PartitionLoad::PROPOSALS_BYTES_MAX,
            record_commands_max: 1024,
            record_bytes_max: 1 << 20,
            records_in_flight_max: PartitionLoad::RECORDS_MAX,
            sequencer: SequencerLimits::default(),
            read_bytes_max: 1 << 20,
            large_records_bytes_max: 64 << 20,
            copies_max: 8,
            copy_bytes_per_second: 128 << 20,
            progress_interval: Duration::from_secs(5),
            outbox_window_max: 4096,
            outbox_window_bytes_max: 256 << 10,
            outbox_resend_after: Duration::from_secs(1),
            client_results_bytes_max: 256 << 20,
            peer_results_bytes_max: 32 << 20,
            cleanup_interval: Duration::from_secs(3600),
            cleanup_step_interval: Duration::from_millis(100),
            cleanup_rows_max: 500,
            cleanup_deleted_rows_max: 10_000,
            snapshot_retry_after: Duration::from_secs(30),
            message_bytes_max: 64 << 20,
            give_up_after: Duration::from_secs(30),
            tracer: Tracer::off(),
        }
    }
}
