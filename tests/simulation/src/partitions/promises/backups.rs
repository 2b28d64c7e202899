//! Makes and deletes backups between the other steps. Start at [`expect_restorable`].

use std::fs;
use std::path::PathBuf;

use abide_rpc::proto::snapshots::snapshots_client::SnapshotsClient;
use abide_rpc::proto::snapshots::{DeleteBackupRequest, ListBackupsRequest, VerifyBackupRequest};
use abide_snapshots::BackupManifest;
use futures::TryFutureExt as _;

use super::operator::Operator;
use crate::partitions::operators::backups::{create, outcome};
use crate::world::Violation;

/// The folder of these backups. Those that a scenario restores at once have another one.
const FOLDER: &str = "archive";

/// Makes a backup if the cluster serves, and deletes the one before it. During the deletion, a document of the new one
/// is missing, is damaged, or fails to be read.
pub(super) fn replace_backup(operator: &mut Operator<'_>) -> Result<(), Violation> {
    if !operator.serves()? {
        return Ok(());
    }
    let ctl = operator.cluster.ctl(operator.some_entry()?);
    let url = operator.parts.surroundings.url(FOLDER);
    // A node without partitions refuses, and moves can disturb all attempts.
    let Ok(new) = operator.cluster.ask(create(ctl.clone(), url.clone()))? else {
        return Ok(());
    };
    if let Some(id) = operator.backups.pop() {
        let document = list_of_files(operator, &new).map_err(|error| Violation(format!("backup {new}: {error}")))?;
        let hidden = operator.parts.surroundings.directory.join("hidden");
        let request = DeleteBackupRequest { url, id, dry_run: false };
        fs::rename(&document, &hidden).expect("the directory belongs to this run");
        let broken = match operator.cluster.random().index(4) {
            0 => Ok(()),
            1 => fs::write(&document, "{"),
            // Reading a directory fails, as a request to an object store can.
            _ => fs::create_dir(&document),
        };
        broken.expect("the directory belongs to this run");
        let steps = ctl.call(|to| async { SnapshotsClient::new(to).delete_backup(request).await });
        let deleted = operator.cluster.ask(steps.and_then(outcome))?;
        tracing::info!(?deleted, "delete a backup");
        if document.is_dir() {
            fs::remove_dir(&document).expect("the directory belongs to this run");
        }
        let folder = document.parent().map_or(Ok(()), fs::create_dir_all);
        folder.and_then(|()| fs::rename(&hidden, &document)).expect("the directory belongs to this run");
    }
    operator.backups.push(new);
    Ok(())
}

/// The document that lists the files of the first partition in a backup.
fn list_of_files(operator: &Operator<'_>, id: &str) -> std::io::Result<PathBuf> {
    let root = operator.parts.surroundings.directory.join(FOLDER);
    let manifest: BackupManifest =
        serde_json::from_slice(&fs::read(root.join(format!("backups/{id}/manifest.json")))?)?;
    let cluster = &manifest.cluster.fingerprint;
    let first = &manifest.snapshots[0];
    Ok(root.join(format!("backup-data/{cluster}/{}/{}/metadata.json", first.partition, first.snapshot.folder)))
}

/// Checks that the remaining backups are listed, and that all files of each listed one have their checksums.
pub(super) fn expect_restorable(operator: &mut Operator<'_>) -> Result<(), Violation> {
    let ctl = operator.cluster.ctl(0);
    let url = operator.parts.surroundings.url(FOLDER);
    if !operator.parts.surroundings.directory.join(FOLDER).exists() {
        return Ok(());
    }
    let failed = |error: tonic::Status| Violation(format!("a backup cannot be restored: {}", error.message()));
    let request = ListBackupsRequest { url: url.clone(), manifests_only: true, before: None };
    let listed = ctl.call(|to| async { SnapshotsClient::new(to).list_backups(request).await });
    let listed =
        Vec::from_iter(operator.cluster.ask(listed)?.map_err(failed)?.backups.into_iter().map(|backup| backup.id));
    if let Some(id) = operator.backups.iter().find(|id| !listed.contains(id)) {
        return Err(Violation(format!("the backup {id} is not among {listed:?}")));
    }
    for id in listed {
        let request = VerifyBackupRequest { url: url.clone(), id };
        let steps = ctl.call(|to| async { SnapshotsClient::new(to).verify_backup(request).await });
        operator.cluster.ask(steps.and_then(outcome))?.map_err(failed)?;
    }
    Ok(())
}
