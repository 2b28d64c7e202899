//! Large values are written once, and what has expired is deleted.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use abide_test_cluster::observe::{self, eventually, metric, require};
use abide_test_cluster::{Cluster, Language, Options, Services};
use http::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

const CHATS: [&str; 2] = ["Chat", "LazyChat"];
const LOG_BYTES: &str = "abide_log_server_commit_bytes_total";

/// 10 kB that differ for each turn.
fn text(turn: usize) -> String {
    let word = |number: usize| {
        let mut hasher = DefaultHasher::new();
        (turn, number).hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    };
    (0..625).map(word).collect()
}

async fn start(nodes: usize) -> (Cluster, Services) {
    let services = Services::start(Language::Chats).await;
    let cluster = Cluster::start(nodes, Options::small().with_partitions(1)).await;
    cluster.register(&services.uri()).await;
    // The version of the state machine is raised shortly after the start.
    let url = format!("{}/api/v1/state/Chat/other/history", cluster.admin(0));
    eventually("an entry can be set", async || {
        let set = cluster.api().request(Method::PUT, &url, &[], "[]").await;
        let set = set.map_err(|error| error.to_string())?;
        require(set.status == 200, set.text())
    })
    .await;
    (cluster, services)
}

/// Adds a turn to both chats, at the start, in the middle or at the end.
async fn say(cluster: &Cluster, node: usize, history: &mut Vec<String>) {
    let turn = history.len();
    let at = [0, turn / 2, turn][turn % 3];
    history.insert(at, text(turn));
    for chat in CHATS {
        let input = json!({"at": at, "text": history[at]});
        let length = cluster.call(node, &format!("{chat}/k/insert"), &input).await;
        assert_eq!(length.expect_success(), history.len());
    }
}

/// Checks the state as handlers, SQL and the admin API see it. Returns the bytes of the journals of all turns.
async fn check(cluster: &Cluster, history: &[String]) -> Vec<Value> {
    let expected = json!(history).to_string();
    for chat in CHATS {
        let url = format!("{}/{chat}/k/read", cluster.ingress(0));
        assert!(cluster.api().post_empty(&url).await.text() == expected, "{chat}");
        let url = format!("{}/api/v1/state/{chat}/k/history", cluster.admin(0));
        assert!(cluster.api().get(&url).await.text() == expected, "{chat}");
    }
    let states = cluster.query(0, "select value_utf8 from state where service_key = 'k'").await;
    assert!(states == vec![json!({"value_utf8": expected}); 2]);
    let turns = "select id from sys_invocation where target_handler_name = 'insert'";
    let entries = format!("select id, index, raw from sys_journal where id in ({turns}) order by id, index");
    let entries = cluster.query(0, &entries).await;
    // SQL shows bytes in hexadecimal.
    let last = hex::encode(&expected);
    let has_last = |entry: &&Value| entry["raw"].as_str().unwrap().contains(&last);
    assert_eq!(entries.iter().filter(has_last).count(), CHATS.len());
    entries
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chat_is_logged_once_and_keeps_its_bytes_through_kills_and_a_restore() {
    let (mut cluster, _services) = start(3).await;
    let mut history = Vec::new();
    for _ in 0..20 {
        say(&cluster, 0, &mut history).await;
    }
    let logged = metric(&cluster, 0, LOG_BYTES).await;
    assert!(logged < (5 * CHATS.len() * 20 * 10_000) as f64, "{logged}");
    check(&cluster, &history).await;
    let read = metric(&cluster, 0, LOG_BYTES).await - logged;
    // The last turn can arrive at this node late.
    assert!(read < 100_000.0, "two reads of 200 kB have logged {read}");

    let leader = cluster.leader_of(0).await.node;
    cluster.kill(leader);
    say(&cluster, (leader + 1) % 3, &mut history).await;
    (0..3).filter(|node| *node != leader).for_each(|node| cluster.kill(node));
    cluster.start_nodes().await;
    say(&cluster, 0, &mut history).await;
    let journals = check(&cluster, &history).await;

    let place = TempDir::new().unwrap();
    let url = format!("file://{}", place.path().display());
    cluster.operator(&["backup", "create", "--to", &url]).await;
    drop(cluster);
    let options = Options { unprovisioned: true, ..Options::small().with_partitions(1) };
    let mut restored = Cluster::start(3, options).await;
    let restore = ["--yes", "backup", "restore", "--resume", "--from", &url];
    observe::rows(&restored, &restore, |_| true).await;
    restored.wait_until_serving().await;
    assert!(check(&restored, &history).await == journals);
    say(&restored, 0, &mut history).await;
    check(&restored, &history).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_invocations_of_one_key_are_deleted_by_the_next_leader() {
    const CALLS: usize = 300;
    let (mut cluster, _services) = start(3).await;
    for turn in 0..CALLS {
        let echo = cluster.call(0, "Brief/k/echo", &json!(text(turn))).await;
        assert_eq!(echo.expect_success(), text(turn));
    }
    let former = cluster.leader_of(0).await.node;
    cluster.kill(former);
    // Results are kept for at least a minute.
    eventually("all are deleted", async || {
        let mut deleted = 0.0;
        let mut read = 0.0;
        let mut lag = 0.0;
        for node in (0..3).filter(|node| *node != former) {
            deleted += metric(&cluster, node, "abide_partition_expired_invocations_total").await;
            read += metric(&cluster, node, "abide_partition_expiry_rows_read_total").await;
            lag += metric(&cluster, node, "abide_partition_expiry_lag_seconds").await;
        }
        assert!(read < 15.0 * CALLS as f64, "{read} rows were read");
        require(deleted >= CALLS as f64 && lag == 0.0, (deleted, lag))
    })
    .await;
}

/// Whether a file of the node's partition stores has a part of `value`.
fn stores_have(cluster: &Cluster, node: usize, value: &[u8]) -> bool {
    let part = &value[100..132];
    let entries = std::fs::read_dir(cluster.data(node).join("partitions")).unwrap();
    let files = entries.flat_map(|entry| std::fs::read(entry.unwrap().path()));
    files.into_iter().any(|file| file.windows(part.len()).any(|window| window == part))
}

#[tokio::test(flavor = "multi_thread")]
async fn compact_erases_cleared_state_on_all_replicas() {
    let (cluster, _services) = start(3).await;
    // Unlike its hexadecimal digits, these bytes cannot be compressed.
    let value = |turn: usize| hex::decode(text(turn)).unwrap();
    let set = async |key: usize, state: Value| {
        let change = json!({"object_key": key.to_string(), "new_state": state});
        cluster.ask(0, Method::POST, "/services/Chat/state", &change).await.expect_status(202);
    };
    let secrets = [value(0)[..1000].to_vec(), value(1)];
    for (key, bytes) in secrets.iter().cloned().chain((2..12).map(value)).enumerate() {
        set(key, json!({"data": bytes})).await;
    }
    let compact_until = async |what: &str, expected: bool| {
        eventually(what, async || {
            cluster.operator("storage compact --database partitions").await;
            let found = (0..3).flat_map(|node| secrets.iter().map(move |secret| (node, secret)));
            let found: Vec<bool> = found.map(|(node, secret)| stores_have(&cluster, node, secret)).collect();
            require(found == [expected; 6], found)
        })
        .await;
    };
    compact_until("all replicas have the values in their files", true).await;
    set(0, json!({})).await;
    set(1, json!({})).await;
    // A partition deletes the pieces of a large value a few seconds later.
    compact_until("no replica has them", false).await;
    assert!(stores_have(&cluster, 0, &value(2)));
}
