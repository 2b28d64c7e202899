//! A control plane under random faults. When they end, it must recover, and its leaders must settle.
//! Start at [`run`].

use std::time::Duration;

use super::checks::Checks;
use super::cluster::{self, ControlPlane};
use super::hosts::HostId;
use super::links::Links;
use super::streams::Streams;
use crate::world::Violation;

/// The number of nodes.
pub const NODES: usize = 3;
const PARTITIONS: u16 = 6;
/// How long a cluster may take to recover after all faults have ended.
pub const RECOVERY_MAX: Duration = Duration::from_secs(30);

/// Runs one seed.
///
/// # Errors
/// A rule did not hold, or code panicked.
pub fn run(seed: u64) -> Result<(), Violation> {
    run_settled(seed, |cluster| {
        for _ in 0..cluster.random().number(3..12) {
            cause_fault(cluster);
            let pause = cluster.random().millis(0..3000);
            cluster.run_for(pause)?;
        }
        if cluster.random().chance(0.3) {
            recover_metadata(cluster)?;
        }
        for host in 0..NODES {
            for other in 0..NODES {
                cluster.set_cut(host, other, false);
            }
        }
        cluster.start_all();
        cluster.run_for(Duration::from_secs(5))?;
        cluster.settle(RECOVERY_MAX)?;
        cluster.checks().take_moves();
        // Balancing moves some leaders to nodes that have returned.
        cluster.run_for(Duration::from_secs(30))?;
        check_moves(cluster, 1)
    })
}

/// Recovers the metadata from one node, which may miss the last changes, after the others have lost theirs.
fn recover_metadata(cluster: &mut ControlPlane) -> Result<(), Violation> {
    let leader = cluster.metadata_leader();
    let leader = leader.filter(|_| cluster.random().chance(0.5));
    let survivor = leader.unwrap_or_else(|| cluster.random().index(NODES));
    recover_soon(cluster, survivor)
}

/// Loses the metadata of all other nodes, and recovers it from `survivor`. The order often follows the loss so closely
/// that a leader still appends entries.
///
/// # Errors
/// A rule did not hold.
pub fn recover_soon(cluster: &mut ControlPlane, survivor: HostId) -> Result<(), Violation> {
    tracing::info!(survivor, "recover the metadata");
    for host in (0..cluster.count()).filter(|host| *host != survivor) {
        cluster.cut_power(host);
        cluster.wipe(host);
        // The command waits for seconds if a machine is silent.
        if cluster.random().chance(0.8) {
            cluster.restore_power(host);
        }
    }
    cluster.start(survivor);
    let pause = cluster.random().one_of([0, 20, 300, 2000]);
    cluster.run_for(Duration::from_millis(pause))?;
    cluster.recover_from(survivor)?;
    cluster.run_for(Duration::from_secs(2))
}

/// Runs a scenario on a cluster whose partitions have stable leaders.
///
/// # Errors
/// A rule did not hold, or code panicked.
pub fn run_settled(
    seed: u64,
    scenario: impl FnOnce(&mut ControlPlane) -> Result<(), Violation>,
) -> Result<(), Violation> {
    let control_only = |_, links: &Links, _: &Streams, _: &Checks| {
        links.delay_readers();
        None
    };
    cluster::run(seed, NODES, PARTITIONS, control_only, |cluster| {
        cluster.start_outside(std::future::pending());
        cluster.start_all();
        cluster.settle(RECOVERY_MAX)?;
        // Nodes are stable after a few seconds. Until then, they receive no further leaders.
        cluster.run_for(Duration::from_secs(6))?;
        cluster.checks().take_moves();
        scenario(cluster)
    })
}

/// Kills, stops, freezes, disconnects or starts a node, stalls its disk, or cuts the power of all nodes.
pub fn cause_fault(cluster: &mut ControlPlane) {
    let nodes = cluster.count();
    let host = cluster.random().index(nodes);
    let other = (host + 1 + cluster.random().index(nodes - 1)) % nodes;
    match cluster.random().index(10) {
        0 => cluster.kill(host),
        1 => cluster.cut_power(host),
        2 | 3 => {
            let duration = cluster.random().millis(100..5000);
            cluster.freeze(host, duration);
        }
        4 => cluster.set_cut(host, other, true),
        5 => cluster.set_cut(host, other, false),
        6 => cluster.cut_all_power(),
        7 => {
            let duration = cluster.random().millis(100..5000);
            cluster.stall_disk(host, duration);
        }
        _ => cluster.start(host),
    }
}

/// Checks how often each leader has moved since the last check.
///
/// # Errors
/// One of them has moved more than `moves_max` times.
pub fn check_moves(cluster: &ControlPlane, moves_max: u32) -> Result<(), Violation> {
    let moves = cluster.checks().take_moves();
    if moves.values().all(|count| *count <= moves_max) {
        Ok(())
    } else {
        Err(Violation(format!("leaders moved too often: {moves:?}")))
    }
}
