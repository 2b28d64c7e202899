//! A temporary directory with scheduled backups of one partition.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use abide_snapshots::{
    BackedUpPartition, BackupManifest, Backups, ClusterId, Destination, LocalFile, NewSnapshot, StoreSettings,
};
use abide_types::{Epoch, Lsn, PartitionId};
use tempfile::TempDir;

pub(crate) struct Archive {
    pub(crate) directory: TempDir,
    pub(crate) url: String,
    pub(crate) backups: Backups,
}

impl Archive {
    pub(crate) fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let url = format!("file://{}", directory.path().display());
        let backups = Backups::at(Destination::open(&url, &StoreSettings::default()).unwrap());
        Self { directory, url, backups }
    }

    /// Adds a backup from the millisecond `at`, which has one digit. Returns its ID.
    pub(crate) async fn add(&self, cluster: &ClusterId, at: u64) -> String {
        self.add_files(cluster, at, &[&at.to_string()]).await
    }

    /// Like [`Self::add`], with a file for each of the `contents`.
    pub(crate) async fn add_files(&self, cluster: &ClusterId, at: u64, contents: &[&str]) -> String {
        let mut files = Vec::new();
        for (index, content) in contents.iter().enumerate() {
            let name = format!("rows{index}");
            let path = self.directory.path().join(&name);
            fs::write(&path, content).unwrap();
            files.push(LocalFile { name, path });
        }
        let new = NewSnapshot { lsn: Lsn(at), epoch: Epoch(1), node: 1, partitions: 1, created_at: at, files };
        let (snapshot, _) = self.backups.store(cluster, PartitionId(0), new, &Arc::default()).await.unwrap();
        let manifest = BackupManifest {
            format: 1,
            id: Self::id(at),
            cluster: cluster.clone(),
            partitions: 1,
            version: String::new(),
            created_at: at,
            snapshots: vec![BackedUpPartition { partition: 0, snapshot }],
            documents: Vec::new(),
            secrets: Vec::new(),
            scheduled: true,
            restored_from: None,
            recoveries: 0,
            former_fingerprints: Vec::new(),
            ancestry: None,
        };
        self.backups.finish(&manifest).await.unwrap();
        manifest.id
    }

    /// Like [`Self::add`], but the stored file has other content of the same size.
    pub(crate) async fn add_damaged(&self, cluster: &ClusterId, at: u64) -> String {
        let id = self.add(cluster, at).await;
        fs::write(self.file(cluster, &at.to_string()), "x").unwrap();
        id
    }

    /// The stored file with this content.
    pub(crate) fn file(&self, cluster: &ClusterId, content: &str) -> PathBuf {
        let files = fs::read_dir(self.directory.path().join(format!("backup-data/{}/0/files", cluster.fingerprint)));
        let mut paths = files.unwrap().map(|file| file.unwrap().path());
        paths.find(|path| fs::read_to_string(path).unwrap() == content).unwrap()
    }

    /// A ULID with the time `at`.
    pub(crate) fn id(at: u64) -> String {
        format!("{at:010}{:016}", 0)
    }

    /// The times of all backups.
    pub(crate) async fn times(&self) -> Vec<u64> {
        self.backups.list().await.unwrap().iter().map(|backup| backup.created_at).collect()
    }
}
