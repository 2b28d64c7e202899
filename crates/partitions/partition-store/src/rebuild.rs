//! Rebuilds a store from the state of another replica.
//!
//! [`PartitionStore::clear`] deletes everything, [`PartitionStore::load`] writes rows directly to
//! RocksDB, and [`PartitionStore::finish_load`] writes the applied LSN. A store that is opened with
//! rows but without an applied LSN is emptied, so an aborted transfer is never used. Files are
//! flushed in the order of the writes, so the applied LSN becomes durable last.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use abide_state_machine::StoreError;
use abide_types::{Epoch, Lsn};
use rocksdb::{WriteBatch, WriteOptions};

use crate::blobs::Blobs;
use crate::engine::BLOB_BYTES_MIN;
use crate::error::OpenError;
use crate::layout::{APPLIED_KEY, OWN_TABLE, encode_applied};
use crate::overlay::{Overlay, Tables};
use crate::partition::PartitionStore;
use crate::verify::Verifier;

impl PartitionStore {
    /// Deletes all rows and the applied LSN. New views fail until [`PartitionStore::finish_load`]
    /// or, if the store stays empty, [`PartitionStore::begin_empty`]. Existing views are
    /// unaffected.
    ///
    /// # Errors
    /// RocksDB cannot drop the column family. The store is then unusable.
    pub fn clear(&mut self) -> Result<(), StoreError> {
        // The rows that it wrote are deleted as well, so its result is irrelevant.
        let _ = self.join_writer(true);
        self.verifier.stop();
        self.verifier = Verifier::new(&self.shared);
        {
            let mut current = self.shared.current.lock();
            current.loading = true;
            current.active = Arc::<Overlay>::default();
            current.frozen = None;
            current.applied = Lsn::ZERO;
            current.spilled = Lsn::ZERO;
            current.history = Epoch(0);
            current.settled = true;
            current.tables = Tables::default();
        }
        self.shared.unflushed_bytes.store(0, Ordering::Relaxed);
        *self.shared.blobs.lock() = Blobs::default();
        self.durable = Lsn::ZERO;
        self.count_overlay(0);
        if self.shared.family().is_none() {
            return Ok(());
        }
        let dropped = self.shared.stores.db().drop_cf(self.shared.family_name());
        dropped.map_err(|source| self.shared.error("drop all rows", source))
    }

    /// Writes rows of a state that is being transferred.
    ///
    /// # Errors
    /// RocksDB cannot write them.
    ///
    /// # Panics
    /// If the store was not cleared before, or if a key starts with 0, which is the table of the
    /// store itself.
    pub fn load<'r>(
        &mut self,
        rows: impl IntoIterator<Item = (&'r [u8], &'r [u8])>,
    ) -> Result<(), StoreError> {
        let mut tables = {
            let current = self.shared.current.lock();
            assert!(current.loading, "the store must be cleared before a load");
            current.tables
        };
        let shared = &self.shared;
        let family = (shared.stores.family(shared.family_name()))
            .map_err(|source| shared.error("create a column family", source))?;
        let mut batch = WriteBatch::default();
        let mut wants_blobs = false;
        for (key, value) in rows {
            wants_blobs |= BLOB_BYTES_MIN <= value.len() && shared.stores.allows_blobs();
            let table = Tables::of(key);
            assert!(table != OWN_TABLE, "table 0 is reserved for the store");
            tables.insert(table);
            batch.put_cf(&family, key, value);
        }
        (shared.blobs.lock()).adjust(shared.stores.db(), &family, wants_blobs);
        (shared.stores.db())
            .write_opt(batch, &without_wal())
            .map_err(|source| shared.error("load rows", source))?;
        shared.current.lock().tables = tables;
        Ok(())
    }

    /// Completes a load: the rows are the state after the record `applied`. It is durable when
    /// [`PartitionStore::durable_applied`] returns this record.
    ///
    /// # Errors
    /// RocksDB cannot write the applied LSN.
    ///
    /// # Panics
    /// If the store was not cleared before.
    pub fn finish_load(&mut self, applied: Lsn) -> Result<(), StoreError> {
        let shared = &self.shared;
        let family = (shared.stores.family(shared.family_name()))
            .map_err(|source| shared.error("create a column family", source))?;
        let mut batch = WriteBatch::default();
        let history = shared.current.lock().history;
        batch.put_cf(&family, APPLIED_KEY, encode_applied(applied, history));
        (shared.stores.db())
            .write_opt(batch, &without_wal())
            .map_err(|source| shared.error("finish a load", source))?;
        let mut current = shared.current.lock();
        assert!(current.loading, "the store must be cleared before a load");
        current.applied = applied;
        current.spilled = applied;
        current.loading = false;
        drop(current);
        // Flush at the next maintenance. Otherwise a crash would require another transfer.
        shared
            .unflushed_bytes
            .store(shared.stores.options().flush_after_bytes, Ordering::Relaxed);
        self.next_check = abide_clock::now();
        self.next_flush = abide_clock::now();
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

    /// Completes a clear without a load. The log is then replayed from its beginning.
    ///
    /// # Errors
    /// The rows of an aborted transfer cannot be deleted.
    pub fn begin_empty(&mut self) -> Result<(), StoreError> {
        self.clear()?;
        self.shared.current.lock().loading = false;
        Ok(())
    }
}

fn without_wal() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}
