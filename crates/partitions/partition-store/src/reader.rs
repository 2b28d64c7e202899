//! Reads a partition from outside its processor, for listings and queries.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_state_machine::{Lookup, StoreError};
use abide_types::{Epoch, Lsn};
use bytes::Bytes;
use parking_lot::MutexGuard;
use rocksdb::{BoundColumnFamily, ReadOptions, SnapshotWithThreadMode};

use crate::engine::Db;
use crate::filters::bounds;
use crate::health::Health;
use crate::layout::ROWS_START;
use crate::merge;
use crate::overlay::Overlay;
use crate::shared::{Content, Current, Shared};

/// How long a view waits for the record that is being applied.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads a partition from any thread, while its processor writes and after it has stopped. The
/// database stays open while a reader exists, so it cannot be reopened.
#[derive(Clone)]
pub struct PartitionReader {
    shared: Arc<Shared>,
}

impl PartitionReader {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Returns what is known about damage to the files of the partition.
    pub fn health(&self) -> &Health {
        &self.shared.health
    }

    /// The last applied record, or `None` if the store has [lost its
    /// position](crate::PartitionStore::is_position_lost).
    pub fn applied(&self) -> Option<Lsn> {
        let current = self.shared.current.lock();
        (!current.is_position_lost).then_some(current.applied)
    }

    /// The applied LSN and the history of the rows, unless damage has destroyed them. In contrast to [`Self::applied`],
    /// this includes the rows of a damaged replacement, which only a salvage can read.
    pub fn verified_position(&self) -> Option<(Lsn, Epoch)> {
        let current = self.shared.current.lock();
        match current.content {
            Content::Own => (!current.is_position_lost).then_some((current.applied, current.history)),
            Content::DamagedReplacement { position } => position,
        }
    }

    /// See [`crate::PartitionStore::history`].
    pub fn history(&self) -> Epoch {
        self.shared.current.lock().history
    }

    /// Whether the store is being replaced, or has lost its position.
    pub fn is_loading(&self) -> bool {
        self.shared.current.lock().loading
    }

    /// Returns the state after the last applied record, which does not change while the view
    /// exists.
    ///
    /// Creating a view is cheap for the reader, but the next write of the processor copies the
    /// overlay, which can take some milliseconds. A view also prevents RocksDB from discarding
    /// overwritten rows, so do not keep it for long. Blocks while a record is being applied,
    /// usually for microseconds. Do not call it from an async task.
    ///
    /// # Errors
    /// No record boundary was reached in time, possibly because applying a record failed, or the
    /// partition is being rebuilt.
    pub fn view(&self) -> Result<View<'_>, StoreError> {
        let current = self.settled()?;
        let mut overlays = vec![Arc::clone(&current.active)];
        overlays.extend(current.frozen.as_ref().map(|f| Arc::clone(&f.overlay)));
        Ok(View {
            shared: &self.shared,
            overlays,
            applied: current.applied,
            history: current.history,
            // A column family that is created later contains no row that the overlays lack. One
            // that is dropped later keeps its rows while this handle exists.
            family: self.shared.family(),
            // Still under the lock, so that no changes move between the overlays and the snapshot.
            snapshot: self.shared.stores.db().snapshot(),
        })
    }

    /// Returns the rows in `[from, to)` as of the last applied record, or a prefix of that range. The changed rows in
    /// the range are copied from the overlays, and the result ends where an overlay has more than `changed_max` of
    /// them. Rows outside of the range cannot be read.
    ///
    /// The processor only waits while these rows are copied, which makes this suitable for frequent
    /// short reads. Blocks like [`PartitionReader::view`].
    ///
    /// # Errors
    /// See [`PartitionReader::view`].
    pub fn range(&self, from: &[u8], to: &[u8], changed_max: usize) -> Result<RowRange<'_>, StoreError> {
        let current = self.settled()?;
        let (active, mut end) = current.active.copy_range(from, to, changed_max);
        let mut overlays = vec![Arc::new(active)];
        if let Some(frozen) = &current.frozen {
            let to = end.as_deref().unwrap_or(to);
            let (frozen, nearer) = frozen.overlay.copy_range(from, to, changed_max);
            overlays.push(Arc::new(frozen));
            end = nearer.or(end);
        }
        let view = View {
            shared: &self.shared,
            overlays,
            applied: current.applied,
            history: current.history,
            family: self.shared.family(),
            // Still under the lock, see `view`.
            snapshot: self.shared.stores.db().snapshot(),
        };
        Ok(RowRange {
            view,
            from: Bytes::copy_from_slice(from),
            to: end.clone().unwrap_or_else(|| Bytes::copy_from_slice(to)),
            end,
        })
    }

    /// Waits until no record is being applied and returns the state.
    fn settled(&self) -> Result<MutexGuard<'_, Current>, StoreError> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let mut current = self.shared.current.lock();
        while !current.settled {
            let waited = self.shared.settled.wait_until(&mut current, deadline);
            if waited.timed_out() && !current.settled {
                return Err(self.shared.bare_error("create a view while a record is being applied"));
            }
        }
        if current.loading {
            return Err(self.shared.bare_error("create a view during a rebuild"));
        }
        Ok(current)
    }
}

/// Each read sees the latest state, even in the middle of a record. That suits rows that never change, such as the
/// pieces of a value. Unlike a view, it does not make the processor copy its overlay.
impl Lookup for PartitionReader {
    fn row(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.shared.get(key)
    }
}

/// A range of rows of a partition after one record.
pub struct RowRange<'a> {
    view: View<'a>,
    from: Bytes,
    to: Bytes,
    end: Option<Bytes>,
}

impl RowRange<'_> {
    /// The key at which to continue, or `None` if the result covers the whole requested range.
    pub fn end(&self) -> Option<&Bytes> {
        self.end.as_ref()
    }

    /// Passes the rows to `visit` in order until it returns `Break`.
    ///
    /// # Errors
    /// RocksDB cannot read the next row. `visit` has received the rows before it.
    pub fn scan(&self, visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>) -> Result<(), StoreError> {
        self.view.scan(&self.from, &self.to, visit)
    }
}

/// The state of a partition after one record.
pub struct View<'a> {
    shared: &'a Shared,
    /// The active overlay, followed by the frozen one if there is one.
    overlays: Vec<Arc<Overlay>>,
    applied: Lsn,
    history: Epoch,
    family: Option<Arc<BoundColumnFamily<'a>>>,
    snapshot: SnapshotWithThreadMode<'a, Db>,
}

impl View<'_> {
    /// The last applied record of this state.
    pub fn applied(&self) -> Lsn {
        self.applied
    }

    /// The epoch of the last log recovery that this state takes into account; see [`crate::PartitionStore::history`].
    pub fn history(&self) -> Epoch {
        self.history
    }

    /// Returns the value of `key`.
    ///
    /// # Errors
    /// RocksDB cannot read it.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        if let Some(row) = self.overlays.iter().find_map(|overlay| overlay.get(key)) {
            return Ok(row.value.clone());
        }
        let Some(family) = &self.family else {
            return Ok(None);
        };
        let value = self
            .snapshot
            .get_pinned_cf_opt(family, key, ReadOptions::default())
            .map_err(|source| self.shared.error("read a row", source))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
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
        let base = self.family.as_ref().map(|family| {
            let mut options = bounds(from, to);
            // Listings must not evict the blocks that the processor needs.
            options.fill_cache(false);
            self.snapshot.raw_iterator_cf_opt(family, options)
        });
        let overlays: Vec<_> = self.overlays.iter().map(|overlay| &**overlay).collect();
        merge::scan(&overlays, base, from, to, visit).map_err(|source| self.shared.error("scan rows", source))
    }
}

impl Lookup for View<'_> {
    fn row(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.get(key)
    }
}
