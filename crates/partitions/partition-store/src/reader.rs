//! Reads a partition from outside its processor, for listings and queries.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_state_machine::{Lookup, StoreError};
use abide_types::{Epoch, Lsn};
use bytes::Bytes;
use parking_lot::MutexGuard;

use crate::base::Base;
use crate::health::Health;
use crate::layout::ROWS_START;
use crate::overlay::{Copied, Overlay};
use crate::shared::{Content, Current, Shared};

/// Receives the key and the value of a row, which are valid only during the call.
pub type VisitRow<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// The number of keys that RocksDB looks up together. Their rows are in memory at the same time.
const KEYS_AT_ONCE: usize = 32;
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
        let overlays = current.overlays().cloned().collect();
        Ok(View { overlays, applied: current.applied, history: current.history, base: self.base(&current) })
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
        let from = from.max(ROWS_START);
        let current = self.settled()?;
        let mut overlays = Vec::new();
        let mut end = None;
        for overlay in current.overlays() {
            let (copied, nearer) = overlay.copy_range(from, end.as_deref().unwrap_or(to), changed_max);
            overlays.push(copied);
            end = nearer.or(end);
        }
        let to = end.clone().unwrap_or_else(|| Bytes::copy_from_slice(to));
        let base = self.base(&current);
        Ok(RowRange { overlays, base, from: Bytes::copy_from_slice(from), to, end })
    }

    /// Passes those of the ascending `keys` that exist to `visit`, with their rows as of the last applied record, until
    /// it returns `Break`. The processor waits only while the keys are looked up in the overlays. Blocks like
    /// [`PartitionReader::view`].
    ///
    /// # Errors
    /// See [`PartitionReader::view`]. Or RocksDB cannot read a row; `visit` has received the rows before it.
    pub fn rows(&self, keys: &[Bytes], visit: &mut VisitRow<'_>) -> Result<(), StoreError> {
        let current = self.settled()?;
        let change_of = |key: &Bytes| Some(current.overlays().find_map(|overlay| overlay.get(key))?.value.clone());
        let changes: Vec<Option<Option<Bytes>>> = keys.iter().map(change_of).collect();
        let base = self.base(&current);
        drop(current);
        for (keys, changes) in keys.chunks(KEYS_AT_ONCE).zip(changes.chunks(KEYS_AT_ONCE)) {
            let unchanged = keys.iter().zip(changes).filter(|(_, change)| change.is_none());
            let mut stored = base.rows(unchanged.map(|(key, _)| key));
            for (key, change) in keys.iter().zip(changes) {
                let flow = match change {
                    Some(value) => value.as_ref().map(|value| visit(key, value)),
                    None => stored.next().transpose()?.flatten().map(|value| visit(key, &value)),
                };
                if flow.is_some_and(|flow| flow.is_break()) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The rows below the overlays. The lock keeps changes from moving between those and the snapshot.
    fn base(&self, _: &MutexGuard<'_, Current>) -> Base<'_> {
        Base {
            shared: &self.shared,
            // A column family that is created later contains no row that the overlays lack. One that is dropped later
            // keeps its rows while this handle exists.
            family: self.shared.family(),
            snapshot: self.shared.stores.db().snapshot(),
        }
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
    overlays: Vec<Copied>,
    base: Base<'a>,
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
    pub fn scan(&self, visit: &mut VisitRow<'_>) -> Result<(), StoreError> {
        let changes = self.overlays.iter().map(|overlay| overlay.changes(&self.to));
        self.base.merge(changes, &self.from[..]..&self.to[..], |key, value| visit(key, value.as_slice()))
    }
}

/// The state of a partition after one record.
pub struct View<'a> {
    /// The active overlay, followed by the frozen one if there is one.
    overlays: Vec<Arc<Overlay>>,
    applied: Lsn,
    history: Epoch,
    base: Base<'a>,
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
        self.base.get(key)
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
        let changes = self.overlays.iter().map(|overlay| overlay.changes(from, to));
        self.base.merge(changes, from..to, |key, value| visit(key, &value.to_bytes()))
    }
}

impl Lookup for View<'_> {
    fn row(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.get(key)
    }
}
