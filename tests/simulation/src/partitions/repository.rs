//! The directory with the snapshots of a cluster. It is read without the code that writes it. Start at
//! [`Repository::retained`].

use std::error::Error;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use abide_partition_store::Exported;
use abide_snapshots::{Pointer, SnapshotMetadata};
use abide_types::{Lsn, PartitionId};
use tempfile::TempDir;

/// The folder with the files of a partition's snapshots, and its name during an outage.
const FILES: &str = "files";
const HIDDEN: &str = "hidden";

/// The snapshots of all partitions.
#[derive(Clone)]
pub(super) struct Repository {
    /// The directory of the run.
    pub(super) directory: PathBuf,
    pub(super) partitions: u16,
}

impl Repository {
    /// The published snapshots, oldest first. Fails if one of them lacks a file.
    pub(super) fn retained(&self, partition: PartitionId) -> Result<Vec<SnapshotMetadata>, Box<dyn Error>> {
        let folder = self.folder(partition);
        let pointer: Pointer = match fs::read(folder.join("latest.json")) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            read => serde_json::from_slice(&read?)?,
        };
        let mut retained = Vec::new();
        for entry in pointer.retained {
            let name = entry.folder;
            let document = fs::read(folder.join(&name).join("metadata.json"));
            let document = document.map_err(|error| format!("cannot read {name}: {error}"))?;
            let snapshot: SnapshotMetadata = serde_json::from_slice(&document)?;
            if snapshot.lsn != entry.lsn {
                return Err(format!("{name} is published as record {}", entry.lsn).into());
            }
            for file in &snapshot.files {
                let found = fs::metadata(files(&folder).join(&file.key));
                if !found.is_ok_and(|found| found.len() == file.bytes) {
                    return Err(format!("{name} lacks {}", file.name).into());
                }
            }
            retained.push(snapshot);
        }
        Ok(retained)
    }

    /// Checks that the files of a snapshot are the state after its record.
    pub(super) fn verify(&self, snapshot: &SnapshotMetadata) -> Result<(), Box<dyn Error>> {
        let partition = PartitionId(snapshot.partition);
        let lsn = Lsn(snapshot.lsn);
        let stored = files(&self.folder(partition));
        let copy = tempfile::tempdir_in(&self.directory)?;
        for file in &snapshot.files {
            fs::hard_link(stored.join(&file.key), copy.path().join(&file.name))?;
        }
        match Exported::open(copy.path(), partition)?.applied() {
            found if found == lsn => Ok(()),
            found => Err(format!("the snapshot of record {lsn} ends with {found}").into()),
        }
    }

    /// Checks that all files of a snapshot were set aside.
    pub(super) fn check_set_aside(&self, snapshot: &SnapshotMetadata) -> Result<(), String> {
        let name = format!("kept/lsn_{:020}-snap_{}", snapshot.lsn, snapshot.id);
        let folder = self.folder(PartitionId(snapshot.partition)).join(&name);
        let missing = snapshot.files.iter().find(|file| !folder.join(&file.name).exists());
        missing.map_or(Ok(()), |file| Err(format!("{name} lacks {}", file.name)))
    }

    /// Begins or ends an outage, during which all uploads and downloads of files fail.
    pub(super) fn set_outage(&self, is_on: bool) {
        for folder in (0..self.partitions).map(|partition| self.folder(PartitionId(partition))) {
            let files = folder.join(FILES);
            let hidden = folder.join(HIDDEN);
            let changed = match (hidden.exists(), is_on) {
                (false, true) => fs::create_dir_all(&files)
                    .and_then(|()| fs::rename(&files, &hidden))
                    .and_then(|()| fs::write(&files, "")),
                (true, false) => fs::remove_file(&files).and_then(|()| fs::rename(&hidden, &files)),
                _ => Ok(()),
            };
            changed.expect("the directory belongs to this run");
        }
    }

    /// Deletes all snapshots, so that another cluster can use the directory.
    pub(super) fn clear(&self) {
        let folders = (0..self.partitions).map(|partition| self.folder(PartitionId(partition)));
        for folder in folders.filter(|folder| folder.exists()) {
            fs::remove_dir_all(folder).expect("the directory belongs to this run");
        }
    }

    /// Copies the snapshots of all partitions.
    pub(super) fn copy(&self) -> TempDir {
        let copy = tempfile::tempdir_in(&self.directory).expect("the directory belongs to this run");
        // The first snapshot creates the folder.
        if self.root().exists() {
            copy_folder(&self.root(), copy.path()).expect("the directory belongs to this run");
        }
        copy
    }

    /// Replaces all snapshots with a copy.
    pub(super) fn put_back(&self, copy: &TempDir) {
        self.clear();
        copy_folder(copy.path(), &self.root()).expect("the directory belongs to this run");
    }

    fn root(&self) -> PathBuf {
        self.directory.join("snapshots")
    }

    fn folder(&self, partition: PartitionId) -> PathBuf {
        self.root().join(partition.to_string())
    }
}

fn files(folder: &Path) -> PathBuf {
    folder.join(if folder.join(HIDDEN).exists() { HIDDEN } else { FILES })
}

fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
