//! Checks that one run of a backup schedule works at a time. A run removes the markers of all others, so a second one
//! could delete the files that the first one reuses.

use std::fs;
use std::time::Duration;

use abide_metadata::{Metadata, Txn, keys};
use abide_node_operations::commit;
use abide_node_status::backup_schedule::{Schedule, Settings};
use abide_types::Timestamp;
use futures::FutureExt as _;

use super::FOLDER;
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::scenario::RECOVERY_MAX;
use crate::partitions::parts::Parts;
use crate::partitions::workload::clients::Traffic;
use crate::world::Violation;

/// A node looks at the schedule within this time.
const NOTICED_WITHIN: Duration = Duration::from_millis(1500);
/// Longer than the lease of a run, and shorter than the time after which another node replaces its claim.
const BEYOND_LEASE: Duration = Duration::from_secs(12);

/// No run begins while the cluster is paused, or while another run renews its claim. Afterwards, runs replace backups.
///
/// # Errors
/// A run began too early, or a rule did not hold.
pub fn wait_for_claim(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    let leader = prepare(cluster, parts)?;
    cluster.operate(leader, |metadata| write(metadata, Txn::new().put(keys::PAUSED, "{}")))?;
    set_schedule(cluster, parts, leader)?;
    cluster.run_for(NOTICED_WITHIN)?;
    expect_backups(parts, &[], "during a pause")?;

    // The node tries to claim a run while the claim of another one waits for the disks.
    cluster.operate(leader, |metadata| write(metadata, Txn::new().delete(keys::PAUSED)))?;
    let mut claimed = schedule(cluster);
    claimed.begin("other", &parts.surroundings.url(FOLDER));
    for host in 0..cluster.count() {
        cluster.stall_disk(host, NOTICED_WITHIN);
    }
    cluster.operate(leader, |metadata| write(metadata, Txn::new().replace(&claimed)))?;
    for _ in 0..3 {
        change(cluster, leader, |schedule| schedule.claim.iter_mut().for_each(|claim| claim.renewals += 1))?;
        cluster.run_for(BEYOND_LEASE)?;
        expect_backups(parts, &[], "beside another run")?;
    }
    expect_next_backup(cluster, parts)?;
    expect_next_backup(cluster, parts)
}

/// A run whose node is cut off beyond its lease does not continue afterwards.
///
/// # Errors
/// The run has continued, or a rule did not hold.
pub fn lose_claim(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    let leader = prepare(cluster, parts)?;
    set_schedule(cluster, parts, leader)?;
    let markers = parts.surroundings.directory.join(FOLDER).join("backup-marks");
    cluster.wait("no backup has begun", NOTICED_WITHIN, |_| markers.exists())?;
    cluster.set_isolated(leader, true);
    cluster.run_for(BEYOND_LEASE)?;
    cluster.set_isolated(leader, false);
    cluster.run_for(BEYOND_LEASE)?;
    expect_backups(parts, &[], "after the end of a lease")?;
    expect_next_backup(cluster, parts)
}

/// Returns the host that follows the schedule.
fn prepare(cluster: &mut ControlPlane, parts: &Parts) -> Result<HostId, Violation> {
    parts.clients.set_traffic(Traffic::Paused);
    cluster.settle(RECOVERY_MAX)?;
    cluster.metadata_leader().ok_or_else(|| Violation("the metadata plane has no leader".to_owned()))
}

fn set_schedule(cluster: &mut ControlPlane, parts: &Parts, via: HostId) -> Result<(), Violation> {
    let settings = Settings { url: parts.surroundings.url(FOLDER), every_ms: 5000, keep: 1 };
    change(cluster, via, |schedule| schedule.set(Some(settings), Timestamp(0)))
}

fn schedule(cluster: &ControlPlane) -> Schedule {
    cluster.newest_view().and_then(|view| Schedule::of(&view)).unwrap_or_default()
}

fn change(cluster: &mut ControlPlane, via: HostId, change: impl FnOnce(&mut Schedule)) -> Result<(), Violation> {
    let mut schedule = schedule(cluster);
    change(&mut schedule);
    cluster.operate(via, |metadata| write(metadata, Txn::new().replace(&schedule)))
}

async fn write(metadata: Metadata, txn: Txn) {
    let committed = commit::commit(&metadata, txn).boxed().await;
    assert!(matches!(committed, Ok(true)), "a run has changed the schedule too early: {committed:?}");
}

/// Waits for the next run, which must leave only its own backup.
fn expect_next_backup(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    let last = schedule(cluster).last_id;
    cluster.wait("no run has left a new backup", Duration::from_mins(1), |cluster| {
        let schedule = schedule(cluster);
        schedule.claim.is_none() && schedule.last_id != last
    })?;
    expect_backups(parts, &[&schedule(cluster).last_id], "after a run")
}

fn expect_backups(parts: &Parts, expected: &[&str], when: &str) -> Result<(), Violation> {
    let folders = fs::read_dir(parts.surroundings.directory.join(FOLDER).join("backups"));
    let found: Vec<_> = folders.into_iter().flatten().flatten().map(|folder| folder.file_name()).collect();
    if found == expected {
        Ok(())
    } else {
        Err(Violation(format!("{when}, the backups are {found:?} instead of {expected:?}")))
    }
}
