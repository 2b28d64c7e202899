//! Rolling restarts and upgrades, during which no request may fail. The upgrades need `scripts/released-programs`.

use std::collections::BTreeMap;
use std::path::Path;

use abide_test_cluster::drill::{self, wait_until_known};
use abide_test_cluster::{Api, Clients, Cluster, Load, Options, large_values, observe};
use abide_test_compatibility::{Draws, Programs, Release, compare_replicas};
use abide_types::Feature;
use http::Method;
use serde_json::{Value, json};

const NODES: usize = 3;
const USERS_PER_INGRESS: usize = 4;
const PLACEMENT: &str = "partitions placement show";

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_fails_no_request() {
    let server = Programs::current().path("abide-server");
    roll(&server, &[(0, &server), (1, &server), (2, &server)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_upgrade_from_the_last_release_fails_no_request() {
    let old = Release::server(Release::LAST);
    let new = Programs::current().path("abide-server");
    // A downgrade must be possible halfway. The last restart reads what the upgraded cluster has written.
    let steps = [(0, &*new), (1, &new), (1, &old), (1, &new), (2, &new), (0, &new)];
    roll(&old, &steps).await;
}

/// Starts a cluster under load, restarts one node after the other with the given server, and audits the responses.
/// After each restart, the replicas must be equal.
async fn roll(first: &Path, steps: &[(usize, &Path)]) {
    let (mut cluster, users) = start(first, &[]).await;
    let mut draws = Draws::default();
    for (streamed, &(node, server)) in (0..).zip(steps) {
        draws.add(&cluster).await;
        users.take_longest_wait();
        cluster.terminate(node).await;
        users.wait_for_progress("with a node stopped").await;
        cluster.set_program(node, server.to_owned());
        cluster.start_node(node);
        cluster.wait_until_node_serves(node).await;
        users.wait_for_progress("with the node restarted").await;
        append_to_stream(&cluster, node, streamed).await;
        println!(
            "{} runs {}: the slowest request took {:?}, {} failed so far",
            cluster.name(node),
            server.display(),
            users.take_longest_wait(),
            users.violations().len()
        );
        users.pause_during(compare_replicas(&cluster, Options::FEW_PARTITIONS)).await;
    }
    draws.finish(&cluster).await;
    users.stop_and_audit().await;
    cluster.assert_running();
}

fn stream_url(cluster: &Cluster, node: usize) -> String {
    format!("{}/api/v1/streams/Dice/a/b", cluster.ingress(node))
}

/// Appends a number to a stream that must have all lower ones.
async fn append_to_stream(cluster: &Cluster, node: usize, number: u64) {
    let api = cluster.api();
    let url = stream_url(cluster, node);
    observe::eventually("the stream exists", async || {
        let enable = json!({"streams": true});
        cluster.ask(node, Method::PATCH, "/services/Dice", &enable).await.success()?;
        let created = api.request(Method::PUT, &url, &[("content-type", "application/json")], "").await;
        let status = created.map(|answer| answer.status);
        observe::require(status.as_ref().is_ok_and(|status| status.is_success()), status)
    })
    .await;
    api.post(&url, &json!(number)).await.expect_status(204);
    assert_eq!(api.get(&url).await.json(), json!(Vec::from_iter(0..=number)));
}

async fn start(server: &Path, environment: &[(String, String)]) -> (Cluster, Clients) {
    let config = "worker.storage.flush-interval = \"1s\"";
    let options = Options::small().with_config(config);
    let mut cluster = Cluster::prepare(NODES, options);
    for node in 0..NODES {
        cluster.set_program(node, server.to_owned());
        cluster.set_environment(node, environment.to_vec());
    }
    cluster.start_nodes().await;
    Draws::register(&cluster).await;
    let ledger = drill::register(&cluster).await;
    for node in 0..NODES {
        wait_until_known(&cluster, node).await;
    }
    let api = Api::new(Clients::TIMEOUT);
    let load = Load::rolling(USERS_PER_INGRESS);
    let users = Clients::start(api, cluster.ingresses(), ledger, load);
    users.wait_for_progress("at the start").await;
    (cluster, users)
}

async fn start_with_snapshots(server: &Path, folder: &Path) -> (Cluster, Clients) {
    let destination = format!("file://{}/snapshots", folder.display());
    start(server, &[("ABIDE_WORKER__SNAPSHOTS__DESTINATION".to_owned(), destination)]).await
}

/// Returns to the last release, which must read the snapshots, the deployment and the backup of the current version.
async fn undo(cluster: &mut Cluster, users: &Clients, old: &Path, folder: &Path) {
    let backups = format!("file://{}/backups", folder.display());
    Draws::register(cluster).await;
    let registered = deployments(cluster, 0).await;
    cluster.operator(&["backup", "create", "--to", &backups]).await;

    let logged = cluster.output(2).len();
    switch(cluster, users, old).await;
    assert!(cluster.output(2)[logged..].contains("restored from a snapshot"), "the release reads the new snapshots");
    assert_eq!(deployments(cluster, 2).await, registered, "the release reads the new deployment");
    cluster.operator(&["backup", "verify", "--at", &backups]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_from_the_last_release_can_be_undone_until_it_is_finalized() {
    let old = Release::server(Release::LAST);
    let new = Programs::current().path("abide-server");
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (mut cluster, users) = start_with_snapshots(&old, folder.path()).await;
    let waits = |rows: &[Value]| rows[0]["state"] == "waiting";
    let released = cluster.operator("config get").await.remove(0);

    switch(&mut cluster, &users, &new).await;
    let first = observe::rows(&cluster, "upgrade status", waits).await;
    observe::healthy(&cluster).await;
    observe::problem(&cluster, 0, "upgrade-not-finalized").await;
    undo(&mut cluster, &users, &old, folder.path()).await;

    switch(&mut cluster, &users, &new).await;
    let second = observe::rows(&cluster, "upgrade status", waits).await;
    assert!(first[0]["finalize_at"].as_u64() < second[0]["finalize_at"].as_u64(), "{first:?} {second:?}");
    let formats = cluster.operator("config get").await.remove(0);
    assert_eq!(formats["state_machine"], released["state_machine"]);
    assert_eq!(formats["features"], released["features"]);
    assert_eq!(cluster.operator("upgrade hold").await[0]["finalize_at"], Value::Null);
    cluster.terminate(2).await;
    let refused = cluster.tool(0, "upgrade finalize --yes").await;
    assert!(refused.stderr.contains("the new version does not run on N"), "{refused:?}");
    cluster.start_node(2);
    observe::succeeds(&cluster, 0, "upgrade finalize --yes").await;
    observe::rows(&cluster, "upgrade status", |rows| rows[0]["state"] == "finalized").await;
    observe::rows(&cluster, "config get", |rows| rows[0]["state_machine"] == Feature::LATEST).await;
    Draws::register(&cluster).await;
    let registered = deployments(&cluster, 0).await;

    cluster.terminate(2).await;
    // A release can accept requests for a moment before it finds that it is too old, and its exit resets them.
    users.expect_down(2);
    cluster.set_program(2, old);
    cluster.start_node(2);
    observe::logged(&cluster, 2, "this version is too old").await;
    cluster.set_program(2, new);
    cluster.kill_and_restart(2).await;
    users.expect_up(2);
    users.wait_for_progress("after the finalization").await;
    assert_eq!(deployments(&cluster, 2).await, registered);
    users.pause_during(compare_replicas(&cluster, Options::FEW_PARTITIONS)).await;
    users.stop_and_audit().await;
    cluster.assert_running();
}

/// The services and their revisions, by deployment.
async fn deployments(cluster: &Cluster, node: usize) -> BTreeMap<String, Value> {
    let listed = cluster.ask(node, Method::GET, "/deployments", &Value::Null).await.expect_success();
    let deployments = listed["deployments"].as_array().expect("a list of deployments");
    deployments.iter().map(|deployment| (deployment["id"].to_string(), deployment["services"].clone())).collect()
}

/// Takes snapshots, and then gives each node another server. The last node is killed and loses its partition stores.
async fn switch(cluster: &mut Cluster, users: &Clients, server: &Path) {
    observe::eventually("the logs are trimmed", async || {
        cluster.try_operator("snapshots create --trim-log").await?;
        let logs = cluster.try_operator("logs describe").await?;
        observe::require(logs.iter().all(|log| observe::trimmed_everywhere(log) > Some(1)), logs)
    })
    .await;
    for node in 0..NODES {
        cluster.set_program(node, server.to_owned());
        if node + 1 < NODES {
            cluster.terminate(node).await;
            cluster.start_node(node);
            cluster.wait_until_node_serves(node).await;
        } else {
            // These clients count a broken connection as a failure.
            let crash = async {
                cluster.kill(node);
                std::fs::remove_dir_all(cluster.data(node).join("partitions")).expect("remove the stores");
                cluster.kill_and_restart(node).await;
            };
            users.pause_during(crash).await;
        }
        users.wait_for_progress("with the node restarted").await;
    }
    users.pause_during(compare_replicas(cluster, Options::FEW_PARTITIONS)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_continues_across_a_rolling_upgrade() {
    let old = Release::server(Release::LAST);
    let (mut cluster, users) = start(&old, &[]).await;
    large_values::write(&cluster).await;
    // The successor copies too slowly to finish before the upgrade does.
    let limits = [("COPY_BANDWIDTH_LIMIT", "256 KiB"), ("CONCURRENT_COPIES_LIMIT", "1")];
    let limits = limits.map(|(name, value)| (format!("ABIDE_WORKER__{name}"), value.to_owned()));
    let successor = cluster.prepare_node();
    cluster.set_program(successor, old);
    cluster.set_environment(successor, limits.into());
    cluster.start_node(successor);
    cluster.wait_until_node_serves(successor).await;
    cluster.operator("nodes drain node3 --yes").await;
    observe::rows(&cluster, PLACEMENT, is_moving).await;

    for node in 0..cluster.len() {
        cluster.terminate(node).await;
        cluster.set_program(node, Programs::current().path("abide-server"));
        cluster.start_node(node);
        cluster.wait_until_node_serves(node).await;
        users.wait_for_progress("with the node upgraded").await;
    }
    assert!(is_moving(&cluster.operator(PLACEMENT).await));

    cluster.terminate(successor).await;
    cluster.set_environment(successor, Vec::new());
    cluster.start_node(successor);
    cluster.operate_until_done("nodes drain node3").await;
    // The clients use the ingress of the drained node too, and a removal ends its process.
    users.stop_and_audit().await;
    cluster.operator("nodes remove node3 --yes").await;
    // Each partition now depends on the copy of the successor.
    cluster.kill(1);
    observe::all_partitions_serve(&cluster, &[0, successor]).await;
    large_values::check(&cluster).await;
}

fn is_moving(placements: &[Value]) -> bool {
    placements.iter().any(|row| !row["next"][0].is_null())
}
