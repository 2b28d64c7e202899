//! Runs steady load on three nodes with snapshots and trimming. Disk and memory usage must level off.
//!
//! Prints a line every few seconds. Fails if a call fails or is lost, a node exits, or disk or memory usage still grows
//! in the last third of the run. Start it with `scripts/soak`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::usage::{Growth, memory_mib};
use abide_test_cluster::{Cluster, Load, Options, Profile};
use clap::{Parser, value_parser};
use tempfile::TempDir;

const NODES: usize = 3;
const CLIENTS_PER_NODE: usize = 11;
const RESOURCES: [&str; 5] = ["log", "stores", "metadata", "snapshots", "memory"];
/// The growth that is ignored.
const NOISE_MIB: f64 = 64.0;

/// Fails if disk or memory usage keeps growing under constant load.
#[derive(Parser)]
struct Arguments {
    /// Minutes of load.
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Calls per second.
    #[arg(long, default_value_t = 200, value_parser = value_parser!(u32).range(1..))]
    rate: u32,
    /// Seed of the counters that the clients choose.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Seconds between two samples.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u64).range(1..))]
    every: u64,
    /// Number of partitions.
    #[arg(long, default_value_t = 6)]
    partitions: u16,
}

impl Arguments {
    fn config(&self, place: &Path) -> String {
        format!(
            "default-num-partitions = {}\n\
             default-idempotency-retention = \"1m\"\n\
             default-journal-retention = \"30s\"\n\
             worker.cleanup-interval = \"5s\"\n\
             worker.storage.flush-interval = \"10s\"\n\
             worker.snapshots.destination = \"file://{}\"\n\
             worker.snapshots.snapshot-interval = \"20s\"\n\
             worker.trim-delay-interval = \"30s\"\n\
             worker.trim-check-interval = \"1s\"\n\
             worker.min-trim-records = 100\n\
             log-server.min-free-space = \"64MiB\"",
            self.partitions,
            place.display()
        )
    }
}

#[tokio::main]
async fn main() {
    let arguments = Arguments::parse();
    let place = TempDir::new().expect("a temporary folder");
    let options = Options::default().with_config(arguments.config(place.path()));
    let load = Load {
        profile: Profile::Soak,
        ingresses: None,
        clients: CLIENTS_PER_NODE,
        pause: Duration::from_secs((NODES * CLIENTS_PER_NODE) as u64) / arguments.rate,
        progress: 1,
        seed: arguments.seed,
    };
    let mut load = UnderLoad::with(Cluster::prepare(NODES, options), load).await;
    let mut growth = Growth::new(RESOURCES.map(|name| (name, NOISE_MIB)));
    let names = RESOURCES.map(|name| format!("{name:>10}")).concat();
    println!("     s     calls failed calls/s{names} (MiB)");
    let (begun, mut before) = (Instant::now(), load.clients.acknowledged());
    while begun.elapsed().as_secs_f64() < arguments.minutes * 60.0 {
        tokio::time::sleep(Duration::from_secs(arguments.every)).await;
        load.cluster.assert_running();
        let sample = sample(&load.cluster, place.path());
        growth.add(sample);
        let calls = load.clients.acknowledged();
        println!(
            "{:>6} {calls:>9} {:>6} {:>7}{}",
            begun.elapsed().as_secs(),
            load.clients.violations().len(),
            (calls - before) as u64 / arguments.every,
            sample.map(|mib| format!("{mib:>10.1}")).concat()
        );
        before = calls;
    }
    let problems = growth.audit();
    load.finish().await;
    let problems = problems.expect("the run is long enough to detect growth");
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// The usage of [`RESOURCES`] by all nodes, in MiB.
fn sample(cluster: &Cluster, snapshots: &Path) -> [f64; 5] {
    let folders = |name| (0..NODES).map(move |node| cluster.data(node).join(name));
    let disk = |name| folders(name).map(|it| size_mib(&it)).sum::<f64>();
    let processes = (0..NODES).filter_map(|node| cluster.id(node));
    [
        disk("log"),
        disk("partitions") + disk("exports"),
        disk("metadata"),
        size_mib(snapshots),
        processes.map(|it| memory_mib(it, "VmRSS") as f64).sum(),
    ]
}

/// The disk usage of a folder. Files may disappear in the meantime.
fn size_mib(path: &Path) -> f64 {
    let of = |entry: fs::DirEntry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => size_mib(&entry.path()),
        // A block has 512 bytes.
        Ok(meta) => meta.blocks() as f64 / 2048.0,
        Err(_) => 0.0,
    };
    let entries = fs::read_dir(path).into_iter().flatten();
    entries.flatten().map(of).fold(0.0, |sum, size| sum + size)
}
