//! Runs the official command-line tool against the nodes of a cluster and compares its output with `cli/`.
//!
//! `ABIDE_TEST_CLI_SERVER="admin-url ingress-url"` selects another server. Run one test at a time against it, and start
//! each with an empty server.

use abide_test_cluster::official_cli::{NodeUrls, Scenario};
use abide_test_cluster::{Cluster, Language, Options, Services};
use expect_test::{ExpectFile, expect_file};

#[tokio::test(flavor = "multi_thread")]
async fn registration_settings_and_subscriptions() {
    let expected = expect_file!["../../cli/registry.txt"];
    run(include_str!("../../cli/registry.txt"), expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invocations_and_state() {
    let expected = expect_file!["../../cli/invocations.txt"];
    run(include_str!("../../cli/invocations.txt"), expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_and_queues() {
    let expected = expect_file!["../../cli/limits.txt"];
    run(include_str!("../../cli/limits.txt"), expected).await;
}

async fn run(script: &str, expected: ExpectFile) {
    let services = Services::start(Language::Rust).await;
    let home = tempfile::tempdir().unwrap();
    if let Ok(server) = std::env::var("ABIDE_TEST_CLI_SERVER") {
        let (admin, ingress) = server.split_once(' ').unwrap();
        let node = NodeUrls { admin: admin.to_owned(), ingress: ingress.to_owned() };
        let mut scenario = Scenario::new(vec![node], home.path(), &services.uri());
        expected.assert_eq(&scenario.run(script).await);
        return;
    }
    let mut cluster = Cluster::start(3, Options::small()).await;
    let nodes = (0..cluster.len()).map(|node| NodeUrls { admin: cluster.admin(node), ingress: cluster.ingress(node) });
    let mut scenario = Scenario::new(nodes.collect(), home.path(), &services.uri());
    scenario.wait_until_registering().await;
    expected.assert_eq(&scenario.run(script).await);
    cluster.assert_running();
}
