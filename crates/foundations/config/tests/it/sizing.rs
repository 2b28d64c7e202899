//! Threads, budgets and open files follow the machine, unless options replace them.

use std::fmt::Write as _;

use abide_config::{ByteCount, Config, Machine, Sizing};
use expect_test::expect;

const CORES: [usize; 5] = [1, 2, 8, 32, 128];
const MEMORY_MIB: [u64; 6] = [256, 1024, 4096, 32 << 10, 128 << 10, 256 << 10];

fn machine(cores: usize, memory_mib: u64) -> Machine {
    Machine { cores, memory: Some(ByteCount::mib(memory_mib)), open_files: 1 << 20 }
}

fn load(machine: Machine, variables: &[(&str, &str)]) -> Result<Config, String> {
    let owned = |(name, value): &(&str, &str)| (format!("ABIDE_{name}"), (*value).to_owned());
    let loaded = Config::load_within(machine, None, variables.iter().map(owned));
    let (config, warnings) = loaded.map_err(|error| error.to_string())?;
    assert_eq!(warnings, []);
    Ok(config)
}

fn sizing(machine: Machine, variables: &[(&str, &str)]) -> Sizing {
    load(machine, variables).unwrap().sizing(machine)
}

/// Workers, queries, log readers, spills, background jobs, subcompactions, cache shards, width of turns and table
/// files.
fn counts(sizing: &Sizing) -> [usize; 9] {
    [
        sizing.worker_threads,
        sizing.query_threads,
        sizing.log_reader_threads,
        sizing.spill_threads,
        sizing.background_jobs,
        sizing.sub_compactions,
        sizing.cache_shards,
        sizing.turn_width,
        sizing.files.store,
    ]
}

/// For databases, invocations, queries, requests and recent records.
fn budgets_mib(sizing: &Sizing) -> [u64; 5] {
    let budgets = sizing.budgets;
    [budgets.databases, budgets.invoker, budgets.queries, budgets.ingress, budgets.records].map(|budget| budget.0 >> 20)
}

#[test]
fn the_defaults_follow_cores_and_memory() {
    let mut table = String::new();
    for cores in CORES {
        for mib in MEMORY_MIB {
            let sized = sizing(machine(cores, mib), &[]);
            let counts = counts(&sized);
            let budgets = budgets_mib(&sized);
            let running = sized.budgets.invocations;
            writeln!(table, "{cores} cores, {mib} MiB: {counts:?} {budgets:?} {running}").unwrap();
        }
    }
    expect![[r#"
        1 cores, 256 MiB: [1, 1, 2, 1, 2, 1, 4, 1, 1024] [64, 64, 16, 8, 2] 1024
        1 cores, 1024 MiB: [1, 1, 2, 1, 2, 1, 4, 1, 1024] [224, 168, 112, 56, 14] 7168
        1 cores, 4096 MiB: [1, 1, 2, 1, 2, 1, 4, 1, 1024] [992, 744, 496, 248, 62] 24000
        1 cores, 32768 MiB: [1, 1, 2, 1, 2, 1, 4, 1, 1024] [1024, 1536, 1024, 256, 64] 24000
        1 cores, 131072 MiB: [1, 1, 2, 1, 2, 1, 4, 1, 1024] [1024, 1536, 1024, 256, 64] 24000
        1 cores, 262144 MiB: [1, 1, 2, 1, 2, 1, 4, 1, 1024] [1024, 1536, 1024, 256, 64] 24000
        2 cores, 256 MiB: [2, 2, 2, 1, 2, 1, 4, 1, 1024] [64, 64, 16, 8, 2] 1024
        2 cores, 1024 MiB: [2, 2, 2, 1, 2, 1, 4, 1, 1024] [224, 168, 112, 56, 14] 7168
        2 cores, 4096 MiB: [2, 2, 2, 1, 2, 1, 4, 1, 1024] [992, 744, 496, 248, 62] 24000
        2 cores, 32768 MiB: [2, 2, 2, 1, 2, 1, 4, 1, 1024] [1024, 1536, 1024, 256, 64] 24000
        2 cores, 131072 MiB: [2, 2, 2, 1, 2, 1, 4, 1, 1024] [1024, 1536, 1024, 256, 64] 24000
        2 cores, 262144 MiB: [2, 2, 2, 1, 2, 1, 4, 1, 1024] [1024, 1536, 1024, 256, 64] 24000
        8 cores, 256 MiB: [8, 8, 8, 2, 2, 1, 4, 2, 1024] [64, 64, 16, 8, 2] 1024
        8 cores, 1024 MiB: [8, 8, 8, 2, 2, 1, 4, 2, 9216] [224, 168, 112, 56, 14] 7168
        8 cores, 4096 MiB: [8, 8, 8, 2, 4, 1, 8, 2, 25600] [992, 744, 496, 248, 62] 24000
        8 cores, 32768 MiB: [8, 8, 8, 2, 4, 1, 16, 2, 25600] [7168, 6120, 4080, 1792, 448] 24000
        8 cores, 131072 MiB: [8, 8, 8, 2, 4, 1, 16, 2, 25600] [7168, 10752, 7168, 1792, 448] 24000
        8 cores, 262144 MiB: [8, 8, 8, 2, 4, 1, 16, 2, 25600] [7168, 10752, 7168, 1792, 448] 24000
        32 cores, 256 MiB: [32, 32, 32, 8, 2, 1, 4, 8, 1024] [64, 64, 16, 8, 2] 1024
        32 cores, 1024 MiB: [32, 32, 32, 8, 2, 1, 4, 8, 9216] [224, 168, 112, 56, 14] 7168
        32 cores, 4096 MiB: [32, 32, 32, 8, 8, 2, 8, 8, 58368] [992, 744, 496, 248, 62] 31744
        32 cores, 32768 MiB: [32, 32, 32, 8, 16, 4, 64, 8, 87381] [8160, 6120, 4080, 2040, 510] 96000
        32 cores, 131072 MiB: [32, 32, 32, 8, 16, 4, 64, 8, 87381] [31744, 24552, 16368, 7936, 1984] 96000
        32 cores, 262144 MiB: [32, 32, 32, 8, 16, 4, 64, 8, 87381] [31744, 47616, 31744, 7936, 1984] 96000
        128 cores, 256 MiB: [128, 128, 128, 32, 2, 1, 4, 32, 1024] [64, 64, 16, 8, 2] 1024
        128 cores, 1024 MiB: [128, 128, 128, 32, 2, 1, 4, 32, 9216] [224, 168, 112, 56, 14] 7168
        128 cores, 4096 MiB: [128, 128, 128, 32, 8, 2, 8, 32, 58368] [992, 744, 496, 248, 62] 31744
        128 cores, 32768 MiB: [128, 128, 128, 32, 32, 4, 64, 32, 87381] [8160, 6120, 4080, 2040, 510] 261120
        128 cores, 131072 MiB: [128, 128, 128, 32, 32, 4, 256, 32, 87381] [32736, 24552, 16368, 8184, 2046] 384000
        128 cores, 262144 MiB: [128, 128, 128, 32, 32, 4, 256, 32, 87381] [65504, 49128, 32752, 16376, 4094] 384000
    "#]]
    .assert_eq(&table);
}

#[test]
fn all_budgets_together_leave_a_fifth_of_512_mib_or_more() {
    for cores in CORES {
        for mib in MEMORY_MIB.into_iter().chain([512]) {
            let sum = sizing(machine(cores, mib), &[]).budgets.total().0 >> 20;
            // The fixed budgets do not fit into a smaller node, which warns about that at its start.
            assert_eq!(sum <= mib * 4 / 5, mib >= 512, "{sum} of {mib} MiB with {cores} cores");
        }
    }
}

#[test]
fn unknown_memory_raises_only_threads_and_files() {
    let large = Machine { cores: 32, ..Machine::default() };
    assert_eq!(load(large, &[]), load(Machine::default(), &[]));
    assert_eq!(counts(&sizing(large, &[])), [32, 32, 32, 8, 16, 4, 16, 8, 65_536 / 12]);
}

#[test]
fn configured_limits_replace_the_machine() {
    let limits = [("CPU_LIMIT", "8"), ("MEMORY_LIMIT", "4 GiB")];
    let expected = sizing(machine(8, 4096), &[]);
    assert_eq!(sizing(machine(128, 256 << 10), &limits), expected);
    assert_eq!(sizing(machine(2, 256), &limits), expected);
}

#[test]
fn an_option_replaces_each_value() {
    let options = [
        ("DEFAULT_THREAD_POOL_SIZE", "3"),
        ("ADMIN__QUERY_ENGINE__QUERY_PARALLELISM", "5"),
        ("LOG_SERVER__READER_THREADS", "6"),
        ("WORKER__STORAGE__SPILL_THREADS", "7"),
        ("WORKER__STORAGE__ROCKSDB_MAX_BACKGROUND_JOBS", "9"),
        ("WORKER__STORAGE__ROCKSDB_MAX_SUB_COMPACTIONS", "10"),
        ("WORKER__STORAGE__ROCKSDB_CACHE_SHARDS", "11"),
        ("INGRESS__PARTITIONS_PER_TURN", "12"),
        ("WORKER__STORAGE__ROCKSDB_MAX_OPEN_FILES", "100"),
        ("LOG_SERVER__ROCKSDB_MAX_OPEN_FILES", "200"),
        ("ROCKSDB_TOTAL_MEMORY_SIZE", "101 MiB"),
        ("WORKER__INVOKER__MEMORY_LIMIT", "102 MiB"),
        ("ADMIN__QUERY_ENGINE__MEMORY_SIZE", "103 MiB"),
        ("INGRESS__MEMORY_LIMIT", "104 MiB"),
        ("LOG_SERVER__RECORD_CACHE_MEMORY_SIZE", "105 MiB"),
        ("WORKER__INVOKER__CONCURRENT_INVOCATIONS_LIMIT", "300"),
    ];
    let sized = sizing(machine(32, 128 << 10), &options);
    assert_eq!(counts(&sized), [3, 5, 6, 7, 9, 10, 16, 12, 100]);
    assert_eq!(budgets_mib(&sized), [101, 102, 103, 104, 105]);
    assert_eq!((sized.files.log, sized.budgets.invocations), (200, 300));
    assert_eq!(sized.compaction_threads(), 7);
}

#[test]
fn a_small_cache_on_a_large_machine_has_few_shards() {
    let small = [("ROCKSDB_TOTAL_MEMORY_SIZE", "512 MiB")];
    assert_eq!(sizing(machine(32, 128 << 10), &small).cache_shards, 8);
}

#[test]
fn partitions_get_the_additional_memory_of_a_large_machine() {
    let config = load(machine(32, 128 << 10), &[]).unwrap();
    let ratios = (config.worker.storage.rocksdb_memory_ratio, config.log_server.rocksdb_memory_ratio);
    assert_eq!(ratios, (0.96, 0.02));
}

#[test]
fn impossible_values_are_rejected() {
    for (name, value, hint) in [
        ("CPU_LIMIT", "5000", "use 1 to 1024"),
        ("WORKER__STORAGE__ROCKSDB_MAX_BACKGROUND_JOBS", "1", "use 2 to 1024"),
        ("LOG_SERVER__ROCKSDB_MAX_OPEN_FILES", "19", "use at least 20"),
    ] {
        let error = load(machine(2, 4096), &[(name, value)]).unwrap_err();
        assert!(error.contains(name) && error.contains(hint), "{error}");
    }
}
