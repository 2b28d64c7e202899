//! The rows of a partition in RocksDB at one moment, which [readers](crate::reader) combine with the overlays.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use abide_state_machine::StoreError;
use bytes::Bytes;
use rocksdb::{BoundColumnFamily, DBPinnableSlice, ReadOptions, SnapshotWithThreadMode};

use crate::engine::Db;
use crate::filters::bounds;
use crate::merge::{self, Change, Value};
use crate::shared::Shared;

/// A snapshot of one column family.
pub(crate) struct Base<'a> {
    pub(crate) shared: &'a Shared,
    /// `None` if no row has reached RocksDB yet.
    pub(crate) family: Option<Arc<BoundColumnFamily<'a>>>,
    pub(crate) snapshot: SnapshotWithThreadMode<'a, Db>,
}

impl Base<'_> {
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let Some(family) = &self.family else {
            return Ok(None);
        };
        let value = self.snapshot.get_pinned_cf_opt(family, key, ReadOptions::default());
        let value = value.map_err(|source| self.shared.error("read a row", source))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    /// The row of each of the ascending `keys`. Empty if there is no column family.
    pub(crate) fn rows<'k>(
        &self,
        keys: impl Iterator<Item = &'k Bytes>,
    ) -> impl Iterator<Item = Result<Option<DBPinnableSlice<'_>>, StoreError>> {
        let mut options = self.without_evictions(ReadOptions::default());
        options.set_snapshot(&self.snapshot);
        let is_sorted = true;
        let db = self.shared.stores.db();
        let rows = self.family.as_ref().map(|family| db.batched_multi_get_cf_opt(family, keys, is_sorted, &options));
        rows.into_iter().flatten().map(|row| row.map_err(|source| self.shared.error("read a row", source)))
    }

    /// Passes the rows in `range` to `visit` in order until it returns `Break`, with the changes of `overlays`.
    pub(crate) fn merge<'o>(
        &self,
        overlays: impl Iterator<Item: Iterator<Item = Change<'o>>>,
        range: Range<&[u8]>,
        visit: impl FnMut(&[u8], Value<'_>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        if range.is_empty() {
            return Ok(());
        }
        let options = self.without_evictions(bounds(range.start, range.end));
        let rows = self.family.as_ref().map(|family| self.snapshot.raw_iterator_cf_opt(family, options));
        merge::scan(overlays, rows, range.start, visit).map_err(|source| self.shared.error("scan rows", source))
    }

    /// Listings must not evict the blocks that the processor needs, so they use only spare room of the cache.
    fn without_evictions(&self, mut options: ReadOptions) -> ReadOptions {
        options.fill_cache(self.shared.stores.memory.has_spare_room());
        options
    }
}
