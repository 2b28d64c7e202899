//! The commands `abidectl backup create` and `abidectl backup restore`, between which all machines are lost.
//!
//! The new cluster must know everything that clients were told before the backup, and each call between handlers must
//! take effect once. Start at [`restore_backup`].

pub mod claims;

use std::time::Duration;

use abide_metadata::{Metadata, PartitionTable};
use abide_node_operations::commit;
use abide_rpc::proto::metadata::{FirstDocument, ProvisionSpec};
use abide_rpc::proto::snapshots::backup_progress::Step;
use abide_rpc::proto::snapshots::snapshots_client::SnapshotsClient;
use abide_rpc::proto::snapshots::{BackupProgress, CreateBackupRequest, PlanRestoreRequest};
use abide_types::NodeId;
use futures::FutureExt as _;
use tonic::Status;

use super::waits::{MOVED_MAX, wait_until_complete};
use crate::control::cluster::ControlPlane;
use crate::control::ctl::Ctl;
use crate::control::hosts::HostId;
use crate::control::scenario::RECOVERY_MAX;
use crate::partitions::node::engine::Engine;
use crate::partitions::parts::Parts;
use crate::world::Violation;

/// The folder of the backups in the directory of the run.
pub(crate) const FOLDER: &str = "backups";
/// How many milliseconds packets are delayed. A node counts as failed only after a longer silence.
const DELAY_MS: std::ops::Range<u64> = 300..700;
/// Shorter than the round trip of a hold.
const MARKER_CHECK_INTERVAL: Duration = Duration::from_micros(100);
/// After this time, a node with empty disks answers operators.
const STARTED_AFTER: Duration = Duration::from_millis(200);
/// After this time, the clients have received all results of nodes that were lost.
const RESULTS_RECEIVED: Duration = Duration::from_millis(10);

/// How leaders change during a backup.
#[derive(Clone, Copy)]
enum Failover {
    None,
    /// A node restarts at any time.
    Restart,
    /// The leaders change between their holds and their cuts.
    BeforeCuts,
}

impl Failover {
    const ALL: [Self; 3] = [Self::None, Self::Restart, Self::BeforeCuts];
}

/// Like [`restore_backup`], but the leaders change between the holds and the cuts of the backup.
pub(crate) fn restore_backup_of_failover(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    let backup = create_backup(cluster, parts, Failover::BeforeCuts)?;
    lose_all_and_restore(cluster, parts, backup)
}

/// Creates backups while clients call the cluster, loses all machines, and restores the last backup to new ones.
///
/// # Errors
/// A rule did not hold, for example because a result was lost.
pub fn restore_backup(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    let [first, second] = [(); 2].map(|()| cluster.random().one_of(Failover::ALL));
    let mut backup = create_backup(cluster, parts, first)?;
    if cluster.random().chance(0.3) {
        // Uploads only the files that have changed.
        backup = create_backup(cluster, parts, second)?;
    }
    lose_all_and_restore(cluster, parts, backup)
}

fn lose_all_and_restore(cluster: &mut ControlPlane, parts: &Parts, backup: String) -> Result<(), Violation> {
    let until_loss = cluster.random().millis(0..3000);
    cluster.run_for(until_loss)?;
    replace_all_machines(cluster, parts)?;
    let host = cluster.random().index(cluster.count());
    restore(cluster, parts, host, backup)?;
    if cluster.random().chance(0.5) {
        let pause = cluster.random().millis(0..5000);
        cluster.run_for(pause)?;
        cluster.cut_all_power();
    }
    wait_until_complete(cluster, parts, MOVED_MAX)
}

/// Stops all nodes, and gives them empty disks and an empty destination for snapshots.
pub(crate) fn replace_all_machines(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    cluster.lose_all();
    parts.engines.iter().for_each(Engine::wipe);
    parts.durability.reset();
    run_lost_jobs_again(cluster, parts)
}

/// Lets the clients repeat what a stopped cluster has forgotten by going back to its last backup.
pub(crate) fn run_lost_jobs_again(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    cluster.run_for(RESULTS_RECEIVED)?;
    parts.surroundings.visits.restored();
    parts.clients.restore();
    Ok(())
}

/// Returns the ID of the backup.
fn create_backup(cluster: &mut ControlPlane, parts: &Parts, failover: Failover) -> Result<String, Violation> {
    cluster.settle(RECOVERY_MAX)?;
    let leader = cluster.metadata_leader().unwrap_or(0);
    let host = (leader + 1 + cluster.random().index(cluster.count() - 1)) % cluster.count();
    tracing::info!(host, "create a backup");
    parts.clients.begin_backup();
    parts.clients.begin_relays();
    cluster.run_for(Duration::from_millis(100))?;
    let backup = cluster.begin(create(cluster.ctl(host), parts.surroundings.url(FOLDER)));
    match failover {
        Failover::None => {}
        Failover::Restart => {
            // The backup starts again if this node led a partition.
            let pause = cluster.random().millis(0..400);
            cluster.run_for(pause)?;
            let other = (host + 1) % cluster.count();
            cluster.kill(other);
            cluster.start(other);
        }
        Failover::BeforeCuts => {
            // The coordinator first lists the backup in the metadata. Its marker shows that the holds come next.
            while !has_marker(parts) && !backup.is_finished() {
                cluster.run_for(MARKER_CHECK_INTERVAL)?;
            }
            change_leaders_before_cuts(cluster, parts, host, leader)?;
        }
    }
    let id = cluster.finish(backup)?;
    id.map_err(|error| Violation(format!("no backup: {}", error.message())))
}

fn has_marker(parts: &Parts) -> bool {
    let markers = std::fs::read_dir(parts.surroundings.directory.join(FOLDER).join("backup-marks"));
    markers.is_ok_and(|mut markers| markers.next().is_some())
}

/// Gives the partitions new leaders after their holds, while the answers to `coordinator` are delayed. Then its
/// requests for the cuts reach one node late, so that the partitions have time to exchange messages between their cuts.
fn change_leaders_before_cuts(
    cluster: &mut ControlPlane,
    parts: &Parts,
    coordinator: HostId,
    via: HostId,
) -> Result<(), Violation> {
    let others: Vec<HostId> = (0..cluster.count()).filter(|host| *host != coordinator).collect();
    let [first, second] = [(); 2].map(|()| cluster.random().millis(DELAY_MS));
    let late = others[cluster.random().index(others.len())];
    for other in &others {
        cluster.set_cut(*other, coordinator, true);
    }
    cluster.run_for(first / 4)?;
    // A leader on the coordinator would learn of its new epoch after its cut, and the backup would start again.
    let spared = cluster.node(coordinator);
    cluster.operate(via, move |metadata| renew_epochs(metadata, spared))?;
    cluster.run_for(first)?;
    cluster.set_cut(coordinator, late, true);
    for other in &others {
        cluster.set_cut(*other, coordinator, false);
    }
    parts.clients.begin_relays();
    cluster.run_for(second)?;
    cluster.set_cut(coordinator, late, false);
    Ok(())
}

/// Lets the leaders on all nodes but `spared` take over again, as the controller does after a failed takeover. The
/// command for it would wait for the delayed status of the coordinator.
async fn renew_epochs(metadata: Metadata, spared: Option<NodeId>) {
    let renew = |table: &mut PartitionTable| {
        for entry in table.partitions.values_mut() {
            if entry.leader.map(|leader| leader.node) != spared {
                entry.epoch = entry.epoch.next();
            }
        }
        Ok(true)
    };
    // Without new leaders, the backup must be correct too.
    let _ = commit::change(&metadata, renew).boxed().await;
}

/// `abidectl backup create`. Returns the ID.
pub(crate) async fn create(ctl: Ctl, url: String) -> Result<String, Status> {
    let request = CreateBackupRequest { url };
    let steps = ctl.call(|to| async { SnapshotsClient::new(to).create_backup(request).await });
    outcome(steps.await?).await
}

/// Waits for the end of an operation on a backup. Returns the ID of that backup.
pub(crate) async fn outcome(mut steps: tonic::Streaming<BackupProgress>) -> Result<String, Status> {
    while let Some(progress) = steps.message().await? {
        match progress.step {
            Some(Step::Done(backup)) => return Ok(backup.id),
            Some(Step::Failed(reason)) => return Err(Status::aborted(reason)),
            _ => {}
        }
    }
    Err(Status::aborted("the node has sent no result"))
}

/// `abidectl backup restore`, which creates a cluster from a backup. `host` must be a metadata server.
pub(crate) fn restore(cluster: &mut ControlPlane, parts: &Parts, host: HostId, id: String) -> Result<(), Violation> {
    tracing::info!(host, "restore the backup");
    cluster.start_all();
    cluster.run_for(STARTED_AFTER)?;
    let request = PlanRestoreRequest { url: parts.surroundings.url(FOLDER), id, ..PlanRestoreRequest::default() };
    let ctl = cluster.ctl(host);
    let plan = ctl.call(|to| async { SnapshotsClient::new(to).plan_restore(request).await });
    let plan = cluster.ask(plan)?;
    let plan = plan.map_err(|error| Violation(format!("no restore: {}", error.message())))?;
    let documents =
        plan.documents.into_iter().map(|document| FirstDocument { key: document.key, value: document.value });
    let spec = ProvisionSpec {
        partitions: cluster.partitions().into(),
        replicas: plan.replicas,
        write_quorum: plan.write_quorum,
        documents: documents.collect(),
        ..ProvisionSpec::default()
    };
    cluster.provision(host, spec)
}
