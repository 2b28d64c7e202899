//! A cluster that serves clients under random faults. While a majority works, jobs must end. In the end, all work must
//! be done, the lists must be correct and the replicas equal. Start at [`run`].

use std::time::Duration;

use abide_clock::now;
use abide_probe::Probe;
use abide_processor::STATE_MACHINE_VERSION;

use super::faults::Faults;
use super::lasting::{self, Lasting};
use super::node::engine::Engine;
use super::operators::backups::restore_backup_of_failover;
use super::operators::commands::{end_drains, operate};
use super::operators::losses::{lose_all_stores, lose_last_records, wait_until_trimmed};
use super::operators::waits::{wait_for, wait_until_complete, wait_until_idle};
use super::parts::{self, Parts};
use super::punctuality::time_retries;
use super::settings::Settings;
use super::workload::clients::Traffic;
use crate::control::cluster::ControlPlane;
use crate::control::scenario::{RECOVERY_MAX, check_moves};
use crate::coverage;
use crate::world::Violation;

/// The rows of completed invocations are kept for some time, however short their retention is.
const UNTIL_DELETED: Duration = Duration::from_secs(3600);

/// After this time, a node gives a takeover up.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs one seed.
///
/// # Errors
/// A rule did not hold, or code panicked.
pub fn run(seed: u64) -> Result<(), Violation> {
    run_settled(Settings::new(seed), |cluster, parts| {
        let mut faults = Faults::new(parts);
        for round in 0..2 {
            parts.clients.set_traffic(Traffic::Busy);
            let count = cluster.random().number(10..30);
            faults.storm(cluster, parts, count)?;
            parts.clients.set_traffic(Traffic::Slow);
            if parts.settings().has_operators {
                // A command would end with the process of its node.
                cluster
                    .wait("a node did not restart", RECOVERY_MAX, |_| !parts.engines.iter().any(Engine::is_stopping))?;
                cluster.settle(RECOVERY_MAX)?;
                end_drains(cluster)?;
            }
            let settings = parts.settings();
            match cluster.random().index(8) {
                0 => survive_outage(cluster, parts)?,
                // The next faults happen while expired rows are deleted.
                5 if round == 0 => {
                    wait_until_idle(cluster, parts)?;
                    cluster.skip(UNTIL_DELETED)?;
                }
                1..=4 if settings.has_operators => operate(cluster, parts)?,
                5 | 6 if settings.has_operators && settings.nodes == 3 => {
                    lose_last_records(cluster, parts)?;
                }
                1 | 2 if settings.has_snapshots && settings.has_fixed_replicas() => lose_all_stores(cluster, parts)?,
                3 if round == 0 && (settings.has_snapshots || cluster.random().chance(0.3)) => {
                    wait_until_trimmed(cluster, parts)?
                }
                4 => time_retries(cluster, parts)?,
                6 if cluster.random().chance(0.1) => stall_takeovers(cluster, parts)?,
                7 => {
                    let fault = cluster.random().one_of(Lasting::ALL);
                    lasting::survive(cluster, parts, fault)?;
                }
                _ => {}
            }
            if round == 0 && parts.settings().old_version.is_some() {
                parts.engines[0].install(STATE_MACHINE_VERSION);
                parts.engines[0].restart_gracefully();
            }
        }
        Ok(())
    })
}

/// Runs one seed of the scenario `backups`: a backup of four partitions during a failover, and its restore.
///
/// # Errors
/// A rule did not hold, or code panicked.
pub fn run_backup(seed: u64) -> Result<(), Violation> {
    let settings = Settings::sized(seed, 3, 4).with_usual_queues();
    run_settled(settings, restore_backup_of_failover)
}

/// Runs a scenario on a cluster that has leaders and clients. When it ends, the cluster must recover.
///
/// # Errors
/// A rule did not hold, or code panicked.
pub fn run_settled(
    settings: Settings,
    scenario: impl FnOnce(&mut ControlPlane, &Parts) -> Result<(), Violation>,
) -> Result<(), Violation> {
    parts::run(settings, |cluster, parts| {
        scenario(cluster, parts)?;
        recover(cluster, parts)
    })
}

/// Takes a node away until the other ones have done new work. Has no effect if a log needs all of its replicas.
///
/// # Errors
/// A rule did not hold.
pub fn survive_outage(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    wait_until_complete(cluster, parts, RECOVERY_MAX)?;
    let tolerates = cluster.view(0).is_some_and(|view| {
        let mut entries = view.partition_table.partitions.values();
        entries.all(|entry| usize::from(entry.write_quorum) < entry.replicas.len())
    });
    if !tolerates {
        return Ok(());
    }
    let host = cluster.random().index(cluster.count());
    tracing::info!(host, "an outage begins");
    coverage::count_fault();
    match cluster.random().index(3) {
        0 => cluster.kill(host),
        1 => cluster.cut_power(host),
        _ => cluster.set_isolated(host, true),
    }
    parts.clients.set_traffic(Traffic::Busy);
    cluster.run_for(Duration::from_secs(1))?;
    parts.clients.set_traffic(Traffic::Slow);
    let until = now();
    wait_for(cluster, "jobs did not end in an outage", RECOVERY_MAX, |_| parts.clients.unfinished(until))?;
    cluster.set_isolated(host, false);
    cluster.start(host);
    Ok(())
}

/// Cuts all links while partitions change their leaders, until the takeovers have timed out.
///
/// # Errors
/// A rule did not hold.
pub fn stall_takeovers(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    wait_until_idle(cluster, parts)?;
    let set_slow = |slow| {
        for engine in &parts.engines {
            engine.disk().set_faults(|faults| faults.slow = slow);
        }
    };
    let set_cut = |cluster: &mut ControlPlane, is_cut| {
        let nodes = cluster.count();
        for (from, to) in (0..nodes * nodes).map(|link| (link / nodes, link % nodes)) {
            cluster.set_cut(from, to, is_cut && from != to);
        }
    };
    let leader = cluster.leaders().into_values().next().unwrap_or(0);
    coverage::count_fault();
    set_slow(Duration::from_secs(2));
    cluster.kill(leader);
    cluster.run_for(Duration::from_millis(1500))?;
    set_cut(cluster, true);
    set_slow(Duration::ZERO);
    cluster.run_for(TAKEOVER_TIMEOUT)?;
    set_cut(cluster, false);
    cluster.start(leader);
    Ok(())
}

fn recover(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    let clients = &parts.clients;
    let replicas = &parts.replicas;
    check_work(cluster, parts)?;
    cluster.skip(UNTIL_DELETED)?;
    wait_for(cluster, "rows did not expire", RECOVERY_MAX, |view| replicas.unfinished(view, true))?;
    cluster.ask(clients.clone().check_retained())?.map_err(Violation)?;
    wait_until_complete(cluster, parts, RECOVERY_MAX)?;
    compare_replicas(cluster, parts)?;
    let settings = parts.settings();
    let copies = coverage::count(Probe::RebuiltFromPeer) + coverage::count(Probe::RestoredFromSnapshot);
    let keeps_stores = settings.has_fixed_replicas() && !parts.durability.has_removed_stores();
    if copies > 0 && keeps_stores && settings.trims_behind_all_replicas() {
        return Err(Violation("a store was rebuilt without need".to_owned()));
    }
    if settings.has_fixed_replicas() && cluster.random().chance(0.1) {
        cluster.checks().take_moves();
        // Balancing moves some leaders to nodes that have returned.
        cluster.run_for(Duration::from_secs(10))?;
        check_moves(cluster, 1)?;
    }
    Ok(())
}

/// Pauses the clients, and checks that all their work was done once.
pub(super) fn check_work(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    wait_until_idle(cluster, parts)?;
    parts.clients.check_lists();
    cluster.wait("the lists were not read", RECOVERY_MAX, |_| parts.clients.are_lists_checked())?;
    Ok(())
}

/// Waits until the replicas of an idle cluster have caught up, and checks that they have the same rows.
pub(super) fn compare_replicas(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    wait_for(cluster, "replicas did not catch up", RECOVERY_MAX, |view| parts.replicas.unequal(view))?;
    parts.replicas.compare().map_err(Violation)
}
