//! The database of a node and the locks on its partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use abide_types::{Lsn, PartitionId};
use parking_lot::Mutex;
use rocksdb::{ColumnFamilyDescriptor, DEFAULT_COLUMN_FAMILY_NAME, Options, WriteBatch, WriteOptions};

use crate::blobs::Blobs;
use crate::current::{self, CURRENT_FILE};
use crate::deleted_pieces::DeletedPieces;
use crate::engine::{Budget, Db, Parallelism, Settings};
use crate::error::{OpenError, is_damage, is_no_space, is_out_of_files};
use crate::family::Family;
use crate::full_disk::FullDisk;
use crate::health::Health;
use crate::idle::Idle;
use crate::layout::{APPLIED_KEY, decode_applied};
use crate::memory::Memory;
use crate::scrubber::Scrubber;
use crate::spill_requests::SpillRequests;
use crate::threads::{Job, Threads};

/// Marks the database as damaged, so that it is not opened again. Contains the reason.
const CONDEMNED_FILE: &str = "CONDEMNED";
/// The suffix that turns the name of a partition's column family into that of its replacement; see [`crate::rebuild`].
/// It is stored on disk and must not change.
const REPLACEMENT_SUFFIX: &str = "-replacement";
/// The file descriptors that must be free before RocksDB creates files.
const DESCRIPTORS_MIN: usize = 8;
/// How often a waiting spill checks whether a flush has freed memory.
const MEMTABLES_CHECK_INTERVAL: Duration = Duration::from_millis(4);
/// The number of checks after which a waiting spill continues anyway. RocksDB does not repeat every failed flush, so
/// the memory may never be freed.
const MEMTABLES_CHECKS_MAX: u32 = 250;

/// The memory and flush settings of the stores of a node.
#[derive(Debug, Clone, Copy)]
pub struct StoreOptions {
    /// The memory for all partitions: overlays, memtables, cached blocks and filters.
    pub memory_bytes: usize,
    /// The size at which an overlay is spilled. Higher: fewer short-lived rows are written to
    /// RocksDB. Lower: less memory.
    pub spill_after_bytes: usize,
    /// The number of spilled bytes after which a partition is flushed. Higher: fewer and larger
    /// files. Lower: a shorter replay after a crash.
    pub flush_after_bytes: usize,
    /// The maximum time between flushes, so that the log of an idle partition can be trimmed. It is also the shortest
    /// time between two background checks of a partition's files.
    pub flush_interval: Duration,
    /// The number of table files that stay open. Higher: fewer files are opened for a read.
    pub open_files_max: usize,
    /// The threads and shards.
    pub parallelism: Parallelism,
    /// The number of partitions whose column families are created together with a new database, if memory allows.
    /// Creating a family later is slow: RocksDB writes and parses the options of all families, and reads wait
    /// meanwhile.
    pub expected_partitions: u16,
    /// Set in simulations, where everything happens on the threads that call the stores.
    pub simulation: Option<Simulation>,
}

/// What survives a simulated crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Simulation {
    /// Only flushed changes survive, as in a server. Closing the stores loses the rest.
    Files,
    /// All spilled changes survive. The stores stay open during the crash, which saves most of the time that a restart
    /// takes.
    Spills,
}

impl Simulation {
    /// The size that each simulated partition reports. Its real size depends on the threads of RocksDB.
    pub const PARTITION_BYTES: u64 = 4 << 20;
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            memory_bytes: 512 << 20,
            spill_after_bytes: 4 << 20,
            flush_after_bytes: 16 << 20,
            flush_interval: Duration::from_secs(60),
            open_files_max: 1024,
            parallelism: Parallelism::default(),
            expected_partitions: 0,
            simulation: None,
        }
    }
}

/// The stores of all partitions of a node: one RocksDB with a column family per partition.
pub struct PartitionStores {
    db: Db,
    dir: PathBuf,
    options: StoreOptions,
    family_options: Options,
    budget: Budget,
    pub(crate) memory: Memory,
    writers: Threads,
    readers: Threads,
    /// The number of jobs that `readers` have received. The threads take turns.
    reads: AtomicUsize,
    /// `None` in simulations.
    scrubber: Option<Scrubber>,
    health: Mutex<BTreeMap<PartitionId, Health>>,
    open: Mutex<BTreeSet<PartitionId>>,
    /// The memory used by all overlays, as of each partition's last maintenance.
    overlays_bytes: AtomicUsize,
    /// By the name of the column family.
    blobs: Mutex<BTreeMap<String, Arc<Mutex<Blobs>>>>,
    pub(crate) full_disk: FullDisk,
    pub(crate) spill_requests: SpillRequests,
    pub(crate) idle: Mutex<Idle>,
    pub(crate) deleted_pieces: Mutex<DeletedPieces>,
}

impl PartitionStores {
    /// Opens the stores in `dir`, which is created if it does not exist.
    ///
    /// # Errors
    /// If [`OpenError::is_damage`] is true, move the directory away and open the stores again.
    pub fn open(dir: impl AsRef<Path>, options: StoreOptions) -> Result<Arc<Self>, OpenError> {
        let dir = dir.as_ref().to_owned();
        abide_durable::create_directory(&dir).map_err(|source| OpenError::Directory { dir: dir.clone(), source })?;
        if let Ok(reason) = std::fs::read_to_string(dir.join(CONDEMNED_FILE)) {
            return Err(OpenError::Condemned { dir, reason });
        }
        current::restore(&dir)?;
        let has_files = dir.join(CURRENT_FILE).exists();
        let mut families = if has_files {
            Db::list_cf(&Options::default(), &dir).map_err(|source| open_error(&dir, source))?
        } else {
            vec![DEFAULT_COLUMN_FAMILY_NAME.to_owned()]
        };
        let partitions = families.len().max(options.expected_partitions.into());
        let budget = Budget::of(options.memory_bytes, partitions);
        if !has_files {
            let count = budget.unused_families_max().min(options.expected_partitions);
            families.extend((0..count).map(PartitionId).map(family_name));
        }
        let mut settings =
            Settings::new(budget, options.flush_after_bytes, options.open_files_max, options.parallelism);
        if options.simulation.is_some() {
            settings.lose_memory_on_close();
        }
        let families = families.into_iter().map(|name| ColumnFamilyDescriptor::new(name, settings.family.clone()));
        let db =
            Db::open_cf_descriptors(&settings.database, &dir, families).map_err(|source| open_error(&dir, source))?;
        let start = |name, count| {
            let count = if options.simulation.is_some() { 0 } else { count };
            Threads::start(name, count).map_err(OpenError::Thread)
        };
        let writers = start("spill", options.parallelism.spill_threads)?;
        let readers = start("read-ahead", options.parallelism.read_ahead_threads)?;
        let scrubber = options.simulation.is_none().then(Scrubber::start);
        Ok(Arc::new(Self {
            scrubber: scrubber.transpose().map_err(OpenError::Thread)?,
            health: Mutex::default(),
            db,
            dir,
            options,
            family_options: settings.family,
            budget,
            memory: settings.memory,
            writers,
            readers,
            reads: AtomicUsize::new(0),
            open: Mutex::default(),
            overlays_bytes: AtomicUsize::new(0),
            blobs: Mutex::default(),
            full_disk: FullDisk::default(),
            spill_requests: SpillRequests::default(),
            idle: Mutex::default(),
            deleted_pieces: Mutex::default(),
        }))
    }

    /// Deletes all rows of a partition that is not open, because it has moved to another node.
    ///
    /// # Errors
    /// The partition is open, or its files cannot be deleted.
    pub fn drop_partition(self: &Arc<Self>, partition: PartitionId) -> Result<(), OpenError> {
        let _lock = PartitionLock::take(self, partition)?;
        // Drop the replacement first. If a crash left only the replacement, the next start would install it.
        for name in [replacement_name(partition), family_name(partition)] {
            self.drop_family(&name).map_err(|source| open_error(&self.dir, source))?;
        }
        self.health.lock().remove(&partition);
        Ok(())
    }

    /// Whether a partition has rows in RocksDB. A failed read counts as a row, so that no store is overlooked.
    pub fn contains(&self, partition: PartitionId) -> bool {
        self.may_have_rows(&family_name(partition)) || self.may_have_rows(&replacement_name(partition))
    }

    /// The last record whose effects RocksDB has received. With [`Simulation::Spills`], they survive a crash.
    pub fn spilled(&self, partition: PartitionId) -> Option<Lsn> {
        let mut names = [family_name(partition), replacement_name(partition)].into_iter();
        let row = names.find_map(|name| self.applied_row(&name).ok()?)?;
        Some(decode_applied(&row).ok()?.0)
    }

    /// The row with the applied LSN of a column family. Only a complete family has one.
    pub(crate) fn applied_row(&self, name: &str) -> Result<Option<Vec<u8>>, rocksdb::Error> {
        let family = self.db.cf_handle(name);
        family.map_or(Ok(None), |family| self.db.get_cf(&family, APPLIED_KEY))
    }

    /// Deletes a column family with all its rows, if it exists.
    pub(crate) fn drop_family(&self, name: &str) -> Result<(), rocksdb::Error> {
        // The lock keeps a later family of that name from getting the state of this one.
        let mut blobs = self.blobs.lock();
        blobs.remove(name);
        if self.db.cf_handle(name).is_some() { self.db.drop_cf(name) } else { Ok(()) }
    }

    /// Waits until the rows that were written to a column family survive a crash.
    pub(crate) fn make_durable(&self, name: &str) -> Result<(), rocksdb::Error> {
        if self.options.simulation == Some(Simulation::Spills) {
            return Ok(());
        }
        self.check_descriptors()?;
        self.db.flush_cf(&self.family(name)?.handle)
    }

    /// Whether a column family has a row, or is too damaged to tell.
    pub(crate) fn may_have_rows(&self, family: &str) -> bool {
        self.db.cf_handle(family).is_some_and(|family| {
            let mut rows = self.db.raw_iterator_cf(&family);
            rows.seek_to_first();
            rows.valid() || rows.status().is_err()
        })
    }

    /// Deletes the stores in `dir`, even if they are damaged. They must not be open.
    ///
    /// # Errors
    /// The files cannot be deleted.
    pub fn destroy(dir: impl AsRef<Path>) -> Result<(), OpenError> {
        let dir = dir.as_ref();
        match std::fs::remove_dir_all(dir) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                Err(OpenError::Directory { dir: dir.to_owned(), source })
            }
            _ => Ok(()),
        }
    }

    /// Marks the files as damaged, so that the next [`PartitionStores::open`] fails with
    /// [`OpenError::Condemned`]. For damage that opening them would not detect.
    ///
    /// # Errors
    /// The marker file cannot be written.
    pub fn condemn(&self, reason: &str) -> Result<(), OpenError> {
        let file = self.dir.join(CONDEMNED_FILE);
        std::fs::write(file, reason).map_err(|source| OpenError::Directory { dir: self.dir.clone(), source })
    }

    /// The directory of the database.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// An integer property of RocksDB, such as `rocksdb.estimate-num-keys`, summed over all open
    /// partitions. `None` if the property does not exist.
    pub fn property(&self, name: &str) -> Option<u64> {
        let mut sum = None;
        for &partition in &*self.open.lock() {
            if let Some(family) = self.db.cf_handle(&family_name(partition))
                && let Ok(Some(value)) = self.db.property_int_value_cf(&family, name)
            {
                sum = Some(sum.unwrap_or(0) + value);
            }
        }
        sum
    }

    /// Writes all spilled rows to the new directory `to`, as if a stopped node's directory was copied. For simulations,
    /// whose stores stay open.
    ///
    /// # Errors
    /// RocksDB cannot write the files.
    pub fn copy(&self, to: &Path) -> Result<(), OpenError> {
        let checkpoint = rocksdb::checkpoint::Checkpoint::new(&self.db);
        checkpoint.and_then(|checkpoint| checkpoint.create_checkpoint(to)).map_err(|source| open_error(to, source))
    }

    /// The approximate bytes that a copy of a partition needs.
    pub fn bytes_of(&self, partition: PartitionId) -> u64 {
        if self.options.simulation.is_some() {
            return Simulation::PARTITION_BYTES;
        }
        let Some(family) = self.existing_family(&family_name(partition)) else {
            return 0;
        };
        family.live_blob_bytes() + family.table_bytes() + family.number("rocksdb.cur-size-all-mem-tables")
    }

    /// Compacts all open partitions into as few files as possible. Blocks for about the time that
    /// it takes to read and write all data. The stores can be used meanwhile.
    pub fn compact(&self) {
        let open = self.open.lock().clone();
        for partition in open {
            let everything = None::<&[u8]>;
            // Skip partitions that were dropped meanwhile.
            if let Some(family) = self.db.cf_handle(&family_name(partition)) {
                self.db.compact_range_cf(&family, everything, everything);
            }
        }
    }

    /// The memory that the block cache and the memtables use together.
    pub fn cache_bytes(&self) -> u64 {
        self.memory.used() as u64
    }

    /// The limit of [`Self::cache_bytes`].
    pub fn cache_bytes_max(&self) -> u64 {
        self.memory.bytes as u64
    }

    /// The memory used by changes of all partitions that are not in RocksDB yet.
    pub fn overlay_bytes(&self) -> usize {
        self.overlays_bytes.load(Ordering::Relaxed)
    }

    /// Returns the column family with this name, and creates it if it does not exist.
    pub(crate) fn family(&self, name: &str) -> Result<Family<'_>, rocksdb::Error> {
        loop {
            if let Some(family) = self.existing_family(name) {
                return Ok(family);
            }
            self.check_descriptors()?;
            self.db.create_cf(name, &self.family_options)?;
        }
    }

    pub(crate) fn existing_family(&self, name: &str) -> Option<Family<'_>> {
        let mut blobs = self.blobs.lock();
        let handle = self.db.cf_handle(name)?;
        let blobs = blobs.entry(name.to_owned()).or_insert_with(|| Arc::new(Mutex::new(Blobs::new())));
        Some(Family { db: &self.db, full_disk: &self.full_disk, handle, blobs: Arc::clone(blobs) })
    }

    /// Fails if few file descriptors are left. Call it before RocksDB creates files, because RocksDB handles that
    /// shortage badly. It would create half of a column family; see [`crate::needs_reopening`]. It also does not repeat
    /// a failed flush, so a thread could wait for that forever.
    pub(crate) fn check_descriptors(&self) -> Result<(), rocksdb::Error> {
        let held: Vec<_> = (0..DESCRIPTORS_MIN).map(|_| File::open(&self.dir)).collect();
        if held.iter().all(Result::is_ok) {
            return Ok(());
        }
        // A `rocksdb::Error` has no public constructor, so provoke one with an operation that opens a file.
        match Db::list_cf(&Options::default(), &self.dir) {
            Err(error) if is_out_of_files(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Whether a failure has stopped all writes. RocksDB recovers by itself only from a full disk.
    pub(crate) fn is_read_only(&self) -> bool {
        self.try_write().is_err_and(|error| error.kind() == rocksdb::ErrorKind::IOError && !is_no_space(&error))
    }

    /// Whether damage has stopped all writes.
    pub(crate) fn is_stopped_by_damage(&self) -> bool {
        self.try_write().is_err_and(|error| is_damage(&error))
    }

    fn try_write(&self) -> Result<(), rocksdb::Error> {
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        options.set_no_slowdown(true);
        self.db.write_opt(WriteBatch::default(), &options)
    }

    /// Blocks while the memtables exceed their budget and a flush is about to free some.
    pub(crate) fn wait_for_memtables(&self) {
        // RocksDB starts flushes just below the budget. The margin lets spills continue during those.
        let bytes_max = self.memory.memtables.get_buffer_size() / 4 * 5;
        let is_flushing = || matches!(self.property("rocksdb.num-immutable-mem-table"), Some(1..));
        for _ in 0..MEMTABLES_CHECKS_MAX {
            if self.memory.memtables.get_usage() <= bytes_max || !is_flushing() {
                return;
            }
            std::thread::sleep(MEMTABLES_CHECK_INTERVAL);
        }
    }

    pub(crate) fn open_partitions(&self) -> BTreeSet<PartitionId> {
        self.open.lock().clone()
    }

    pub(crate) fn writers(&self) -> &Threads {
        &self.writers
    }

    pub(crate) fn read_ahead(&self, job: Job) {
        self.readers.run(self.reads.fetch_add(1, Ordering::Relaxed), job);
    }

    /// Whether a column family should [split its filters](crate::filters).
    pub(crate) fn needs_split_filters(&self, family: &Family<'_>) -> bool {
        family.table_bytes() >= self.budget.split_filters_from_bytes
    }

    pub(crate) fn scrubber(&self) -> Option<&Scrubber> {
        self.scrubber.as_ref()
    }

    /// Returns the shared [`Health`] of a partition. It is kept here so that known damage outlasts a restart of the
    /// partition.
    pub(crate) fn health(&self, partition: PartitionId) -> Health {
        self.health.lock().entry(partition).or_default().clone()
    }

    pub(crate) fn db(&self) -> &Db {
        &self.db
    }

    pub(crate) fn options(&self) -> &StoreOptions {
        &self.options
    }

    pub(crate) fn overlays_bytes_max(&self) -> usize {
        self.budget.overlay_bytes
    }

    pub(crate) fn overlays_bytes(&self) -> &AtomicUsize {
        &self.overlays_bytes
    }
}

/// The exclusive right to use a partition. Released when dropped.
pub(crate) struct PartitionLock {
    pub stores: Arc<PartitionStores>,
    pub partition: PartitionId,
}

impl PartitionLock {
    pub fn take(stores: &Arc<PartitionStores>, partition: PartitionId) -> Result<Self, OpenError> {
        if !stores.open.lock().insert(partition) {
            return Err(OpenError::InUse { partition });
        }
        Ok(Self { stores: Arc::clone(stores), partition })
    }
}

impl Drop for PartitionLock {
    fn drop(&mut self) {
        self.stores.open.lock().remove(&self.partition);
    }
}

/// The name of the column family of a partition. It is stored on disk and must not change.
pub(crate) fn family_name(partition: PartitionId) -> String {
    format!("partition-{}", partition.0)
}

/// The name of the column family with the rows that will replace those of a partition.
pub(crate) fn replacement_name(partition: PartitionId) -> String {
    family_name(partition) + REPLACEMENT_SUFFIX
}

pub(crate) fn open_error(dir: &Path, source: rocksdb::Error) -> OpenError {
    let dir = dir.to_owned();
    if is_damage(&source) { OpenError::Corrupt { dir, source } } else { OpenError::Failed { dir, source } }
}
