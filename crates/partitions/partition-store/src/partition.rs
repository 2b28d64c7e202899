//! The store of one partition, as its processor uses it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use abide_clock::Instant;
use abide_state_machine::{Store, StoreError};
use abide_types::{Epoch, Lsn, PartitionId};
use bytes::Bytes;

use crate::background::BackgroundReader;
use crate::engine::LARGE_BYTES_MIN;
use crate::error::{OpenError, is_damage, is_no_space, is_out_of_files};
use crate::flush_times::FlushTimes;
use crate::health::Health;
use crate::layout::{OWN_TABLE, ROWS_START};
use crate::merge;
use crate::overlay::{Below, Tables};
use crate::reader::PartitionReader;
use crate::scrub::Scrub;
use crate::shared::{Frozen, Shared};
use crate::stores::{PartitionLock, PartitionStores, open_error};
use crate::write::Write;

/// How often [`PartitionStore::maintain`] checks the time and the files.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// While all overlays together exceed their limit, an overlay is spilled as soon as it has this size. Spilling a
/// smaller one would free little memory.
const SPILL_BYTES_MIN: usize = 256 << 10;

/// The rows of one partition. The processor owns the store and is the only writer.
///
/// Reads see all earlier writes. A write is durable when the LSN of its record is at or below
/// [`PartitionStore::durable_applied`].
pub struct PartitionStore {
    pub(crate) shared: Arc<Shared>,
    /// The background write of the frozen overlay, if there is one. It ends before another overlay is frozen and before
    /// the lock on the partition is released.
    pub(crate) writer: Option<Arc<Write>>,
    /// The share of this partition in the total size of all overlays.
    counted_bytes: usize,
    pub(crate) durable: Lsn,
    pub(crate) next_check: Instant,
    pub(crate) next_flush: Instant,
    flush_times: FlushTimes,
    pub(crate) scrub: Scrub,
    background: BackgroundReader,
    pub(crate) load: Load,
    lock: PartitionLock,
}

/// The phase of a *load*, which replaces all rows of the store; see [`crate::rebuild`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Load {
    None,
    /// The store had no content, so the new rows go directly to its own column family.
    Direct,
    /// The store keeps its rows, and the new ones go to its [spare column family](Shared::spare_name).
    Beside,
    /// The replacement is complete and is being copied to the store's own column family. The copy continues at the key
    /// `from`. `position` is the applied LSN and the history of the replacement.
    Installing {
        from: Vec<u8>,
        position: (Lsn, Epoch),
    },
}

impl PartitionStores {
    /// Opens a partition, which is empty if it does not exist. It can be opened only once at a
    /// time.
    ///
    /// # Errors
    /// The partition is already open, or RocksDB fails. A partition with damaged files does open; see
    /// [`PartitionStore::health`].
    pub fn partition(self: &Arc<Self>, partition: PartitionId) -> Result<PartitionStore, OpenError> {
        PartitionStore::open(PartitionLock::take(self, partition)?)
    }
}

impl PartitionStore {
    fn open(lock: PartitionLock) -> Result<Self, OpenError> {
        let shared = Arc::new(Shared::open(Arc::clone(&lock.stores), lock.partition)?);
        let interval = shared.stores.options().flush_interval;
        let now = abide_clock::now();
        let flush_times = FlushTimes::new(lock.partition, interval, now);
        let mut store = Self {
            scrub: Scrub::of(&shared),
            background: BackgroundReader::new(Arc::clone(&shared)),
            shared,
            writer: None,
            counted_bytes: 0,
            durable: Lsn::ZERO,
            next_check: now,
            next_flush: flush_times.after(now),
            flush_times,
            load: Load::None,
            lock,
        };
        let dir = store.shared.stores.dir().to_owned();
        store.resume().map_err(|source| open_error(&dir, source))?;
        Ok(store)
    }

    /// Reads the durable LSN of a store that was just opened, and resumes or discards an interrupted load; see
    /// [`crate::rebuild`].
    fn resume(&mut self) -> Result<(), rocksdb::Error> {
        self.resume_replacement()?;
        if self.is_position_lost() || self.is_installing() {
            return Ok(());
        }
        // A store that was dropped and reopened within one process can have rows that are not flushed yet.
        match self.shared.read_durable() {
            Ok(durable) => self.durable = durable,
            Err(source) if is_damage(&source) => self.shared.health.note_damage(source.into_string()),
            Err(source) => return Err(source),
        }
        Ok(())
    }

    /// Returns what is known about damage to the files. A damaged store still accepts writes and reads of intact rows.
    pub fn health(&self) -> &Health {
        &self.shared.health
    }

    /// Whether damage has left the store without an applied LSN: that row is damaged, or the store's rows are in a
    /// damaged replacement. Do not apply records to such a store. Only a load makes it usable again.
    pub fn is_position_lost(&self) -> bool {
        self.shared.current.lock().is_position_lost
    }

    /// Makes the store usable again after a failure in the middle of a record. The changes since the last spill are
    /// discarded, so their records have to be applied again.
    ///
    /// # Errors
    /// The last spill has failed.
    pub fn discard_partial_record(&mut self) -> Result<(), StoreError> {
        if self.shared.current.lock().settled {
            return Ok(());
        }
        self.join_writer(true)?;
        self.shared.write_frozen().map_err(|source| self.shared.error("write rows", source))?;
        let mut current = self.shared.current.lock();
        current.active = Arc::default();
        current.applied = current.spilled;
        current.settled = true;
        drop(current);
        self.shared.settled.notify_all();
        self.count_overlay(0);
        Ok(())
    }

    /// The partition.
    pub fn partition(&self) -> PartitionId {
        self.lock.partition
    }

    /// Returns the value of `key`.
    ///
    /// # Errors
    /// RocksDB cannot read it; see [`crate::is_corruption`].
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.shared.get(key)
    }

    /// Like [`Self::get`], for a row that will soon be read again and changed. A small row is copied into the overlay,
    /// where it stays until the next spill.
    ///
    /// # Errors
    /// As for [`Self::get`].
    pub fn preload(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let value = self.get(key)?;
        if let Some(value) = value.as_ref().filter(|value| value.len() < LARGE_BYTES_MIN) {
            let active = &mut self.shared.current.lock().active;
            Arc::make_mut(active).put(key, value.clone(), Below::Likely);
        }
        Ok(value)
    }

    /// Sets `key` to `value`. Avoid a small slice of a large buffer: the whole buffer stays in memory until the next
    /// spill, but the memory limits count only the slice.
    ///
    /// # Panics
    /// If the key is empty or starts with 0, which is the table of the store itself.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.set(&key.into(), value.into(), Below::Unknown);
    }

    fn set(&mut self, key: &[u8], value: Bytes, below: Below) {
        assert!(Tables::of(key) != OWN_TABLE, "table 0 is reserved for the store");
        let mut current = self.shared.current.lock();
        current.settled = false;
        Arc::make_mut(&mut current.active).put(key, value, below);
    }

    /// Removes `key`. Does nothing if it is absent.
    pub fn delete(&mut self, key: impl Into<Bytes>) {
        let key = key.into();
        let mut current = self.shared.current.lock();
        current.settled = false;
        let below = if current.tables.contains(Tables::of(&key)) { Below::Likely } else { Below::Absent };
        Arc::make_mut(&mut current.active).delete(&key, below);
    }

    /// Passes the rows in `[from, to)` to `visit` in order until it returns `Break`.
    ///
    /// # Errors
    /// RocksDB cannot read the next row. `visit` has received the rows before it.
    pub fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let from = from.max(ROWS_START);
        if to <= from {
            return Ok(());
        }
        // Release the lock first, because `visit` can read from the store.
        let (active, frozen, tables) = {
            let current = self.shared.current.lock();
            let frozen = current.frozen.clone();
            (Arc::clone(&current.active), frozen, current.tables)
        };
        let overlays = std::iter::once(&active).chain(frozen.as_ref().map(|frozen| &frozen.overlay));
        let changes = overlays.map(|overlay| overlay.changes(from, to));
        let base = self.shared.rows_between(tables, from, to);
        let scanned = merge::scan(changes, base, from, |key, value| visit(key, &value.to_bytes()));
        scanned.map_err(|source| self.shared.error("scan rows", source))
    }

    /// Marks all changes of the records up to `lsn` as complete. Readers see no state in between.
    ///
    /// # Panics
    /// If a later record was already applied. Records are applied in order.
    pub fn set_applied(&mut self, lsn: Lsn) {
        let mut current = self.shared.current.lock();
        assert!(current.applied <= lsn, "records are applied in order");
        current.applied = lsn;
        current.settled = true;
        drop(current);
        self.shared.settled.notify_all();
    }

    /// The last applied record, or [`Lsn::ZERO`].
    pub fn applied(&self) -> Lsn {
        self.shared.current.lock().applied
    }

    /// The last record whose effects survive a crash, as of the last [`PartitionStore::maintain`]
    /// or [`PartitionStore::flush`].
    pub fn durable_applied(&self) -> Lsn {
        self.durable
    }

    /// The epoch of the last log recovery that this store has taken into account, or epoch 0 if the log was never
    /// recovered.
    ///
    /// A recovery can discard committed records and reuse their LSNs, so the applied LSN alone does not identify a
    /// state. The store contains none of the records that this recovery discarded.
    pub fn history(&self) -> Epoch {
        self.shared.current.lock().history
    }

    /// Sets [`Self::history`]. The new value becomes durable with the records that are applied next.
    pub fn set_history(&mut self, history: Epoch) {
        self.shared.current.lock().history = history;
    }

    /// The memory used by changes that are not in RocksDB yet.
    pub fn overlay_bytes(&self) -> usize {
        let current = self.shared.current.lock();
        let frozen = current.frozen.as_ref();
        current.active.bytes() + frozen.map_or(0, |frozen| frozen.overlay.bytes())
    }

    /// Whether RocksDB rejects the writes of all partitions until the stores are opened again.
    pub fn is_read_only(&self) -> bool {
        self.shared.stores.is_read_only()
    }

    /// Whether RocksDB rejects the writes of all partitions because of damage. The node then needs a new database; see
    /// [`Self::condemn_all`].
    pub fn is_stopped_by_damage(&self) -> bool {
        self.shared.stores.is_stopped_by_damage()
    }

    /// Creates a handle for reading from other threads.
    pub fn reader(&self) -> PartitionReader {
        PartitionReader::new(Arc::clone(&self.shared))
    }

    /// The handle for bringing rows into the cache on other threads.
    pub fn background(&self) -> &BackgroundReader {
        &self.background
    }

    /// Keeps the overlay, the memtables and the files within their limits. Call it between records
    /// as often as you like, because it usually only compares two numbers.
    ///
    /// Spills run on a separate thread, and flushes on RocksDB's threads, so this does not wait for
    /// writes. Returns whether the next spill is overdue. If it is, call
    /// [`PartitionStore::catch_up`] before further changes, because memory is limited.
    ///
    /// # Errors
    /// A write to RocksDB failed, now or since the last call. The partition cannot continue.
    pub fn maintain(&mut self) -> Result<bool, StoreError> {
        let options = *self.shared.stores.options();
        let active_bytes = self.shared.current.lock().active.bytes();
        let all_bytes = self.count_overlay(active_bytes);
        let mut is_behind = false;
        let pressed = all_bytes > self.shared.stores.overlays_bytes_max();
        if options.spill_after_bytes <= active_bytes || pressed && active_bytes >= SPILL_BYTES_MIN {
            if self.join_writer(false)? {
                self.freeze()?;
                self.start_writer();
            } else {
                let overdue = options.spill_after_bytes.saturating_mul(2) <= active_bytes;
                is_behind = overdue || pressed;
            }
        }
        let now = abide_clock::now();
        if now < self.next_check {
            return Ok(is_behind);
        }
        self.next_check = now + CHECK_INTERVAL;
        self.scrub.check(&self.shared, now);
        self.check_limits(now, options.flush_after_bytes)?;
        Ok(is_behind)
    }

    /// Waits for the running spill, if there is one. Its changes have then left the memory of the overlays.
    pub async fn until_spilled(&mut self) {
        if let Some(write) = &self.writer {
            write.finished().await;
        }
    }

    /// Waits for the running spill and starts the next one. This can take seconds when the disk does
    /// not keep up.
    ///
    /// # Errors
    /// The write failed. The partition cannot continue.
    pub async fn catch_up(&mut self) -> Result<(), StoreError> {
        self.until_spilled().await;
        self.join_writer(true)?;
        self.freeze()?;
        self.start_writer();
        Ok(())
    }

    /// Writes all changes and the applied LSN to RocksDB in one batch and waits for it. This does
    /// not make them durable: after a crash, the store has the state of the last flush.
    ///
    /// # Errors
    /// The write failed. The changes are still in memory.
    pub fn spill(&mut self) -> Result<(), StoreError> {
        self.join_writer(true)?;
        loop {
            // Retry a failed spill first, because its changes precede the others.
            self.shared.write_frozen().map_err(|source| self.shared.error("write rows", source))?;
            if !self.freeze()? {
                break;
            }
        }
        self.count_overlay(0);
        Ok(())
    }

    /// Spills and waits until all changes are flushed to files, so that they survive a crash.
    ///
    /// # Errors
    /// The write failed. After a crash, the store has the state of
    /// [`PartitionStore::durable_applied`].
    pub fn flush(&mut self) -> Result<(), StoreError> {
        self.spill()?;
        let applied = self.applied();
        if self.durable < applied {
            self.shared.flush(true)?;
            self.durable = applied;
        }
        self.next_flush = self.flush_times.after(abide_clock::now());
        Ok(())
    }

    /// Moves the next flush by [`Self::maintain`] forward to `limit` from now, unless it is due earlier.
    pub fn flush_within(&mut self, limit: Duration) {
        self.next_flush = self.next_flush.min(abide_clock::now() + limit);
    }

    /// Makes the next call of [`Self::maintain`] start a flush, even if it has just checked the time.
    pub fn request_flush(&mut self) {
        self.flush_within(Duration::ZERO);
        self.next_check = self.next_flush;
    }

    /// Updates the durable LSN, and starts a flush if one is due. This is the part of [`Self::maintain`] that depends
    /// on the time and the files.
    fn check_limits(&mut self, now: Instant, bytes_max: usize) -> Result<(), StoreError> {
        if let Some(limit) = self.shared.stores.full_disk.flush_limit() {
            self.flush_within(limit);
        }
        self.shared.stores.memory.balance();
        let written = self.join_writer(false)?;
        let (applied, spilled) = {
            let current = self.shared.current.lock();
            (current.applied, current.spilled)
        };
        if self.durable < spilled {
            // RocksDB can also start a flush by itself.
            let durable = self.shared.read_durable();
            let durable = durable.map_err(|source| self.shared.error("read a row", source))?;
            self.durable = self.durable.max(durable);
        }
        let unflushed = self.counted_bytes + self.shared.unflushed_bytes.load(Ordering::Relaxed);
        let idle = &self.shared.stores.idle;
        let requests = &self.shared.stores.spill_requests;
        requests.note_progress(self.lock.partition, applied, spilled);
        let is_requested = requests.is_pending(self.lock.partition);
        if idle.lock().is_worth_a_flush(self.lock.partition, applied, unflushed, now) || is_requested {
            self.next_flush = now;
        }
        let due = self.next_flush <= now && self.durable < applied;
        if due && written {
            self.freeze()?;
            self.shared.unflushed_bytes.store(bytes_max, Ordering::Relaxed);
            self.start_writer();
        }
        if self.next_flush <= now && (written || applied <= self.durable) {
            self.next_flush = self.flush_times.after(now);
        }
        Ok(())
    }

    /// Records that this partition's overlay has `bytes`, and returns the new total for all partitions of the node.
    pub(crate) fn count_overlay(&mut self, bytes: usize) -> usize {
        let sum = self.shared.stores.overlays_bytes();
        let before = if self.counted_bytes <= bytes {
            let more = bytes - self.counted_bytes;
            sum.fetch_add(more, Ordering::Relaxed) + more
        } else {
            let less = self.counted_bytes - bytes;
            sum.fetch_sub(less, Ordering::Relaxed) - less
        };
        self.counted_bytes = bytes;
        before
    }

    /// Collects the result of the background write if it has finished, or waits for it if `wait` is set. Returns
    /// `false` if the write is still running, and `true` otherwise.
    pub(crate) fn join_writer(&mut self, wait: bool) -> Result<bool, StoreError> {
        let Some(writer) = self.writer.take() else {
            return Ok(true);
        };
        if !wait && !writer.is_finished() {
            self.writer = Some(writer);
            return Ok(false);
        }
        match writer.wait() {
            // The frozen changes stay readable and are retried. RocksDB recovers by itself.
            Some(Err(source)) if is_no_space(&source) => {
                tracing::error!(partition = %self.partition(), error = %source,
                    "the disk is full; keeping changes in memory until there is space");
            }
            Some(Err(source)) if is_out_of_files(&source) && !self.is_read_only() => {
                tracing::warn!(partition = %self.partition(), error = %source,
                    "too many open files; keeping changes in memory until some are closed");
            }
            Some(written) => written.map_err(|source| self.shared.error("write rows", source))?,
            None => {
                return Err(self.shared.bare_error("write rows because the thread panicked"));
            }
        }
        Ok(true)
    }

    /// Turns the active overlay into the frozen one, which no longer changes and can be written to RocksDB. Returns
    /// `false` if no record was applied since the last spill, or if the previous frozen overlay is not written yet.
    ///
    /// # Errors
    /// A record was only partially applied. Its changes must not be kept and are lost with the
    /// overlay.
    pub(crate) fn freeze(&mut self) -> Result<bool, StoreError> {
        let mut current = self.shared.current.lock();
        if current.frozen.is_some() || current.spilled == current.applied {
            return Ok(false);
        }
        if !current.settled {
            drop(current);
            return Err(self.shared.bare_error("spill in the middle of a record"));
        }
        let overlay = std::mem::take(&mut current.active);
        current.tables.extend(overlay.tables());
        current.frozen = Some(Frozen { overlay, applied: current.applied, history: current.history });
        Ok(true)
    }

    fn start_writer(&mut self) {
        let shared = Arc::clone(&self.shared);
        let flush_after = shared.stores.options().flush_after_bytes;
        let is_simulated = shared.stores.options().simulation.is_some();
        let (write, job) = Write::new(move || {
            shared.stores.wait_for_memtables();
            shared.write_frozen()?;
            if flush_after <= shared.unflushed_bytes.load(Ordering::Relaxed) {
                shared.begin_flush(is_simulated)?;
            }
            Ok(())
        });
        self.shared.stores.writers().run(self.partition().0.into(), job);
        self.writer = Some(write);
    }
}

impl Drop for PartitionStore {
    fn drop(&mut self) {
        self.background.close();
        // Wait for the writer before another owner can open the partition.
        if let Err(error) = self.join_writer(true) {
            tracing::error!(partition = %self.partition(), %error, "cannot spill the last changes");
        }
        self.count_overlay(0);
    }
}

impl Store for PartitionStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Self::get(self, key)
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        Self::put(self, key, value);
    }

    fn create(&mut self, key: Bytes, value: Bytes) {
        debug_assert!(!matches!(self.get(&key), Ok(Some(_))), "a created row is absent");
        self.set(&key, value, Below::Absent);
    }

    fn delete(&mut self, key: Bytes) {
        Self::delete(self, key);
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        Self::scan(self, from, to, visit)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt as _;
    use futures::executor::block_on;

    use super::*;
    use crate::stores::StoreOptions;

    #[test]
    fn a_preloaded_row_is_in_memory_and_can_be_deleted() {
        let dir = tempfile::tempdir().expect("a directory");
        let stores = PartitionStores::open(dir.path(), StoreOptions::default());
        let mut store = stores.expect("a new database").partition(PartitionId(1)).expect("a new partition");
        store.put(vec![1, 1], "row");
        store.set_applied(Lsn(1));
        store.flush().expect("the disk has room");
        assert_eq!(store.preload(&[1, 2]).expect("no damage"), None);
        assert_eq!(store.overlay_bytes(), 0);
        assert_eq!(store.preload(&[1, 1]).expect("no damage"), Some("row".into()));
        assert_ne!(store.overlay_bytes(), 0);
        store.delete(vec![1, 1]);
        store.set_applied(Lsn(2));
        store.flush().expect("the disk has room");
        assert_eq!(store.get(&[1, 1]).expect("no damage"), None);
    }

    #[test]
    fn maintenance_does_not_wait_for_a_slow_disk() {
        let dir = tempfile::tempdir().expect("a directory");
        let options = StoreOptions { spill_after_bytes: 1_000, ..StoreOptions::default() };
        let stores = PartitionStores::open(dir.path(), options).expect("a new database");
        let mut store = stores.partition(PartitionId(1)).expect("a new partition");
        let (disk, writes) = mpsc::channel::<()>();
        let (write, job) = Write::new(move || {
            // Ends when the sender is dropped.
            let _ = writes.recv();
            Ok(())
        });
        stores.writers().run(1, job);
        store.writer = Some(write);
        store.put(vec![1, 1], vec![0; 3_000]);
        store.set_applied(Lsn(1));
        assert!(store.maintain().expect("no write failed"));
        assert!(store.catch_up().now_or_never().is_none());
        drop(disk);
        block_on(store.catch_up()).expect("no write failed");
        store.put(vec![1, 2], vec![0; 3_000]);
        store.set_applied(Lsn(2));
        store.flush().expect("the disk has room");
        assert_eq!(store.durable_applied(), Lsn(2));
    }
}
