//! How this process uses its machine. Start at [`sizing`].

use std::sync::OnceLock;

use abide_config::{Config, Machine, Sizing};
use abide_listener::raise_file_limit;

/// The sizing of this process. The first call raises its limit on open files, and logs the result.
pub fn sizing(config: &Config) -> &'static Sizing {
    static SIZING: OnceLock<Sizing> = OnceLock::new();
    SIZING.get_or_init(|| {
        let sizing = config.sizing(Machine { open_files: raise_file_limit(), ..Machine::detect() });
        log(&sizing);
        sizing
    })
}

fn log(sizing: &Sizing) {
    let machine = sizing.machine;
    let budgets = sizing.budgets;
    tracing::info!(
        cores = machine.cores,
        memory_mib = machine.memory.map(|memory| memory.0 >> 20),
        open_files = machine.open_files,
        worker_threads = sizing.worker_threads,
        query_threads = sizing.query_threads,
        log_reader_threads = sizing.log_reader_threads,
        spill_threads = sizing.spill_threads,
        read_ahead_threads = sizing.read_ahead_threads,
        background_jobs = sizing.background_jobs,
        sub_compactions = sizing.sub_compactions,
        cache_shards = sizing.cache_shards,
        partitions_per_turn = sizing.turn_width,
        store_files = sizing.files.store,
        log_files = sizing.files.log,
        databases_mib = budgets.databases.0 >> 20,
        invoker_mib = budgets.invoker.0 >> 20,
        queries_mib = budgets.queries.0 >> 20,
        ingress_mib = budgets.ingress.0 >> 20,
        record_cache_mib = budgets.records.0 >> 20,
        concurrent_invocations = budgets.invocations,
        "sized the node"
    );
    if let Some(memory) = machine.memory.filter(|memory| *memory < budgets.total()) {
        tracing::warn!(
            budgets_mib = budgets.total().0 >> 20,
            memory_mib = memory.0 >> 20,
            "the memory budgets add up to more than the node has, so large values can exhaust its memory; \
             give it at least 512 MiB, and lower or remove the options that set budgets"
        );
    }
}
