//! Removes and damages the files of a node. It must detect that, name the file, and restore the data from other nodes.
//!
//! The cluster has one partition. Each test makes the damaged node its leader and compares all counters.

mod stores;

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use abide_test_cluster::drill;
use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_cluster::{Cluster, Options};
use serde_json::Value;

const COUNTERS: usize = 10;
/// The node whose disk is damaged. Among equal candidates, the first node becomes the leader.
const VICTIM: usize = 0;
const WITHIN: Duration = Duration::from_secs(120);

struct World {
    cluster: Cluster,
    counts: [u64; COUNTERS],
}

impl World {
    async fn start() -> World {
        let config = "default-num-partitions = 1\nworker.storage.flush-interval = \"1s\"";
        let options = Options::default().with_config(config);
        let cluster = Cluster::start(3, options).await;
        drill::register(&cluster).await;
        let mut world = World { cluster, counts: [0; COUNTERS] };
        for node in 0..3 {
            world.count(node).await;
        }
        world
    }

    /// Increments every counter through a node.
    async fn count(&mut self, node: usize) {
        for counter in 0..COUNTERS {
            self.counts[counter] += 1;
            self.add(node, counter, self.counts[counter]).await;
        }
    }

    /// Increments a counter to `number`. Retries with the same idempotency key.
    async fn add(&mut self, node: usize, counter: usize, number: u64) {
        let count = drill::add(&self.cluster, node, &format!("d{counter}"), number).await;
        assert_eq!(count, number);
    }

    /// Repeats all former requests, which reads the rows of all results.
    async fn repeat(&mut self, node: usize) {
        let counts = self.counts;
        for (counter, count) in counts.into_iter().enumerate() {
            for number in 1..=count {
                self.add(node, counter, number).await;
            }
        }
    }

    async fn check(&self, node: usize) {
        for (counter, count) in self.counts.iter().enumerate() {
            let found = drill::count(&self.cluster, node, &format!("d{counter}")).await;
            assert_eq!(found, *count, "counter {counter}");
        }
    }

    /// Increments counters until the log is trimmed.
    async fn count_until_trimmed(&mut self) {
        eventually("the log is trimmed", async || {
            for _ in 0..10 {
                self.count(1).await;
            }
            let logs = self.cluster.operator("logs describe").await;
            let is_trimmed = |log: &Value| observe::trimmed_everywhere(log) > Some(1);
            require(logs.iter().all(is_trimmed), &logs)
        })
        .await;
    }

    async fn chain_version(&self) -> u64 {
        let logs = self.cluster.operator("logs describe").await;
        logs[0]["version"].as_u64().unwrap()
    }

    fn partitions(&self) -> PathBuf {
        self.cluster.data(VICTIM).join("partitions")
    }

    fn logged(&self, what: &str) -> usize {
        self.cluster.output(VICTIM).matches(what).count()
    }

    async fn wait_until_logged(&mut self, what: &str, times: usize) {
        let deadline = Instant::now() + WITHIN;
        while self.logged(what) < times {
            assert!(Instant::now() < deadline, "the victim did not log: {what}");
            if !self.cluster.is_running(VICTIM) {
                // The database stopped all writes and the node exited. A process supervisor would restart it.
                assert!(self.logged("storage failed in") > 0);
                self.cluster.start_node(VICTIM);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Kills leaders until the victim leads, compares its counters, and restarts the killed nodes.
    async fn make_the_victim_lead(&mut self) {
        let deadline = Instant::now() + WITHIN;
        loop {
            let leader = self.cluster.leader_of(0).await.node;
            if leader == VICTIM {
                break;
            }
            assert!(Instant::now() < deadline, "the victim did not become the leader");
            self.cluster.kill(leader);
            self.count(VICTIM).await;
            self.check(VICTIM).await;
            let led = self.cluster.leader_of(0).await.node == VICTIM;
            self.cluster.start_node(leader);
            self.cluster.wait_until_node_serves(leader).await;
            if led {
                break;
            }
        }
        self.count(VICTIM).await;
        self.check(VICTIM).await;
    }

    async fn start_the_victim(&mut self) {
        self.cluster.start_node(VICTIM);
        self.cluster.wait_until_node_serves(VICTIM).await;
    }
}

fn files(dir: &Path, fits: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    entries.filter(|path| fits(&path.file_name().unwrap().to_string_lossy())).collect()
}

/// Changes a byte in every block of a file except the last.
fn flip(path: &Path) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let length = file.metadata().unwrap().len();
    for at in (16..length.saturating_sub(600).max(17)).step_by(4096) {
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[!byte[0]], at).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_or_damaged_store_is_rebuilt_from_another_replica() {
    let mut world = World::start().await;
    world.count_until_trimmed().await;
    let rebuilt = "partition store rebuilt from another replica";

    world.cluster.terminate(VICTIM).await;
    fs::remove_dir_all(world.partitions()).unwrap();
    world.count(1).await;
    world.start_the_victim().await;
    world.wait_until_logged(rebuilt, 1).await;
    world.make_the_victim_lead().await;

    let tables = || files(&world.partitions(), |name| name.ends_with(".sst"));
    until("the store is flushed", async || !tables().is_empty()).await;
    world.cluster.terminate(VICTIM).await;
    for table in files(&world.partitions(), |name| name.ends_with(".sst")) {
        flip(&table);
    }
    world.start_the_victim().await;
    world.wait_until_logged(rebuilt, 2).await;
    assert!(world.logged("partition store is damaged") > 0);
    world.make_the_victim_lead().await;

    world.cluster.terminate(VICTIM).await;
    for manifest in files(&world.partitions(), |name| name.starts_with("MANIFEST")) {
        let file = File::options().write(true).open(manifest).unwrap();
        file.set_len(10).unwrap();
    }
    fs::remove_dir_all(world.partitions().join("spare")).unwrap();
    world.start_the_victim().await;
    world.wait_until_logged(rebuilt, 3).await;
    assert!(world.logged("moved its files aside") > 0);
    let aside = files(&world.cluster.data(VICTIM), |name| name.starts_with("partitions.damaged-"));
    assert_eq!(aside.len(), 1);
    world.make_the_victim_lead().await;

    // All nodes start at once, and the one without a store is the first candidate for leadership.
    for node in 0..3 {
        world.cluster.terminate(node).await;
    }
    fs::remove_dir_all(world.partitions()).unwrap();
    world.cluster.start_nodes().await;
    world.count(1).await;
    world.wait_until_logged(rebuilt, 4).await;
    world.make_the_victim_lead().await;
    world.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_finds_damage_hands_over_and_returns_no_wrong_result() {
    let mut world = World::start().await;
    world.count_until_trimmed().await;
    world.cluster.terminate(VICTIM).await;
    let largest = files(&world.partitions(), |name| name.ends_with(".sst"))
        .into_iter()
        .max_by_key(|path| fs::metadata(path).unwrap().len())
        .unwrap();
    // The rows of invocations come first. Nothing reads the journals and names after them.
    let offset = fs::metadata(&largest).unwrap().len() / 8;
    let file = File::options().write(true).open(&largest).unwrap();
    file.write_all_at(&[0xa5; 64], offset).unwrap();
    world.start_the_victim().await;
    world.make_the_victim_lead().await;
    // Opening the store reads little of it. This reads all invocations.
    world.repeat(1).await;
    world.wait_until_logged("partition store rebuilt from another replica", 1).await;
    assert!(world.logged("partition store is damaged") > 0);
    world.cluster.wait_until_node_serves(VICTIM).await;
    world.make_the_victim_lead().await;
    world.repeat(1).await;
    world.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_rejects_a_damaged_log_and_restores_it_once_it_is_moved_away() {
    let mut world = World::start().await;
    for _ in 0..20 {
        world.count(1).await;
    }
    world.cluster.terminate(VICTIM).await;
    let log = world.cluster.data(VICTIM).join("log");
    let journal = files(&log.join("journal"), |name| name.ends_with(".journal")).pop().unwrap();
    let bytes = fs::metadata(&journal).unwrap().len();
    let file = File::options().write(true).open(&journal).unwrap();
    file.set_len(bytes / 2).unwrap();

    world.cluster.start_node(VICTIM);
    observe::exit(&mut world.cluster, VICTIM).await;
    let name = journal.file_name().unwrap().to_string_lossy();
    let logged = world.cluster.output(VICTIM);
    // The process has exited. This tells the harness.
    world.cluster.kill(VICTIM);
    assert!(logged.contains(&format!("{name} is damaged")), "{logged}");
    assert!(logged.contains("keep the log directory"), "{logged}");
    world.count(1).await;

    // An empty replica counts towards a quorum only after the leader has copied the segment and updated the chain.
    let version = world.chain_version().await;
    fs::rename(&log, log.with_extension("damaged")).unwrap();
    world.start_the_victim().await;
    let is_replica = async || version < world.chain_version().await;
    until("the empty log server is a replica", is_replica).await;
    world.make_the_victim_lead().await;
    world.cluster.assert_running();
}
