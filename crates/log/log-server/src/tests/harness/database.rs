//! The database on a [`MemoryDisk`].

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_log::BoxFuture;
use rocksdb::WriteBatch;

use super::disk::{MemoryDisk, Operation};
use crate::changes::{self, Change};
use crate::keys::Key;
use crate::{Database, DatabaseError, Entry, Visitor};

pub type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

impl MemoryDisk {
    pub fn row(&self, key: Key) -> Option<Vec<u8>> {
        self.state().rows.get(key.encode().as_ref()).cloned()
    }

    /// Durably replaces the value of an existing row, or deletes the row. Returns its previous value.
    pub fn replace_row(&self, key: Key, value: Option<&[u8]>) -> Vec<u8> {
        let key = key.encode().as_ref().to_vec();
        let mut state = self.state();
        let rows = Arc::make_mut(&mut state.rows);
        let previous = rows.remove(&key).expect("the row exists");
        rows.extend(value.map(|value| (key, value.to_vec())));
        state.flushed_rows = state.rows.clone();
        previous
    }

    /// Makes the value of a row invalid. Returns its previous value.
    pub fn damage_row(&self, key: Key) -> Vec<u8> {
        self.replace_row(key, Some(b"an invalid value"))
    }
}

impl Database for MemoryDisk {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DatabaseError> {
        Ok(self.begin(Operation::ReadRows)?.rows.get(key).cloned())
    }

    fn write(&self, batch: WriteBatch) -> Result<(), DatabaseError> {
        let state = &mut *self.begin(Operation::WriteRows)?;
        let rows = Arc::make_mut(&mut state.rows);
        for change in changes::decode(batch.data()).unwrap() {
            match change {
                Change::Put(key, value) => drop(rows.insert(key.to_vec(), batch.data()[value].to_vec())),
                Change::Delete(key) => drop(rows.remove(key)),
                Change::DeleteRange(from, to) => {
                    let deleted = rows.extract_if(from.to_vec()..to.to_vec(), |_, _| true);
                    state.garbage.extend(deleted.map(|(key, value)| (key, value.len())));
                }
            }
        }
        Ok(())
    }

    fn flush(&self) -> BoxFuture<'_, Result<(), DatabaseError>> {
        Box::pin(async {
            let rows = self.state().rows.clone();
            self.begin(Operation::Flush)?.flushed_rows = rows;
            Ok(())
        })
    }

    fn scan(&self, from: &[u8], until: &[u8], visit: &mut Visitor<'_>) -> Result<(), DatabaseError> {
        let rows = self.begin(Operation::ReadRows)?.rows.clone();
        let _ = rows.range(from.to_vec()..until.to_vec()).try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }

    fn last_until(&self, key: &[u8]) -> Result<Option<Entry>, DatabaseError> {
        let state = self.begin(Operation::ReadRows)?;
        let last = state.rows.range(..=key.to_vec()).next_back();
        Ok(last.map(|(key, value)| (key.as_slice().into(), value.as_slice().into())))
    }

    fn property(&self, name: &str) -> Option<u64> {
        (name == "rocksdb.live-sst-files-size").then(|| self.file_bytes(&[], &[u8::MAX]))
    }

    fn file_bytes(&self, from: &[u8], until: &[u8]) -> u64 {
        let state = self.state();
        let live = state.rows.iter().map(|(key, value)| (key, value.len()));
        let all = live.chain(state.garbage.iter().map(|(key, bytes)| (key, *bytes)));
        all.filter(|(key, _)| (from..until).contains(&key.as_slice())).map(|(_, bytes)| bytes as u64).sum()
    }

    fn compact(&self) {
        self.state().garbage.clear();
    }
}
