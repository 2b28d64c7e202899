//! Copies the data directories of all nodes and puts them back later, as `docs/operate/backup.md` describes. Start at
//! [`put_back`].
//!
//! The repository then has snapshots of a history that the cluster has left, at epochs and positions that it reaches
//! again. A replica that loaded one would differ from the others.

use std::time::Duration;

use abide_processor::DurabilityMode;

use super::backups::run_lost_jobs_again;
use super::losses::wait_for_snapshots;
use super::waits::{MOVED_MAX, wait_until_complete};
use crate::control::cluster::ControlPlane;
use crate::coverage;
use crate::partitions::node::engine::Engine;
use crate::partitions::parts::Parts;
use crate::world::Violation;

/// Takes a cluster that can lose any machine back in time. One node then loses its partition stores.
pub(crate) fn put_back(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    tracing::info!("copy all directories");
    parts.clients.begin_backup();
    stop_all(cluster, parts)?;
    let engines = &parts.engines[..cluster.count()];
    let metadata = (0..cluster.count()).map(|host| cluster.copy_disk(host)).collect();
    let data = Vec::from_iter(engines.iter().map(Engine::copy));
    // In this mode, some effects can be in a snapshot alone, so the manual says to copy the repository too.
    let needs_snapshots = parts.settings().snapshot_options.durability == DurabilityMode::SnapshotOnly;
    let snapshots = needs_snapshots.then(|| parts.durability.repository.copy());
    let past = parts.durability.past();
    // With one start, both histories have the same epochs.
    for _ in 0..cluster.random().one_of([1, 1, 3]) {
        cluster.cut_all_power();
        cluster.run_for(Duration::from_secs(2))?;
    }
    wait_for_snapshots(cluster, parts)?;

    tracing::info!("put all directories back");
    coverage::count_fault();
    stop_all(cluster, parts)?;
    cluster.restore_all_disks(metadata);
    engines.iter().zip(data).for_each(|(engine, copy)| engine.put_back(copy));
    if let Some(snapshots) = &snapshots {
        parts.durability.repository.put_back(snapshots);
    }
    parts.durability.return_to(past);
    run_lost_jobs_again(cluster, parts)?;
    // During an outage, no new snapshot replaces the abandoned ones while the logs pass their positions.
    parts.durability.repository.set_outage(true);
    cluster.start_all();
    let host = cluster.random().index(cluster.count());
    let pause = cluster.random().one_of([0, 2, 8]);
    cluster.run_for(Duration::from_secs(pause))?;
    parts.durability.check_all().map_err(Violation)?;
    cluster.kill(host);
    engines[host].remove_stores();
    parts.durability.repository.set_outage(false);
    cluster.start(host);
    wait_until_complete(cluster, parts, MOVED_MAX)
}

fn stop_all(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    parts.durability.check_all().map_err(Violation)?;
    (0..cluster.count()).for_each(|host| cluster.cut_power(host));
    Ok(())
}
