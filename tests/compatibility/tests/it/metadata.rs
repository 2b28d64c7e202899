//! The metadata servers of the last release work together with current ones.

use std::path::{Path, PathBuf};

use abide_test_cluster::{Cluster, Options, drill, observe};
use abide_test_compatibility::{Programs, Release};
use http::Method;
use serde_json::{Value, json};

const NODES: usize = 3;
const SERVERS: &str = "metadata-server list";
/// How many entries before its snapshot a server keeps.
const ENTRIES_KEPT: u64 = 1000;

#[tokio::test(flavor = "multi_thread")]
async fn a_current_server_follows_and_replaces_servers_of_the_last_release() {
    let released = Release::server(Release::LAST);
    mix(create(&released).await, &released, &current_server()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_of_the_last_release_follows_and_replaces_current_servers() {
    let released = Release::server(Release::LAST);
    mix(create(&released).await, &current_server(), &released).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_release_reads_a_cluster_that_was_recovered_before_the_finalization() {
    let released = Release::server(Release::LAST);
    let mut cluster = Cluster::prepare(NODES, Options::small());
    restart_all(&mut cluster, &released).await;
    drill::register(&cluster).await;
    assert_eq!(drill::add(&cluster, 0, "counter", 1).await, 1);
    wait_until_equal(&cluster).await;
    cluster.terminate(2).await;
    start(&mut cluster, 2, &current_server()).await;
    for node in [0, 1] {
        cluster.kill(node);
        cluster.wipe(node);
    }
    cluster.start_node(0);
    cluster.start_node(1);

    let recovered = cluster.recover(2, &[], async |_| ()).await;
    assert!(recovered.is_success(), "{recovered:?}");
    assert_eq!(drill::add(&cluster, 2, "counter", 2).await, 2);
    observe::healthy(&cluster).await;
    restart_all(&mut cluster, &released).await;
    assert_eq!(drill::add(&cluster, 0, "counter", 3).await, 3);
}

fn current_server() -> PathBuf {
    Programs::current().path("abide-server")
}

/// Creates a cluster with a released server, so that no later format is enabled.
async fn create(released: &Path) -> Cluster {
    let options = Options::small().with_config("metadata-server.log-trim-threshold = 100");
    let mut cluster = Cluster::prepare(NODES, options);
    restart_all(&mut cluster, released).await;
    cluster
}

/// Changes a cluster from the `first` server to the `second`, so that each kind of message passes between them.
async fn mix(mut cluster: Cluster, first: &Path, second: &Path) {
    restart_all(&mut cluster, first).await;

    // A follower gets the second server, and a snapshot from the first.
    let leader = cluster.metadata_leader().await;
    let follower = (leader + 1) % NODES;
    cluster.terminate(follower).await;
    trim_log(&cluster, leader).await;
    start(&mut cluster, follower, second).await;

    // Without the leader, an election and each write need both kinds of server.
    let leader = lead_elsewhere(&mut cluster, follower).await;
    cluster.kill(leader);
    write(&cluster, follower, "after the failure").await;
    start(&mut cluster, leader, first).await;

    // The last of the first servers can only transfer its leadership to a second one.
    let leader = lead_elsewhere(&mut cluster, follower).await;
    let third = (0..NODES).find(|node| ![leader, follower].contains(node)).expect("three nodes");
    cluster.terminate(third).await;
    start(&mut cluster, third, second).await;
    assert_eq!(cluster.metadata_leader().await, leader);
    let logged = cluster.output(leader).len();
    cluster.terminate(leader).await;
    write(&cluster, follower, "after the transfer").await;
    start(&mut cluster, leader, second).await;
    let output = cluster.output(leader);
    let transfer = output[logged..].lines().find(|line| line.contains("transferred leadership of the metadata plane"));
    assert!(transfer.is_some_and(|line| line.contains("done: true")), "{transfer:?}");

    restart_all(&mut cluster, first).await;
    observe::wait_for(&cluster, 0, "select description as found from sys_rules", "after the transfer").await;
    cluster.assert_running();
}

async fn restart_all(cluster: &mut Cluster, server: &Path) {
    for node in 0..NODES {
        cluster.kill(node);
        cluster.set_program(node, server.to_owned());
    }
    cluster.start_nodes().await;
    wait_until_equal(cluster).await;
}

async fn start(cluster: &mut Cluster, node: usize, server: &Path) {
    cluster.set_program(node, server.to_owned());
    cluster.start_node(node);
    cluster.wait_until_node_serves(node).await;
    wait_until_equal(cluster).await;
}

/// Waits until all servers vote and have applied the same entries.
async fn wait_until_equal(cluster: &Cluster) {
    observe::rows(cluster, SERVERS, |rows| {
        let is_current = |row: &Value| row["votes"] == true && row["applied"] == rows[0]["last_log"];
        rows.len() == NODES && rows[0]["last_log"].is_u64() && rows.iter().all(is_current)
    })
    .await;
}

/// Restarts `node` if it is the leader. Returns the leader.
async fn lead_elsewhere(cluster: &mut Cluster, node: usize) -> usize {
    if cluster.metadata_leader().await == node {
        cluster.terminate(node).await;
        write(cluster, (node + 1) % NODES, "with another leader").await;
        cluster.kill_and_restart(node).await;
        wait_until_equal(cluster).await;
    }
    cluster.metadata_leader().await
}

/// Writes until the running servers have deleted all entries that exist now.
async fn trim_log(cluster: &Cluster, node: usize) {
    let rows = cluster.operator(SERVERS).await;
    let last = rows.iter().filter_map(|row| row["last_log"].as_u64()).max().expect("a server runs");
    for number in 0..ENTRIES_KEPT + 200 {
        write(cluster, node, &number.to_string()).await;
    }
    let is_trimmed = |row: &&Value| row["snapshot"].as_u64() > Some(last + ENTRIES_KEPT);
    observe::rows(cluster, SERVERS, |rows| rows.iter().filter(is_trimmed).count() == NODES - 1).await;
}

/// Appends an entry to the log of the metadata.
async fn write(cluster: &Cluster, node: usize, text: &str) {
    let rules = json!([{ "pattern": "tenant", "limits": { "concurrency": 1 }, "description": text }]);
    let put = async || cluster.ask(node, Method::PUT, "/limits/rules", &rules).await.success();
    observe::eventually("the rule is stored", put).await;
}
