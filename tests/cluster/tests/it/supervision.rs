//! Freezes the disk of a node. The node stops with an error that names the cause, others take over, and
//! `abidectl status` shows the reason.
//!
//! This test needs root privileges and a loop device.

use abide_test_cluster::disk::SmallDisk;
use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::under_load::UnderLoad;
use abide_test_cluster::{Cluster, Options};

const VICTIM: usize = 2;
const DISK_BYTES: u64 = 4 << 30;

/// Waits until the status of the cluster has a problem whose message contains `text`.
async fn wait_until_reported(cluster: &Cluster, text: &str) {
    eventually(text, async || {
        let problems = observe::status(cluster, 0).await?["problems"].take();
        let all = problems.as_array().into_iter().flatten();
        let mut messages = all.filter_map(|problem| problem["message"].as_str());
        require(messages.any(|message| message.contains(text)), &problems)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_hangs_stops_with_the_reason_and_others_take_over() {
    let cluster = Cluster::prepare(3, Options::default());
    let mounted = SmallDisk::try_mount(&cluster.data(VICTIM), DISK_BYTES)
        .expect("mount a disk, which needs root privileges and a loop device");
    let mut load = UnderLoad::of(cluster).await;
    // Dropped first, because the nodes of a failed test cannot exit until it thaws.
    let disk = mounted;
    load.clients.expect_down(VICTIM);
    disk.freeze().unwrap();
    wait_until_reported(&load.cluster, "made no progress for 20s").await;
    load.wait_for_progress("a frozen disk").await;
    load.print_longest_wait("a frozen disk");

    // The process cannot exit while one of its threads waits for the disk.
    disk.thaw().unwrap();
    observe::exit(&mut load.cluster, VICTIM).await;
    load.cluster.start_node(VICTIM);
    load.cluster.wait_until_node_serves(VICTIM).await;
    load.clients.expect_up(VICTIM);
    load.wait_until_converged().await;
    wait_until_reported(&load.cluster, "and runs again: ").await;
    load.audit().await;
}
