//! Copies a complete replacement to the partition's own column family, as the last step of a [load](crate::rebuild).
//!
//! RocksDB cannot rename a family, and snapshots contain its name. The former rows are gone by now, so the replacement
//! is dropped only when its copy is durable and verified. After a crash, the copy starts again.
//!
//! A replacement that turns out to be damaged can still be the last copy, so it stays. The store is then damaged and
//! has no position, and the two families swap their roles: the next load fills the partition's own family. Start at
//! [`PartitionStore::install_some`].

use std::sync::Arc;

use abide_state_machine::StoreError;
use abide_types::{Epoch, Lsn};
use rocksdb::ReadOptions;

use crate::error::{DamagedCopy, is_unreadable};
use crate::layout::{ROWS_START, decode_applied};
use crate::partition::{Load, PartitionStore};
use crate::shared::{Content, Shared};

/// The bytes of rows that [`PartitionStore::install_some`] copies at a time.
const INSTALLED_BYTES: usize = 1 << 20;

/// Consecutive rows of a replacement.
struct Batch {
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    /// The key of the row after them, if there is one.
    next: Option<Vec<u8>>,
}

impl PartitionStore {
    /// Whether a complete replacement still has to be copied by [`Self::install_some`]. The store is unusable until
    /// then. A store can be in this state right after it was opened, if an installation was interrupted.
    pub fn is_installing(&self) -> bool {
        matches!(self.load, Load::Installing { .. })
    }

    /// Copies the next rows of a complete replacement into the store. Call it until [`Self::is_installing`] is false.
    ///
    /// # Errors
    /// RocksDB cannot read or write the rows, or the disk has [damaged](crate::is_damaged_copy) them. If the damage is
    /// in the replacement, the installation has ended, and the store has [lost its position](Self::is_position_lost).
    /// In each case, the installation starts again when the store is opened.
    pub fn install_some(&mut self) -> Result<(), StoreError> {
        let Load::Installing { from, position } = self.load.clone() else {
            return Ok(());
        };
        let batch = match read_batch(&self.shared, &from) {
            Ok(batch) => batch,
            Err(source) if is_unreadable(&source) => {
                self.keep_damaged_replacement(Some(position), source.to_string());
                let damage = Box::new(DamagedCopy(source.into_string()));
                return Err(StoreError { source: Some(damage), ..self.shared.bare_error("read a replacement") });
            }
            Err(source) => return Err(self.shared.other_error("read a replacement", source)),
        };
        self.write_own(batch.rows.iter().map(|(key, value)| (&key[..], &value[..])))?;
        if let Some(from) = batch.next {
            self.load = Load::Installing { from, position };
            return Ok(());
        }
        let (applied, history) = position;
        self.finish_copy(applied, history)
    }

    /// Drops the partition's own rows, because the replacement is complete and verified.
    pub(crate) fn begin_installation(&mut self, position: (Lsn, Epoch)) -> Result<(), rocksdb::Error> {
        self.load = Load::Installing { from: ROWS_START.to_vec(), position };
        self.clear()
    }

    /// Makes the rows in the partition's own family usable, and drops the replacement.
    pub(crate) fn finish_copy(&mut self, applied: Lsn, history: Epoch) -> Result<(), StoreError> {
        // The applied LSN follows the check, because the next start drops the replacement if it finds that row.
        self.flush_and_verify(self.shared.family_name())?;
        self.finish_own(applied, history)?;
        self.shared.health.reset();
        self.shared.flush(true)?;
        self.durable = applied;
        self.drop_replacement()
    }

    /// Decides what happens to the replacement of a store that was just opened, if it has one.
    pub(crate) fn resume_replacement(&mut self) -> Result<(), rocksdb::Error> {
        let shared = Arc::clone(&self.shared);
        let stores = &shared.stores;
        let replacement = shared.replacement_name();
        if stores.db().cf_handle(replacement).is_none() {
            return Ok(());
        }
        // Only a complete replacement has this row.
        let position = stores.applied_row(replacement).map(|row| row.map(|row| decode_applied(&row)));
        if self.is_position_lost() {
            // The own rows are the damaged former ones, or a damaged copy of the replacement.
            return match position {
                Ok(Some(Ok(position))) if self.verify(replacement).is_ok() => self.begin_installation(position),
                _ => Ok(()),
            };
        }
        if stores.applied_row(shared.family_name())?.is_some() {
            // The store has either its former rows or a complete copy of the replacement. A copy may not be flushed
            // yet, so flush it before the replacement is dropped.
            stores.make_durable(shared.family_name())?;
            return stores.drop_family(replacement);
        }
        let damage = match position {
            Ok(None) => return stores.drop_family(replacement),
            Ok(Some(Ok(position))) => return self.begin_installation(position),
            Ok(Some(Err(format))) => format!("the replacement has the unsupported format {format}"),
            Err(source) if is_unreadable(&source) => source.into_string(),
            Err(source) => return Err(source),
        };
        self.keep_damaged_replacement(None, damage);
        Ok(())
    }

    /// Ends an installation, and makes the replacement the damaged content of the store.
    fn keep_damaged_replacement(&mut self, position: Option<(Lsn, Epoch)>, damage: String) {
        self.load = Load::None;
        let mut current = self.shared.current.lock();
        current.content = Content::DamagedReplacement { position };
        current.is_position_lost = true;
        current.loading = true;
        drop(current);
        self.shared.health.note_damage(damage);
        // If this fails, a compaction only repeats its error. No rows are added to the replacement.
        self.shared.pause_compactions(self.shared.replacement_name(), true);
    }
}

/// Reads the rows of the replacement from the key `from` on.
fn read_batch(shared: &Shared, from: &[u8]) -> Result<Batch, rocksdb::Error> {
    let replacement = shared.stores.family(shared.replacement_name())?;
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    let mut iterator = shared.stores.db().raw_iterator_cf_opt(&replacement.handle, options);
    iterator.seek(from);
    let mut rows = Vec::new();
    let mut bytes = 0;
    while let Some((key, value)) = iterator.item().filter(|_| bytes < INSTALLED_BYTES) {
        bytes += key.len() + value.len();
        rows.push((key.to_vec(), value.to_vec()));
        iterator.next();
    }
    iterator.status()?;
    Ok(Batch { rows, next: iterator.key().map(Vec::from) })
}
