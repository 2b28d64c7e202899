//! Upgrades a cluster from the former version of the state machine, under load and faults. Start at [`run`].
//!
//! The operator holds the upgrade, undoes it and repeats it. Until its finalization, neither the metadata nor a store
//! may have the new version, because a node that returns to the former one could not read it.

use std::time::Duration;

use abide_metadata::{Document as _, Txn, Upgrade, View};
use abide_processor::STATE_MACHINE_VERSION as NEW;
use abide_rpc::proto::operations::operations_client::OperationsClient;
use abide_rpc::proto::operations::{FinalizeUpgradeRequest, HoldUpgradeRequest};
use abide_state_machine::keys::{self, Table};
use bytes::Buf as _;

use super::faults::Faults;
use super::node::engine::Engine;
use super::operators::waits::{RETRY_AFTER, wait_for};
use super::parts::{self, Parts};
use super::scenario::{check_work, compare_replicas};
use super::settings::Settings;
use super::workload::clients::Traffic;
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::node::node_name;
use crate::control::scenario::RECOVERY_MAX;
use crate::world::Violation;

const OLD: u32 = NEW - 1;
/// Longer than a cluster waits before it finalizes an upgrade by itself.
const OVER_A_DAY: Duration = Duration::from_hours(25);

/// Runs one seed.
///
/// # Errors
/// The new version was used too early or never, or another rule did not hold.
pub fn run(seed: u64) -> Result<(), Violation> {
    let settings = Settings { old_version: Some(OLD), has_operators: false, ..Settings::new(seed) };
    parts::run(settings.with_usual_queues(), |cluster, parts| {
        parts.clients.set_traffic(Traffic::Slow);
        pretend_old_origin(cluster)?;
        if finalize(cluster)? {
            return Err(Violation("an upgrade was finalized while a node had the old version".to_owned()));
        }
        let is_held = cluster.random().chance(0.5);
        if is_held {
            hold(cluster)?;
        }
        install(cluster, parts, &[0], NEW)?;
        Faults::new(parts).storm(cluster, parts, 6)?;
        expect_version(cluster, parts, OLD)?;

        let count = 1 + cluster.random().index(cluster.count());
        let undone = cluster.random().sample((0..cluster.count()).collect(), count);
        install(cluster, parts, &undone, OLD)?;
        Faults::new(parts).storm(cluster, parts, 6)?;
        install(cluster, parts, &undone, NEW)?;
        expect_version(cluster, parts, OLD)?;

        let is_impatient = cluster.random().chance(0.4);
        if is_impatient {
            insist_on_finalization(cluster)?;
            Faults::new(parts).storm(cluster, parts, 6)?;
        }
        check_work(cluster, parts)?;
        cluster.skip(OVER_A_DAY)?;
        if is_held && !is_impatient {
            cluster.run_for(Duration::from_secs(2))?;
            expect_version(cluster, parts, OLD)?;
            insist_on_finalization(cluster)?;
        }
        expect_version(cluster, parts, NEW)?;
        compare_replicas(cluster, parts)
    })
}

/// Stores what the old version writes when it creates a cluster. The first node still reports that version.
fn pretend_old_origin(cluster: &mut ControlPlane) -> Result<(), Violation> {
    cluster.operate(0, |metadata| async move {
        let mut upgrade = Upgrade::of_new_cluster();
        upgrade.finalized.state_machine = OLD;
        let document = serde_json::to_vec(&upgrade).expect("it has only numbers and names");
        while metadata.commit(Txn::new().put(Upgrade::KEY, document.clone())).await.is_err() {}
    })
}

/// Restarts nodes with `version`, one after the other.
fn install(cluster: &mut ControlPlane, parts: &Parts, hosts: &[HostId], version: u32) -> Result<(), Violation> {
    for host in hosts {
        cluster.wait("a node did not restart", RECOVERY_MAX, |_| !parts.engines.iter().any(Engine::is_stopping))?;
        parts.engines[*host].install(version);
        parts.engines[*host].restart_gracefully();
        wait_for(cluster, "a node did not announce its version", RECOVERY_MAX, |view| {
            let (node, entry) = view.nodes.members().find(|(_, entry)| entry.name == node_name(*host))?;
            (entry.supports.state_machine != version).then(|| format!("{node} has {:?}", entry.supports))
        })?;
        cluster.settle(RECOVERY_MAX)?;
    }
    Ok(())
}

fn hold(cluster: &mut ControlPlane) -> Result<(), Violation> {
    let call = cluster.ctl(0).call(|to| async { OperationsClient::new(to).hold_upgrade(HoldUpgradeRequest {}).await });
    cluster.ask(call)?.map_err(|error| Violation(format!("cannot hold the upgrade: {}", error.message())))?;
    Ok(())
}

/// Returns whether the command has finalized the upgrade.
fn finalize(cluster: &mut ControlPlane) -> Result<bool, Violation> {
    let request = FinalizeUpgradeRequest { dry_run: false };
    let call = cluster.ctl(1).call(move |to| async move { OperationsClient::new(to).finalize_upgrade(request).await });
    Ok(cluster.ask(call)?.is_ok_and(|plan| !plan.nothing_to_do))
}

/// Repeats the command, which is refused while a node does not answer.
fn insist_on_finalization(cluster: &mut ControlPlane) -> Result<(), Violation> {
    let deadline = abide_clock::now() + RECOVERY_MAX;
    while !finalize(cluster)? {
        if abide_clock::now() > deadline {
            return Err(Violation("cannot finalize the upgrade".to_owned()));
        }
        cluster.run_for(RETRY_AFTER)?;
    }
    Ok(())
}

/// Waits until the metadata and all stores have `version`. A version never falls, so this fails after a higher one.
fn expect_version(cluster: &mut ControlPlane, parts: &Parts, version: u32) -> Result<(), Violation> {
    wait_for(cluster, &format!("version {version} is not in force"), RECOVERY_MAX, |view: &View| {
        let mut found: Vec<u32> = parts.engines.iter().flat_map(stored_versions).collect();
        found.push(view.state_machine_in_force());
        found.iter().any(|found| *found != version).then(|| format!("the stores and the metadata have {found:?}"))
    })
}

/// The version in the store of each replica on a node; zero if it has none yet.
fn stored_versions(engine: &Engine) -> Vec<u32> {
    let read = |partition| {
        let reader = engine.reader(partition)?;
        let mut term = reader.view().ok()?.get(&keys::table_start(Table::Term)).ok()??;
        Some(term.get_u32())
    };
    engine.statuses().into_keys().map(|partition| read(partition).unwrap_or(0)).collect()
}
