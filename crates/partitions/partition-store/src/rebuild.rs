//! Replaces the rows of a store with a state from elsewhere: another replica, a snapshot or a salvage.
//!
//! The source can fail halfway, and the node can be killed at any moment. The present rows may then be the last copy,
//! so they stay until their replacement is complete and durable:
//!
//! 1. [`PartitionStore::load`] writes the new rows to a second column family, the *replacement*.
//! 2. [`PartitionStore::finish_load`] adds the applied LSN, flushes the replacement, compares the checksums of its
//!    files, and only then drops the present rows.
//! 3. [`PartitionStore::install_some`] copies the rows to the partition's own family; see [`crate::install`].
//!
//! A store that has nothing to lose is loaded directly. Files are flushed in the order of the writes, so the applied
//! LSN becomes durable last, and a family without one is known to be incomplete. Start at
//! [`PartitionStore::begin_load`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use abide_state_machine::StoreError;
use abide_types::{Epoch, Lsn};
use rocksdb::WriteBatch;

use crate::blobs::{Occasion, Written};
use crate::engine::without_wal;
use crate::error::{DamagedCopy, OpenError};
use crate::files::{self, is_damaged_file};
use crate::layout::{APPLIED_KEY, OWN_TABLE, encode_applied};
use crate::overlay::{Overlay, Tables};
use crate::partition::{Load, PartitionStore};
use crate::scrub::Scrub;
use crate::shared::Content;

impl PartitionStore {
    /// Whether a load would replace anything: rows, or damaged files that may contain some.
    pub fn has_content(&self) -> bool {
        self.applied() > Lsn::ZERO || self.shared.health.damage().is_some()
    }

    /// Prepares the store for [`Self::load`], and discards what an earlier load has left. New views fail until the load
    /// is installed or aborted. Existing views are unaffected.
    ///
    /// # Errors
    /// RocksDB cannot drop a column family.
    ///
    /// # Panics
    /// If a replacement is being installed. It is the only copy of the rows.
    pub fn begin_load(&mut self) -> Result<(), StoreError> {
        assert!(!self.is_installing(), "the replacement is the only copy");
        self.drop_spare()?;
        if !self.has_content() {
            self.load = Load::Direct;
            return self.clear().map_err(|source| self.shared.other_error("drop all rows", source));
        }
        self.load = Load::Beside;
        self.shared.current.lock().loading = true;
        Ok(())
    }

    /// Writes rows of the new state.
    ///
    /// # Errors
    /// RocksDB cannot write them.
    ///
    /// # Panics
    /// If no load was begun, or if a key starts with 0, which is the table of the store itself.
    pub fn load<'r>(&mut self, rows: impl IntoIterator<Item = (&'r [u8], &'r [u8])>) -> Result<(), StoreError> {
        let rows = rows.into_iter().inspect(|(key, _)| {
            assert!(Tables::of(key) != OWN_TABLE, "table 0 is reserved for the store");
        });
        match self.load {
            Load::Direct => self.write_own(rows),
            Load::Beside if self.shared.has_damaged_replacement() => self.write_own(rows),
            Load::Beside => self.write_replacement(rows),
            Load::None | Load::Installing { .. } => panic!("a load must be begun first"),
        }
    }

    /// Completes a load: its rows are the state after the record `applied`; see [`Self::history`] for `history`. Call
    /// [`Self::install_some`] next.
    ///
    /// # Errors
    /// RocksDB cannot write or flush the rows, or the disk has [damaged](crate::is_damaged_copy) them.
    ///
    /// # Panics
    /// If no load was begun.
    pub fn finish_load(&mut self, applied: Lsn, history: Epoch) -> Result<(), StoreError> {
        if self.load == Load::Direct {
            return self.finish_own(applied, history);
        }
        assert!(self.load == Load::Beside, "a load must be begun first");
        if self.shared.has_damaged_replacement() {
            // A salvage changes the loaded rows without noting their tables.
            self.shared.current.lock().tables = Tables::ALL;
            return self.finish_copy(applied, history);
        }
        self.write_replacement([(APPLIED_KEY, &encode_applied(applied, history)[..])])?;
        self.flush_and_verify(self.shared.replacement_name())?;
        self.begin_installation((applied, history)).map_err(|source| self.shared.other_error("drop all rows", source))
    }

    /// Discards the rows of an incomplete load. The store has the state that it had before. An installation cannot be
    /// undone, and starts again.
    ///
    /// # Errors
    /// RocksDB cannot drop a column family.
    pub fn abort_load(&mut self) -> Result<(), StoreError> {
        match self.load {
            Load::Direct => self.begin_empty(),
            Load::Beside => {
                self.load = Load::None;
                let mut current = self.shared.current.lock();
                current.loading = current.is_position_lost;
                drop(current);
                self.drop_spare()
            }
            Load::Installing { position, .. } => {
                self.begin_installation(position).map_err(|source| self.shared.other_error("drop all rows", source))
            }
            Load::None => Ok(()),
        }
    }

    /// Deletes all rows, so that the log is applied from its beginning. The caller must know that the log is complete.
    ///
    /// # Errors
    /// RocksDB cannot drop a column family.
    pub fn begin_empty(&mut self) -> Result<(), StoreError> {
        self.drop_replacement()?;
        self.clear().map_err(|source| self.shared.other_error("drop all rows", source))?;
        self.load = Load::None;
        self.shared.current.lock().loading = false;
        Ok(())
    }

    /// Marks the files of all partitions of this node as damaged, so that the next start creates
    /// new ones. For damage that rebuilding one partition cannot repair, for example when RocksDB
    /// has stopped all writes.
    ///
    /// # Errors
    /// The marker file cannot be written.
    pub fn condemn_all(&self, reason: &str) -> Result<(), OpenError> {
        self.shared.stores.condemn(reason)
    }

    /// Deletes all rows of the partition's own family, and the applied LSN.
    pub(crate) fn clear(&mut self) -> Result<(), rocksdb::Error> {
        // Wait for a running spill. Its rows are deleted as well, so its result is irrelevant.
        let _ = self.join_writer(true);
        self.scrub = Scrub::of(&self.shared);
        {
            let mut current = self.shared.current.lock();
            current.loading = true;
            current.is_position_lost = false;
            current.content = Content::Own;
            current.active = Arc::<Overlay>::default();
            current.frozen = None;
            current.applied = Lsn::ZERO;
            current.spilled = Lsn::ZERO;
            current.history = Epoch(0);
            current.settled = true;
        }
        self.durable = Lsn::ZERO;
        self.count_overlay(0);
        self.drop_own_family()?;
        self.shared.health.reset();
        Ok(())
    }

    fn drop_own_family(&self) -> Result<(), rocksdb::Error> {
        self.shared.current.lock().tables = Tables::default();
        self.shared.unflushed_bytes.store(0, Ordering::Relaxed);
        self.shared.reset_format();
        self.shared.stores.drop_family(self.shared.family_name())
    }

    /// Makes a new copy of the rows durable, and reads its files back, because the disk that holds them may be failing.
    pub(crate) fn flush_and_verify(&self, family: &str) -> Result<(), StoreError> {
        let flushed = self.shared.stores.make_durable(family);
        flushed.map_err(|source| self.shared.other_error("flush new rows", source))?;
        self.verify(family)
    }

    pub(crate) fn verify(&self, family: &str) -> Result<(), StoreError> {
        let listed = self.shared.files_of(family);
        for file in listed.map_err(|source| self.shared.other_error("list the files", source))? {
            let source: Box<dyn std::error::Error + Send + Sync> = match files::check(&file, &mut |_| ()) {
                Ok(()) => continue,
                // A missing file was replaced by a compaction, which has verified its checksums.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) if is_damaged_file(&error) => Box::new(DamagedCopy(error.to_string())),
                Err(error) => Box::new(error),
            };
            return Err(StoreError {
                what: "verify new rows",
                place: file.display().to_string(),
                source: Some(source),
            });
        }
        Ok(())
    }

    /// Drops the column family that does not have the rows of the store.
    fn drop_spare(&self) -> Result<(), StoreError> {
        if !self.shared.has_damaged_replacement() {
            return self.drop_replacement();
        }
        self.drop_own_family().map_err(|source| self.shared.other_error("drop an incomplete copy", source))
    }

    pub(crate) fn drop_replacement(&self) -> Result<(), StoreError> {
        let dropped = self.shared.stores.drop_family(self.shared.replacement_name());
        dropped.map_err(|source| self.shared.other_error("drop a replacement", source))
    }

    fn write_replacement<'r>(&self, rows: impl IntoIterator<Item = (&'r [u8], &'r [u8])>) -> Result<(), StoreError> {
        let shared = &self.shared;
        let failed = |source| shared.other_error("write a replacement", source);
        let family = shared.stores.family(shared.replacement_name()).map_err(failed)?;
        let mut batch = WriteBatch::default();
        let mut written = Written::default();
        for (key, value) in rows {
            written.add(value);
            batch.put_cf(&family.handle, key, value);
        }
        family.note(written);
        family.adjust(Occasion::Load);
        shared.stores.db().write_opt(batch, &without_wal()).map_err(failed)?;
        shared.stores.memory.balance();
        Ok(())
    }

    pub(crate) fn write_own<'r>(&self, rows: impl IntoIterator<Item = (&'r [u8], &'r [u8])>) -> Result<(), StoreError> {
        let shared = &self.shared;
        let mut tables = shared.current.lock().tables;
        let family = shared
            .stores
            .family(shared.family_name())
            .map_err(|source| shared.error("create a column family", source))?;
        let mut batch = WriteBatch::default();
        let mut written = Written::default();
        for (key, value) in rows {
            written.add(value);
            tables.insert(Tables::of(key));
            batch.put_cf(&family.handle, key, value);
        }
        shared.adjust_format(&family, written);
        family.adjust(Occasion::Load);
        shared.stores.db().write_opt(batch, &without_wal()).map_err(|source| shared.error("load rows", source))?;
        shared.stores.memory.balance();
        shared.current.lock().tables = tables;
        Ok(())
    }

    /// Writes the applied LSN to the partition's own family, which makes the store usable.
    pub(crate) fn finish_own(&mut self, applied: Lsn, history: Epoch) -> Result<(), StoreError> {
        self.write_own([(APPLIED_KEY, &encode_applied(applied, history)[..])])?;
        let shared = &self.shared;
        let mut current = shared.current.lock();
        current.applied = applied;
        current.spilled = applied;
        current.history = history;
        current.loading = false;
        current.is_position_lost = false;
        current.content = Content::Own;
        drop(current);
        self.load = Load::None;
        // Flush at the next maintenance. Otherwise a crash would require another transfer.
        shared.unflushed_bytes.store(shared.stores.options().flush_after_bytes, Ordering::Relaxed);
        self.next_check = abide_clock::now();
        self.next_flush = abide_clock::now();
        Ok(())
    }
}
