//! Reads the backups at their destination, without the code that lists them for a plan. Start at [`Archive::list`].

use std::fs;
use std::path::{Path, PathBuf};

use abide_log::RecoveryMark;
use abide_snapshots::{BackupManifest, SnapshotMetadata};
use abide_types::{Epoch, Lsn, PartitionId};

use crate::partitions::operators::backups::FOLDER;
use crate::partitions::parts::Parts;

/// The destination of the backups.
#[derive(Clone)]
pub(super) struct Archive {
    pub(super) url: String,
    folder: PathBuf,
}

/// A backup that has existed. Backups are ordered by their time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Backup {
    pub(super) created_at: u64,
    pub(super) id: String,
    /// For each partition, the first record that the backup lacks, and the epoch of the leader that has stored it.
    cuts: Vec<(Lsn, Epoch)>,
}

impl Archive {
    pub(super) fn of(parts: &Parts) -> Self {
        Self { url: parts.surroundings.url(FOLDER), folder: parts.surroundings.directory.join(FOLDER) }
    }

    /// The backups that have all their documents now, oldest first.
    pub(super) fn list(&self) -> Vec<Backup> {
        let folders = fs::read_dir(self.folder.join("backups")).into_iter().flatten().flatten();
        let mut backups: Vec<Backup> = folders.filter_map(|folder| self.read(&folder.path())).collect();
        backups.sort();
        backups
    }

    /// Deletes the markers of backups and deletions whose names are chosen.
    pub(super) fn delete_markers(&self, is_chosen: impl Fn(&str) -> bool) {
        let markers = fs::read_dir(self.folder.join("backup-marks")).into_iter().flatten().flatten();
        for marker in markers.filter(|marker| is_chosen(&marker.file_name().to_string_lossy())) {
            fs::remove_file(marker.path()).expect("the directory belongs to this run");
        }
    }

    fn read(&self, folder: &Path) -> Option<Backup> {
        let manifest = fs::read(folder.join("manifest.json")).ok()?;
        let manifest: BackupManifest = serde_json::from_slice(&manifest).expect("this version has written it");
        let data = self.folder.join("backup-data").join(&manifest.cluster.fingerprint);
        let mut cuts = Vec::new();
        for stored in &manifest.snapshots {
            let folder = data.join(stored.partition.to_string()).join(&stored.snapshot.folder);
            let snapshot = fs::read(folder.join("metadata.json")).ok()?;
            let snapshot: SnapshotMetadata = serde_json::from_slice(&snapshot).expect("this version has written it");
            cuts.push((Lsn(snapshot.lsn).next(), Epoch(snapshot.epoch)));
        }
        Some(Backup { created_at: manifest.created_at, id: manifest.id, cuts })
    }
}

impl Backup {
    /// The first record of a partition that the backup lacks.
    pub(super) fn end(&self, partition: PartitionId) -> Lsn {
        self.cuts[usize::from(partition.0)].0
    }

    /// Whether the backup was taken before a recovery of a partition.
    pub(super) fn precedes(&self, partition: PartitionId, recovery: &RecoveryMark) -> bool {
        self.cuts[usize::from(partition.0)].1 < recovery.epoch
    }

    /// Whether the backup has records that a recovery of a partition has discarded.
    pub(super) fn is_ahead_of(&self, partition: PartitionId, recovery: &RecoveryMark) -> bool {
        self.precedes(partition, recovery) && self.end(partition) > recovery.at
    }
}
