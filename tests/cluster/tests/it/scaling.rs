//! Grows a loaded cluster from three nodes to nine, and shrinks it again. `benches/compare --only growth` measures the
//! time.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_test_cluster::observe::{self, eventually, require, within};
use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::{Cluster, Load, Options, large_values};
use serde_json::Value;

const WITHIN: Duration = Duration::from_secs(180);
/// Copies take seconds, so that a kill interrupts them.
const SLOW_COPIES: &str = "worker.copy-bandwidth-limit = \"2 MiB\"\n\
    worker.storage.flush-interval = \"1s\"\n";
const NEW_NODES: &str = "node4 node5 node6 node7 node8 node9";

/// Starts three nodes, with clients at the first two.
async fn start(config: String) -> UnderLoad {
    start_with(Options::default().with_config(config)).await
}

async fn start_with(options: Options) -> UnderLoad {
    let load = Load { ingresses: Some(2), clients: 2, ..Load::default() };
    UnderLoad::with(Cluster::prepare(3, options), load).await
}

/// Starts one node with two partitions whose copies take seconds.
async fn start_single_node() -> UnderLoad {
    let options = Options { replication: "1".to_owned(), ..Options::default().with_partitions(2) };
    let options = options.with_config(SLOW_COPIES);
    let load = Load { ingresses: Some(1), clients: 2, ..Load::default() };
    let drill = UnderLoad::with(Cluster::prepare(1, options), load).await;
    large_values::write(&drill.cluster).await;
    drill
}

/// Waits until `nodes` nodes share the leaders and replicas evenly. Fails if a partition ever has fewer than three
/// replicas.
async fn wait_until_balanced(cluster: &Cluster, nodes: usize) {
    within(WITHIN, "leaders and replicas are balanced", async || {
        let partitions = cluster.try_operator("partitions list").await?;
        let mut led = BTreeMap::new();
        let mut held = BTreeMap::new();
        for row in &partitions {
            let replicas = row["replicas"].as_array().unwrap();
            assert!(replicas.len() >= 3, "{row}");
            *led.entry(row["leader"].to_string()).or_insert(0) += 1;
            for node in replicas {
                *held.entry(node.to_string()).or_insert(0) += 1;
            }
        }
        let is_done = |row: &Value| row["state"] == "active" && row["replicas"][3].is_null();
        partitions.iter().try_for_each(|row| require(is_done(row), row))?;
        [led, held].iter().try_for_each(|counts| {
            let difference = counts.values().max().unwrap() - counts.values().min().unwrap();
            require(counts.len() == nodes && difference <= 1, counts)
        })
    })
    .await;
}

async fn wait_for_copy(cluster: &Cluster) {
    let has_next = |row: &Value| !row["next"][0].is_null();
    let show = "partitions placement show";
    observe::rows(cluster, show, |rows| rows.iter().any(has_next)).await;
}

async fn wait_for_copied_bytes(cluster: &Cluster) {
    eventually("a new replica receives data", async || {
        let status = observe::status(cluster, 0).await?;
        require(status["moves"]["copied_bytes"].as_u64() > Some(0), &status["moves"])
    })
    .await;
}

async fn kill_and_restart(drill: &mut UnderLoad, node: usize) {
    drill.cluster.kill(node);
    drill.wait_for_progress("after a kill").await;
    drill.cluster.start_node(node);
}

async fn remove_new_nodes(mut drill: UnderLoad) {
    let drain = format!("nodes drain {NEW_NODES}");
    drill.cluster.operate_until_done(&*drain).await;
    let remove = format!("nodes remove {NEW_NODES} --yes");
    // This node removes itself, and must answer before it exits.
    let removed = drill.cluster.tool(3, &*remove).await;
    assert!(removed.is_success(), "{removed:?}");
    for node in 3..9 {
        observe::exit(&mut drill.cluster, node).await;
    }
    drill.wait_for_progress("with three nodes").await;
    drill.audit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_grow_to_nine_and_shrink_again() {
    let mut drill = start(String::new()).await;
    (3..9).for_each(|_| _ = drill.cluster.add_node());
    wait_until_balanced(&drill.cluster, 9).await;
    observe::healthy(&drill.cluster).await;
    let drain = format!("nodes drain {NEW_NODES} --yes");
    drill.cluster.operator(&*drain).await;
    wait_until_balanced(&drill.cluster, 3).await;
    remove_new_nodes(drill).await;
}

/// Kills a sender and a receiver of copies in both directions.
async fn scale_with_kills(mut drill: UnderLoad) {
    (3..9).for_each(|_| _ = drill.cluster.add_node());
    for victim in [2, 3] {
        wait_for_copy(&drill.cluster).await;
        kill_and_restart(&mut drill, victim).await;
        drill.cluster.wait_until_serving().await;
    }
    wait_until_balanced(&drill.cluster, 9).await;
    large_values::check(&drill.cluster).await;

    let drain = format!("nodes drain {NEW_NODES} --yes");
    drill.cluster.operator(&*drain).await;
    for victim in [2, 8] {
        wait_for_copy(&drill.cluster).await;
        kill_and_restart(&mut drill, victim).await;
        drill.cluster.wait_until_serving().await;
    }
    wait_until_balanced(&drill.cluster, 3).await;
    large_values::check(&drill.cluster).await;
    remove_new_nodes(drill).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_moves_from_other_replicas_in_spite_of_kills() {
    let drill = start(SLOW_COPIES.to_owned()).await;
    large_values::write(&drill.cluster).await;
    scale_with_kills(drill).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_moves_from_snapshots_in_spite_of_kills() {
    let folder = tempfile::tempdir().unwrap();
    let destination = format!("file://{}", folder.path().display());
    let config = format!("{SLOW_COPIES}worker.snapshots.destination = \"{destination}\"");
    let drill = start(config).await;
    large_values::write(&drill.cluster).await;
    eventually("all logs are trimmed", async || {
        drill.cluster.try_operator("snapshots create --trim-log").await?;
        let logs = drill.cluster.try_operator("logs describe").await?;
        logs.iter().try_for_each(|log| require(log["trimmed"].as_u64() > Some(0), log))
    })
    .await;
    scale_with_kills(drill).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_zone_in_which_replicas_move_can_be_lost() {
    let options = Options {
        locations: ["eu.a", "eu.b", "eu.c"].map(str::to_owned).into(),
        ..Options::default().with_config(SLOW_COPIES)
    };
    let mut drill = start_with(options).await;
    large_values::write(&drill.cluster).await;
    let zone = [2, drill.cluster.add_node()];
    drill.cluster.wait_until_serving().await;
    drill.cluster.operator("nodes drain node3 --yes").await;
    wait_for_copied_bytes(&drill.cluster).await;
    zone.into_iter().for_each(|node| drill.cluster.kill(node));
    large_values::check(&drill.cluster).await;
    drill.wait_for_progress("without a zone").await;
    zone.into_iter().for_each(|node| drill.cluster.start_node(node));
    wait_until_balanced(&drill.cluster, 3).await;
    drill.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_keeps_serving_when_a_new_node_dies_during_its_copy() {
    let mut drill = start_single_node().await;
    let show = "partitions placement show";
    let before = drill.cluster.operator(show).await;
    let new = drill.cluster.add_node();
    for is_killed in [true, false] {
        wait_for_copied_bytes(&drill.cluster).await;
        if is_killed {
            drill.cluster.kill(new)
        } else {
            drill.cluster.terminate(new).await
        }
        observe::rows(&drill.cluster, show, |rows| *rows == before).await;
        large_values::check(&drill.cluster).await;
        drill.wait_for_progress("without the new node").await;
        drill.cluster.start_node(new);
    }
    within(WITHIN, "the new node leads a partition", async || {
        let rows = drill.cluster.try_operator("partitions list").await?;
        let has_moved = |row: &Value| row["leader"] == "N2" && row["state"] == "active";
        require(rows.iter().any(has_moved), &rows)
    })
    .await;
    large_values::check(&drill.cluster).await;
    drill.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_can_be_undone_after_its_only_successor_has_died() {
    let mut drill = start_single_node().await;
    let successor = drill.cluster.add_node();
    drill.cluster.wait_until_node_serves(successor).await;
    drill.cluster.operator("nodes drain node1 --yes").await;
    wait_for_copied_bytes(&drill.cluster).await;
    drill.cluster.kill(successor);
    // This needs the metadata plane, whose only vote must not have moved before the data.
    drill.cluster.operator("nodes undrain node1 --yes").await;
    large_values::check(&drill.cluster).await;
    drill.cluster.start_node(successor);
    drill.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_nodes_have_all_stalled_becomes_balanced() {
    let mut drill = start(String::new()).await;
    (3..7).for_each(|_| _ = drill.cluster.add_node());
    drill.cluster.wait_until_serving().await;
    let cluster = &drill.cluster;
    // Like overloaded cores, on which each node misses heartbeats in turn.
    for node in (2..7).cycle().take(15) {
        cluster.pause(node);
        tokio::time::sleep(Duration::from_millis(1800)).await;
        cluster.resume(node);
    }
    // A node that stalls three times alone gets no leaders for two minutes.
    let balanced = tokio::time::timeout(Duration::from_secs(90), wait_until_balanced(cluster, 7));
    balanced.await.expect("the cluster is balanced");
    drill.finish().await;
}
