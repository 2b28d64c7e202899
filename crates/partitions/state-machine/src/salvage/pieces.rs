//! Counts the references to the pieces of [shared values](crate::values::references) again.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::rows::delete_rows;
use crate::keys::{self, Table};
use crate::proto::SharedValue;
use crate::store::{Store, StoreError};
use crate::values::pieces::{Use, children};

/// The number of references to each piece, from the rows that remain.
///
/// **Invariant:** each piece that is counted is stored, and so are all pieces below it.
#[derive(Default)]
pub(super) struct References(BTreeMap<Bytes, u64>);

impl References {
    /// Counts a reference to each of the values if all of them are complete, and returns whether they are.
    pub(super) fn add_all(&mut self, store: &dyn Store, values: &[SharedValue]) -> Result<bool, StoreError> {
        for value in values {
            if !self.is_complete(store, &value.root)? {
                return Ok(false);
            }
        }
        for value in values {
            self.add(store, &value.root)?;
        }
        Ok(true)
    }

    /// Stores the counts, and deletes the pieces without references.
    pub(super) fn store(self, store: &mut dyn Store) -> Result<(), StoreError> {
        let is_unused = |_: &dyn Store, key: &Bytes, _: &Bytes| Ok(!self.0.contains_key(&key[1..]));
        delete_rows(store, Table::Piece, is_unused)?;
        delete_rows(store, Table::PieceUse, is_unused)?;
        delete_rows(store, Table::Garbage, |_, _, _| Ok(true))?;
        for (id, count) in self.0 {
            let key = keys::piece(Table::PieceUse, &id);
            store.put(key, Use::References(count).to_bytes());
        }
        Ok(())
    }

    fn is_complete(&self, store: &dyn Store, id: &[u8]) -> Result<bool, StoreError> {
        if self.0.contains_key(id) {
            return Ok(true);
        }
        let Some(content) = store.get(&keys::piece(Table::Piece, id))? else {
            return Ok(false);
        };
        for child in children(id, &content) {
            if !self.is_complete(store, child)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Counts a reference to a piece. The children of a node are counted only with its first reference, because the
    /// node refers to them only once.
    fn add(&mut self, store: &dyn Store, id: &[u8]) -> Result<(), StoreError> {
        let count = self.0.entry(Bytes::copy_from_slice(id)).or_default();
        *count += 1;
        if *count == 1 {
            let content = store.get(&keys::piece(Table::Piece, id))?;
            for child in children(id, &content.unwrap_or_default()) {
                self.add(store, child)?;
            }
        }
        Ok(())
    }
}
