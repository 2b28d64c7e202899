//! Derives the threads, memory budgets and shares of open files of a node from its machine.
//!
//! [`Sizing::of`] has the rules, and is a pure function. Options replace its results; see [`crate::overrides`].

use crate::machine::Machine;
use crate::root::Config;
use crate::text::ByteCount;
use crate::validate::{DATABASE_FILES_MIN, DATABASE_MEMORY_MIN};

/// The number of cores that one leader can keep busy.
const CORES_PER_LEADER: usize = 4;
/// Spills take less than one core in this many on a busy node.
const CORES_PER_SPILL_THREAD: usize = 4;
/// These threads mostly wait. At a millisecond for each read, four of them can use a disk with 3,000 IOPS.
const READ_AHEAD_THREADS_MIN: usize = 4;
/// Storage uses one core for this much memory, because each compaction and each open file has buffers outside of the
/// budgets.
const MEMORY_PER_STORAGE_CORE: ByteCount = ByteCount::mib(256);
/// Smaller shards would fill unevenly, because a filter takes up to a megabyte.
const DATABASE_MEMORY_PER_SHARD: ByteCount = ByteCount::mib(64);
/// Memory for the program, its threads and its idle partitions.
const BASE_MEMORY: ByteCount = ByteCount::mib(128);
/// The available memory for each running invocation. An invocation needs a part of it besides its budget.
const MEMORY_PER_INVOCATION: ByteCount = ByteCount::kib(128);
/// The running invocations for each core. They grow more slowly than the budgets, because their limit also protects
/// services.
const INVOCATIONS_PER_CORE: usize = 3000;
/// The available memory for each connection of a client.
const MEMORY_PER_CLIENT: ByteCount = ByteCount::kib(64);
/// The available memory for each tunnel of a runner, and the most tunnels of a node.
const MEMORY_PER_TUNNEL: ByteCount = ByteCount::kib(256);
const TUNNELS_MAX: usize = 2000;
/// For journals, metadata, snapshots, Kafka, the metrics port and other nodes, in addition to a share of the limit.
const RESERVED_FILES_MIN: usize = 96;

/// How a node uses its machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sizing {
    /// The machine.
    pub machine: Machine,
    /// Threads that run partitions, requests and attempts.
    pub worker_threads: usize,
    /// Threads that run queries.
    pub query_threads: usize,
    /// Threads that read log records from disk.
    pub log_reader_threads: usize,
    /// Threads that pass the changes of partitions to their database.
    pub spill_threads: usize,
    /// Threads that read expiring rows from that database in advance.
    pub read_ahead_threads: usize,
    /// Concurrent flushes and compactions of that database.
    pub background_jobs: usize,
    /// Threads that share one compaction of level 0.
    pub sub_compactions: usize,
    /// Shards of the cache of that database. A power of two.
    pub cache_shards: usize,
    /// Partitions of each node that receive calls without a key at the same time.
    pub turn_width: usize,
    /// The memory budgets.
    pub budgets: Budgets,
    /// The shares of the limit on open files.
    pub files: FileShares,
}

/// The memory budgets of a node. See [`Self::total`] for their sum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budgets {
    /// For all databases.
    pub databases: ByteCount,
    /// For running invocations.
    pub invoker: ByteCount,
    /// For SQL queries.
    pub queries: ByteCount,
    /// For large requests, and as much again for large results.
    pub ingress: ByteCount,
    /// For recent log records, and as much again for large records that replicas apply.
    pub records: ByteCount,
    /// For large results on their way to other nodes and partitions.
    pub peer_results: ByteCount,
    /// The number of running invocations.
    pub invocations: usize,
}

/// Divides the file descriptors, so that connections cannot take those that storage needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileShares {
    /// For the database of the partitions.
    pub store: usize,
    /// For the database of the log server.
    pub log: usize,
    /// For connections to services.
    pub services: usize,
    /// For connections to the node port.
    pub node_port: usize,
    /// For connections to the admin API.
    pub admin: usize,
    /// For the tunnels of runners. 0 if the node accepts none.
    pub tunnels: usize,
    /// For everything that has no share.
    pub reserved: usize,
    /// The connections of clients, if [`Sizing::ingress_files`] allows as many.
    pub clients: usize,
}

impl Sizing {
    /// The defaults for a machine.
    pub fn of(machine: Machine) -> Self {
        let cores = machine.cores.max(1);
        let storage_cores = cores.min(count_within(machine.memory, MEMORY_PER_STORAGE_CORE).max(2));
        let budgets = Budgets::of(cores, machine.memory);
        let cache_shards = (2 * cores).next_power_of_two().clamp(4, 256);
        Self {
            machine,
            worker_threads: cores,
            query_threads: cores,
            // One slow read must not delay all others.
            log_reader_threads: cores.max(2),
            spill_threads: cores.div_ceil(CORES_PER_SPILL_THREAD),
            read_ahead_threads: storage_cores.max(READ_AHEAD_THREADS_MIN),
            background_jobs: (storage_cores / 2).clamp(2, 32),
            sub_compactions: (storage_cores / 8).clamp(1, 4),
            cache_shards: cache_shards.min(cache_shards_max(budgets.databases)),
            turn_width: cores.div_ceil(CORES_PER_LEADER),
            budgets,
            files: FileShares::of(machine, storage_cores),
        }
    }

    /// The background jobs that can be compactions. RocksDB keeps a quarter for flushes.
    pub fn compaction_threads(&self) -> usize {
        let flushes = (self.background_jobs / 4).max(1);
        self.background_jobs.saturating_sub(flushes).max(1)
    }

    /// The descriptors that the other shares leave to the ingress.
    pub fn ingress_files(&self) -> usize {
        let shares = self.files;
        let others = shares.store
            + shares.log
            + shares.services
            + shares.node_port
            + shares.admin
            + shares.tunnels
            + shares.reserved;
        open_files(self.machine).saturating_sub(others).max(24)
    }
}

impl Budgets {
    /// For the values that the admin API reads: three of the largest that the defaults allow.
    pub const VALUE_READS: ByteCount = ByteCount::mib(96);

    /// The memory that the node uses if all caches and pools are full at once. With 512 MiB or more, the defaults
    /// leave at least a fifth for the program, its connections and its queues.
    pub fn total(&self) -> ByteCount {
        let Self { databases, invoker, queries, ingress, records, peer_results, invocations: _ } = *self;
        let all = [databases, invoker, queries, ingress, ingress, records, records, peer_results, Self::VALUE_READS];
        ByteCount(all.iter().fold(0, |sum, budget| sum.saturating_add(budget.0)))
    }

    /// A response that finds the queue to its node full closes the connection, so results get half of that queue.
    pub(crate) fn peer_results_of(config: &Config) -> ByteCount {
        ByteCount(config.networking.send_queue_size.0 / 2)
    }

    /// Each budget is a share of the memory, up to what the cores can use.
    fn of(cores: usize, memory: Option<ByteCount>) -> Self {
        let usable = memory.map(|memory| ByteCount(memory.0.saturating_sub(BASE_MEMORY.0)));
        let budget = |of_two_cores: ByteCount, sixty_fourths: u64| {
            let Some(usable) = usable else {
                return of_two_cores;
            };
            let share = ByteCount::mib(((usable.0 / 64 * sixty_fourths) >> 20).max(1));
            let further_cores = (cores as u64 - 1).max(1);
            share.min(ByteCount(of_two_cores.0.saturating_mul(further_cores)))
        };
        let base = Config::default();
        let invocations = (base.worker.invoker.concurrent_invocations_limit.get() as usize)
            .max(usable.map_or(0, |_| cores * INVOCATIONS_PER_CORE));
        Self {
            databases: budget(base.rocksdb_total_memory_size, 16).max(DATABASE_MEMORY_MIN),
            invoker: budget(base.worker.invoker.memory_limit, 12),
            queries: budget(base.admin.query_engine.memory_size, 8),
            ingress: budget(base.ingress.memory_limit, 4),
            records: budget(base.log_server.record_cache_memory_size, 1),
            peer_results: Self::peer_results_of(&base),
            invocations: invocations.min(count_within(usable, MEMORY_PER_INVOCATION).max(256)),
        }
    }
}

impl FileShares {
    fn of(machine: Machine, storage_cores: usize) -> Self {
        let files = open_files(machine);
        let database_min = DATABASE_FILES_MIN as usize;
        // A table file has up to 32 MiB, so each further core adds 128 GiB. The small files of recent flushes need 400
        // more.
        let store_max = 1024 + 4096 * storage_cores.saturating_sub(2);
        Self {
            store: (files / 12).clamp(database_min, store_max),
            log: (files / 32).clamp(database_min, 1024),
            services: (files / 5).clamp(16, 65_536),
            node_port: (files / 16).clamp(32, 4096),
            admin: (files / 24).clamp(24, 4096),
            tunnels: 0,
            reserved: RESERVED_FILES_MIN + files / 32,
            clients: count_within(machine.memory, MEMORY_PER_CLIENT).min(65_536),
        }
    }
}

/// The most tunnels of a node that accepts runners.
pub(crate) fn tunnels_max(machine: Machine) -> usize {
    (open_files(machine) / 8).min(count_within(machine.memory, MEMORY_PER_TUNNEL)).min(TUNNELS_MAX)
}

/// The most shards that this much memory for databases can fill. A power of two.
pub(crate) fn cache_shards_max(databases: ByteCount) -> usize {
    1 << count_within(Some(databases), DATABASE_MEMORY_PER_SHARD).max(4).ilog2()
}

pub(crate) fn open_files(machine: Machine) -> usize {
    usize::try_from(machine.open_files).unwrap_or(usize::MAX)
}

/// How often `each` fits into `memory`. Without a known memory, any count fits.
fn count_within(memory: Option<ByteCount>, each: ByteCount) -> usize {
    memory.map_or(usize::MAX, |memory| ByteCount(memory.0 / each.0).as_usize())
}
