//! A node derives its threads, shards and budgets from its machine, and options replace them.

use std::fs;
use std::path::Path;

use abide_test_cluster::{Cluster, Options};
use serde_json::{Value, json};

const CONFIG: &str = r#"
log-format = "json"
cpu-limit = 32
memory-limit = "128 GiB"
default-thread-pool-size = 3
worker.storage.spill-threads = 2
worker.storage.rocksdb-max-background-jobs = 8
worker.storage.rocksdb-max-open-files = 200
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_logs_and_uses_its_sizing() {
    let cluster = Cluster::start(1, Options::small().with_config(CONFIG)).await;

    let output = cluster.output(0);
    let lines: Vec<_> = output.lines().filter(|line| line.contains("sized the node")).collect();
    assert_eq!(lines.len(), 1, "{output}");
    let line: Value = serde_json::from_str(lines[0]).unwrap();
    let expected = json!({
        "cores": 32, "memory_mib": 128 << 10,
        "worker_threads": 3, "spill_threads": 2, "background_jobs": 8, "store_files": 200,
        "query_threads": 32, "sub_compactions": 4, "cache_shards": 64, "databases_mib": 31 << 10,
    });
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&line[name], value, "{name} in {line}");
    }

    let options = newest_options(&cluster.data(0).join("partitions"));
    for option in ["max_background_jobs=8", "max_subcompactions=4", "max_open_files=200"] {
        assert!(options.lines().any(|line| line.trim() == option), "{option} in {options}");
    }

    let threads = fs::read_dir(format!("/proc/{}/task", cluster.id(0).unwrap())).unwrap();
    let names: Vec<_> =
        threads.filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("comm")).ok()).collect();
    let count = |name| names.iter().filter(|thread| thread.trim() == name).count();
    assert_eq!(["spill", "rocksdb:low", "rocksdb:high"].map(count), [2, 6, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_warns_if_its_budgets_exceed_its_memory() {
    let larger = ("ABIDE_INGRESS__MEMORY_LIMIT".to_owned(), "256 MiB".to_owned());
    for (environment, warns) in [(vec![larger], true), (Vec::new(), false)] {
        let mut cluster = Cluster::prepare(1, Options::small().with_config("memory-limit = '512 MiB'"));
        cluster.set_environment(0, environment);
        cluster.start_nodes().await;
        let output = cluster.output(0);
        assert!(output.contains("sized the node"), "{output}");
        assert_eq!(output.contains("lower or remove the options that set budgets"), warns, "{output}");
    }
}

/// The options with which RocksDB runs the database in `directory`.
fn newest_options(directory: &Path) -> String {
    let numbered = fs::read_dir(directory).unwrap().filter_map(|entry| {
        let path = entry.ok()?.path();
        let name = path.file_name()?.to_str()?;
        let number: u64 = name.strip_prefix("OPTIONS-")?.parse().ok()?;
        Some((number, fs::read_to_string(&path).ok()?))
    });
    numbered.max().unwrap().1
}
