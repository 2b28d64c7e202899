//! One wrong clock destroys nothing, and a corrected clock leaves no trace.

use std::sync::Arc;
use std::time::Duration;

use abide_test_cluster::observe::{self, KEYS, eventually, require, until};
use abide_test_cluster::{Clock, Cluster, Network, Options, Timers};
use http::Method;
use serde_json::json;
use tokio::time::sleep;

use super::counters::{self, add_later, count_to, values};
use crate::abide::Abide;

/// Long enough for several searches for expired data.
const SEVERAL_CLEANUPS: Duration = Duration::from_secs(4);

/// Starts a cluster whose counters are 2, and expire after 90 days.
async fn start(nodes: usize) -> (Cluster, Vec<Clock>) {
    start_with(nodes, Options::small()).await
}

async fn start_with(nodes: usize, options: Options) -> (Cluster, Vec<Clock>) {
    let options = options.with_config("worker.cleanup-interval = \"1s\"");
    let mut cluster = Cluster::prepare(nodes, options);
    let clocks = Clock::install(&mut cluster);
    counters::start(&mut cluster).await;
    let retention = json!({ "state_retention": "90 days" });
    cluster.configure(Method::PATCH, "/services/DrillCounter", &retention).await;
    observe::all_nodes_lead(&cluster).await;
    count_to(&cluster, 0, 1).await;
    count_to(&cluster, 0, 2).await;
    (cluster, clocks)
}

/// Checks that no state has expired, no delayed call has run, and a repeated request does not run again.
async fn assert_unchanged(cluster: &Cluster, node: usize) {
    sleep(SEVERAL_CLEANUPS).await;
    assert_eq!(values(cluster, node).await, [2; KEYS]);
    count_to(cluster, node, 1).await;
}

async fn assert_outvoted(cluster: &Cluster, wrong: usize) {
    let observer = (wrong + 1) % 3;
    let problem = observe::problem(cluster, observer, "clock-wrong").await;
    assert_eq!(problem["severity"], "warning");
    let message = problem["message"].as_str().unwrap();
    println!("  {message}");
    assert!(message.contains(cluster.name(wrong)), "{message}");
    observe::leaders_leave(cluster, observer, &[wrong]).await;
    let is_ready = async || observe::is_ready(cluster, wrong).await;
    until("the node is ready", is_ready).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_is_wrong_by_a_year_deletes_nothing_and_fires_nothing_early() {
    let (mut cluster, clocks) = start(3).await;
    add_later(&cluster, 0, "30m").await;
    let timers = Timers::start(&cluster).await;
    for (offset, distance) in [(Clock::YEAR, 0), (Clock::YEAR, 1), (-Clock::YEAR, 1)] {
        let wrong = (cluster.metadata_leader().await + distance) % 3;
        println!("the clock of node {wrong} jumps by {offset} s");
        clocks[wrong].set_offset(offset);
        add_later(&cluster, wrong, "30m").await;
        assert_unchanged(&cluster, wrong).await;
        assert_outvoted(&cluster, wrong).await;
        clocks[wrong].set_offset(0);
        observe::healthy(&cluster).await;
        observe::all_nodes_lead(&cluster).await;
    }
    assert_unchanged(&cluster, 0).await;
    timers.stop_and_audit().await;
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_a_year_ahead_deletes_nothing() {
    let (mut cluster, clocks) = start(3).await;
    add_later(&cluster, 0, "30m").await;
    // All nodes restart, so that none remembers the time of another.
    (0..3).for_each(|node| cluster.kill(node));
    clocks[0].set_offset(Clock::YEAR);
    cluster.start_nodes().await;
    assert_unchanged(&cluster, 0).await;
    assert_outvoted(&cluster, 0).await;
    clocks[0].set_offset(0);
    observe::healthy(&cluster).await;
    assert_unchanged(&cluster, 0).await;
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn delays_are_kept_after_a_clock_was_an_hour_ahead() {
    let (mut cluster, clocks) = start(3).await;
    let wrong = cluster.leader_of(0).await.node;
    clocks[wrong].set_offset(Clock::HOUR);
    // The leaders on that node write records during the fault.
    assert_unchanged(&cluster, wrong).await;
    clocks[wrong].set_offset(0);
    for node in 0..3 {
        add_later(&cluster, node, "30m").await;
    }
    let timers = Timers::start(&cluster).await;
    observe::healthy(&cluster).await;
    assert_unchanged(&cluster, wrong).await;
    timers.stop_and_audit().await;
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_postpones_deletions_after_its_clock_jumps() {
    let (mut cluster, clocks) = start(1).await;
    clocks[0].set_offset(Clock::YEAR);
    assert_unchanged(&cluster, 0).await;
    observe::problem(&cluster, 0, "clock-jumped").await;

    clocks[0].set_offset(0);
    observe::healthy(&cluster).await;
    let timers = Timers::start(&cluster).await;
    add_later(&cluster, 0, "30m").await;
    assert_unchanged(&cluster, 0).await;
    timers.stop_and_audit().await;
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_postpones_deletions_if_it_starts_a_year_later() {
    let (mut cluster, clocks) = start(1).await;
    cluster.kill(0);
    clocks[0].set_offset(Clock::YEAR);
    cluster.start_node(0);
    cluster.wait_until_serving().await;
    assert_unchanged(&cluster, 0).await;
    observe::problem(&cluster, 0, "clock-jumped").await;
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_ends_at_its_date_after_the_machine_was_suspended() {
    let (cluster, clocks) = start(1).await;
    let abide = Abide::at(&cluster, 0);
    abide.prints("limits pause service:DrillCounter --until 1h");
    let held = eventually("a call waits for the rule", async || {
        let id = abide.prints("call DrillCounter/k0/get --send");
        let why = abide.prints(&["invocations", "why", &id]);
        require(why.contains("service:DrillCounter"), &why).map(|()| id)
    })
    .await;
    clocks[0].set_offset(8 * Clock::HOUR);
    assert_eq!(cluster.attach(0, &held).await.expect_success(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_stopped_ingresses_a_jump_of_all_clocks_applies_but_not_that_of_an_isolated_node() {
    let network = Arc::new(Network::try_new(6).unwrap());
    let options = Options { network: Some(Arc::clone(&network)), failure_timeout: None, ..Options::small() };
    let (mut cluster, clocks) = start_with(3, options).await;
    add_later(&cluster, 0, "1h").await;
    for _ in 0..3 {
        cluster.add_stopped_ingress().await;
    }

    network.cut_both_ways(2, 0);
    network.cut_both_ways(2, 1);
    until("the isolated node is not ready", async || !observe::is_ready(&cluster, 2).await).await;
    clocks[2].set_offset(Clock::YEAR);
    // Meanwhile, the node's readings of the other clocks expire.
    sleep(2 * SEVERAL_CLEANUPS).await;
    observe::problem(&cluster, 2, "clock-wrong").await;
    network.heal();
    assert_outvoted(&cluster, 2).await;
    assert_unchanged(&cluster, 2).await;

    clocks.iter().for_each(|clock| clock.set_offset(8 * Clock::HOUR));
    until("the delayed calls have run", async || values(&cluster, 0).await == [3; KEYS]).await;
    assert!((0..3).all(|node| cluster.is_running(node)));
}
