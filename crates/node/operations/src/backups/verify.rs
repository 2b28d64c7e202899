//! Tells operators whether backups can be restored.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_encryption::BackupKey;
use abide_processor::backup::{self, BackupError, Progress, notify};
use abide_rpc::proto::snapshots::{Backup, backup_progress::Step};
use abide_snapshots::{BackupManifest, Backups, Check, Depth, KnownFiles, ListedBackup, RepositoryError, Rivals};
use abide_types::error_chain;
use futures::TryStreamExt as _;
use tokio::time::{Instant, timeout_at};

/// A listing looks for the files of backups for this time, which is well below the timeout of `abidectl`.
const LISTED_WITHIN: Duration = Duration::from_secs(5);

/// The `listed` backups, with the damage that shows without reading all files.
pub(crate) async fn list(
    backups: &Backups,
    listed: &[ListedBackup],
    known: &KnownFiles,
) -> Result<Vec<Backup>, RepositoryError> {
    let check = backups.check(known);
    let deadline = Instant::now() + LISTED_WITHIN;
    let mut summaries: Vec<_> = listed.iter().map(summary).collect();
    for (backup, summary) in listed.iter().zip(&mut summaries).rev() {
        let Ok(manifest) = &backup.manifest else {
            continue;
        };
        summary.unchecked = true;
        if Instant::now() < deadline
            && let Ok(checked) = timeout_at(deadline, check.backup(manifest, Depth::Noted)).await
        {
            summary.unchecked = false;
            summary.problem = checked.err().map(|error| error_chain(&error)).unwrap_or_default();
        }
    }
    if summaries.iter().any(|summary| !summary.problem.is_empty()) {
        // A backup that was deleted meanwhile lacks its files, but is not damaged.
        let remaining = backups.list().await?;
        summaries.retain(|summary| remaining.iter().any(|kept| kept.id == summary.id));
    }
    Ok(summaries)
}

/// A backup as `abidectl` shows it.
pub(crate) fn summary(backup: &ListedBackup) -> Backup {
    match &backup.manifest {
        Ok(manifest) => backup::summary(manifest),
        Err(error) => Backup {
            id: backup.id.clone(),
            created_at: backup.created_at,
            problem: error_chain(error),
            ..Backup::default()
        },
    }
}

/// Reads a whole backup. If it is damaged, the result has the problem, and `progress` gets an intact backup.
pub(crate) async fn verify(
    backups: &Backups,
    backup: ListedBackup,
    known: &KnownFiles,
    progress: &Progress,
) -> Result<Backup, BackupError> {
    let check = backups.check(known);
    let mut summary = summary(&backup);
    let damaged = backup.manifest.as_ref().ok().cloned();
    match read(&check, backup, progress).await {
        Err(BackupError::Repository(error)) if error.is_damage() => summary.problem = error_chain(&error),
        read => return read.map(|()| summary),
    }
    // The damage is reported even if the other backups cannot be listed.
    let mut others = backups.list().await.unwrap_or_default();
    let rivals = damaged.map(|damaged| Rivals::among(&others).of(&damaged)).unwrap_or_default();
    let rivals: BTreeSet<_> = rivals.into_iter().map(|rival| rival.id.clone()).collect();
    others.retain(|other| !rivals.contains(&other.id));
    // Those of the same cluster first, because another one may be a test. Among them older ones first, because a newer
    // one may contain the mistake that the restore is to undo.
    let at = summary.created_at;
    others.sort_by_key(|other| {
        let is_own = |manifest: &BackupManifest| manifest.cluster.fingerprint == summary.fingerprint;
        let is_foreign = !other.manifest.as_ref().is_ok_and(is_own);
        (is_foreign, at < other.created_at, at.abs_diff(other.created_at))
    });
    // Its listings must be newer than these backups.
    let check = backups.check(known);
    for other in others {
        let Ok(other) = other.manifest else {
            continue;
        };
        if other.id == summary.id || !["", &other.cluster.name].contains(&summary.cluster.as_str()) {
            continue;
        }
        let step = format!("looking for an intact backup: verifying {}", other.id);
        notify(progress, Step::Doing(step)).await?;
        if check.backup(&other, Depth::All).await.is_ok() {
            notify(progress, Step::Intact(backup::summary(&other))).await?;
            break;
        }
    }
    Ok(summary)
}

/// Fails if a restore with this node's key would refuse an intact backup.
pub(crate) async fn restorable(
    url: &str,
    manifest: BackupManifest,
    key: Option<&BackupKey>,
    progress: &Progress,
) -> Result<(), String> {
    let id = manifest.id.clone();
    if key.is_none() && !manifest.secrets.is_empty() {
        let warning =
            "warning: this node has no `worker.snapshots.backup-key-file`, so a restore would lack the secrets";
        notify(progress, Step::Doing(warning.to_owned())).await.map_err(|error| error_chain(&error))?;
    }
    let plan = backup::plan_restore(url, manifest, key);
    plan.map(drop)
        .map_err(|error| format!("backup {id} is intact, but this node cannot restore it: {}", error_chain(&error)))
}

async fn read(check: &Check<'_>, backup: ListedBackup, progress: &Progress) -> Result<(), BackupError> {
    let manifest = backup.manifest?;
    let mut partitions = check.partitions(&manifest, Depth::All);
    while let Some(partition) = partitions.try_next().await? {
        notify(progress, Step::Partition(partition.0.into())).await?;
    }
    Ok(())
}
