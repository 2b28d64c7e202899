//! A node returns at the wrong moment.

use abide_test_cluster::observe::{self, eventually, require};

use super::disks::{Disks, questions};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_returns_while_the_plan_is_shown_voids_it() {
    // Three nodes lack the majority of the metadata servers too.
    for nodes in [3, 5] {
        let mut disks = Disks::start(nodes, "").await;
        disks.cluster.kill(0);
        disks.cluster.kill(1);
        let voided = disks.cluster.recover(2, &[], async |cluster| {
            cluster.start_node(0);
            cluster.wait_until_node_serves(0).await;
        });
        let voided = voided.await;
        assert!(voided.stderr.contains("nodes have returned: node1"), "{voided:?}");
        assert!(voided.stdout.starts_with("Nothing to recover") && questions(&voided) == 1, "{voided:?}");
        disks.call(1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_returns_too_late_sets_its_store_aside() {
    let mut disks = Disks::start(3, "").await;
    disks.flush().await;
    disks.cluster.kill(2);
    disks.entry = 0;
    disks.call(5).await;
    disks.flush().await;
    disks.cluster.kill(0);
    disks.wipe(&[1]);
    disks.start_nodes(&[1, 2]);
    disks.entry = 2;
    disks.recover(&[]).await;
    disks.cluster.operator("partitions placement unfreeze 0").await;
    disks.calls = 5;
    disks.call(1).await;
    disks.start_nodes(&[0]);
    disks.expect_health().await;
    observe::problem(&disks.cluster, 2, "stores-set-aside").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_that_returns_while_the_survivor_is_stopped_rejoins() {
    return_as_majority(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_that_returns_after_its_removal_forms_no_second_cluster() {
    return_as_majority(true).await;
}

/// Recovers on two new nodes. The lost ones know only the address of the survivor, which is stopped when they return.
async fn return_as_majority(are_removed: bool) {
    let mut disks = Disks::start(3, "").await;
    disks.cluster.operator("partitions placement unfreeze 0").await;
    disks.flush().await;
    let own = serde_json::to_string(&[0, 1, 2].map(|node| format!("http://{}", disks.cluster.node_address(node))));
    for node in [0, 1] {
        disks.cluster.kill(node);
        let listed = ("ABIDE_METADATA_CLIENT__ADDRESSES".to_owned(), own.as_ref().unwrap().clone());
        disks.cluster.set_environment(node, vec![listed]);
    }
    let new = [disks.cluster.prepare_node(), disks.cluster.prepare_node()];
    let listed = serde_json::to_string(&[2, 3, 4].map(|node| format!("http://{}", disks.cluster.node_address(node))));
    for node in new {
        let listed = ("ABIDE_METADATA_CLIENT__ADDRESSES".to_owned(), listed.as_ref().unwrap().clone());
        disks.cluster.set_environment(node, vec![listed]);
    }
    disks.start_nodes(&new);
    disks.entry = new[0];
    observe::listening(&disks.cluster.node_address(disks.entry)).await;
    let recovered = disks.recover(&[]).await;
    let is_advised = |node: usize| {
        let lists = format!("list {} ", disks.cluster.node_address(node));
        let waits = format!("start it while node{} runs", node + 1);
        recovered.stdout.lines().any(|line| line.contains(&lists) && line.contains(&waits))
    };
    assert!([2, new[0], new[1]].into_iter().any(is_advised), "{recovered:?}");
    disks.call(5).await;
    eventually("the cluster survives another failure", async || {
        let nodes = disks.cluster.tool(3, "nodes list --json").await.json();
        let voters =
            nodes.iter().filter(|node| matches!(node["metadata_server"].as_str(), Some("leader" | "follower")));
        let replicas = disks.cluster.tool(3, "partitions list --replicas --json").await.json();
        let active = replicas.iter().filter(|replica| replica["state"] == "active");
        require(voters.count() == 3 && active.count() == 3, (&nodes, &replicas))
    })
    .await;
    disks.flush().await;
    if are_removed {
        observe::succeeds(&disks.cluster, 3, "nodes remove node1 --force --yes").await;
        observe::succeeds(&disks.cluster, 3, "nodes remove node2 --force --yes").await;
    }

    disks.cluster.kill(2);
    disks.start_nodes(&[0, 1]);
    eventually("the returned nodes rejoin", async || {
        disks.cluster.restart_exited_nodes();
        let nodes = disks.cluster.tool(3, "nodes list --json").await.json();
        require(nodes.iter().filter(|node| node["liveness"] == "alive").count() == 4, nodes)
    })
    .await;
    disks.cluster.wait_until_node_serves(0).await;
    disks.entry = 0;
    disks.call(5).await;
}
