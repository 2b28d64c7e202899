//! Replicas start from snapshots after the log was trimmed, and a backup taken under load restores to a consistent
//! cluster.

#![allow(clippy::too_many_lines, reason = "tests")]

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use abide_test_cluster::drill;
use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_cluster::{Api, Cluster, Options};
use restate_sdk::prelude::*;
use serde_json::json;
use tempfile::TempDir;

const WITHIN: Duration = Duration::from_secs(180);
/// Among equal candidates, the first node becomes the leader. This is the last one.
const VICTIM: usize = 2;

fn url(folder: &Path) -> String {
    format!("file://{}", folder.display())
}

/// Increments a counter to `number`. Retries with the same idempotency key.
async fn add(cluster: &Cluster, node: usize, counter: &str, number: u64) {
    assert_eq!(drill::add(cluster, node, counter, number).await, number);
}

async fn log(cluster: &Cluster, field: &str) -> u64 {
    let logs = cluster.operator("logs describe").await;
    let values = logs.iter().filter_map(|log| log[field].as_u64());
    values.max().unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_without_a_store_starts_from_a_snapshot_if_the_log_was_trimmed() {
    let place = TempDir::new().unwrap();

    let config = format!(
        "worker.snapshots.destination = \"{}\"\n\
             worker.snapshots.num-retained = 2\n\
             worker.storage.flush-interval = \"1s\"\n\
             worker.trim-check-interval = \"200ms\"",
        url(place.path())
    );
    let options = Options::small().with_partitions(1).with_config(config);
    let mut cluster = Cluster::start(3, options).await;
    drill::register(&cluster).await;
    // The victim loses its store and misses the following records. Its own log server misses them, too, so that it
    // cannot rebuild the store from them.
    cluster.kill(VICTIM);
    fs::remove_dir_all(cluster.data(VICTIM).join("partitions")).unwrap();
    for number in 1..=50 {
        add(&cluster, 0, "before", number).await;
    }
    let taken = cluster.operator("snapshots create").await;
    assert_eq!(taken.len(), 1);
    let first = taken[0]["lsn"].as_u64().unwrap();
    assert!(first > 50, "{taken:?}");

    for number in 1..=50 {
        add(&cluster, 0, "meanwhile", number).await;
    }
    eventually("the log is trimmed", async || {
        // The log is trimmed only after the other follower has flushed its store.
        let taken = cluster.try_operator("snapshots create --trim-log").await;
        require(first < log(&cluster, "trimmed").await, taken)
    })
    .await;
    let listed = cluster.operator("snapshots list").await;
    let kept = listed[0]["snapshots"].as_array().unwrap();
    assert_eq!(kept.len(), 2, "{listed:?}");

    cluster.start_node(VICTIM);
    cluster.wait_until_node_serves(VICTIM).await;
    let restored = "partition store restored from a snapshot";
    observe::logged(&cluster, VICTIM, restored).await;
    // Make the victim the leader, and check its state.
    let name = format!("node{}", VICTIM + 1);
    eventually("the victim leads", async || {
        let arguments = ["partitions", "move", "0", "--to", &name];
        let moved = cluster.try_operator(&arguments).await;
        require(cluster.leader_of(0).await.node == VICTIM, moved)
    })
    .await;
    for counter in ["before", "meanwhile"] {
        let count = drill::count(&cluster, VICTIM, counter).await;
        assert!(count >= 50, "{counter}: {count}");
    }
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_are_taken_after_a_number_of_records_and_old_ones_are_deleted() {
    let place = TempDir::new().unwrap();

    let config = format!(
        "worker.snapshots.destination = \"{}\"\n\
             worker.snapshots.snapshot-interval-num-records = 40\n\
             worker.storage.flush-interval = \"1s\"\n\
             worker.trim-delay-interval = \"0s\"\n\
             worker.min-trim-records = 10\n\
             worker.trim-check-interval = \"100ms\"",
        url(place.path())
    );
    let options = Options::small().with_partitions(1).with_config(config);
    let mut cluster = Cluster::start(1, options).await;
    drill::register(&cluster).await;
    let deadline = Instant::now() + WITHIN;
    let mut number = 0;
    let mut seen = Vec::new();
    // Several snapshots in a row, each of which allows more trimming.
    while seen.len() < 4 {
        number += 1;
        add(&cluster, 0, "c", number).await;
        let listed = cluster.operator("snapshots list").await;
        let kept = listed[0]["snapshots"].as_array().unwrap();
        assert!(kept.len() <= 1, "{listed:?}");
        if let Some(lsn) = kept.last().and_then(|kept| kept["lsn"].as_u64())
            && seen.last() < Some(&lsn)
        {
            seen.push(lsn);
        }
        assert!(Instant::now() < deadline, "only these snapshots were taken: {seen:?}");
    }
    let is_trimmed = async || seen[1] <= log(&cluster, "trimmed").await;
    until("the log is trimmed", is_trimmed).await;
    let folders = fs::read_dir(place.path().join("0")).unwrap();
    let snapshots = folders.map(|entry| entry.unwrap()).filter(|entry| entry.path().join("metadata.json").exists());
    assert!(snapshots.count() <= 2, "old snapshots were not deleted");
    cluster.assert_running();
}

/// Accounts that send each other money. A payment is in flight until the other account has taken it.
struct Account;

#[allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]
mod accounts {
    use super::*;

    #[object]
    impl Account {
        #[handler]
        async fn give(&self, ctx: ObjectContext<'_>, to: String) -> HandlerResult<i64> {
            let given = ctx.get::<i64>("given").await?.unwrap_or(0) + 1;
            ctx.set("given", given);
            ctx.object_client::<AccountClient>(to).take().send();
            Ok(given)
        }

        #[handler]
        async fn take(&self, ctx: ObjectContext<'_>) -> HandlerResult<()> {
            let taken = ctx.get::<i64>("taken").await?.unwrap_or(0) + 1;
            ctx.set("taken", taken);
            Ok(())
        }

        #[handler]
        async fn given(&self, ctx: SharedObjectContext<'_>) -> HandlerResult<i64> {
            Ok(ctx.get::<i64>("given").await?.unwrap_or(0))
        }

        #[handler]
        async fn taken(&self, ctx: SharedObjectContext<'_>) -> HandlerResult<i64> {
            Ok(ctx.get::<i64>("taken").await?.unwrap_or(0))
        }
    }
}

const ACCOUNTS: u64 = 32;
/// Counters that one client increments in turn.
const IN_TURN: u64 = 16;

struct Load {
    stop: Arc<AtomicBool>,
    given: Arc<AtomicU64>,
    in_turn: Arc<AtomicU64>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Load {
    fn start(ingresses: &[String]) -> Load {
        let load = Load { stop: Arc::default(), given: Arc::default(), in_turn: Arc::default(), tasks: Vec::new() };
        let mut tasks = Vec::new();
        for client in 0..8_u64 {
            let ingress = ingresses[client as usize % ingresses.len()].clone();
            let stop = load.stop.clone();
            let given = load.given.clone();
            tasks.push(tokio::spawn(async move {
                let api = Api::default();
                let mut round = client;
                while !stop.load(Ordering::Relaxed) {
                    round = round.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                    let from = (round >> 33) % ACCOUNTS;
                    let to = (round >> 45) % ACCOUNTS;
                    let target = format!("{ingress}/Account/a{from}/give");
                    api.post(&target, &json!(format!("a{to}"))).await.expect_success();
                    given.fetch_add(1, Ordering::SeqCst);
                }
            }));
        }
        let stop = load.stop.clone();
        let in_turn = load.in_turn.clone();
        let ingress = ingresses[0].clone();
        tasks.push(tokio::spawn(async move {
            let api = Api::default();
            while !stop.load(Ordering::Relaxed) {
                let turn = in_turn.load(Ordering::SeqCst) % IN_TURN;
                let target = format!("{ingress}/DrillCounter/t{turn}/add");
                api.post_empty(&target).await.expect_success();
                in_turn.fetch_add(1, Ordering::SeqCst);
            }
        }));
        Load { tasks, ..load }
    }

    async fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
    }
}

async fn number(cluster: &Cluster, target: &str) -> i64 {
    let answer = cluster.api().post_empty(&format!("{}/{target}", cluster.ingress(0))).await;
    answer.expect_success().as_i64().unwrap()
}

async fn wait_for_accounts(cluster: &Cluster, node: usize) {
    let url = format!("{}/Account/a0/given", cluster.ingress(node));
    eventually(&url, async || cluster.api().post_empty(&url).await.success()).await;
}

async fn sum(cluster: &Cluster, handler: &str) -> i64 {
    let mut sum = 0;
    for account in 0..ACCOUNTS {
        sum += number(cluster, &format!("Account/a{account}/{handler}")).await;
    }
    sum
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_restores_to_a_consistent_cluster() {
    let place = TempDir::new().unwrap();

    let config = "worker.trim-check-interval = \"200ms\"".to_owned();
    let options = Options::small().with_partitions(6).with_config(config.clone());
    let mut old = Cluster::start(3, options).await;
    drill::register(&old).await;
    let accounts = Endpoint::builder().bind(Account).build();
    old.register_endpoint(accounts).await;
    let ingresses = old.ingresses();
    // Every node must know the services before the load starts.
    for node in 0..3 {
        wait_for_accounts(&old, node).await;
    }
    let load = Load::start(&ingresses);
    until("the load runs", async || {
        load.given.load(Ordering::SeqCst) >= 300 && load.in_turn.load(Ordering::SeqCst) >= 60
    })
    .await;

    let to = url(place.path());
    let given_before = load.given.load(Ordering::SeqCst);
    let turn_before = load.in_turn.load(Ordering::SeqCst);
    let created = old.operator(&["backup", "create", "--to", &to, "--request-timeout", "120000"]).await;
    let given_after = load.given.load(Ordering::SeqCst);
    let turn_after = load.in_turn.load(Ordering::SeqCst);
    println!("held for {} microseconds; {created:?}", created[0]["held_micros"]);
    assert_eq!(created[0]["partitions"], 6);
    let listed = old.operator(&["backup", "list", "--at", &to]).await;
    assert_eq!(listed.len(), 1, "{listed:?}");
    assert_eq!(listed[0]["id"], created[0]["id"]);
    old.operator(&["backup", "verify", "--at", &to]).await;
    load.stop().await;
    old.assert_running();
    for node in 0..3 {
        old.kill(node);
    }

    let options = Options { config, partitions: Some(6), unprovisioned: true, ..Options::small() };
    let mut new = Cluster::start(3, options).await;
    // The node may not listen yet.
    let restore = ["--yes", "backup", "restore", "--resume", "--from", &to];
    let formed = observe::rows(&new, &restore, |_| true).await;
    assert_ne!(formed[0]["fingerprint"], created[0]["fingerprint"]);
    new.wait_until_serving().await;
    wait_for_accounts(&new, 0).await;

    // The backup contains all payments from before its start, none from after its end, and no payment was lost in
    // flight. Payments that were running at the backup complete meanwhile.
    let given = eventually("all payments are taken", async || {
        let given = sum(&new, "given").await;
        assert!(
            i64::try_from(given_before).unwrap() <= given && given <= i64::try_from(given_after).unwrap() + 8,
            "{given_before} <= {given} <= {given_after}"
        );
        let taken = sum(&new, "taken").await;
        require(given == taken, (given, taken)).map(|()| given)
    })
    .await;
    // One client incremented the counters in turn, so each increment in the backup implies all earlier ones.
    let mut turns = Vec::new();
    for turn in 0..IN_TURN {
        turns.push(drill::count(&new, 0, &format!("t{turn}")).await);
    }
    let all: u64 = turns.iter().sum();
    assert!(turn_before <= all && all <= turn_after + 1, "{turn_before} <= {all} <= {turn_after}");
    let expected: Vec<u64> = (0..IN_TURN).map(|turn| (all + IN_TURN - 1 - turn) / IN_TURN).collect();
    assert_eq!(turns, expected);

    // The restored cluster accepts requests and survives a restart of a node.
    let given_again = new.call(1, "Account/a1/give", &json!("a2")).await;
    given_again.expect_success();
    new.terminate(1).await;
    new.start_node(1);
    new.wait_until_node_serves(1).await;
    assert!(given < sum(&new, "given").await);
    let is_taken = async || sum(&new, "taken").await == sum(&new, "given").await;
    until("the last payment is taken", is_taken).await;
    new.assert_running();
}
