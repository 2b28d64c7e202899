//! Breaks networks, clocks and disks under steady load.
//!
//! The tests need root privileges, network namespaces, nftables, loop devices and libfaketime.

mod disks;

use std::sync::Arc;

use abide_test_cluster::disk::SmallDisk;
use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::under_load::{LONGER_THAN_THE_FAILURE_TIMEOUT, UnderLoad};
use abide_test_cluster::{Clock, Cluster, Network, Options, drill};
use http::Method;

fn network() -> Arc<Network> {
    Arc::new(Network::try_new(3).expect("create network namespaces, which needs root privileges"))
}

async fn start(network: &Arc<Network>) -> UnderLoad {
    let options = Options { network: Some(Arc::clone(network)), ..Options::default() };
    UnderLoad::start(options).await
}

/// Cuts connections, checks that operations succeed at the `connected` nodes, and then restores the network.
async fn cut_and_restore(
    load: &mut UnderLoad,
    network: &Network,
    what: &str,
    connected: &[usize],
    cut: impl FnOnce(&Network),
) {
    let broken: Vec<usize> = (0..3).filter(|node| !connected.contains(node)).collect();
    for node in &broken {
        load.clients.expect_down(*node);
    }
    cut(network);
    load.wait_for_progress(&format!("{what}, at first")).await;
    tokio::time::sleep(LONGER_THAN_THE_FAILURE_TIMEOUT).await;
    load.wait_for_progress(&format!("{what}, later")).await;
    network.heal();
    load.wait_until_converged().await;
    for node in &broken {
        load.clients.expect_up(*node);
    }
    load.wait_for_progress(&format!("{what}, restored")).await;
    load.print_longest_wait(what);
    load.cluster.assert_running();
}

fn others(node: usize) -> Vec<usize> {
    (0..3).filter(|other| *other != node).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_is_replaced_and_rejoins() {
    let network = network();
    let mut load = start(&network).await;
    let victim = load.cluster.leader_of(load.partition).await.node;
    let what = "an isolated leader";
    cut_and_restore(&mut load, &network, what, &others(victim), |network| {
        for other in others(victim) {
            network.cut_both_ways(victim, other);
        }
    })
    .await;
    let victim = load.cluster.metadata_leader().await;
    let what = "an isolated metadata leader";
    cut_and_restore(&mut load, &network, what, &others(victim), |network| {
        for other in others(victim) {
            network.cut_both_ways(victim, other);
        }
    })
    .await;
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_can_only_send_or_only_receive_is_replaced() {
    let network = network();
    let mut load = start(&network).await;
    let victim = load.cluster.leader_of(load.partition).await.node;
    let what = "a leader that cannot send";
    cut_and_restore(&mut load, &network, what, &others(victim), |network| {
        for other in others(victim) {
            network.cut(victim, other);
        }
    })
    .await;
    let victim = load.cluster.leader_of(load.partition).await.node;
    let what = "a leader that cannot receive";
    cut_and_restore(&mut load, &network, what, &others(victim), |network| {
        for other in others(victim) {
            network.cut(other, victim);
        }
    })
    .await;
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_fire_once_despite_wrong_clocks() {
    // No two clocks agree, so no majority can correct one.
    let mut cluster = Cluster::prepare(3, Options::default());
    let clocks = Clock::install(&mut cluster);
    clocks[0].set_offset(12);
    clocks[2].set_offset(-12);
    let mut load = UnderLoad::of(cluster).await;
    let mut timers = 0;
    for node in [0, 1, 2] {
        for _ in 0..20 {
            let url = format!("{}/DrillCounter/timer{timers}/add/send?delay=3s", load.cluster.ingress(node));
            let key = format!("timer-{timers}");
            let headers = [("idempotency-key", key.as_str())];
            let sent = load.cluster.api().request(Method::POST, &url, &headers, "").await;
            sent.unwrap().expect_success();
            timers += 1;
        }
        // Leadership moves between nodes with different clocks while timers are pending.
        load.clients.expect_down(node);
        load.cluster.terminate(node).await;
        load.wait_for_progress("with a node stopped").await;
        load.cluster.start_node(node);
        load.cluster.wait_until_node_serves(node).await;
        load.clients.expect_up(node);
        load.wait_for_progress("with the node restarted").await;
    }
    for timer in 0..timers {
        let timer = format!("timer{timer}");
        eventually(&format!("{timer} fires"), async || require(drill::count(&load.cluster, 1, &timer).await > 0, ()))
            .await;
    }
    // A timer must not fire again when leadership moves or when a clock passes its time once more.
    load.kill_and_restart("kill -9 of a node with a wrong clock", &[0]).await;
    for timer in 0..timers {
        let fired = drill::count(&load.cluster, 1, &format!("timer{timer}")).await;
        assert_eq!(fired, 1, "timer {timer}");
    }
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_rejects_appends_before_its_disk_is_full_and_recovers() {
    const VICTIM: usize = 2;
    const MIB: u64 = 1 << 20;
    let config = "log-server.min-free-space = \"128MiB\"";
    let options = Options::default().with_config(config);
    let cluster = Cluster::prepare(3, options);
    let disk = SmallDisk::try_mount(&cluster.data(VICTIM), 1024 * MIB)
        .expect("mount a disk, which needs root privileges and a loop device");
    let mut load = UnderLoad::of(cluster).await;
    disk.fill(64 * MIB).unwrap();
    observe::logged(&load.cluster, VICTIM, "disk nearly full; rejecting appends").await;
    load.wait_for_progress("with a full disk").await;
    tokio::time::sleep(LONGER_THAN_THE_FAILURE_TIMEOUT).await;
    load.wait_for_progress("with a full disk, later").await;
    assert!(disk.free().unwrap() > 0, "the node filled its disk");
    let url = format!("http://{}/health", load.cluster.node_address(VICTIM));
    let health = load.cluster.api().get(&url).await.text();
    assert!(health.contains("DiskFull"), "{health}");
    load.print_longest_wait("a full disk");

    disk.make_room().unwrap();
    observe::logged(&load.cluster, VICTIM, "disk has enough free space; accepting appends").await;
    load.wait_until_converged().await;
    // With another node down, the quorum needs this node.
    load.kill_and_restart("kill -9 of another node", &[0]).await;
    load.finish().await;
    drop(disk);
}
