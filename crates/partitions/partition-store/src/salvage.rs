//! Copies the rows of a damaged store that can still be read.
//!
//! An iterator of RocksDB cannot step over a damaged block or value. It fails for all keys that the block spans,
//! although most of them are in other files. A salvage therefore takes the keys from the table files and reads each row
//! by its key. The bloom filters keep these reads away from damaged blocks that lack the key.
//!
//! A read returns the current version of a row or fails, so no older version reappears. Start at
//! [`PartitionStore::load_readable_rows`].

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::{fs, io};

use abide_state_machine::{Store, StoreError};
use abide_types::{Epoch, Lsn, Timestamp};
use bytes::Bytes;

use crate::engine::without_wal;
use crate::error::is_unreadable;
use crate::files::{Row, TableFile, is_damaged_file};
use crate::filters::bounds;
use crate::layout::{APPLIED_KEY, ROWS_START, decode_applied};
use crate::merge;
use crate::partition::{Load, PartitionStore};
use crate::shared::Shared;

/// What a salvage could not read.
#[derive(Debug, Default)]
pub struct Unreadable {
    /// The keys of the rows that could not be read.
    pub keys: BTreeSet<Bytes>,
    /// Whether more rows may be lost than `keys` lists, because their keys are damaged as well.
    pub has_unknown_keys: bool,
    /// The table files that cannot be opened, so that none of their keys is known.
    pub files: Vec<PathBuf>,
}

impl PartitionStore {
    /// Loads all rows of this store that can be read, as [`Self::load`] would. The store itself does not change. Blocks
    /// for as long as it takes to read and write all rows.
    ///
    /// # Errors
    /// A read failed for another reason than damage, or a write failed.
    ///
    /// # Panics
    /// If no load was begun, or if the store has no content.
    pub fn load_readable_rows(&mut self) -> Result<Unreadable, StoreError> {
        assert!(self.load == Load::Beside, "a load must be begun first");
        self.spill()?;
        let flushed = self.shared.write_files(true);
        flushed.map_err(|source| self.shared.error("flush rows", source))?;
        let shared = self.shared.clone();
        let failed = |source| shared.other_error("list the files", source);
        // A compaction that is still running must not delete a file before its keys are read.
        shared.stores.db().disable_file_deletions().map_err(failed)?;
        let mut unreadable = Unreadable::default();
        let copied = shared
            .table_files(shared.content_name())
            .map_err(failed)
            .and_then(|files| files.iter().try_for_each(|file| self.load_rows_of(file, &mut unreadable)));
        shared.stores.db().enable_file_deletions().map_err(failed)?;
        copied.map(|()| unreadable)
    }

    /// Links the files of this store into a new directory beside the stores, and returns that directory. The files
    /// outlast the salvage there, because they can contain data that it misses. A file that cannot be opened still has
    /// intact rows, and blob files have the values of rows whose keys are lost.
    ///
    /// # Errors
    /// A file can be neither linked nor copied, or a sync has failed.
    pub fn keep_files(&self, now: Timestamp) -> Result<PathBuf, StoreError> {
        let files = self.shared.files();
        let files = files.map_err(|source| self.shared.other_error("list the files", source))?;
        let aside = self.shared.stores.dir().with_extension(format!("salvaged-{}", now.0));
        link_durably(&files, &aside).map_err(|error| self.io_error("keep the damaged files", error))?;
        Ok(aside)
    }

    /// Reads the applied LSN and the history from the damaged files of a store that has [lost its
    /// position](Self::is_position_lost). Returns `None` if the damage may hide the latest version of that row. No
    /// checksum covers the result, so the caller has to check that it is plausible.
    pub fn guess_position(&self) -> Option<(Lsn, Epoch)> {
        let mut latest = None;
        for file in self.shared.table_files(self.shared.content_name()).ok()? {
            let mut table = TableFile::open(&file).ok()?;
            let (rows, is_intact) = table.rows(0).ok()?;
            // The metadata row has the lowest key, so it can only be first in a file. If it is not there and the block
            // is damaged, the block may have had the latest version.
            match rows.first().filter(|row| row.key == APPLIED_KEY) {
                Some(row) => latest = latest.max(Some(decode_applied(&row.value).ok()?)),
                None if is_intact => {}
                None => return None,
            }
        }
        latest
    }

    /// The rows that were loaded so far, so that the caller can repair them before [`Self::finish_load`].
    ///
    /// # Panics
    /// If no load was begun, or if the store has no content.
    pub fn loaded_rows(&mut self) -> LoadedRows<'_> {
        assert!(self.load == Load::Beside, "a load must be begun first");
        LoadedRows { shared: &self.shared, failure: None }
    }

    /// Loads the current versions of the rows whose keys are in a table file.
    fn load_rows_of(&mut self, file: &Path, unreadable: &mut Unreadable) -> Result<(), StoreError> {
        let Some(mut table) = self.unless_damaged(TableFile::open(file))? else {
            unreadable.has_unknown_keys = true;
            unreadable.files.push(file.to_owned());
            return Ok(());
        };
        for block in 0..table.block_count() {
            let (rows, is_intact) = self.unless_damaged(table.rows(block))?.unwrap_or_default();
            unreadable.has_unknown_keys |= !is_intact;
            let found = self.read_current(rows, unreadable)?;
            self.load(found.iter().map(|row| (&row.key[..], &row.value[..])))?;
        }
        Ok(())
    }

    /// Reads the current values for the keys of `rows`, which may be outdated versions from one file. Deleted rows are
    /// left out, and the keys of unreadable rows are added to `unreadable`.
    fn read_current(&self, rows: Vec<Row>, unreadable: &mut Unreadable) -> Result<Vec<Row>, StoreError> {
        let mut found = Vec::new();
        let db = self.shared.stores.db();
        let Some(family) = db.cf_handle(self.shared.content_name()) else {
            return Ok(found);
        };
        for Row { key, .. } in rows.into_iter().filter(|row| &row.key[..] >= ROWS_START) {
            match db.get_cf(&family, &key) {
                Ok(value) => found.extend(value.map(|value| Row { key, value })),
                Err(error) if is_unreadable(&error) => _ = unreadable.keys.insert(key.into()),
                Err(source) => return Err(self.shared.error("read a row", source)),
            }
        }
        Ok(found)
    }

    fn unless_damaged<T>(&self, read: io::Result<T>) -> Result<Option<T>, StoreError> {
        match read {
            Ok(read) => Ok(Some(read)),
            Err(error) if is_damaged_file(&error) => Ok(None),
            Err(error) => Err(self.io_error("read a table file", error)),
        }
    }

    fn io_error(&self, action: &'static str, error: io::Error) -> StoreError {
        StoreError { source: Some(Box::new(error)), ..self.shared.bare_error(action) }
    }
}

/// The rows of a load that is not finished. Call [`LoadedRows::close`] after changing them.
pub struct LoadedRows<'a> {
    shared: &'a Shared,
    /// The first write that has failed.
    failure: Option<rocksdb::Error>,
}

impl LoadedRows<'_> {
    /// Ends the changes, and reports whether all of them were written.
    ///
    /// # Errors
    /// A change was not written. Abort the load.
    pub fn close(self) -> Result<(), StoreError> {
        let failed = |source| Err(self.shared.other_error("write a replacement", source));
        self.failure.map_or(Ok(()), failed)
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) {
        let db = self.shared.stores.db();
        let options = without_wal();
        let family = self.shared.stores.family(self.shared.spare_name());
        let written = family.and_then(|family| match value {
            Some(value) => db.put_cf_opt(&family.handle, key, value, &options),
            None => db.delete_cf_opt(&family.handle, key, &options),
        });
        self.failure = self.failure.take().or(written.err());
    }
}

impl Store for LoadedRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let stores = &self.shared.stores;
        let family = stores.family(self.shared.spare_name());
        let value = family.and_then(|family| stores.db().get_cf(&family.handle, key));
        let value = value.map_err(|error| self.shared.other_error("read a replacement", error))?;
        Ok(value.map(Bytes::from))
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.write(&key, Some(&value));
    }

    fn delete(&mut self, key: Bytes) {
        self.write(&key, None);
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        if to <= from {
            return Ok(());
        }
        let stores = &self.shared.stores;
        let family = stores.family(self.shared.spare_name());
        let scanned = family.and_then(|family| {
            let rows = stores.db().raw_iterator_cf_opt(&family.handle, bounds(from, to));
            let no_overlays = std::iter::empty::<std::iter::Empty<_>>();
            merge::scan(no_overlays, Some(rows), from, |key, value| visit(key, &value.to_bytes()))
        });
        scanned.map_err(|source| self.shared.other_error("read a replacement", source))
    }
}

/// Links or copies `files` into the new directory `to`. It survives a power failure, because the caller deletes the
/// originals next.
pub(crate) fn link_durably(files: &[PathBuf], to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for file in files {
        let kept = to.join(file.file_name().unwrap_or_default());
        let copy = |_| fs::copy(file, &kept).and_then(|_| fs::File::open(&kept)?.sync_all());
        match fs::hard_link(file, &kept).or_else(copy) {
            // A missing file is one kind of damage.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result?,
        }
    }
    abide_durable::sync_directory(to)?;
    abide_durable::sync_name(to)
}
