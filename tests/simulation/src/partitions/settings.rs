//! What a seed chooses before the run begins. Windows, queues and timeouts are often tiny, so that a short run exceeds
//! them. Start at [`Settings::new`].

use std::num::NonZeroU32;
use std::time::Duration;

use abide_invoker::InvokerOptions;
use abide_log::SequencerLimits;
use abide_partition_store::{Simulation, StoreOptions};
use abide_processor::{DurabilityMode, ProcessorOptions, SchedulerLimits, SnapshotOptions};
use abide_types::{Feature, PartitionId, Role};

use crate::random::Random;

/// The size of a cluster and the options of its nodes and services.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The seed.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of partitions.
    pub partitions: u16,
    /// The version of the state machine that the first node reports until it is upgraded.
    pub old_version: Option<u32>,
    /// The time that a packet needs at least.
    pub latency: Duration,
    /// How far the time of day of a node can be ahead.
    pub skew_max: Duration,
    /// The version of the service protocol.
    pub protocol: u32,
    /// Whether handlers receive results while they run. Otherwise they suspend for each one.
    pub is_bidirectional: bool,
    /// After this time, a handler that waits is suspended.
    pub inactivity_timeout: Duration,
    /// The share of attempts that the endpoint breaks off.
    pub broken_attempts: f64,
    /// The time between an effect of an attempt and its arrival at the leader.
    pub effects_lag: Duration,
    /// Whether the partitions take snapshots.
    pub has_snapshots: bool,
    /// Whether operators run commands.
    pub has_operators: bool,
    /// Whether the run measures latencies; see [`super::commits`].
    pub(super) is_timed: bool,
    /// Whether the nodes accept runners, which serve `Render`; see [`super::runners`].
    pub(super) has_runners: bool,
    /// Whether `Checkout` is registered; see [`super::deploys`].
    pub(super) has_deploys: bool,
    /// The number of nodes that create the cluster, if the scenario adds the others.
    pub(super) founders: Option<usize>,
    /// The `region.zone` of each node, or none.
    pub(super) locations: Vec<&'static str>,
    /// The roles of each node, or none if all nodes have all roles.
    pub(super) roles: Vec<&'static [Role]>,
    /// How long a dead node keeps its replicas, unless that is the default.
    pub(super) replacement_delay: Option<Duration>,
    pub(super) processor: ProcessorOptions,
    pub(super) snapshot_options: SnapshotOptions,
    pub(super) stores: StoreOptions,
    pub(super) invoker: InvokerOptions,
}

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl Settings {
    /// Chooses all settings.
    pub fn new(seed: u64) -> Self {
        let random = Random::new(seed, "settings");
        let has_snapshots = random.chance(0.15);
        let old_version = random.chance(0.15).then_some(Feature::FLOOR);
        Self {
            seed,
            nodes: random.one_of([3, 3, 3, 3, 3, 4, 4, 5]),
            partitions: random.one_of([1, 2, 2, 3, 4]),
            old_version,
            latency: millis(random.one_of([0, 0, 0, 1, 5, 20])),
            skew_max: millis(random.one_of([0, 0, 0, 30, 300])),
            protocol: random.one_of([5, 6, 7, 7]),
            is_bidirectional: random.chance(0.85),
            inactivity_timeout: millis(random.one_of([20, 300, 60_000])),
            broken_attempts: random.one_of([0.0, 0.03, 0.15]),
            effects_lag: millis(random.one_of([0, 2, 15])),
            has_snapshots,
            has_operators: old_version.is_none() && random.chance(0.27),
            is_timed: false,
            has_runners: false,
            has_deploys: false,
            founders: None,
            locations: Vec::new(),
            roles: Vec::new(),
            replacement_delay: None,
            processor: with_copies(processor(&random), &Random::new(seed, "copies")),
            snapshot_options: snapshot_options(&random, has_snapshots),
            stores: stores(&random),
            invoker: InvokerOptions {
                concurrency_max: random.one_of([4, 16, 1000]),
                messages_max: random.one_of([2, 4, 1024]),
                streams_per_connection_max: random.one_of([4, 128]),
                connect_timeout: millis(1000),
                keep_alive_interval: millis(2000),
                keep_alive_timeout: millis(2000),
                drain_timeout: millis(500),
                scopes: true,
                ..InvokerOptions::default()
            },
        }
    }

    /// Like [`Self::new`], for a scenario that needs a certain size and the latest version.
    pub fn sized(seed: u64, nodes: usize, partitions: u16) -> Self {
        Self { nodes, partitions, old_version: None, has_operators: true, ..Self::new(seed) }
    }

    /// A cluster of `founders` nodes that can grow to six, in half of the seeds in zones. Its queues have their usual
    /// sizes, so that an overload does not look like an outage.
    pub(super) fn operated(seed: u64, founders: usize, needs_snapshots: bool) -> Self {
        let random = Random::new(seed, "locations");
        let mut settings = Self::sized(seed, 6, random.one_of([1, 2, 3, 4]));
        settings.founders = Some(founders);
        settings.locations = match random.index(4) {
            0 => vec!["eu.a", "eu.b", "eu.c", "eu.a", "eu.b", "eu.c"],
            1 => Vec::from_iter((0..6).map(|_| random.one_of(["eu.a", "eu.b", "eu.c"]))),
            _ => Vec::new(),
        };
        // The partitions are small, so only a slow copy lasts long enough to meet a command or a fault.
        if random.chance(0.5) {
            settings.processor.copy_bytes_per_second = 32 << 10;
        }
        if needs_snapshots {
            settings = settings.with_snapshots();
        }
        // Each run ends with a trim, under little traffic.
        settings.snapshot_options.trim_records_min = 1;
        settings.with_usual_queues()
    }

    /// Gives the queues and windows of leaders their default sizes.
    pub(super) fn with_usual_queues(self) -> Self {
        let processor = ProcessorOptions {
            progress_interval: self.processor.progress_interval,
            cleanup_interval: self.processor.cleanup_interval,
            snapshot_retry_after: self.processor.snapshot_retry_after,
            outbox_resend_after: self.processor.outbox_resend_after,
            copies_max: self.processor.copies_max,
            copy_bytes_per_second: self.processor.copy_bytes_per_second,
            ..ProcessorOptions::default()
        };
        Self { processor, ..self }
    }

    /// The default options of a server, and services without faults. The cluster begins with the first three
    /// `locations`.
    pub(super) fn located(seed: u64, locations: Vec<&'static str>, partitions: u16) -> Self {
        let invoker = InvokerOptions { scopes: true, ..InvokerOptions::default() };
        let stores = StoreOptions {
            memory_bytes: 64 << 20,
            // Old segments are trimmed soon after a phase, and not during the next one.
            flush_interval: millis(3000),
            expected_partitions: partitions,
            simulation: Some(Simulation::Spills),
            ..StoreOptions::default()
        };
        Self {
            seed,
            nodes: locations.len(),
            partitions,
            old_version: None,
            latency: Duration::ZERO,
            skew_max: Duration::ZERO,
            protocol: 7,
            is_bidirectional: true,
            inactivity_timeout: millis(60_000),
            broken_attempts: 0.0,
            effects_lag: Duration::ZERO,
            has_snapshots: false,
            has_operators: false,
            is_timed: false,
            has_runners: false,
            has_deploys: false,
            founders: Some(3),
            locations,
            roles: Vec::new(),
            replacement_delay: None,
            processor: ProcessorOptions::default(),
            snapshot_options: SnapshotOptions::default(),
            stores,
            invoker,
        }
    }

    /// Makes the log commit fewer commands than the search for expired rows could propose.
    #[must_use]
    pub fn with_slow_log(self) -> Self {
        Self {
            latency: millis(20),
            processor: ProcessorOptions {
                proposals_max: 2,
                record_commands_max: 1,
                records_in_flight_max: 1,
                cleanup_deleted_rows_max: 3,
                ..self.processor
            },
            ..self
        }
    }

    /// Lets the partitions take snapshots often.
    #[must_use]
    pub fn with_snapshots(self) -> Self {
        let snapshot_options = SnapshotOptions {
            interval: Some(millis(1500)),
            ..snapshot_options(&Random::new(self.seed, "snapshots"), true)
        };
        Self { has_snapshots: true, snapshot_options, ..self }
    }

    /// Trims the logs as soon as a snapshot has their records, whatever the replicas have.
    #[must_use]
    pub fn with_early_trims(self) -> Self {
        let mut settings = self.with_snapshots();
        settings.snapshot_options.durability = DurabilityMode::SnapshotOnly;
        settings.snapshot_options.trim_delay = Duration::ZERO;
        settings
    }

    pub(super) fn partition_ids(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.partitions).map(PartitionId)
    }

    /// How long records are kept after a snapshot. The delay is only for replicas that are left behind.
    pub(super) fn trim_delay(&self) -> Duration {
        if self.trims_behind_all_replicas() { Duration::ZERO } else { self.snapshot_options.trim_delay }
    }

    /// Whether each node has a replica of each partition from the beginning to the end, and loses no disk.
    pub(super) fn has_fixed_replicas(&self) -> bool {
        self.nodes == 3 && !self.has_operators
    }

    /// Whether a log server that is behind receives only one record in a long round trip.
    pub(super) fn catches_up_slowly(&self) -> bool {
        self.processor.sequencer.append_bytes_max == 1 && self.latency >= millis(20)
    }

    /// Whether a few jobs can overload a partition, so that a request waits for seconds.
    pub(super) fn has_short_queues(&self) -> bool {
        let options = &self.processor;
        let commands = [options.events_max, options.proposals_max, options.record_commands_max];
        let bytes = [
            options.proposals_bytes_max,
            options.record_bytes_max,
            options.sequencer.flight_bytes_max,
            options.sequencer.append_bytes_max,
        ];
        commands.iter().any(|max| *max < 10) || bytes.iter().any(|max| *max < 2 << 10)
    }

    /// Whether logs are trimmed only where all replicas have the effects on their disks.
    pub(super) fn trims_behind_all_replicas(&self) -> bool {
        matches!(
            self.snapshot_options.durability,
            DurabilityMode::ReplicaSetOnly | DurabilityMode::SnapshotAndReplicaSet
        )
    }
}

fn processor(random: &Random) -> ProcessorOptions {
    let default = ProcessorOptions::default();
    // Most seeds have only some tiny limits, because one of them can keep the others from being reached.
    let share = random.one_of([0.1, 0.4, 0.8]);
    let size = |tiny: [usize; 2], usual: usize| {
        if random.chance(share) { random.one_of(tiny) } else { usual }
    };
    ProcessorOptions {
        eager_state: random.chance(0.8),
        eager_state_bytes_max: size([16, 64], default.eager_state_bytes_max),
        timers_in_memory_max: size([1, 3], default.timers_in_memory_max),
        timers_fired_max: size([1, 2], default.timers_fired_max),
        events_max: size([4, 16], default.events_max),
        effects_max: size([1, 4], default.effects_max),
        waiters_max: size([4, 8], default.waiters_max),
        proposals_max: size([2, 8], default.proposals_max),
        proposals_bytes_max: size([1 << 10, 8 << 10], default.proposals_bytes_max),
        record_commands_max: size([1, 3], default.record_commands_max),
        record_bytes_max: size([200, 4 << 10], default.record_bytes_max),
        records_in_flight_max: size([1, 8], default.records_in_flight_max),
        sequencer: SequencerLimits {
            flight_bytes_max: size([500, 8 << 10], default.sequencer.flight_bytes_max),
            append_bytes_max: size([1, 2 << 10], default.sequencer.append_bytes_max),
            window_bytes_max: size([1 << 10, 8 << 10], default.sequencer.window_bytes_max),
        },
        read_bytes_max: size([1, 2 << 10], default.read_bytes_max),
        outbox_window_max: size([1, 3], default.outbox_window_max),
        outbox_window_bytes_max: size([100, 4 << 10], default.outbox_window_bytes_max),
        outbox_resend_after: millis(random.one_of([50, 1000])),
        progress_interval: millis(random.one_of([200, 1000])),
        cleanup_step_interval: millis(10),
        cleanup_rows_max: size([10, 30], default.cleanup_rows_max),
        cleanup_deleted_rows_max: size([3, 10], 10_000) as u32,
        snapshot_retry_after: millis(1000),
        cleanup_interval: millis(random.one_of([500, 2000])),
        give_up_after: millis(5000),
        scheduler: SchedulerLimits {
            head_max: size([1, 2], default.scheduler.head_max),
            recent_min: size([16, 32], default.scheduler.recent_min),
            calls_min: size([1, 2], default.scheduler.calls_min),
            unanswered_min: size([1, 2], default.scheduler.unanswered_min),
            call_wait_max: millis(1000),
            failing_min: size([1, 2], default.scheduler.failing_min),
            failing_retries_burst: random.one_of([NonZeroU32::MIN, default.scheduler.failing_retries_burst]),
            ..default.scheduler
        },
        ..default
    }
}

fn with_copies(options: ProcessorOptions, random: &Random) -> ProcessorOptions {
    let usual = options.copy_bytes_per_second;
    ProcessorOptions {
        copies_max: random.one_of([1, 2, options.copies_max]),
        copy_bytes_per_second: random.one_of([64 << 10, 512 << 10, usual, usual]),
        ..options
    }
}

fn snapshot_options(random: &Random, has_snapshots: bool) -> SnapshotOptions {
    let with_snapshots =
        [DurabilityMode::Balanced, DurabilityMode::SnapshotOnly, DurabilityMode::SnapshotAndReplicaSet];
    SnapshotOptions {
        interval: has_snapshots.then(|| random.millis(2000..6000)),
        num_retained: random.one_of([1, 2]),
        durability: if has_snapshots { random.one_of(with_snapshots) } else { DurabilityMode::ReplicaSetOnly },
        check_interval: millis(random.one_of([200, 1000])),
        trim_records_min: random.one_of([1, 20]),
        trim_delay: millis(random.one_of([0, 0, 1500, 3000])),
        ..SnapshotOptions::default()
    }
}

fn stores(random: &Random) -> StoreOptions {
    // Files cost more than all the rest of a run.
    let has_files = random.chance(0.04);
    StoreOptions {
        memory_bytes: 16 << 20,
        spill_after_bytes: random.one_of([2 << 10, 8 << 10, 1 << 20]),
        flush_after_bytes: 32 << 10,
        open_files_max: 512,
        parallelism: Default::default(),
        expected_partitions: u16::from(has_files),
        flush_interval: millis(random.one_of([1000, 3000])),
        simulation: Some(if has_files { Simulation::Files } else { Simulation::Spills }),
    }
}
