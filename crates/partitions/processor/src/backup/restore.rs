//! Plans the restore of a backup. The new cluster starts with the metadata documents of the backup, and each partition
//! starts from its snapshot.

use std::collections::BTreeSet;

use abide_encryption::BackupKey;
use abide_metadata::{ClusterDocument, Document as _, Upgrade, Versioned, keys};
use abide_rpc::proto::snapshots::{Backup, Document, PlanRestoreReply, RestoredFrom};
use abide_snapshots::{BackedUpDocument, BackupManifest};
use abide_types::{PartitionId, Pedigree, error_chain};
use bytes::Bytes;

use super::create::BackupError;
use crate::snapshots::RestoreSource;

/// The settings and the initial documents of a cluster that is restored from the backup at `url`.
///
/// # Errors
/// The backup contains an invalid document, or its secrets were not encrypted with `backup_key`.
pub fn plan_restore(
    url: &str,
    manifest: BackupManifest,
    backup_key: Option<&BackupKey>,
) -> Result<PlanRestoreReply, BackupError> {
    let mut reply = PlanRestoreReply { backup: Some(summary(&manifest)), ..PlanRestoreReply::default() };
    let invalid = |key: &str, reason: String| BackupError::Document { key: key.to_owned(), reason };
    // The nodes of all earlier clusters can still boot beside the restored one.
    let Pedigree { former, sources, .. } = manifest.pedigree();
    let ancestors: BTreeSet<String> = former.into_iter().chain(sources).cloned().collect();
    for document in manifest.documents {
        let key = document.key;
        let value = Bytes::from(document.value);
        if key == keys::CLUSTER {
            let stored = Versioned { version: 0, value };
            let cluster = ClusterDocument::from_versioned(&stored);
            let cluster = cluster.map_err(|error| invalid(&key, error_chain(&error)))?;
            let value = Upgrade::of_restored(&cluster).to_bytes();
            reply.documents.push(Document { key: keys::UPGRADE.to_owned(), value });
            let replication = cluster.replication;
            reply.replicas = replication.replicas.into();
            reply.write_quorum = replication.write_quorum.into();
            reply.zones = replication.zones.into();
            reply.regions = replication.regions.into();
        } else {
            reply.documents.push(Document { key, value });
        }
    }
    if let Some(backup_key) = backup_key {
        for BackedUpDocument { key, value } in manifest.secrets {
            let reason = "it was encrypted with another `worker.snapshots.backup-key-file`";
            let value = backup_key.decrypt(&key, &value);
            let value = value.ok_or_else(|| invalid(&key, reason.to_owned()))?.into();
            reply.documents.push(Document { key, value });
        }
    }
    for found in manifest.snapshots {
        let key = keys::origin(PartitionId(found.partition));
        let origin = RestoreSource {
            url: url.to_owned(),
            backup: manifest.id.clone(),
            cluster: manifest.cluster.clone(),
            ancestors: ancestors.clone(),
            partitions: manifest.partitions,
            snapshot: found.snapshot,
        };
        let value = serde_json::to_vec(&origin);
        let value = value.map_err(|error| invalid(&key, error.to_string()))?;
        reply.documents.push(Document { key, value: value.into() });
    }
    Ok(reply)
}

/// The manifest as `abidectl` shows it.
pub fn summary(manifest: &BackupManifest) -> Backup {
    Backup {
        id: manifest.id.clone(),
        cluster: manifest.cluster.name.clone(),
        fingerprint: manifest.cluster.fingerprint.clone(),
        partitions: manifest.partitions.into(),
        created_at: manifest.created_at,
        bytes: manifest.snapshots.iter().map(|found| found.snapshot.bytes).sum(),
        version: manifest.version.clone(),
        has_secrets: !manifest.secrets.is_empty(),
        scheduled: manifest.scheduled,
        restored_from: manifest.restored_from.as_ref().map(|origin| RestoredFrom {
            backup: origin.backup.clone(),
            fingerprint: origin.cluster.fingerprint.clone(),
        }),
        former_fingerprints: manifest.former_fingerprints.clone(),
        addresses: manifest.ancestry.iter().flat_map(|ancestry| ancestry.addresses.clone()).collect(),
        ..Backup::default()
    }
}
