//! Runs the commands of `docs/guide/moving-from-restate.md`: a service moves from another server to Abide.

use std::path::Path;

use abide_test_cluster::drill::{self, Ledger};
use abide_test_cluster::{Answer, Cluster, Options, beside_the_test, installed_program, serve};
use abide_test_deploy::{Command, Page, differs};
use abide_test_differential::peer::Peer;
use serde_json::json;

const PAGE: &str = "docs/guide/moving-from-restate.md";

/// Runs a command of the page, with the addresses and the service of this test.
async fn run(command: &Command, replaced: &[(&str, String)]) {
    let mut text = command.text.clone();
    for (from, to) in replaced {
        text = text.replace(from, to);
    }
    let ran = tokio::process::Command::new("bash").args(["-euo", "pipefail", "-c", &text]).output();
    let ran = ran.await.unwrap();
    let printed = String::from_utf8_lossy(&ran.stdout);
    let problem = differs(&command.output, &printed);
    assert!(
        ran.status.success() && problem.is_none(),
        "{PAGE}:{}: {text}\n{printed}\n{}\nmissing: {problem:?}",
        command.line,
        String::from_utf8_lossy(&ran.stderr)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_virtual_object_moves_from_restate_and_back() {
    let peer = Peer::start(&installed_program("differential/peer", "restate-server")).await;
    let cluster = Cluster::start(1, Options::small()).await;
    let uri = serve(drill::endpoint(&Ledger::default()), "127.0.0.1").await;
    let api = cluster.api();
    let deployments = format!("{}/deployments", peer.admin());
    let registered = api.post(&deployments, &json!({ "uri": uri })).await;
    registered.expect_success();
    let call = async |ingress: String, call: &str| -> Answer {
        api.post_empty(&format!("{ingress}/DrillCounter/{call}")).await
    };
    for (key, times) in [("a", 3), ("b/ü", 2)] {
        let key = key.replace('/', "%2F");
        for _ in 0..times {
            call(peer.ingress(), &format!("{key}/add")).await.expect_success();
        }
    }

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let page = Page::read(&root, PAGE);
    let commands: Vec<&Command> = page.commands().collect();
    let [register, close, wait, copy, copy_back, reopen] = commands[..] else {
        panic!("{PAGE} has other commands");
    };
    let replaced = [
        ("counter", "DrillCounter".to_owned()),
        ("restate:9070", peer.admin()),
        ("abide:9070", cluster.admin(0)),
        ("http://services:9080", uri),
        ("abide s", format!("'{}' s", beside_the_test("abide").display())),
    ];
    run(register, &replaced).await;
    run(close, &replaced).await;
    assert_eq!(call(peer.ingress(), "a/add").await.status, 400);
    run(wait, &replaced).await;
    run(copy, &replaced).await;
    for (key, count) in [("a", 3), ("b%2F%C3%BC", 2), ("c", 0)] {
        let moved = call(cluster.ingress(0), &format!("{key}/get")).await;
        assert_eq!(moved.expect_success(), count, "{key}");
    }
    assert_eq!(call(cluster.ingress(0), "a/add").await.expect_success(), 4);
    run(copy_back, &replaced).await;
    run(reopen, &replaced).await;
    assert_eq!(call(peer.ingress(), "a/add").await.expect_success(), 5);
}
