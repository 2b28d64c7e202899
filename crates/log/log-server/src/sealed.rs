//! The sealed files: full files of the write-ahead log whose index is in the database.
//!
//! Sealed files are neither opened nor read at startup, so damage in one affects only the readers of its records. They
//! are renamed to `.sealed`, because earlier versions reuse or delete each `.journal` file that the database has
//! applied. Start at [`SealedFiles::open`].

use std::collections::BTreeMap;
use std::io;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};

use abide_probe::{self as probe, Probe};
use abide_types::{Lsn, PartitionId};

use crate::index::Extent;
use crate::keys::{Key, kind};
use crate::platform::{Database, DatabaseError, Disk};
use crate::wal::{self, WalError};

const EXTENSION: &str = "sealed";

/// What is known in memory about the sealed files.
pub(crate) struct SealedFiles {
    directory: PathBuf,
    files: BTreeMap<u32, SealedFile>,
}

struct SealedFile {
    extents: Vec<Extent>,
    is_renamed: bool,
    health: Health,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Health {
    Intact,
    /// Some records cannot be read, so the file stays until they are trimmed or restored.
    Damaged,
    /// The file is damaged, but a repair may have written intact copies of all its damaged records to the database.
    /// Emptying the file is worth another try.
    Restored,
}

/// The files found at startup.
pub(crate) struct OpenedFiles {
    pub sealed: SealedFiles,
    /// Files that were sealed and are no longer needed.
    pub spare: Vec<PathBuf>,
    /// A file number above those of all sealed and spare files.
    pub file_next: u32,
}

impl SealedFiles {
    /// Reads from the database which files are sealed, and the extents of each.
    pub(crate) fn stored(db: &dyn Database) -> Result<BTreeMap<u32, Vec<Extent>>, DatabaseError> {
        let mut found = Ok(BTreeMap::new());
        db.scan(&[kind::SEALED], &[kind::SEALED + 1], &mut |key, value| {
            if let (Ok(found), Some(Key::Sealed(file))) = (&mut found, Key::decode(key))
                && let Some(extents) = Extent::decode_all(file, value)
            {
                found.insert(file, extents);
                return ControlFlow::Continue(());
            }
            found = Err(format!("invalid value at key {key:02x?}").into());
            ControlFlow::Break(())
        })?;
        found
    }

    /// Compares the sealed files that the database lists (`stored`) with the files in `directory`. Completes renames
    /// that a crash has interrupted. A `.sealed` file that the database does not list becomes a spare file.
    pub(crate) fn open(
        disk: &dyn Disk,
        directory: &Path,
        stored: BTreeMap<u32, Vec<Extent>>,
    ) -> Result<OpenedFiles, WalError> {
        let failed = |doing| move |source| wal::error(doing, directory, source);
        disk.create_directory(directory).map_err(failed("create"))?;
        let mut sealed = Self { directory: directory.to_path_buf(), files: BTreeMap::new() };
        let mut last = stored.last_key_value().map_or(0, |(file, _)| *file);
        for (file, extents) in stored {
            probe::reached(Probe::StartedWithSealedFiles);
            sealed.insert(file, extents).is_renamed = true;
        }
        let mut spare = Vec::new();
        for path in disk.list(directory).map_err(failed("list"))? {
            let is_stored = |file: &u32| sealed.files.contains_key(file);
            if let Some(file) = wal::number_of(&path, wal::EXTENSION).filter(is_stored) {
                let renamed = disk.rename(&path, &sealed.path(file));
                renamed.map_err(|source| wal::error("rename", &path, source))?;
            } else if let Some(file) = wal::number_of(&path, EXTENSION)
                && !is_stored(&file)
            {
                last = last.max(file);
                spare.push(path);
            }
        }
        // Sync even if nothing was renamed. The previous process may have ended between the creation of a file and the
        // sync of its name. A power failure would then delete the file, with the records that this process adds to it.
        disk.sync_directory(directory).map_err(failed("sync"))?;
        Ok(OpenedFiles { sealed, spare, file_next: last + 1 })
    }

    /// Adds a file whose index was written to the database.
    pub(crate) fn add(&mut self, file: u32, extents: Vec<Extent>) {
        self.insert(file, extents);
    }

    /// Renames a file to the extension `.sealed`. Call it only when the file's index is durable.
    pub(crate) fn rename(&mut self, disk: &dyn Disk, file: u32) -> io::Result<()> {
        let path = self.path(file);
        if let Some(sealed) = self.files.get_mut(&file) {
            disk.rename(&path, &path.with_extension(EXTENSION))?;
            sealed.is_renamed = true;
        }
        Ok(())
    }

    /// Forgets a file, and returns its path.
    pub(crate) fn remove(&mut self, file: u32) -> PathBuf {
        let path = self.path(file);
        self.files.remove(&file);
        path
    }

    /// The current path of a file of the write-ahead log, whether it is sealed or not.
    pub(crate) fn path(&self, file: u32) -> PathBuf {
        let path = wal::path_of(&self.directory, file);
        if self.files.get(&file).is_some_and(|sealed| sealed.is_renamed) {
            path.with_extension(EXTENSION)
        } else {
            path
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.files.len()
    }

    /// The extents of a file that were not trimmed at the last call of [`Self::sparse`].
    pub(crate) fn extents(&self, file: u32) -> Vec<Extent> {
        self.files.get(&file).map_or_else(Vec::new, |sealed| sealed.extents.clone())
    }

    pub(crate) fn mark_damaged(&mut self, file: u32) {
        self.files.entry(file).and_modify(|sealed| sealed.health = Health::Damaged);
    }

    /// Makes [`Self::sparse`] return the damaged files again. Call it after a repair, which may have restored all their
    /// damaged records.
    pub(crate) fn retry_damaged(&mut self) {
        for file in self.files.values_mut().filter(|sealed| sealed.health == Health::Damaged) {
            file.health = Health::Restored;
        }
    }

    pub(crate) fn is_damaged(&self, file: u32) -> bool {
        self.files.get(&file).is_some_and(|sealed| sealed.health != Health::Intact)
    }

    /// Each file with its extents, as of the last call of [`Self::sparse`].
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &[Extent])> {
        self.files.iter().map(|(file, sealed)| (*file, &sealed.extents[..]))
    }

    /// Returns the files that should be emptied, as pairs of live bytes and file number, the emptiest first. The *live
    /// bytes* are the size of a file's records that are not trimmed. Also forgets the extents that are completely
    /// trimmed.
    ///
    /// A file without live bytes is always returned, and an intact file if it has at most `bytes_max` of them. A
    /// damaged file with live bytes is returned only after a repair, and only if `bytes_max` is not zero.
    pub(crate) fn sparse(&mut self, trimmed: &BTreeMap<PartitionId, Lsn>, bytes_max: u64) -> Vec<(u64, u32)> {
        let mut found = Vec::new();
        for (file, sealed) in &mut self.files {
            let mut bytes = 0;
            sealed.extents.retain(|extent| {
                let first = trimmed.get(&extent.segment.0).copied().unwrap_or(Lsn::ZERO);
                bytes = extent.bytes_in(&(first..extent.records.end)).saturating_add(bytes);
                first < extent.records.end
            });
            let may_copy = match sealed.health {
                Health::Intact => bytes <= bytes_max,
                Health::Damaged => false,
                Health::Restored => bytes_max > 0,
            };
            if bytes == 0 || may_copy {
                found.push((bytes, *file));
            }
        }
        found.sort_unstable();
        found
    }

    /// The approximate size of the `records` of `log` that are in sealed files.
    pub(crate) fn bytes(&self, log: PartitionId, records: &Range<Lsn>) -> u64 {
        let of_log = |file: &SealedFile| -> u64 {
            let start = file.extents.partition_point(|extent| extent.segment.0 < log);
            let extents = file.extents[start..].iter().take_while(|extent| extent.segment.0 == log);
            extents.map(|extent| extent.bytes_in(records)).sum()
        };
        self.files.values().map(of_log).sum()
    }

    fn insert(&mut self, file: u32, extents: Vec<Extent>) -> &mut SealedFile {
        self.files.entry(file).or_insert(SealedFile { extents, is_renamed: false, health: Health::Intact })
    }
}
