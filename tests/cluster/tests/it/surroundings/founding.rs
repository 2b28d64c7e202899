//! A node that is configured to create a cluster does not create a second one after it has lost data.

use std::fs;

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Cluster, Options};
use tokio::net::TcpStream;

use super::counters::{self, count_to};

/// Starts three nodes whose counters are 1. The first node has `auto-provision`.
async fn start() -> Cluster {
    let mut cluster = Cluster::prepare(3, Options::small());
    counters::start(&mut cluster).await;
    count_to(&cluster, 0, 1).await;
    cluster
}

fn waiting_for_others(timeout: &str) -> Vec<(String, String)> {
    vec![("ABIDE_AUTO_PROVISION_TIMEOUT".into(), timeout.into())]
}

/// Waits until the first node is not ready, with a reason that contains `text`.
async fn first_is_unready(cluster: &Cluster, text: &str) {
    eventually(text, async || {
        let health = cluster.tool(0, "health").await;
        require(health.stderr.contains(text), health.stdout + &health.stderr)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_node_that_starts_alone_with_a_new_disk_waits_for_the_others() {
    let mut cluster = start().await;
    (0..3).for_each(|node| cluster.kill(node));
    cluster.wipe(0);
    cluster.start_node(0);
    first_is_unready(&cluster, &cluster.node_address(2)).await;
    first_is_unready(&cluster, "ABIDE_AUTO_PROVISION_TIMEOUT=0s").await;
    // A load balancer tries the next node.
    let ingress = cluster.ingress(0).replace("http://", "");
    assert!(TcpStream::connect(ingress).await.is_err());

    (1..3).for_each(|node| cluster.start_node(node));
    observe::exit(&mut cluster, 0).await;
    assert!(cluster.output(0).contains("the name 'node1' belongs to N1"));
    observe::problem(&cluster, 1, "node-dead").await;
    observe::leaders_leave(&cluster, 1, &[0]).await;
    count_to(&cluster, 1, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_cluster_that_was_created_after_the_timeout_is_reported() {
    let mut cluster = start().await;
    (0..3).for_each(|node| cluster.kill(node));
    cluster.wipe(0);
    cluster.set_environment(0, waiting_for_others("1s"));
    cluster.start_node(0);
    observe::logged(&cluster, 0, "creating a cluster without the nodes").await;
    observe::until("node1 is ready", async || observe::is_ready(&cluster, 0).await).await;

    (1..3).for_each(|node| cluster.start_node(node));
    first_is_unready(&cluster, "belongs to a second cluster").await;
    // The repair discards what this node accepts, and not each load balancer asks whether it is ready.
    for path in ["restate/health", "Counter/a/add"] {
        observe::until("node1 rejects requests", async || {
            let reply = cluster.api().get(&format!("{}/{path}", cluster.ingress(0))).await;
            reply.text().contains("second cluster")
        })
        .await;
    }
    observe::problem(&cluster, 1, "two-clusters").await;
    observe::leaders_leave(&cluster, 1, &[0]).await;
    count_to(&cluster, 1, 2).await;
}

/// The first node of a cluster that has grown from one node may have no addresses.
#[tokio::test(flavor = "multi_thread")]
async fn a_second_cluster_at_the_address_of_a_member_is_not_ready() {
    let mut cluster = start().await;
    cluster.kill(0);
    cluster.wipe(0);
    let alone = ("ABIDE_METADATA_CLIENT__ADDRESSES".into(), "[]".into());
    cluster.set_environment(0, vec![alone]);
    cluster.start_node(0);
    first_is_unready(&cluster, "belongs to a second cluster").await;
    for node in 0..3 {
        observe::problem(&cluster, node, "two-clusters").await;
    }
    observe::leaders_leave(&cluster, 1, &[0]).await;
    observe::until("node2 is ready", async || observe::is_ready(&cluster, 1).await).await;
    count_to(&cluster, 1, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_lost_its_metadata_creates_no_cluster_however_often_it_starts() {
    let mut cluster = Cluster::start(1, Options::small()).await;
    cluster.kill(0);
    fs::remove_dir_all(cluster.data(0).join("metadata")).unwrap();
    let timeout = ("ABIDE_INITIALIZATION_TIMEOUT".into(), "2s".into());
    cluster.set_environment(0, vec![timeout]);
    for _ in 0..2 {
        cluster.start_node(0);
        observe::exit(&mut cluster, 0).await;
        let log = cluster.output(0);
        let last = log.trim_end().rsplit("node is missing").next().unwrap();
        assert!(last.contains("owns the data directory"), "{log}");
        assert!(!last.contains("fingerprint"), "{log}");
        cluster.kill(0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_lost_its_metadata_refuses_to_be_provisioned_and_keeps_its_data() {
    let mut cluster = Cluster::start(1, Options::small()).await;
    cluster.kill(0);
    let [metadata, aside] = ["metadata", "aside"].map(|name| cluster.data(0).join(name));
    fs::rename(&metadata, &aside).unwrap();
    cluster.start_node(0);
    let says = async |command: &str, text: &str| {
        observe::eventually(command, async || {
            let said = cluster.tool(0, command).await;
            assert!(!said.is_success() && !said.stderr.contains("run `abidectl provision`"), "{said:?}");
            observe::require(said.stderr.contains(text), said.stderr)
        })
        .await;
    };
    says("status", "put the folder `metadata` back").await;
    says("provision --yes", "has data of a cluster").await;

    cluster.kill(0);
    fs::remove_dir_all(&metadata).unwrap();
    fs::rename(&aside, &metadata).unwrap();
    cluster.start_nodes().await;
    observe::healthy(&cluster).await;
}
