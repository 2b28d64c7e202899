//! The protocol's own tests and its own client, from npm.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use abide_test_cluster::observe::{all_nodes_lead, eventually, require};
use abide_test_cluster::{Api, Options, Process, node, require_installed};
use http::Method;
use serde_json::{Value, json};

use super::{JSON, World, numbers};

const PATH: &str = "Chat/ada/answer";

/// Node.js in the folder of the packages, with the ingresses that it is to use.
fn node_for(world: &World) -> Command {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("streams");
    require_installed(&folder.join("node_modules"));
    let mut command = Command::new(node());
    command.current_dir(folder).env("INGRESSES", world.cluster.ingresses().join(","));
    command
}

async fn check_protocol(nodes: usize) {
    // One test acts as a page of this website.
    let ingress = "allowed-origins = ['https://example.com']".to_owned();
    let world = World::start(nodes, Options { ingress, ..Options::small() }).await;
    let report: PathBuf = world.cluster.folder().join("report.json");
    let mut vitest = node_for(&world);
    vitest.args([
        "node_modules/vitest/vitest.mjs",
        "run",
        "--testNamePattern",
        "^(?!Fork|Reserved)",
        "--testTimeout",
        "60000",
    ]);
    vitest.args(["--reporter", "default", "--reporter", "json", "--outputFile"]).arg(&report);
    let status = tokio::task::spawn_blocking(move || vitest.status()).await.unwrap().unwrap();
    let report: Value = serde_json::from_slice(&std::fs::read(report).unwrap()).unwrap();
    assert_eq!((status.success(), &report["numPassedTests"]), (true, &json!(250)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tests_of_the_protocol_pass_on_one_node() {
    check_protocol(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tests_of_the_protocol_pass_on_three_nodes() {
    check_protocol(3).await;
}

/// Appends the number `seq` as a producer, and tries the nodes in turns.
async fn append_once(api: &Api, urls: &[String], seq: u64) {
    let mut turns = urls.iter().cycle().skip(seq as usize);
    let seq = seq.to_string();
    let headers = [JSON, ("producer-id", "p"), ("producer-epoch", "0"), ("producer-seq", &seq)];
    eventually("an append is accepted", async || {
        let url = turns.next().unwrap();
        let answer = api.request(Method::POST, url, &headers, seq.clone()).await;
        let status = answer.map(|answer| answer.status);
        require(status.as_ref().is_ok_and(|status| status.is_success()), status)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_sees_each_message_once_while_nodes_are_killed_restarted_and_added() {
    const A_ROUND: u64 = 40;
    let mut world = World::start(3, Options::small()).await;
    world.create(PATH).await;
    let mut readers = ["sse", "long-poll"].map(|live| {
        let log = world.cluster.folder().join(format!("{live}.log"));
        Process::start(live, node_for(&world).args(["follow.js", PATH, live]), &log).unwrap()
    });
    let api = world.cluster.api().clone();
    let urls = [0, 1, 2].map(|node| world.url(node, PATH));
    let (rounds, mut allowed) = tokio::sync::watch::channel(1);
    let writer = async move {
        for seq in 0..7 * A_ROUND {
            let is_allowed = |rounds: &u64| seq < rounds * A_ROUND;
            allowed.wait_for(is_allowed).await.unwrap();
            append_once(&api, &urls, seq).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    // Each fault begins while a round of appends does.
    let faults = async {
        for round in 1..7 {
            world.until_messages(0, PATH, round * A_ROUND).await;
            let leader = world.leader_of(0, PATH).await;
            rounds.send_replace(round + 1);
            match round {
                1 | 2 => world.cluster.kill_and_restart(leader).await,
                3..6 => {
                    let node = round as usize - 3;
                    world.cluster.terminate(node).await;
                    world.cluster.start_node(node);
                    world.cluster.wait_until_node_serves(node).await;
                }
                _ => {
                    let node = world.cluster.add_node();
                    world.cluster.wait_until_node_serves(node).await;
                    all_nodes_lead(&world.cluster).await;
                }
            }
        }
    };
    tokio::join!(writer, faults);
    world.request(Method::POST, PATH, &[("stream-closed", "true")], "").await.expect_status(204);
    let expected = Vec::from_iter(numbers(7 * A_ROUND).iter().map(Value::to_string).chain(["closed".to_owned()]));
    for reader in &mut readers {
        assert!(reader.wait_for_exit(Duration::from_secs(60)).await, "{}", reader.output());
        assert_eq!(Vec::from_iter(reader.output().lines()), expected);
    }
}
