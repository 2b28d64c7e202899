//! Deploys the services of [`crate::Language::Versions`] in place, with changing code versions. Start at [`deploy`].

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::binaries::package_folder;
use crate::cluster::{Cluster, Options};
use crate::observe::{self, eventually, until};
use crate::ports::free_port;
use crate::process::Process;
use crate::services::node;

const RUNNERS: &str = "connect://orders";

/// Lets the registered process declare a version of `Order` and `Trip` in its next discoveries.
pub async fn declare(cluster: &Cluster, version: u32) {
    cluster.call(0, "Control/declare", &json!(version)).await.expect_success();
}

/// Registers `uri` again with another version, and waits until all nodes know it. Returns the registration's response.
pub async fn deploy(cluster: &Cluster, uri: &str, version: u32) -> Value {
    declare(cluster, version).await;
    let registered = cluster.register(uri).await;
    let declared = json!(version.to_string());
    for node in 0..cluster.len() {
        let url = format!("{}/services/Order", cluster.admin(node));
        let is_known = async || cluster.api().get(&url).await.json()["metadata"]["abide.version"] == declared;
        until("the node knows the version", is_known).await;
    }
    registered
}

/// The result of an order that has run under `version`. Its callees have their own versions, although it passes all its
/// headers to them.
pub fn result_under(version: &str) -> Value {
    json!([version, "none", "7"])
}

/// Sends an order that pauses after its calls until [`clear`], and waits for the pause.
pub async fn paused_order(cluster: &Cluster) -> String {
    let id = cluster.send(0, "Order/place", &json!({ "obstacle": "pauses" })).await;
    observe::invocation(cluster, &id, "paused").await;
    id
}

/// Removes the obstacles of all orders.
pub async fn clear(cluster: &Cluster, node: usize) {
    cluster.call(node, "Control/clear", &json!({})).await.expect_success();
}

/// Begins an order under version 2, and registers version 3 before its first entry. `output` is that of the service.
pub async fn overtaken_order(cluster: &Cluster, uri: &str, output: impl Fn() -> String) -> String {
    deploy(cluster, uri, 2).await;
    let id = cluster.send(0, "Order/place", &json!({ "name": "orphan", "obstacle": "hesitates" })).await;
    until("the order has arrived", async || output().contains("orphan arrived")).await;
    deploy(cluster, uri, 3).await;
    id
}

/// Checks that an [`overtaken_order`] that has lost its leader runs its first step once, and ends under version 2.
pub async fn finish_orphan(cluster: &Cluster, node: usize, id: &str, output: impl Fn() -> String) {
    let why = format!("{}/api/v1/invocations/{id}/why", cluster.admin(node));
    until("the next leader holds the order", async || cluster.api().get(&why).await.json()["links"][0]["held"] == true)
        .await;
    clear(cluster, node).await;
    assert_eq!(cluster.attach(node, id).await.expect_success(), result_under("2"));
    assert_eq!(output().matches("orphan began").count(), 1);
}

/// Kills the leader of an [`overtaken_order`] at a runner, which is then the only process that knows the version.
/// `abide` is the program of the runner.
pub async fn check_orphan_at_runner(abide: &Path) {
    let mut cluster = Cluster::prepare(3, Options::small());
    for node in 0..cluster.len() {
        cluster.set_environment(node, vec![("ABIDE_DIAL_IN__BIND_PORT".to_owned(), free_port().to_string())]);
    }
    cluster.start_nodes().await;
    observe::all_nodes_lead(&cluster).await;
    observe::healthy(&cluster).await;
    let runner = register_runner(&cluster, abide).await;

    let id = overtaken_order(&cluster, RUNNERS, || runner.output()).await;
    let leader = cluster.leader_of(cluster.partition_of(&id).await).await.node;
    cluster.kill(leader);
    let survivor = (leader + 1) % cluster.len();
    finish_orphan(&cluster, survivor, &id, || runner.output()).await;
    assert_eq!(cluster.call(survivor, "Order/place", &json!({})).await.expect_success(), result_under("3"));
}

async fn register_runner(cluster: &Cluster, abide: &Path) -> Process {
    let create = ["access", "token", "create", "orders", "--grant", "runner on orders", "--connect-key"];
    let tokens = eventually("a connect key", async || cluster.try_operator(&create).await).await;
    let port = free_port().to_string();
    let mut command = Command::new(abide);
    command.args(["run", "--connect", "orders", "--port", &port, "--"]);
    command.arg(node()).arg(package_folder("services/typescript").join("versions.js")).arg(&port);
    command.env("RESTATE_CONNECT_KEY", tokens[0]["connect_key"].as_str().expect("a connect key"));
    let runner =
        Process::start("the runner", &mut command, &cluster.folder().join("runner.log")).expect("start the runner");

    let deployments = format!("{}/deployments", cluster.admin(0));
    let registration = json!({ "uri": RUNNERS });
    eventually("the runner is registered", async || cluster.api().post(&deployments, &registration).await.success())
        .await;
    runner
}
