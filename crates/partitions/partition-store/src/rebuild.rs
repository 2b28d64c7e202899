//! Replaces the rows of a store with a state from elsewhere: another replica, a snapshot or a salvage.
//!
//! The source can fail halfway, and the node can be killed at any moment. The present rows may then be the last copy,
//! so they stay until their replacement is complete and durable:
//!
//! 1. [`PartitionStore::load`] writes the new rows to a second column family, the *replacement*.
//! 2. [`PartitionStore::finish_load`] adds the applied LSN, flushes the replacement, compares the checksums of its
//!    files, and only then drops the present rows.
//! 3. [`PartitionStore::install_some`] copies the rows to the partition's own family, because RocksDB cannot rename one
//!    and snapshots contain its name. The replacement is dropped when the copy is durable. After a crash, this step
//!    starts again.
//!
//! A store that has nothing to lose is loaded directly. Files are flushed in the order of the writes, so the applied
//! LSN becomes durable last, and a family without one is known to be incomplete. Start at
//! [`PartitionStore::begin_load`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use abide_state_machine::StoreError;
use abide_types::{Epoch, Lsn};
use rocksdb::{ReadOptions, WriteBatch};

use crate::engine::{BLOB_BYTES_MIN, without_wal};
use crate::error::OpenError;
use crate::files;
use crate::layout::{APPLIED_KEY, OWN_TABLE, decode_applied, encode_applied};
use crate::overlay::{Overlay, Tables};
use crate::partition::{Load, PartitionStore};
use crate::verify::Verifier;

/// The bytes of rows that [`PartitionStore::install_some`] copies at a time.
const INSTALLED_BYTES: usize = 1 << 20;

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
        self.drop_replacement()?;
        if !self.has_content() {
            self.load = Load::Direct;
            return self.clear();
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
            Load::Beside => self.write_replacement(rows),
            Load::None | Load::Installing { .. } => panic!("a load must be begun first"),
        }
    }

    /// Completes a load: its rows are the state after the record `applied`; see [`Self::history`] for `history`. Call
    /// [`Self::install_some`] next.
    ///
    /// # Errors
    /// RocksDB cannot write or flush the rows.
    ///
    /// # Panics
    /// If no load was begun.
    pub fn finish_load(&mut self, applied: Lsn, history: Epoch) -> Result<(), StoreError> {
        if self.load == Load::Direct {
            return self.finish_own(applied, history);
        }
        assert!(self.load == Load::Beside, "a load must be begun first");
        self.write_replacement([(APPLIED_KEY, &encode_applied(applied, history)[..])])?;
        let flushed = self.shared.stores.make_durable(self.shared.replacement_name());
        flushed.map_err(|source| self.shared.other_error("flush a replacement", source))?;
        self.verify_replacement()?;
        self.load = Load::installing();
        self.clear()
    }

    /// Discards the rows of an incomplete load. The store has the state that it had before.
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
                self.drop_replacement()
            }
            Load::None | Load::Installing { .. } => Ok(()),
        }
    }

    /// Whether a complete replacement still has to be copied by [`Self::install_some`]. The store is unusable until
    /// then. A store can be in this state right after it was opened, if an installation was interrupted.
    pub fn is_installing(&self) -> bool {
        matches!(self.load, Load::Installing { .. })
    }

    /// Copies the next rows of a complete replacement into the store. Call it until [`Self::is_installing`] is false.
    ///
    /// # Errors
    /// RocksDB cannot read or write the rows. The installation starts again when the store is opened.
    pub fn install_some(&mut self) -> Result<(), StoreError> {
        let Load::Installing { from } = self.load.clone() else {
            return Ok(());
        };
        let shared = Arc::clone(&self.shared);
        let failed = |source| shared.other_error("read a replacement", source);
        let db = shared.stores.db();
        let replacement = shared.stores.family(shared.replacement_name()).map_err(failed)?;
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let mut rows = db.raw_iterator_cf_opt(&replacement, options);
        rows.seek(from);
        let mut found = Vec::new();
        let mut bytes = 0;
        while let Some((key, value)) = rows.item().filter(|_| bytes < INSTALLED_BYTES) {
            bytes += key.len() + value.len();
            found.push((key.to_vec(), value.to_vec()));
            rows.next();
        }
        rows.status().map_err(failed)?;
        self.write_own(found.iter().map(|(key, value)| (&key[..], &value[..])))?;
        if let Some(next) = rows.key() {
            self.load = Load::Installing { from: next.into() };
            return Ok(());
        }
        let row = db.get_cf(&replacement, APPLIED_KEY).map_err(failed)?;
        let (applied, history) = row
            .and_then(|row| decode_applied(&row).ok())
            .ok_or_else(|| shared.bare_error("find the applied record of a replacement"))?;
        self.finish_own(applied, history)?;
        shared.flush(true)?;
        self.durable = applied;
        self.drop_replacement()
    }

    /// Deletes all rows, so that the log is applied from its beginning. The caller must know that the log is complete.
    ///
    /// # Errors
    /// RocksDB cannot drop a column family.
    pub fn begin_empty(&mut self) -> Result<(), StoreError> {
        self.drop_replacement()?;
        self.clear()?;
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
    fn clear(&mut self) -> Result<(), StoreError> {
        // Wait for a running spill. Its rows are deleted as well, so its result is irrelevant.
        let _ = self.join_writer(true);
        self.verifier.stop();
        self.verifier = Verifier::new(&self.shared);
        {
            let mut current = self.shared.current.lock();
            current.loading = true;
            current.is_position_lost = false;
            current.active = Arc::<Overlay>::default();
            current.frozen = None;
            current.applied = Lsn::ZERO;
            current.spilled = Lsn::ZERO;
            current.history = Epoch(0);
            current.settled = true;
            current.tables = Tables::default();
        }
        self.shared.unflushed_bytes.store(0, Ordering::Relaxed);
        self.shared.reset_format();
        self.durable = Lsn::ZERO;
        self.count_overlay(0);
        let dropped = self.shared.stores.drop_family(self.shared.family_name());
        dropped.map_err(|source| self.shared.other_error("drop all rows", source))?;
        self.shared.health.reset();
        Ok(())
    }

    /// Reads the files of the replacement back, because the disk that holds them may be failing.
    fn verify_replacement(&self) -> Result<(), StoreError> {
        let shared = &self.shared;
        let listed = shared.table_files(shared.replacement_name());
        for file in listed.map_err(|source| shared.other_error("list the files", source))? {
            // A missing file was replaced by a compaction, which has verified its checksums.
            if let Err(error) = files::check(&file, &mut |_| ())
                && error.kind() != io::ErrorKind::NotFound
            {
                return Err(StoreError {
                    what: "verify a replacement",
                    place: file.display().to_string(),
                    source: Some(Box::new(error)),
                });
            }
        }
        Ok(())
    }

    fn drop_replacement(&self) -> Result<(), StoreError> {
        let dropped = self.shared.stores.drop_family(self.shared.replacement_name());
        dropped.map_err(|source| self.shared.other_error("drop a replacement", source))
    }

    fn write_replacement<'r>(&self, rows: impl IntoIterator<Item = (&'r [u8], &'r [u8])>) -> Result<(), StoreError> {
        let shared = &self.shared;
        let failed = |source| shared.other_error("write a replacement", source);
        let family = shared.stores.family(shared.replacement_name()).map_err(failed)?;
        let mut batch = WriteBatch::default();
        for (key, value) in rows {
            batch.put_cf(&family, key, value);
        }
        shared.stores.db().write_opt(batch, &without_wal()).map_err(failed)?;
        shared.stores.memory.balance();
        Ok(())
    }

    fn write_own<'r>(&self, rows: impl IntoIterator<Item = (&'r [u8], &'r [u8])>) -> Result<(), StoreError> {
        let shared = &self.shared;
        let mut tables = shared.current.lock().tables;
        let family = shared
            .stores
            .family(shared.family_name())
            .map_err(|source| shared.error("create a column family", source))?;
        let mut batch = WriteBatch::default();
        let mut wants_blobs = false;
        for (key, value) in rows {
            wants_blobs |= value.len() >= BLOB_BYTES_MIN && shared.stores.allows_blobs();
            tables.insert(Tables::of(key));
            batch.put_cf(&family, key, value);
        }
        shared.adjust_format(&family, wants_blobs);
        shared.stores.db().write_opt(batch, &without_wal()).map_err(|source| shared.error("load rows", source))?;
        shared.stores.memory.balance();
        shared.current.lock().tables = tables;
        Ok(())
    }

    /// Writes the applied LSN to the partition's own family, which makes the store usable.
    fn finish_own(&mut self, applied: Lsn, history: Epoch) -> Result<(), StoreError> {
        self.write_own([(APPLIED_KEY, &encode_applied(applied, history)[..])])?;
        let shared = &self.shared;
        let mut current = shared.current.lock();
        current.applied = applied;
        current.spilled = applied;
        current.history = history;
        current.loading = false;
        drop(current);
        self.load = Load::None;
        // Flush at the next maintenance. Otherwise a crash would require another transfer.
        shared.unflushed_bytes.store(shared.stores.options().flush_after_bytes, Ordering::Relaxed);
        self.next_check = abide_clock::now();
        self.next_flush = abide_clock::now();
        Ok(())
    }
}
