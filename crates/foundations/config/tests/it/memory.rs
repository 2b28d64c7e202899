//! The defaults of memory budgets follow the limit of the cgroup.

use std::fs;

use abide_config::{ByteCount, Config, Machine, available_memory};

/// The available memory in MiB on a machine with 16 GiB and these files below `/sys/fs/cgroup`.
fn available(groups: &str, files: &[(&str, &str)]) -> u64 {
    let root = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, format!("{text}\n")).unwrap();
    };
    write("proc/meminfo", "MemTotal:       16777216 kB\nMemFree: 1 kB");
    write("proc/self/cgroup", groups);
    for (path, text) in files {
        write(&format!("sys/fs/cgroup/{path}"), text);
    }
    available_memory(root.path()).unwrap().0 >> 20
}

const MIB_512: &str = "536870912";

#[test]
fn the_lowest_limit_of_cgroup_2_applies() {
    assert_eq!(available("0::/", &[("memory.max", MIB_512)]), 512);
    assert_eq!(available("0::/", &[("memory.max", "max")]), 16_384);
    assert_eq!(available("0::/a", &[("a/memory.high", MIB_512)]), 512);
    let nested = [("a/memory.max", MIB_512), ("a/b:c/memory.max", "1073741824"), ("other/memory.max", "1048576")];
    assert_eq!(available("0::/a/b:c", &nested), 512);
    assert_eq!(available("0::/../a", &[("memory.max", MIB_512)]), 16_384);
}

#[test]
fn the_lowest_limit_of_cgroup_1_applies() {
    let groups = "5:cpu,cpuacct:/other\n4:memory:/docker/1\n0::/";
    let unlimited = ("memory/memory.limit_in_bytes", "9223372036854771712");
    let other = ("memory/other/memory.limit_in_bytes", "1048576");
    assert_eq!(available(groups, &[unlimited, other]), 16_384);
    let own = ("memory/docker/1/memory.limit_in_bytes", MIB_512);
    assert_eq!(available(groups, &[unlimited, own]), 512);
    let mounted = ("memory/memory.limit_in_bytes", MIB_512);
    assert_eq!(available(groups, &[mounted]), 512);
}

#[test]
fn other_systems_have_no_limit() {
    assert_eq!(available_memory(tempfile::tempdir().unwrap().path()), None);
}

fn machine(mib: u64) -> Machine {
    Machine { memory: Some(ByteCount::mib(mib)), ..Machine::default() }
}

fn within(mib: u64, variables: &[(&str, &str)]) -> Config {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    let loaded = Config::load_within(machine(mib), None, variables.iter().map(owned));
    loaded.unwrap().0
}

fn budgets(config: &Config) -> [u64; 5] {
    let budgets = [
        config.rocksdb_total_memory_size,
        config.worker.invoker.memory_limit,
        config.admin.query_engine.memory_size,
        config.ingress.memory_limit,
        config.log_server.record_cache_memory_size,
    ];
    budgets.map(|budget| budget.0 >> 20)
}

#[test]
fn the_defaults_fit_into_the_memory() {
    let small = within(512, &[]);
    assert_eq!(budgets(&small), [96, 72, 48, 24, 6]);
    assert_eq!(small.worker.invoker.concurrent_invocations_limit.get(), 3072);
    for mib in [256, 1024, 2048, 4096, 8192] {
        let sum: u64 = budgets(&within(mib, &[])).iter().sum();
        assert!(sum <= mib * 2 / 3, "{sum} MiB of {mib}");
    }
    assert_eq!(budgets(&within(0, &[])), [64, 64, 1, 1, 1]);
    assert_eq!(within(16_384, &[]), Config::load(None, []).unwrap().0);
}

#[test]
fn partitions_get_most_of_scarce_memory_unless_a_ratio_is_set() {
    let shares =
        |config: Config| [config.partition_store_memory(), config.log_server_memory()].map(|size| size.0 >> 20);
    assert_eq!(shares(within(512, &[])), [71, 23]);
    let ratio = [("ABIDE_LOG_SERVER__ROCKSDB_MEMORY_RATIO", "0.4")];
    assert_eq!(shares(within(512, &ratio)), [47, 38]);
}

#[test]
fn a_configured_limit_replaces_the_available_memory() {
    let limited = within(16_384, &[("ABIDE_MEMORY_LIMIT", "512 MiB")]);
    assert_eq!(budgets(&limited), budgets(&within(512, &[])));
}

#[test]
fn options_that_are_set_do_not_change() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, Config::default().to_toml()).unwrap();
    let (config, _) = Config::load_within(machine(512), Some(file.path()), []).unwrap();
    assert_eq!(config, Config::load(None, []).unwrap().0);

    let variables = [
        ("ABIDE_ROCKSDB_TOTAL_MEMORY_SIZE", "1 GiB"),
        ("ABIDE_WORKER__INVOKER__PER_INVOCATION_MEMORY_LIMIT", "100 MiB"),
    ];
    assert_eq!(budgets(&within(512, &variables)), [1024, 200, 48, 24, 6]);
}

#[test]
fn the_limit_of_an_invisible_parent_applies_in_cgroup_1() {
    let stat = format!("cache 0\nhierarchical_memory_limit {MIB_512}\nhierarchical_memsw_limit 1");
    let files = [("memory/memory.limit_in_bytes", "9223372036854771712"), ("memory/memory.stat", &*stat)];
    assert_eq!(available("4:memory:/ecs/task/container", &files), 512);
}

#[test]
fn nodes_divide_their_machine() {
    let share = |variables: &[(&str, &str)]| {
        let machine = Machine { cores: 16, memory: Some(ByteCount::mib(12_288)), ..Machine::default() };
        let variables = variables.iter().map(|(name, value)| (format!("ABIDE_{name}"), (*value).to_owned()));
        let share = Config::load_within(machine, None, variables).unwrap().0.sizing(machine).machine;
        (share.cores, share.memory.unwrap().0 >> 20)
    };
    assert_eq!(share(&[]), (16, 12_288));
    assert_eq!(share(&[("NODES_PER_MACHINE", "3")]), (5, 4096));
    assert_eq!(share(&[("CPU_REQUEST", "1")]), (1, 12_288));
    assert_eq!(share(&[("CPU_REQUEST", "1"), ("CPU_LIMIT", "8")]), (8, 12_288));
    assert_eq!(share(&[("NODES_PER_MACHINE", "99")]), (2, 512));
    assert_eq!(share(&[("NODES_PER_MACHINE", "3"), ("CPU_LIMIT", "1"), ("MEMORY_LIMIT", "1GiB")]), (1, 1024));
}
