//! The store of a partition that has moved is copied, deleted or set aside, as the evidence allows.

use std::fs;

use abide_test_cluster::{drill, observe};
use serde_json::json;

use super::site::{STORAGE_ROLES, Site};

const DELETED: &str = "deleted its store";

/// Kills all replicas, and gives their places to empty nodes, as version 0.5.0 does. Returns the former replicas.
async fn strand(site: &mut Site) -> Vec<usize> {
    let (voters, spares) = site.voters_and_spares().await;
    site.fail_for_long(&voters).await;
    set_voters(site, &spares).await;
    voters
}

/// Edits the partition table, without the checks of the controller.
async fn set_voters(site: &Site, nodes: &[usize]) {
    let mut ids: Vec<u32> = nodes.iter().map(|node| site.id(*node)[1..].parse().unwrap()).collect();
    ids.sort_unstable();
    let epoch = site.partition().await["epoch"].as_u64().unwrap() + 10;
    let patch = json!([
        {"op": "replace", "path": "/partitions/0/replicas", "value": ids},
        {"op": "replace", "path": "/partitions/0/epoch", "value": epoch},
    ]);
    let patch = patch.to_string();
    site.cluster.operator(&["metadata", "patch", "-k", "partition-table", "-p", &patch, "--yes"]).await;
}

async fn wait_until_idle(site: &Site) {
    observe::eventually("the store has all records on its disk", async || {
        let partition = site.partition().await;
        let durable = partition["durable"].as_u64().unwrap_or_default();
        observe::require(partition["tail"] == durable + 1, partition)
    })
    .await;
}

/// Waits until `recover` offers the store of `node`.
async fn decline_offer(site: &Site, node: usize) {
    let offer = format!("the former store of {}", site.cluster.name(node));
    observe::eventually("the store is offered", async || {
        let declined = site.cluster.operator_types(0, "recover", "no").await;
        assert!(!declined.is_success());
        observe::require(declined.stderr.contains(&offer), declined)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_replicas_copy_a_former_store_that_matches_the_log() {
    for (workers, replication) in [(6, "2"), (2, "1")] {
        let mut site = Site::start(workers, replication).await;
        let former = strand(&mut site).await;
        site.start_nodes(&former);
        site.call().await;
        for node in former {
            observe::logged(&site.cluster, node, DELETED).await;
        }
    }
}

/// The last record of such a store is the last one of the log, which the next takeover moves to its own segment.
#[tokio::test(flavor = "multi_thread")]
async fn the_former_store_of_an_idle_partition_is_copied() {
    for (workers, replication) in [(2, "1"), (6, "2")] {
        let mut site = Site::start(workers, replication).await;
        wait_until_idle(&site).await;
        let former = strand(&mut site).await;
        site.start_nodes(&former);
        site.call().await;
    }
}

/// Once the chain has lost its first segment, empty replicas wait for a store at once, and take no log over.
#[tokio::test(flavor = "multi_thread")]
async fn the_former_store_of_an_idle_partition_needs_no_takeover() {
    for (workers, replication, quorum) in [(6, "2", 2), (3, "1", 1)] {
        let mut site = Site::start(workers, replication).await;
        let nodes: Vec<usize> = (0..=workers).collect();
        restart(&mut site, "true", &nodes).await;
        site.trim().await;
        wait_until_idle(&site).await;
        let former = strand(&mut site).await;
        observe::rows(&site.cluster, "partitions list --replicas", |replicas| {
            !replicas.is_empty() && replicas.iter().all(|replica| replica["state"] == "rebuilding")
        })
        .await;
        site.start_nodes(&former[..quorum]);
        site.call().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_worker_waits_for_a_node_with_wrong_roles() {
    let mut site = Site::start(2, "1").await;
    let (_, spares) = site.voters_and_spares().await;
    let former = strand(&mut site).await;
    site.set_roles(former[0], r#"["log-server"]"#);
    site.start_nodes(&former);
    observe::logged(&site.cluster, spares[0], "there is no other replica").await;
    site.cluster.kill(former[0]);
    site.set_roles(former[0], STORAGE_ROLES);
    site.start_nodes(&former);
    site.call().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_store_without_proof_is_copied_only_after_a_confirmation() {
    let mut site = Site::start(6, "2").await;
    let former = strand(&mut site).await;
    for (node, folder) in former.iter().zip(["log", "partitions", "partitions"]) {
        fs::remove_dir_all(site.cluster.data(*node).join(folder)).unwrap();
    }
    site.start_nodes(&former);
    decline_offer(&site, former[0]).await;
    let problem = observe::problem(&site.cluster, 0, "partitions-without-store").await;
    assert!(problem["advice"].as_str().unwrap().contains("`abidectl recover`"), "{problem}");

    // Neither a vote nor a restart proves anything.
    let mut voters = site.voters().await;
    voters[0] = former[0];
    set_voters(&site, &voters).await;
    site.cluster.kill(former[0]);
    site.start_nodes(&former[..1]);
    decline_offer(&site, former[0]).await;

    let accepted = site.cluster.operator_types(0, "recover", "lose 0").await;
    assert!(accepted.is_success(), "{accepted:?}");
    site.call().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_node_deletes_its_store_only_when_all_voters_have_the_data() {
    let mut site = Site::start(4, "2").await;
    let voters = site.voters().await;
    site.fail_for_long(&voters[..1]).await;
    site.trim().await;
    site.cluster.operator("partitions placement freeze 0 --reason test --yes").await;
    site.cluster.kill(voters[1]);
    site.start_nodes(&voters[..1]);
    site.cluster.wait_until_serving().await;
    let has_passed = format!("has been dead for the replacement delay, node: {}", site.id(voters[1]));
    observe::logged(&site.cluster, 0, &has_passed).await;
    site.call().await;
    assert!(!site.cluster.output(voters[0]).contains(DELETED));
    site.start_nodes(&voters[1..2]);
    observe::logged(&site.cluster, voters[0], DELETED).await;
}

/// With a spare node, the store stays a former one. Without, its node gets the partition back.
#[tokio::test(flavor = "multi_thread")]
async fn a_store_of_an_abandoned_history_is_neither_used_nor_deleted() {
    for workers in [4, 3] {
        let mut site = Site::start(workers, "2").await;
        let late = site.voters().await[0];
        let name = site.cluster.name(late).to_owned();
        let mut nodes: Vec<usize> = (0..=workers).collect();
        let calls = site.calls;
        restart(&mut site, "cp -a data copy", &nodes).await;
        drill::add(&site.cluster, 0, "abandoned", 1).await;
        site.trim().await;
        let abandoned = site.partition().await["applied"].as_u64();

        nodes.retain(|node| *node != late);
        restart(&mut site, &format!("rm -r copy/{name}; mv data/{name} copy; rm -r data; mv copy data"), &nodes).await;
        site.calls = calls;
        observe::until("the new history has passed the abandoned one", async || {
            site.call().await;
            !site.voters().await.contains(&late) && site.partition().await["applied"].as_u64() > abandoned
        })
        .await;
        site.start_nodes(&[late]);
        let notice = observe::problem(&site.cluster, 0, "stores-set-aside").await;
        assert!(!site.cluster.output(late).contains(DELETED));
        assert_eq!(drill::count(&site.cluster, 0, "abandoned").await, 0);

        assert!(notice["advice"].as_str().unwrap().contains("`abidectl recover purge`"));
        site.cluster.operator("recover purge --yes").await;
        let status = observe::status(&site.cluster, 0).await.unwrap();
        assert!(!status.to_string().contains("stores-set-aside"), "{status}");
        site.call().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_store_is_ahead_of_its_log_stops() {
    let mut site = Site::start(1, "1").await;
    restart(&mut site, "cp -a data copy", &[0, 1]).await;
    site.trim().await;
    site.cluster.kill(0);
    site.cluster.kill(1);
    site.shell("rm -r copy/node2/partitions; mv data/node2/partitions copy/node2; rm -r data; mv copy data");
    site.start_nodes(&[0, 1]);
    let problem = observe::problem(&site.cluster, 0, "replica-stopped").await;
    assert!(problem["message"].as_str().unwrap().contains("the last applied record is"), "{problem}");
}

/// Runs `command` while all nodes are down, and then starts `nodes`.
async fn restart(site: &mut Site, command: &str, nodes: &[usize]) {
    for node in 0..site.cluster.len() {
        site.cluster.kill(node);
    }
    site.shell(command);
    site.start_nodes(nodes);
    site.cluster.wait_until_serving().await;
}
