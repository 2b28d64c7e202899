//! The state of a partition that its owner, its writer thread and its readers share.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use abide_state_machine::StoreError;
use abide_state_machine::keys::Table;
use abide_types::{Epoch, Lsn, PartitionId};
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use rocksdb::{
    BoundColumnFamily, DBRawIteratorWithThreadMode, FlushOptions, ReadOptions, ReadTier, WriteBatch, WriteOptions,
};

use crate::blobs::{BlobFile, FILES_PROPERTY, Occasion, Written};
use crate::engine::Db;
use crate::error::{OpenError, is_damage};
use crate::family::Family;
use crate::filters;
use crate::health::Health;
use crate::layout::{APPLIED_KEY, FORMAT, decode_applied, encode_applied};
use crate::overlay::{Below, Overlay, Tables};
use crate::stores::{PartitionStores, Simulation, family_name, open_error, replacement_name};

/// A byte of a large value counts this many times toward the size that triggers a flush. Large values are flushed
/// sooner, because keeping them in memory saves no writes.
const LARGE_WEIGHT: usize = 5;

/// The state that the owner, its writer thread and its readers share.
pub(crate) struct Shared {
    pub stores: Arc<PartitionStores>,
    partition: PartitionId,
    family: String,
    replacement: String,
    pub health: Health,
    pub current: Mutex<Current>,
    /// Notified when a record is completely applied or discarded, so that [`Current::settled`] is true again.
    pub settled: Condvar,
    /// The number of bytes written to RocksDB since the last flush started.
    pub unflushed_bytes: AtomicUsize,
    /// Whether the new files of the column family [split their filters](crate::filters).
    splits_filters: AtomicBool,
}

/// The latest state of a partition. A read looks in `active` first, then in `frozen`, and then in RocksDB.
pub(crate) struct Current {
    pub active: Arc<Overlay>,
    /// The overlay that is being written to RocksDB. It hides the rows below until all of it is
    /// written.
    pub frozen: Option<Frozen>,
    pub applied: Lsn,
    /// The applied LSN in RocksDB.
    pub spilled: Lsn,
    /// See [`crate::PartitionStore::history`].
    pub history: Epoch,
    /// False while a record is being applied.
    pub settled: bool,
    /// Set while the rows must not be read, because they are being replaced or the applied LSN is lost.
    pub loading: bool,
    /// See [`crate::PartitionStore::is_position_lost`].
    pub is_position_lost: bool,
    pub content: Content,
    /// The tables that may have rows in `frozen` or in RocksDB. Reads of other tables need not look there. That is
    /// common, because most rows of queues and timers are deleted before they leave the active overlay.
    pub tables: Tables,
}

impl Current {
    /// The active overlay, followed by the frozen one if there is one.
    pub fn overlays(&self) -> impl Iterator<Item = &Arc<Overlay>> {
        std::iter::once(&self.active).chain(self.frozen.as_ref().map(|frozen| &frozen.overlay))
    }
}

/// The column family that has the rows of a store. A load beside these rows fills the other one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    Own,
    /// The replacement cannot be [installed](crate::install), and the former rows are gone. `position` is its applied
    /// LSN and its history, unless the damage has hit them.
    DamagedReplacement {
        position: Option<(Lsn, Epoch)>,
    },
}

#[derive(Clone)]
pub(crate) struct Frozen {
    pub overlay: Arc<Overlay>,
    pub applied: Lsn,
    pub history: Epoch,
}

impl Shared {
    /// Reads the applied LSN of a partition, which is empty if it does not exist. Damage is noted and is not an error.
    pub fn open(stores: Arc<PartitionStores>, partition: PartitionId) -> Result<Self, OpenError> {
        let health = stores.health(partition);
        let note_damage = |source: rocksdb::Error| {
            if is_damage(&source) {
                health.note_damage(source.into_string());
                Ok(())
            } else {
                Err(open_error(stores.dir(), source))
            }
        };
        let family = family_name(partition);
        let mut position = Some((Lsn::ZERO, Epoch(0)));
        let mut tables = Tables::default();
        // The first spill creates a missing column family. Creating it here would slow
        // down the start of the node, because it syncs several files.
        match read_applied(&stores, partition) {
            Ok(None) => {}
            Ok(Some(value)) => {
                position = Some(decode_applied(&value).map_err(|format| OpenError::Format {
                    dir: stores.dir().to_owned(),
                    partition,
                    format,
                    known: FORMAT,
                })?);
                tables = tables_of(&stores, &family).or_else(|source| note_damage(source).map(|()| Tables::ALL))?;
            }
            Err(source) => position = note_damage(source).map(|()| None)?,
        }
        let (applied, history) = position.unwrap_or_default();
        Ok(Self {
            partition,
            stores,
            family,
            replacement: replacement_name(partition),
            health,
            current: Mutex::new(Current {
                active: Arc::default(),
                frozen: None,
                applied,
                spilled: applied,
                history,
                settled: true,
                loading: position.is_none(),
                is_position_lost: position.is_none(),
                content: Content::Own,
                tables,
            }),
            settled: Condvar::new(),
            unflushed_bytes: AtomicUsize::new(0),
            splits_filters: AtomicBool::new(false),
        })
    }

    /// Returns the latest value of `key`, even in the middle of a record.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        {
            let current = self.current.lock();
            if let Some(row) = current.active.get(key) {
                return Ok(row.value.clone());
            }
            let frozen = current.frozen.as_ref();
            if let Some(row) = frozen.and_then(|frozen| frozen.overlay.get(key)) {
                return Ok(row.value.clone());
            }
            if !current.tables.contains(Tables::of(key)) {
                return Ok(None);
            }
        }
        let Some(family) = self.family() else {
            return Ok(None);
        };
        let value = self.stores.db().get_pinned_cf(&family, key);
        let value = value.map_err(|source| self.error("read a row", source))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// An iterator over RocksDB's rows in `[from, to)`. `None` if the range has none of `tables`.
    pub fn rows_between(&self, tables: Tables, from: &[u8], to: &[u8]) -> Option<DBRawIteratorWithThreadMode<'_, Db>> {
        if !(Tables::of(from)..=Tables::of(to)).any(|table| tables.contains(table)) {
            return None;
        }
        Some(self.stores.db().raw_iterator_cf_opt(&self.family()?, filters::bounds(from, to)))
    }

    /// Adapts the format of new files to the size of the partition and to `written`. Call it before each write.
    pub fn adjust_format(&self, family: &Family<'_>, written: Written) {
        family.note(written);
        if self.splits_filters.load(Ordering::Relaxed) || !self.stores.needs_split_filters(family) {
            return;
        }
        match self.stores.db().set_options_cf(&family.handle, &[filters::SPLIT]) {
            Ok(()) => self.splits_filters.store(true, Ordering::Relaxed),
            // The write succeeds with whole filters as well.
            Err(error) => tracing::warn!(%error, "cannot change the options for filters"),
        }
    }

    /// Forgets what [`Self::adjust_format`] has set, because the column family is dropped.
    pub fn reset_format(&self) {
        self.splits_filters.store(false, Ordering::Relaxed);
    }

    /// The name of the column family for the rows that will replace those of the partition's own family.
    pub fn replacement_name(&self) -> &str {
        &self.replacement
    }

    /// Whether the rows of the store are in a damaged replacement, and not in its own column family.
    pub fn has_damaged_replacement(&self) -> bool {
        self.current.lock().content != Content::Own
    }

    /// The name of the column family that has the rows of the store.
    pub fn content_name(&self) -> &str {
        if self.has_damaged_replacement() { &self.replacement } else { &self.family }
    }

    /// The name of the column family that a load fills beside [`Self::content_name`].
    pub fn spare_name(&self) -> &str {
        if self.has_damaged_replacement() { &self.family } else { &self.replacement }
    }

    /// The paths of the table files of a column family.
    pub fn table_files(&self, family: &str) -> Result<Vec<PathBuf>, rocksdb::Error> {
        let files = self.stores.db().live_files()?.into_iter();
        let own = files.filter(|file| file.column_family_name == family);
        let path = |name: &str| self.stores.dir().join(name.trim_start_matches('/'));
        Ok(own.map(|file| path(&file.name)).collect())
    }

    /// Pauses or resumes the automatic compactions of a column family. Returns whether the option was set.
    ///
    /// RocksDB repeats a compaction that reads a damaged block forever. New files would pile up meanwhile, until RocksDB
    /// stalls the writes of all partitions. It does not stall them for a column family whose compactions are disabled.
    pub fn pause_compactions(&self, family: &str, pauses: bool) -> bool {
        let value = pauses.to_string();
        let options = [("disable_auto_compactions", &*value)];
        let family = self.stores.db().cf_handle(family);
        family.is_some_and(|family| self.stores.db().set_options_cf(&family, &options).is_ok())
    }

    /// The number of flushes and compactions that have failed, in all partitions of this node.
    pub fn background_errors(&self) -> u64 {
        let counted = self.stores.db().property_int_value("rocksdb.background-errors");
        counted.ok().flatten().unwrap_or(0)
    }

    /// The paths of the table and blob files that have the rows of the store.
    pub fn files(&self) -> Result<Vec<PathBuf>, rocksdb::Error> {
        self.files_of(self.content_name())
    }

    /// The paths of the table and blob files of a column family.
    pub fn files_of(&self, family: &str) -> Result<Vec<PathBuf>, rocksdb::Error> {
        let mut files = self.table_files(family)?;
        if let Some(family) = self.stores.db().cf_handle(family) {
            let described = self.stores.db().property_value_cf(&family, FILES_PROPERTY)?;
            files.extend(BlobFile::all_in(described).iter().map(|file| self.stores.dir().join(file.name())));
        }
        Ok(files)
    }

    /// The name of the column family.
    pub fn family_name(&self) -> &str {
        &self.family
    }

    /// The column family. `None` before the first spill and after the partition was dropped.
    pub fn family(&self) -> Option<Arc<BoundColumnFamily<'_>>> {
        self.stores.db().cf_handle(&self.family)
    }

    /// Wraps the error of an operation on the partition's rows. If the error shows damage, this notes it in the
    /// [`Health`] of the partition.
    pub fn error(&self, what: &'static str, source: rocksdb::Error) -> StoreError {
        if is_damage(&source) {
            self.health.note_damage(source.to_string());
        }
        self.other_error(what, source)
    }

    /// Wraps an error without noting damage. Use it for operations that do not read the partition's own rows, such as
    /// those on a replacement.
    pub fn other_error(&self, what: &'static str, source: rocksdb::Error) -> StoreError {
        StoreError { source: Some(Box::new(source)), ..self.bare_error(what) }
    }

    pub fn bare_error(&self, what: &'static str) -> StoreError {
        StoreError { what, place: format!("{} of {}", self.family, self.stores.dir().display()), source: None }
    }

    /// Writes the frozen changes and their LSN in one batch, and then releases them.
    pub fn write_frozen(&self) -> Result<(), rocksdb::Error> {
        let Some(frozen) = self.current.lock().frozen.clone() else {
            return Ok(());
        };
        let db = self.stores.db();
        let family = self.stores.family(&self.family)?;
        let mut batch = WriteBatch::with_capacity_bytes(frozen.overlay.bytes());
        let applied = encode_applied(frozen.applied, frozen.history);
        batch.put_cf(&family.handle, APPLIED_KEY, applied);
        let mut written = Written::default();
        let mut deleted_pieces = 0;
        for (key, row) in frozen.overlay.iter() {
            written.add(row.value.as_deref().unwrap_or_default());
            match &row.value {
                Some(value) => batch.put_cf(&family.handle, key, value),
                // The row was created and deleted since the last spill. If it does not exist below,
                // skip the deletion, which scans would have to step over. The check uses bloom
                // filters and not the disk.
                None if row.below == Below::Unknown && !db.key_may_exist_cf(&family.handle, key) => {}
                None => {
                    deleted_pieces += u64::from(Tables::of(key) == Table::Piece as u8);
                    batch.delete_cf(&family.handle, key);
                }
            }
        }
        self.adjust_format(&family, written);
        // Large values are written once, so collecting more of them in memory gains nothing.
        let weight = batch.size_in_bytes() + written.large_bytes * (LARGE_WEIGHT - 1);
        self.unflushed_bytes.fetch_add(weight, Ordering::Relaxed);
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        // The rows are sorted, so each is inserted into the memtable next to the previous one.
        options.set_memtable_insert_hint_per_batch(true);
        db.write_opt(batch, &options)?;
        self.stores.memory.balance();
        self.stores.note_deleted_pieces(self.partition, deleted_pieces);
        let mut current = self.current.lock();
        current.frozen = None;
        current.spilled = frozen.applied;
        self.stores.spill_requests.note_progress(self.partition, current.applied, current.spilled);
        Ok(())
    }

    pub fn flush(&self, wait: bool) -> Result<(), StoreError> {
        self.begin_flush(wait).map_err(|source| self.error("flush rows", source))
    }

    /// Starts to make the spilled rows durable, and waits for that if `wait` is set. Does nothing with
    /// [`Simulation::Spills`].
    pub fn begin_flush(&self, wait: bool) -> Result<(), rocksdb::Error> {
        if self.spills_are_durable() {
            return Ok(());
        }
        self.write_files(wait)
    }

    /// Flushes the spilled rows to files, even in a simulation. Waits for the flush if `wait` is set.
    pub fn write_files(&self, wait: bool) -> Result<(), rocksdb::Error> {
        let Some(family) = self.stores.existing_family(&self.family) else {
            return Ok(());
        };
        self.stores.check_descriptors()?;
        family.adjust(Occasion::Flush);
        self.unflushed_bytes.store(0, Ordering::Relaxed);
        let mut options = FlushOptions::default();
        options.set_wait(wait);
        self.stores.db().flush_cf_opt(&family.handle, &options)
    }

    /// The applied LSN in the files. Memtables are flushed completely and in order, so all earlier
    /// changes are in files, too.
    pub fn read_durable(&self) -> Result<Lsn, rocksdb::Error> {
        let Some(family) = self.family() else {
            return Ok(Lsn::ZERO);
        };
        let mut options = ReadOptions::default();
        if !self.spills_are_durable() {
            options.set_read_tier(ReadTier::Persisted);
        }
        let value = self.stores.db().get_cf_opt(&family, APPLIED_KEY, &options)?;
        // The format was checked when the store was opened.
        let durable = value.and_then(|value| decode_applied(&value).ok());
        Ok(durable.map(|(applied, _)| applied).unwrap_or_default())
    }

    fn spills_are_durable(&self) -> bool {
        self.stores.options().simulation == Some(Simulation::Spills)
    }
}

/// Reads the metadata row of a partition, or returns `None` if it has none. All writes except those of a load include
/// that row. Rows without it are therefore left over from an aborted load, and this function drops them.
fn read_applied(stores: &PartitionStores, partition: PartitionId) -> Result<Option<Vec<u8>>, rocksdb::Error> {
    let family = &family_name(partition);
    let value = stores.applied_row(family)?;
    if value.is_none() && stores.may_have_rows(family) {
        tracing::warn!(family, "dropping rows of an incomplete load");
        stores.drop_family(family)?;
        stores.health(partition).reset();
    }
    Ok(value)
}

/// The tables that have rows. Needs one seek per table.
fn tables_of(stores: &PartitionStores, family: &str) -> Result<Tables, rocksdb::Error> {
    let mut tables = Tables::default();
    let Some(family) = stores.db().cf_handle(family) else {
        return Ok(tables);
    };
    let mut rows = stores.db().raw_iterator_cf(&family);
    rows.seek_to_first();
    while let Some(key) = rows.key() {
        let table = Tables::of(key);
        tables.insert(table);
        let Some(next) = table.checked_add(1) else {
            break;
        };
        rows.seek([next]);
    }
    rows.status()?;
    Ok(tables)
}
