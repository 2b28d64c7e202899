//! Three nodes under load lose all their disks, and an operator restores them by the advice that the programs print.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_test_cluster::drill::{self, Ledger};
use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::{Api, Clients, Cluster, Load, Options};
use abide_test_kafka::{Broker, Endpoint, Producer, Record};
use serde_json::{Value, json};

use crate::setup::wait_until_counted;

const NODES: usize = 3;
const TOPIC: &str = "counted";
const KEYS: usize = 20;
/// The pause between two rounds of records.
const PAUSE: Duration = Duration::from_millis(50);

/// Writes rounds with one record for each key until `stop`. Returns the number of rounds.
async fn write_rounds(producer: Producer, stop: Arc<AtomicBool>) -> u64 {
    let mut rounds = 0;
    while !stop.load(Ordering::Relaxed) {
        for key in (0..KEYS).map(|key| key.to_string()) {
            let record = Record { topic: TOPIC, key: Some(key.as_bytes()), value: Some(b"1"), ..Record::default() };
            producer.write(record).await;
        }
        rounds += 1;
        tokio::time::sleep(PAUSE).await;
    }
    rounds
}

/// Subscribes the object `Counter` with the default options, and returns the consumer group.
async fn subscribe(cluster: &Cluster, broker: &Broker) -> String {
    let admin = cluster.admin(0);
    let kafka = json!({ "name": "k", "properties": broker.properties() });
    cluster.api().post(&format!("{admin}/kafka-clusters"), &kafka).await.expect_success();
    let subscription = json!({ "source": format!("kafka://k/{TOPIC}"), "sink": "service://Counter/add" });
    let created = cluster.api().post(&format!("{admin}/subscriptions"), &subscription).await.expect_success();
    created["options"]["group.id"].as_str().unwrap().to_owned()
}

/// Waits until the group commits further records.
async fn wait_for_commit(broker: &Broker, group: &str) {
    let before = broker.committed(group, TOPIC);
    until("the group commits", async || broker.committed(group, TOPIC) > before.max(Some(0))).await;
}

/// Waits until the schedule has created a backup other than `former`, and returns its id.
async fn next_backup(cluster: &Cluster, former: &Value) -> Value {
    eventually("a scheduled backup", async || {
        let last = cluster.try_operator("backup schedule").await?[0]["last_backup"].take();
        require(last.is_string() && last != *former, &last).map(|()| last)
    })
    .await
}

/// The first text in backticks that begins with `start`.
fn advice<'a>(output: &'a str, start: &str) -> &'a str {
    let mut quoted = output.split('`').skip(1).step_by(2);
    quoted.find(|text| text.starts_with(start)).unwrap_or_else(|| panic!("no advice with '{start}': {output}"))
}

/// Creates a new cluster from the latest backup, and runs each command that is printed on the way.
async fn restore_as_advised(url: &str) -> Cluster {
    let mut cluster = Cluster::start(NODES, Options { unprovisioned: true, ..Options::small() }).await;
    let mut command = vec!["backup", "restore", "--from", url, "--yes"];
    let refusal = eventually("the restore asks for a choice", async || {
        let output = cluster.tool(0, &command).await;
        assert!(!output.is_success(), "{output:?}");
        require(output.stderr.contains("`--resume`"), &output).map(|()| output.stderr)
    })
    .await;
    command.push(advice(&refusal, "--resume"));
    let restored = eventually("the node restores", async || {
        let output = cluster.tool(0, &command).await;
        require(output.is_success(), &output).map(|()| output.stderr)
    })
    .await;
    cluster.wait_until_serving().await;
    let schedule = advice(&restored, "abidectl backup schedule --every");
    cluster.operator(schedule.trim_start_matches("abidectl")).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_loss_of_all_disks_each_record_runs_and_backups_are_taken_again() {
    let load = Load::rolling(2);
    let (broker, endpoint) = tokio::join!(Broker::start(), Endpoint::start());
    broker.create_topic(TOPIC, 6).await;
    let mut old = UnderLoad::with(Cluster::prepare(NODES, Options::small()), load).await;
    old.cluster.register(&endpoint.uri()).await;
    let group = subscribe(&old.cluster, &broker).await;
    let stop = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn(write_rounds(Producer::new(&broker.address()), Arc::clone(&stop)));
    wait_for_commit(&broker, &group).await;
    drill::add(&old.cluster, 0, "backed-up", 1).await;

    let place = tempfile::tempdir().unwrap();
    let url = format!("file://{}", place.path().display());
    old.cluster.operator(&["backup", "schedule", "--every", "1h", "--to", &url]).await;
    let backup = next_backup(&old.cluster, &Value::Null).await;
    let backed_up_calls = old.clients.acknowledged();
    // The first commit can still be of records in the backup.
    for _ in 0..2 {
        wait_for_commit(&broker, &group).await;
    }
    old.wait_for_progress("after the backup").await;
    assert_eq!(old.clients.violations(), Vec::<String>::new());
    for node in 0..NODES {
        old.cluster.kill(node);
        old.cluster.wipe(node);
    }
    drop(old);

    let mut cluster = restore_as_advised(&url).await;
    observe::healthy(&cluster).await;
    assert_eq!(drill::count(&cluster, 0, "backed-up").await, 1);
    // The clients send all their requests again, with the same idempotency keys, and each must count once. The audit
    // needs each client to get beyond the backup, whatever its speed is.
    let clients = Clients::start(Api::new(Clients::TIMEOUT), cluster.ingresses(), Ledger::default(), load);
    while clients.acknowledged() < 2 * backed_up_calls {
        clients.wait_for_progress("after the restore").await;
    }
    let next = next_backup(&cluster, &backup).await;
    cluster.operator(&["backup", "verify", next.as_str().unwrap(), "--at", &url]).await;
    clients.stop_and_audit().await;

    stop.store(true, Ordering::Relaxed);
    let rounds = writing.await.unwrap();
    for key in 0..KEYS {
        wait_until_counted(&cluster, &key.to_string(), rounds).await;
    }
    observe::healthy(&cluster).await;
    cluster.assert_running();
}
