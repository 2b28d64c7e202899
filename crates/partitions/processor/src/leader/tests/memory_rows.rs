//! Rows for the tests of single parts.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_state_machine::{Store, StoreError};
use bytes::Bytes;

/// A store in memory.
#[derive(Default)]
pub(crate) struct MemoryRows(BTreeMap<Bytes, Bytes>);

impl Store for MemoryRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.0.get(key).cloned())
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.0.insert(key, value);
    }

    fn delete(&mut self, key: Bytes) {
        self.0.remove(&key);
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        for (key, value) in self.0.range(Bytes::copy_from_slice(from)..) {
            if to <= key.as_ref() || visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}
