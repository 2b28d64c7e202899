//! Reads a partition on other threads, so that its processor finds the blocks in the cache instead of waiting for the
//! disk. Start at [`BackgroundReader::read`].

use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use abide_state_machine::{Store, StoreError};
use bytes::Bytes;
use futures::channel::oneshot;
use parking_lot::RwLock;

use crate::merge;
use crate::overlay::{Below, Overlay};
use crate::shared::Shared;

/// Runs reads of one partition on the node's threads for reading ahead. Unlike a [`crate::PartitionReader`], it does not
/// keep the database open.
#[derive(Clone)]
pub struct BackgroundReader {
    /// `None` after the store of the partition was closed. Each running read holds the lock.
    partition: Arc<RwLock<Option<Arc<Shared>>>>,
}

impl BackgroundReader {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { partition: Arc::new(RwLock::new(Some(shared))) }
    }

    /// Starts `work` on one of the threads. The result is `None` if the store was closed before, or if `work` has
    /// panicked.
    ///
    /// `work` gets a scratch store, whose changes only `work` itself sees. That store is not consistent: it shows
    /// halves of records, and its scans miss the changes that RocksDB has not received yet. Use it only to fill the
    /// cache.
    pub fn read<T, Work>(&self, work: Work) -> impl Future<Output = Option<T>> + Send + use<T, Work>
    where
        T: Send + 'static,
        Work: FnOnce(&mut dyn Store) -> T + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        let partition = Arc::clone(&self.partition);
        let job = move || {
            let Some(shared) = &*partition.read() else { return };
            let mut scratch = Scratch { shared, changes: Overlay::default() };
            if let Ok(result) = catch_unwind(AssertUnwindSafe(|| work(&mut scratch))) {
                // The caller may have stopped waiting.
                let _ = sender.send(result);
            }
        };
        let stores = self.partition.read().as_ref().map(|shared| Arc::clone(&shared.stores));
        if let Some(stores) = stores {
            stores.read_ahead(Box::new(job));
        }
        async { result.await.ok() }
    }

    /// Waits for the running reads, and discards all others.
    pub(crate) fn close(&self) {
        *self.partition.write() = None;
    }
}

/// The rows of a partition, below changes that are never written.
struct Scratch<'a> {
    shared: &'a Shared,
    changes: Overlay,
}

impl Store for Scratch<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        match self.changes.get(key) {
            Some(row) => Ok(row.value.clone()),
            None => self.shared.get(key),
        }
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.changes.put(&key, value, Below::Unknown);
    }

    fn delete(&mut self, key: Bytes) {
        self.changes.delete(&key, Below::Likely);
    }

    /// Leaves out the overlays of the partition, because its next write would have to copy one that is in use.
    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        if to <= from {
            return Ok(());
        }
        let tables = self.shared.current.lock().tables;
        let base = self.shared.rows_between(tables, from, to);
        let changes = std::iter::once(self.changes.changes(from, to));
        merge::scan(changes, base, from, |key, value| visit(key, &value.to_bytes()))
            .map_err(|source| self.shared.error("scan rows", source))
    }
}
