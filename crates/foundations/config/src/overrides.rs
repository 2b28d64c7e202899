//! Combines the options with the defaults of [`Sizing::of`].
//!
//! [`Config::fit_into`] stores the budgets while the configuration is loaded, because validation and `--dump-config`
//! need them. Start at [`Config::sizing`].

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::Path;

use crate::cgroup::available_memory;
use crate::machine::Machine;
use crate::root::Config;
use crate::sizing::{Budgets, FileShares, Sizing, cache_shards_max, open_files, tunnels_max};
use crate::text::ByteCount;
use crate::validate::DATABASE_FILES_MIN;

/// The share of scarce memory for databases that the partitions get from the log server. Most records never reach its
/// database, while small flushes of partitions cause many compactions.
const SCARCE_RATIO_MOVED: f64 = 0.25;
/// The least that a node takes of a machine that it shares.
const SHARED_CORES_MIN: usize = 2;
const SHARED_MEMORY_MIN: ByteCount = ByteCount::mib(512);
const DATABASES_KEY: &str = "rocksdb-total-memory-size";
const RATIO_KEYS: [&str; 3] =
    ["worker.storage.rocksdb-memory-ratio", "log-server.rocksdb-memory-ratio", "metadata-server.rocksdb-memory-ratio"];

impl Config {
    /// How this node uses `machine`: the value of each option that is set, and otherwise its default.
    pub fn sizing(&self, machine: Machine) -> Sizing {
        let default = Sizing::of(self.share_of(machine));
        let or = |option: Option<NonZeroU32>, default| option.map_or(default, |count| count.get() as usize);
        let storage = &self.worker.storage;
        let log = &self.log_server;
        let shards = default.cache_shards.min(cache_shards_max(self.rocksdb_total_memory_size));
        // Higher values would leave no descriptors to the other shares.
        let files_max = |divisor: usize| (open_files(machine) / divisor).max(DATABASE_FILES_MIN as usize);
        Sizing {
            machine: default.machine,
            worker_threads: self.default_thread_pool_size.map_or(default.worker_threads, NonZeroUsize::get),
            query_threads: or(self.admin.query_engine.query_parallelism, default.query_threads),
            log_reader_threads: or(log.reader_threads, default.log_reader_threads),
            spill_threads: or(storage.spill_threads, default.spill_threads),
            read_ahead_threads: default.read_ahead_threads,
            background_jobs: or(storage.rocksdb_max_background_jobs, default.background_jobs),
            sub_compactions: or(storage.rocksdb_max_sub_compactions, default.sub_compactions),
            cache_shards: or(storage.rocksdb_cache_shards, shards).next_power_of_two(),
            turn_width: or(self.ingress.partitions_per_turn, default.turn_width),
            budgets: Budgets {
                databases: self.rocksdb_total_memory_size,
                invoker: self.worker.invoker.memory_limit,
                queries: self.admin.query_engine.memory_size,
                ingress: self.ingress.memory_limit,
                records: log.record_cache_memory_size,
                peer_results: Budgets::peer_results_of(self),
                invocations: self.worker.invoker.concurrent_invocations_limit.get() as usize,
            },
            files: FileShares {
                store: or(storage.rocksdb_max_open_files, default.files.store).min(files_max(4)),
                log: or(log.rocksdb_max_open_files, default.files.log).min(files_max(8)),
                clients: or(self.ingress.max_connections, default.files.clients),
                tunnels: self.dial_in.bind_port.map_or(0, |_| tunnels_max(default.machine)),
                ..default.files
            },
        }
    }

    /// The memory of this node: `memory-limit`, or else what the system allows.
    #[must_use]
    pub fn memory(&self) -> Option<ByteCount> {
        self.memory_share(available_memory(Path::new("/")))
    }

    /// Sets the budgets whose key `is_set` does not know to their defaults for `machine`.
    pub(crate) fn fit_into(&mut self, machine: Machine, is_set: impl Fn(&str) -> bool) {
        let budgets = Sizing::of(self.share_of(machine)).budgets;
        let invoker = &mut self.worker.invoker;
        // One half is for messages from services, and must hold the largest one.
        let invoker_min = ByteCount(invoker.per_invocation_memory_limit.0.saturating_mul(2));
        let invoker_bytes = budgets.invoker.max(invoker_min.min(invoker.memory_limit));
        let fit = |key, budget: &mut ByteCount, default| {
            if !is_set(key) {
                *budget = default;
            }
        };
        fit("worker.invoker.memory-limit", &mut invoker.memory_limit, invoker_bytes);
        if !is_set("worker.invoker.concurrent-invocations-limit")
            && let Some(count) = u32::try_from(budgets.invocations).ok().and_then(NonZeroU32::new)
        {
            invoker.concurrent_invocations_limit = count;
        }
        let queries = &mut self.admin.query_engine.memory_size;
        fit("admin.query-engine.memory-size", queries, budgets.queries);
        let requests = &mut self.ingress.memory_limit;
        fit("ingress.memory-limit", requests, budgets.ingress);
        let records = &mut self.log_server.record_cache_memory_size;
        fit("log-server.record-cache-memory-size", records, budgets.records);
        let before = self.rocksdb_total_memory_size;
        fit(DATABASES_KEY, &mut self.rocksdb_total_memory_size, budgets.databases);
        if !RATIO_KEYS.into_iter().any(&is_set) {
            self.favour_partitions(before);
        }
    }

    /// Adjusts the ratios after the memory for databases has changed from `before`.
    fn favour_partitions(&mut self, before: ByteCount) {
        let total = self.rocksdb_total_memory_size;
        let log = self.log_server.rocksdb_memory_ratio;
        let moved = if total < before {
            SCARCE_RATIO_MOVED
        } else if total == before {
            return;
        } else {
            // The log server has no use for more. Whole percents are readable in `--dump-config`.
            (log * (1.0 - before.0 as f64 / total.0 as f64) * 100.0).floor() / 100.0
        };
        let percents = |ratio: f64| (ratio * 100.0).round() / 100.0;
        let partitions = &mut self.worker.storage.rocksdb_memory_ratio;
        *partitions = percents(*partitions + moved);
        self.log_server.rocksdb_memory_ratio = percents(log - moved);
    }

    /// The part of the machine that this node may use.
    fn share_of(&self, machine: Machine) -> Machine {
        let nodes = self.nodes_per_machine.get() as usize;
        let cores = (machine.cores / nodes).max(SHARED_CORES_MIN.min(machine.cores));
        Machine {
            cores: self.cpu_limit.or(self.cpu_request).map_or(cores, |cores| cores.get() as usize),
            memory: self.memory_share(machine.memory),
            ..machine
        }
    }

    fn memory_share(&self, available: Option<ByteCount>) -> Option<ByteCount> {
        let nodes = u64::from(self.nodes_per_machine.get());
        let share = |all: ByteCount| ByteCount(all.0 / nodes).max(SHARED_MEMORY_MIN.min(all));
        self.memory_limit.or(available.map(share))
    }
}
