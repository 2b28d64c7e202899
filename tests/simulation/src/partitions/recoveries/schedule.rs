//! `abidectl backup schedule`, and the rule that it deletes no backup with lost records. Start at [`set`].

use std::collections::BTreeSet;
use std::time::Duration;

use abide_clock::now;
use abide_metadata::View;
use abide_node_status::backup_schedule::Schedule;
use abide_rpc::proto::snapshots::snapshots_client::SnapshotsClient;
use abide_rpc::proto::snapshots::{SetBackupScheduleRequest, VerifyBackupRequest};
use futures::TryFutureExt as _;

use super::archive::{Archive, Backup};
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::partitions::operators::backups::outcome;
use crate::partitions::operators::waits::MOVED_MAX;
use crate::world::Violation;

const EVERY_MS: u64 = 2000;
/// A schedule has shown what it deletes when it has deleted this many of its new backups.
const DELETED_MIN: usize = 2;
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// Sets a schedule that keeps one or two backups. Returns whether the node has accepted it.
pub(super) fn set(cluster: &mut ControlPlane, archive: &Archive, via: HostId) -> Result<bool, Violation> {
    let keep = cluster.random().one_of([1, 2]);
    let request =
        SetBackupScheduleRequest { url: archive.url.clone(), every_ms: EVERY_MS, keep, is_keep_omitted: false };
    let reply = cluster.ctl(via).call(|to| async { SnapshotsClient::new(to).set_backup_schedule(request).await });
    let reply = cluster.ask(reply)?;
    tracing::info!(keep, is_accepted = reply.is_ok(), "set the schedule of backups");
    Ok(reply.is_ok())
}

/// Whether the metadata knows the run that has written a marker. Old or recovered metadata can lack one that was
/// interrupted, whose marker only an operator may delete.
pub(super) fn is_listed(view: &View, marker: &str) -> bool {
    let id = marker.trim_end_matches(".json").rsplit('-').next().unwrap_or_default();
    view.raw("own-backups").is_some_and(|list| String::from_utf8_lossy(&list.value).contains(id))
}

/// Lets the schedule run several times, and checks that the `precious` backups are intact afterwards. Sets the schedule
/// again if the cluster has lost it.
pub(super) fn expect_kept(
    cluster: &mut ControlPlane,
    archive: &Archive,
    via: HostId,
    precious: &[Backup],
) -> Result<(), Violation> {
    let earlier = archive.list();
    let deadline = now() + MOVED_MAX;
    let mut deleted = BTreeSet::new();
    let mut created = BTreeSet::new();
    while deleted.len() < DELETED_MIN {
        let schedule = Schedule::of(&cluster.checks().newest_view()).unwrap_or_default();
        if now() > deadline {
            return Err(Violation(format!("the schedule has only created {created:?}: {schedule:?}")));
        }
        if schedule.settings.is_none() {
            set(cluster, archive, via)?;
        }
        cluster.run_for(LOOK_INTERVAL)?;
        let present = archive.list();
        if let Some(backup) = precious.iter().find(|backup| !present.contains(backup)) {
            return Err(Violation(format!("{backup:?} had records that the cluster has lost, and is deleted")));
        }
        let new = present.into_iter().filter(|backup| !earlier.contains(backup));
        let new: BTreeSet<String> = new.map(|backup| backup.id).collect();
        deleted.extend(created.difference(&new).cloned());
        created.extend(new);
    }
    precious.iter().try_for_each(|backup| verify(cluster, archive, via, backup))
}

/// `abidectl backup verify`, which reads all files.
fn verify(cluster: &mut ControlPlane, archive: &Archive, via: HostId, backup: &Backup) -> Result<(), Violation> {
    let request = VerifyBackupRequest { url: archive.url.clone(), id: backup.id.clone() };
    let steps = cluster.ctl(via).call(|to| async { SnapshotsClient::new(to).verify_backup(request).await });
    let verified = cluster.ask(steps.and_then(outcome))?;
    verified.map(drop).map_err(|error| Violation(format!("{backup:?} is damaged: {}", error.message())))
}
