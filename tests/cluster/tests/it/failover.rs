//! Kills, pauses and restarts nodes under steady load. No operation may be lost, applied twice or rejected.
//!
//! `ABIDE_DRILL_ROUNDS` sets the number of kills [default: 8]. Each round prints the longest request at a surviving
//! node.

use std::env;

use abide_test_cluster::Options;
use abide_test_cluster::under_load::{LONGER_THAN_THE_FAILURE_TIMEOUT, UnderLoad};

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_leader_loses_no_operation_and_applies_none_twice() {
    let options = Options::default().with_partitions(Options::FEW_PARTITIONS);
    kill_nodes(2, options).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_nodes_lose_no_operation_and_apply_none_twice() {
    let rounds = env::var("ABIDE_DRILL_ROUNDS").map_or(8, |text| text.parse().unwrap());
    kill_nodes(rounds, Options::default()).await;
}

async fn kill_nodes(rounds: usize, options: Options) {
    let mut drill = UnderLoad::start(options).await;
    for round in 0..rounds {
        let leader = drill.cluster.leader_of(drill.partition).await.node;
        let (what, victims) = match round % 4 {
            0 => ("a leader", vec![leader]),
            1 => ("the metadata leader", vec![drill.cluster.metadata_leader().await]),
            2 => ("a follower", vec![(leader + 1) % 3]),
            _ => ("all three", vec![0, 1, 2]),
        };
        let what = format!("round {}, kill -9 of {what}", round + 1);
        drill.kill_and_restart(&what, &victims).await;
    }
    drill.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_leader_is_fenced() {
    let mut drill = UnderLoad::start(Options::default()).await;
    let before = drill.cluster.leader_of(drill.partition).await;

    drill.clients.expect_down(before.node);
    drill.cluster.pause(before.node);
    tokio::time::sleep(LONGER_THAN_THE_FAILURE_TIMEOUT).await;
    drill.wait_for_progress("while the leader is paused").await;
    drill.print_longest_wait("kill -STOP of a leader");
    drill.cluster.resume(before.node);
    drill.cluster.wait_until_node_serves(before.node).await;
    drill.clients.expect_up(before.node);
    drill.wait_for_progress("after the former leader was resumed").await;

    let after = drill.cluster.leader_of(drill.partition).await;
    assert!(after.epoch > before.epoch, "{before:?}, then {after:?}");
    drill.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_metadata_leader_is_replaced() {
    let mut drill = UnderLoad::start(Options::default()).await;
    let paused = drill.cluster.metadata_leader().await;
    let led = drill.cluster.leader_of(drill.partition).await;

    drill.clients.expect_down(paused);
    drill.cluster.pause(paused);
    tokio::time::sleep(LONGER_THAN_THE_FAILURE_TIMEOUT).await;
    drill.wait_for_progress("while it is paused").await;
    drill.print_longest_wait("kill -STOP of the metadata leader");
    drill.cluster.resume(paused);
    drill.cluster.wait_until_node_serves(paused).await;
    drill.wait_until_converged().await;
    drill.clients.expect_up(paused);
    drill.wait_for_progress("after it was resumed").await;

    let now = drill.cluster.leader_of(drill.partition).await;
    assert!(led.epoch <= now.epoch, "{led:?}, then {now:?}");
    drill.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_stop_causes_no_errors_at_other_nodes() {
    let mut drill = UnderLoad::start(Options::default()).await;
    for node in 0..3 {
        drill.clients.expect_down(node);
        drill.cluster.terminate(node).await;
        drill.wait_for_progress("with a node stopped").await;
        drill.cluster.start_node(node);
        drill.cluster.wait_until_node_serves(node).await;
        drill.clients.expect_up(node);
        drill.wait_for_progress("with the node restarted").await;
        drill.print_longest_wait(&format!("SIGTERM of node {}", node + 1));
    }
    drill.finish().await;
}
