//! Thousands of releases of an application. The long tests print the figures of `docs/reference/capacity.md`.

use std::time::Duration;

use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::usage::{cpu_seconds, memory_mib};
use abide_test_cluster::{Application, Cluster, Load, Options, observe};
use http::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::abide::Abide;

const MEMORY_MIB: u64 = 512;
const NODES: [usize; 3] = [0, 1, 2];
const KEEP_ALL: usize = usize::MAX;

#[tokio::test(flavor = "multi_thread")]
async fn the_limit_is_announced_and_its_advice_makes_room() {
    const RELEASE_BYTES: usize = 3 << 20;
    let cluster = Cluster::start(1, Options::small()).await;
    let mut application = Application::start().await;
    for _ in 0..5 {
        application.try_release(&cluster, 0, RELEASE_BYTES).await.expect_status(201);
    }
    let notice = observe::problem(&cluster, 0, "deployments-near-limit").await;
    assert_eq!(notice["advice"], "run `abide deployments prune`");

    let refused = application.try_release(&cluster, 0, RELEASE_BYTES).await.expect_status(409).json();
    assert_eq!(refused["code"], "limit-reached");
    assert!(refused["message"].as_str().unwrap().ends_with("run `abide deployments prune`"), "{refused}");
    application.assert_serves(&cluster, 0).await;

    Abide::at(&cluster, 0).prints("deployments prune --yes");
    application.try_release(&cluster, 0, RELEASE_BYTES).await.expect_status(201);
    application.assert_serves(&cluster, 0).await;
}

/// A start after a crash also replays recent calls, so this cluster has none between its two starts.
#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_past_releases_add_nothing_to_a_start() {
    let mut cluster = Cluster::start(3, options()).await;
    let mut application = Application::start().await;
    let mut peaks = Vec::new();
    for releases in [10, 5000] {
        release_until(&cluster, &mut application, releases, 10).await;
        for node in NODES {
            cluster.kill(node);
        }
        for node in NODES {
            cluster.start_node(node);
        }
        cluster.wait_until_serving().await;
        application.assert_serves(&cluster, 0).await;
        peaks.push(check_memory(&cluster, &format!("at a start after {releases} releases")));
    }
    application.assert_registered(&cluster, 0).await;
    assert!(peaks[1] * 10 <= peaks[0] * 13, "the starts have needed {peaks:?} MiB");
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_releases_and_a_crash_lose_no_call() {
    let load = start().await;
    let mut application = Application::start().await;
    release_until(&load.cluster, &mut application, 5000, 10).await;
    crash_and_audit(load, &application).await;
}

/// Has about as many calls as the test above, and thus shows how much of that test's memory is due to them.
#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_calls_are_replayed_within_the_memory_limit() {
    let busy = Load { clients: 24, pause: Duration::from_millis(10), ..Load::default() };
    let load = UnderLoad::with(Cluster::prepare(3, options()), busy).await;
    let mut application = Application::start().await;
    release_until(&load.cluster, &mut application, 10, 10).await;
    while load.clients.acknowledged() < 100_000 {
        load.wait_for_progress("before the crash").await;
    }
    crash_and_audit(load, &application).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn thousands_of_deployments_survive_restarts_a_recovery_and_a_restore() {
    let mut load = start().await;
    let mut application = Application::start().await;
    application.release(&load.cluster, 0, KEEP_ALL).await;
    let oldest = load.cluster.send(0, "Service7/handle1", &json!("wait")).await;
    let pinned = format!("select pinned_deployment_id as found from sys_invocation where id = '{oldest}'");
    observe::wait_for(&load.cluster, 0, &pinned, application.deployments[0].as_str()).await;
    release_until(&load.cluster, &mut application, 2000, KEEP_ALL).await;
    print_cost_of_a_registration(&load, &mut application).await;
    check_memory(&load.cluster, "during the releases");
    load.kill_and_restart("all nodes", &NODES).await;
    check_memory(&load.cluster, "at a start");
    let mut cluster = load.audit().await;

    let place = TempDir::new().unwrap();
    let backups = format!("file://{}", place.path().display());
    cluster.operator(&["backup", "create", "--to", &backups]).await;
    recover_from_one_node(&mut cluster).await;
    let added = cluster.add_node();
    cluster.wait_until_node_serves(added).await;
    application.assert_registered(&cluster, added).await;
    application.assert_serves(&cluster, added).await;
    check_memory(&cluster, "after a recovery, with a new metadata server");
    drop(cluster);

    let mut restored = Cluster::start(3, Options { unprovisioned: true, ..options() }).await;
    observe::succeeds(&restored, 0, &["backup", "restore", "--from", &backups, "--resume", "--yes"]).await;
    restored.wait_until_serving().await;
    observe::healthy(&restored).await;
    application.release(&restored, 0, KEEP_ALL).await;
    application.assert_registered(&restored, 0).await;

    Abide::at(&restored, 0).prints("deployments prune --yes");
    application.deployments.drain(1..application.deployments.len() - 3);
    application.assert_registered(&restored, 0).await;
    restored.operate(0, &oldest, "cancel").await.expect_success();
    assert_eq!(restored.attach(0, &oldest).await.expect_success(), 1);
    let path = format!("/deployments/{}", application.deployments[0]);
    let first = restored.ask(0, Method::GET, &path, &Value::Null).await.expect_success();
    assert_eq!(first["services"][0]["handlers"][1]["input_json_schema"]["title"], "release 1");
    check_memory(&restored, "after a restore and a prune");
}

fn options() -> Options {
    Options::small().with_config(format!("memory-limit = \"{MEMORY_MIB}MiB\"")).without_invariants()
}

async fn start() -> UnderLoad {
    let load = Load { clients: 3, pause: Duration::from_millis(100), progress: 10, ..Load::default() };
    UnderLoad::with(Cluster::prepare(3, options()), load).await
}

async fn release_until(cluster: &Cluster, application: &mut Application, last: usize, kept: usize) {
    while application.release < last {
        application.release(cluster, application.release % NODES.len(), kept).await;
    }
}

async fn crash_and_audit(mut load: UnderLoad, application: &Application) {
    check_memory(&load.cluster, "before the crash");
    load.kill_and_restart("all nodes", &NODES).await;
    application.assert_serves(&load.cluster, 0).await;
    check_memory(&load.cluster, "at the start after it");
    application.assert_registered(&load.cluster, 0).await;
    load.finish().await;
}

/// Returns the highest peak of a node, in MiB.
fn check_memory(cluster: &Cluster, when: &str) -> u64 {
    let peaks: Vec<_> = (0..cluster.len()).map(|node| memory_mib(cluster.id(node).unwrap(), "VmHWM")).collect();
    println!("{when}: the nodes have needed {peaks:?} MiB");
    assert!(peaks.iter().all(|peak| (1..=MEMORY_MIB).contains(peak)), "{when}: {peaks:?} MiB");
    peaks.into_iter().max().unwrap()
}

/// Compares periods of two seconds with and without a registration at the first node.
async fn print_cost_of_a_registration(load: &UnderLoad, application: &mut Application) {
    let cpu = || NODES.map(|node| cpu_seconds(load.cluster.id(node).unwrap()));
    for registers in [true, false].repeat(9) {
        let period = tokio::time::sleep(Duration::from_secs(2));
        let before = cpu();
        load.clients.take_longest_wait();
        if registers {
            application.try_release(&load.cluster, 0, 0).await.expect_status(201);
        }
        period.await;
        let after = cpu();
        let used = NODES.map(|node| after[node] - before[node]);
        let (slowest, _) = load.clients.take_longest_wait();
        println!("registration: {registers}; seconds of CPU: {used:.2?}; slowest call: {slowest:.0?}");
    }
}

async fn recover_from_one_node(cluster: &mut Cluster) {
    for node in [0, 1] {
        cluster.kill(node);
        cluster.wipe(node);
    }
    cluster.start_node(0);
    cluster.start_node(1);
    let recovered = cluster.recover(2, &[], async |_| ()).await;
    assert!(recovered.is_success(), "{recovered:?}");
    observe::healthy(cluster).await;
}
