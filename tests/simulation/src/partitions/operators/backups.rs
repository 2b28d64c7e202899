//! The commands `abidectl backup create` and `abidectl backup restore`, between which all machines are lost.
//!
//! The new cluster must know everything that clients were told before the backup. Start at [`restore_backup`].

use std::sync::Arc;
use std::time::Duration;

use abide_log::BoxFuture;
use abide_processor::backup::{Order, back_up, plan_restore};
use abide_rpc::proto::metadata::{FirstDocument, ProvisionSpec};
use abide_snapshots::{BackupManifest, Destination, StoreSettings, new_id};
use abide_types::error_chain;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::waits::{MOVED_MAX, wait_until_complete};
use crate::control::cluster::ControlPlane;
use crate::control::scenario::RECOVERY_MAX;
use crate::partitions::node::engine::Engine;
use crate::partitions::parts::Parts;
use crate::world::Violation;

/// A backup starts again at most four times.
const CREATED_MAX: Duration = Duration::from_secs(60);
/// After this time, the clients have received all results of nodes that were lost.
const RESULTS_RECEIVED: Duration = Duration::from_millis(10);

/// Creates backups while clients call the cluster, loses all machines, and restores the last backup to new ones.
///
/// # Errors
/// A rule did not hold, for example because a result was lost.
pub fn restore_backup(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    let mut backup = create_backup(cluster, parts)?;
    if cluster.random().chance(0.3) {
        // Uploads only the files that have changed.
        backup = create_backup(cluster, parts)?;
    }
    let until_loss = cluster.random().millis(0..3000);
    cluster.run_for(until_loss)?;
    cluster.lose_all();
    parts.engines.iter().for_each(Engine::wipe);
    // The clients receive the last results.
    cluster.run_for(RESULTS_RECEIVED)?;
    parts.durability.reset();
    parts.surroundings.visits.restored();
    parts.clients.restore();
    restore(cluster, parts, backup)?;
    if cluster.random().chance(0.5) {
        let pause = cluster.random().millis(0..5000);
        cluster.run_for(pause)?;
        cluster.cut_all_power();
    }
    wait_until_complete(cluster, parts, MOVED_MAX)
}

fn create_backup(cluster: &mut ControlPlane, parts: &Parts) -> Result<BackupManifest, Violation> {
    cluster.settle(RECOVERY_MAX)?;
    let host = cluster.random().index(cluster.count());
    tracing::info!(host, "create a backup");
    let router = parts.engines[host].router();
    let router = router.ok_or_else(|| Violation("the node is not ready".to_owned()))?;
    let destination = Destination::open(
        &parts.surroundings.url("backups"),
        &StoreSettings::default(),
    );
    let destination = destination.map_err(|error| Violation(error_chain(&error)))?;
    let backup = Arc::new(Mutex::new(None));
    let created = backup.clone();
    parts.clients.begin_backup();
    cluster.begin_command(host, |metadata| async move {
        let (progress, mut steps) = mpsc::channel(1);
        tokio::spawn(async move { while steps.recv().await.is_some() {} });
        let order = Order {
            id: new_id(),
            destination,
            key: None,
            is_scheduled: false,
        };
        let creation: BoxFuture<'_, _> = Box::pin(back_up(&metadata, &router, &order, &progress));
        *created.lock() = Some(creation.await);
    });
    if cluster.random().chance(0.5) {
        // The backup starts again if this node led a partition.
        let pause = cluster.random().millis(0..400);
        cluster.run_for(pause)?;
        let other = (host + 1) % cluster.count();
        cluster.kill(other);
        cluster.start(other);
    }
    cluster.wait("no backup was created", CREATED_MAX, |_| {
        backup.lock().is_some()
    })?;
    let backup = backup.lock().take();
    let backup = backup.ok_or_else(|| Violation("the backup was interrupted".to_owned()))?;
    backup.map_err(|error| Violation(format!("no backup: {}", error_chain(&error))))
}

/// Creates a cluster from a backup, as `abidectl` does.
fn restore(
    cluster: &mut ControlPlane,
    parts: &Parts,
    backup: BackupManifest,
) -> Result<(), Violation> {
    let host = cluster.random().index(cluster.count());
    tracing::info!(host, "restore the backup");
    let plan = plan_restore(&parts.surroundings.url("backups"), backup, None);
    let plan = plan.map_err(|error| Violation(error_chain(&error)))?;
    let documents = plan.documents.into_iter().map(|document| FirstDocument {
        key: document.key,
        value: document.value,
    });
    let spec = ProvisionSpec {
        partitions: cluster.partitions().into(),
        replicas: plan.replicas,
        write_quorum: plan.write_quorum,
        documents: documents.collect(),
        ..ProvisionSpec::default()
    };
    cluster.start_all();
    cluster.provision(host, spec)
}
