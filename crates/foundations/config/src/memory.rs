//! Lowers the defaults of memory budgets on nodes with little memory. Start at [`Config::fit_into`].

use std::num::NonZeroU32;
use std::path::Path;

use crate::cgroup::available_memory;
use crate::root::Config;
use crate::text::ByteCount;
use crate::validate::DATABASE_MEMORY_MIN;

/// Memory for the program, its threads and its idle partitions.
const BASE: ByteCount = ByteCount::mib(128);
/// The smallest budget.
const BUDGET_MIN: ByteCount = ByteCount::mib(1);
/// The available memory for each running invocation. An invocation needs a part of it besides its budget.
const PER_INVOCATION: ByteCount = ByteCount::kib(128);
/// The smallest limit on running invocations.
const INVOCATIONS_MIN: u64 = 256;
/// The share of scarce memory for databases that the partitions get from the log server. Most records never reach its database,
/// while small flushes of partitions cause many compactions.
const RATIO_MOVED: f64 = 0.25;
const RATIO_KEYS: [&str; 3] = [
    "worker.storage.rocksdb-memory-ratio",
    "log-server.rocksdb-memory-ratio",
    "metadata-server.rocksdb-memory-ratio",
];

impl Config {
    /// The memory of this node: `memory-limit`, or else what the system allows.
    #[must_use]
    pub fn memory(&self) -> Option<ByteCount> {
        (self.memory_limit).or_else(|| available_memory(Path::new("/")))
    }

    /// Lowers the options whose key `is_set` does not know to their share of `memory`. The shares add up to less than two
    /// thirds, which leaves room for connections, queues and the allocator.
    pub(crate) fn fit_into(&mut self, memory: ByteCount, is_set: impl Fn(&str) -> bool) {
        let usable = memory.0.saturating_sub(BASE.0);
        let fit = |key, budget: &mut ByteCount, sixty_fourths: u64, min: ByteCount| {
            if !is_set(key) {
                let share = ByteCount::mib((usable / 64 * sixty_fourths) >> 20);
                *budget = share.max(min).min(*budget);
            }
        };
        let ample = self.rocksdb_total_memory_size;
        let databases = &mut self.rocksdb_total_memory_size;
        fit(
            "rocksdb-total-memory-size",
            databases,
            16,
            DATABASE_MEMORY_MIN,
        );
        if self.rocksdb_total_memory_size < ample && !RATIO_KEYS.into_iter().any(&is_set) {
            self.worker.storage.rocksdb_memory_ratio += RATIO_MOVED;
            self.log_server.rocksdb_memory_ratio -= RATIO_MOVED;
        }
        let queries = &mut self.admin.query_engine.memory_size;
        fit("admin.query-engine.memory-size", queries, 8, BUDGET_MIN);
        fit(
            "ingress.memory-limit",
            &mut self.ingress.memory_limit,
            4,
            BUDGET_MIN,
        );
        let records = &mut self.log_server.record_cache_memory_size;
        fit(
            "log-server.record-cache-memory-size",
            records,
            1,
            BUDGET_MIN,
        );

        let invoker = &mut self.worker.invoker;
        // One half is for messages from services, and must hold the largest one.
        let min = ByteCount(invoker.per_invocation_memory_limit.0.saturating_mul(2));
        fit(
            "worker.invoker.memory-limit",
            &mut invoker.memory_limit,
            12,
            min,
        );
        let invocations = (usable / PER_INVOCATION.0).max(INVOCATIONS_MIN);
        if !is_set("worker.invoker.concurrent-invocations-limit")
            && let Some(count) = u32::try_from(invocations).ok().and_then(NonZeroU32::new)
        {
            let limit = &mut invoker.concurrent_invocations_limit;
            *limit = count.min(*limit);
        }
    }
}
