//! Exports the files of one partition as of one record, for snapshots and transfers.
//!
//! A checkpoint of RocksDB links all files of the database into a directory, from which the files
//! of other partitions are removed. The result is a small database with one column family, which
//! shares its files with the store and with later exports. No other writes of the partition reach
//! RocksDB during the export, so it contains exactly the record at which it started. Start at
//! [`PartitionStore::begin_export`] and [`Exported::open`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use abide_state_machine::StoreError;
use abide_types::{Epoch, Lsn, PartitionId};
use bytes::Bytes;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{DB, DEFAULT_COLUMN_FAMILY_NAME, Options};

use crate::blobs::{BlobFile, FILES_PROPERTY};
use crate::health::Health;
use crate::layout::{APPLIED_KEY, FORMAT, ROWS_START, decode_applied};
use crate::partition::PartitionStore;
use crate::shared::Shared;
use crate::stores::family_name;
use crate::write::Write;

/// A completed export. Delete the directory after use.
#[derive(Debug, Clone)]
pub struct Export {
    /// The directory.
    pub dir: PathBuf,
    /// The partition.
    pub partition: PartitionId,
    /// The last record that is included.
    pub applied: Lsn,
    /// The names of the files.
    pub files: Vec<String>,
    health: Health,
}

impl Export {
    /// Returns `true` if the partition has no known damage and the files that are new since the last export have
    /// correct checksums. Blocks.
    ///
    /// After `false`, the export may still be usable, because the damage may be in a deleted value. Only reading all
    /// rows shows whether it can be restored.
    pub fn is_intact(&self) -> bool {
        self.health.check_export(&self.dir, &self.files)
    }
}

/// Why an export failed or cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// RocksDB returned an error.
    #[error("cannot {doing} {}", dir.display())]
    Database {
        /// The operation that failed.
        doing: &'static str,
        /// The directory.
        dir: PathBuf,
        /// The error of RocksDB.
        source: rocksdb::Error,
    },
    /// A file operation failed.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The path.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The store failed earlier.
    #[error("the partition store failed")]
    Store(#[source] StoreError),
    /// The files do not contain the expected state.
    #[error("invalid export in {} of partition {partition} after record {expected}: {found}", dir.display())]
    Unexpected {
        /// The directory.
        dir: PathBuf,
        /// The expected partition.
        partition: PartitionId,
        /// The expected record.
        expected: Lsn,
        /// The difference.
        found: String,
    },
}

impl PartitionStore {
    /// Starts to export the state after the last applied record, whose LSN is returned. A separate
    /// thread writes the files to `dir` and then calls `done`.
    ///
    /// Blocks only for a spill that is in progress. Later changes are not part of the export, and stay in memory until
    /// it is done. If they reach twice the size of a spill, [`PartitionStore::maintain`] tells the caller to wait for
    /// the export.
    ///
    /// # Errors
    /// The store failed earlier. `done` is not called.
    pub fn begin_export(
        &mut self,
        dir: PathBuf,
        done: impl FnOnce(Result<Export, ExportError>) + Send + 'static,
    ) -> Result<Lsn, StoreError> {
        self.join_writer(true)?;
        self.shared.write_frozen().map_err(|source| self.shared.error("write rows", source))?;
        self.freeze()?;
        let applied = {
            let current = self.shared.current.lock();
            if current.loading {
                drop(current);
                return Err(self.shared.bare_error("export a store during a rebuild"));
            }
            current.applied
        };
        let shared = Arc::clone(&self.shared);
        let partition = self.partition();
        let export = move || {
            let written = shared.write_frozen().and_then(|()| shared.write_files(true));
            let exported = match &written {
                Ok(()) => export(&shared, partition, &dir, applied),
                Err(source) => Err(ExportError::Store(shared.error("write rows", source.clone()))),
            };
            // Release the store before the caller is notified.
            drop(shared);
            done(exported);
            written
        };
        let (write, job) = Write::new(export);
        // The export gets its own thread, because on a writer thread it would delay the spills of other partitions.
        let thread = thread::Builder::new().name("export".to_owned());
        if self.shared.stores.options().simulation.is_some() {
            job();
        } else if thread.spawn(job).is_err() {
            return Err(self.shared.bare_error("start a thread for an export"));
        }
        self.writer = Some(write);
        Ok(applied)
    }
}

fn export(shared: &Shared, partition: PartitionId, dir: &Path, applied: Lsn) -> Result<Export, ExportError> {
    let io = |doing, source| ExportError::Io { doing, path: dir.to_owned(), source };
    let database = |doing, source| ExportError::Database { doing, dir: dir.to_owned(), source };
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(io("empty", error));
        }
        _ => {}
    }
    if let Some(parent) = dir.parent() {
        std::fs::create_dir_all(parent).map_err(|error| io("create the parent of", error))?;
    }
    let checkpoint = Checkpoint::new(shared.stores.db()).map_err(|error| database("export to", error))?;
    // With this log size, the checkpoint never flushes. This partition was just flushed, and the others are not needed.
    checkpoint.create_checkpoint_with_log_size(dir, u64::MAX).map_err(|error| database("export to", error))?;
    let (exported, tables) = {
        let opened = Exported::open(dir, partition)?;
        let tables = opened.tables().map_err(|error| database("list the files in", error))?;
        (opened.applied, tables)
    };
    if exported != applied {
        return Err(ExportError::Unexpected {
            dir: dir.to_owned(),
            partition,
            expected: applied,
            found: format!("the files contain the state after record {exported}"),
        });
    }
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(|error| io("list", error))? {
        let name = entry.map_err(|error| io("list", error))?.file_name();
        let name = name.to_string_lossy().into_owned();
        if tables.contains(&name) || name == "CURRENT" || name.starts_with("MANIFEST-") {
            files.push(name);
        } else {
            std::fs::remove_file(dir.join(&name)).map_err(|error| io("delete a file in", error))?;
        }
    }
    files.sort();
    Ok(Export { dir: dir.to_owned(), partition, applied, files, health: shared.health.clone() })
}

/// An export that is opened for reading.
pub struct Exported {
    db: DB,
    family: String,
    dir: PathBuf,
    applied: Lsn,
    history: Epoch,
    after: Option<Bytes>,
}

impl Exported {
    /// Opens the exported files of a partition in `dir`.
    ///
    /// # Errors
    /// The files are damaged or not an export of this partition.
    pub fn open(dir: &Path, partition: PartitionId) -> Result<Self, ExportError> {
        let family = family_name(partition);
        let mut options = Options::default();
        options.set_max_open_files(64);
        options.set_skip_stats_update_on_db_open(true);
        options.set_keep_log_file_num(1);
        let failed = |source| ExportError::Database { doing: "open", dir: dir.to_owned(), source };
        let families = [DEFAULT_COLUMN_FAMILY_NAME, &family];
        let db = DB::open_cf_for_read_only(&options, dir, families, false).map_err(failed)?;
        let (applied, history) = {
            let handle = db.cf_handle(&family);
            let row = match handle {
                Some(handle) => db.get_cf(handle, APPLIED_KEY).map_err(failed)?,
                None => None,
            };
            let unexpected =
                |found: String| ExportError::Unexpected { dir: dir.to_owned(), partition, expected: Lsn::ZERO, found };
            let row = row.ok_or_else(|| unexpected("the applied record is missing".to_owned()))?;
            decode_applied(&row)
                .map_err(|format| unexpected(format!("unsupported format {format}, this version supports {FORMAT}")))?
        };
        Ok(Self { db, family, dir: dir.to_owned(), applied, history, after: None })
    }

    /// The names of the partition's table and blob files.
    fn tables(&self) -> Result<BTreeSet<String>, rocksdb::Error> {
        let family = self.db.cf_handle(&self.family);
        let described = family.map(|family| self.db.property_value_cf(family, FILES_PROPERTY));
        let files = self.db.live_files()?.into_iter();
        Ok(files
            .filter(|file| file.column_family_name == self.family)
            .map(|file| file.name.trim_start_matches('/').to_owned())
            .chain(BlobFile::all_in(described.transpose()?.flatten()).iter().map(BlobFile::name))
            .collect())
    }

    /// The last record that is included.
    pub fn applied(&self) -> Lsn {
        self.applied
    }

    /// The epoch of the last log recovery that the exported rows take into account; see
    /// [`crate::PartitionStore::history`].
    pub fn history(&self) -> Epoch {
        self.history
    }

    /// Returns the next rows, up to about `bytes_max` bytes. Empty at the end. Blocks.
    ///
    /// # Errors
    /// The files are damaged.
    pub fn next_rows(&mut self, bytes_max: usize) -> Result<Vec<(Bytes, Bytes)>, ExportError> {
        let failed = |source| ExportError::Database { doing: "read", dir: self.dir.clone(), source };
        let Some(family) = self.db.cf_handle(&self.family) else {
            return Ok(Vec::new());
        };
        let mut rows = self.db.raw_iterator_cf(family);
        match &self.after {
            None => rows.seek(ROWS_START),
            Some(after) => {
                rows.seek(after);
                if rows.key().is_some_and(|key| key == &after[..]) {
                    rows.next();
                }
            }
        }
        let mut found = Vec::new();
        let mut bytes = 0;
        while let Some((key, value)) = rows.item() {
            bytes += key.len() + value.len();
            found.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            if bytes_max <= bytes {
                break;
            }
            rows.next();
        }
        rows.status().map_err(failed)?;
        if let Some((key, _)) = found.last() {
            self.after = Some(key.clone());
        }
        Ok(found)
    }
}
