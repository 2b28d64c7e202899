//! How the entries of a state are stored.
//!
//! The row of an entry normally contains its value. For a [shared value](crate::values::references), that row is empty,
//! and the reference is in [`Table::StateValue`](keys::Table::StateValue). With a separate table, the bytes that a
//! handler stores can never be mistaken for a reference. Start at [`StateValue::read`] and [`Transaction::put_state`].

use std::ops::ControlFlow;

use abide_types::Feature;
use bytes::Bytes;
use prost::Message as _;

use crate::apply::Transaction;
use crate::keys;
use crate::proto::SharedValue;
use crate::state::access::OpenObject;
use crate::store::{Lookup, Store, StoreError};
use crate::values::pieces::{SHARED_BYTES_MIN, read_value};

/// The value of a state entry.
#[derive(Debug, Clone, PartialEq)]
pub enum StateValue {
    /// The value is in the row of the entry.
    Inline(Bytes),
    /// The value is stored in pieces.
    Shared(SharedValue),
}

impl StateValue {
    /// Reads the entry with this key.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn read(rows: &(impl Lookup + ?Sized), key: &[u8]) -> Result<Option<Self>, StoreError> {
        rows.row(key)?.map(|row| Self::of(rows, key, row)).transpose()
    }

    /// Returns the value of the entry with this key and row. If the row is empty, looks for a reference.
    fn of(rows: &(impl Lookup + ?Sized), key: &[u8], row: Bytes) -> Result<Self, StoreError> {
        let shared = if row.is_empty() { reference_of(rows, key)? } else { None };
        Ok(shared.map_or(Self::Inline(row), Self::Shared))
    }

    /// The size of the value in bytes.
    pub fn size(&self) -> u64 {
        match self {
            Self::Inline(value) => value.len() as u64,
            Self::Shared(value) => value.size,
        }
    }

    /// Returns the bytes of the value, and reads its pieces if it is shared.
    ///
    /// # Errors
    /// A piece cannot be read.
    pub fn into_bytes(self, rows: &(impl Lookup + ?Sized)) -> Result<Bytes, StoreError> {
        match self {
            Self::Inline(value) => Ok(value),
            Self::Shared(value) => read_value(rows, &value),
        }
    }
}

/// Reads the bytes of the entry with this key.
///
/// # Errors
/// A row cannot be read.
pub fn read_state(rows: &(impl Lookup + ?Sized), key: &[u8]) -> Result<Option<Bytes>, StoreError> {
    StateValue::read(rows, key)?.map(|value| value.into_bytes(rows)).transpose()
}

/// The callback of [`visit_state`], which receives the name and the value of each entry.
pub type VisitState<'a> = dyn FnMut(&[u8], StateValue) -> Result<ControlFlow<()>, StoreError> + 'a;

/// Visits the entries of the object with this [prefix](keys::state_of) in order, until `visit` breaks.
///
/// # Errors
/// A row cannot be read, or `visit` fails.
pub fn visit_state(store: &dyn Store, prefix: &[u8], visit: &mut VisitState<'_>) -> Result<(), StoreError> {
    let mut result = Ok(ControlFlow::Continue(()));
    store.scan(prefix, &keys::prefix_end(prefix), &mut |key, row| {
        result = StateValue::of(store, key, row.clone()).and_then(|value| visit(&key[prefix.len()..], value));
        *result.as_ref().unwrap_or(&ControlFlow::Break(()))
    })?;
    result.map(drop)
}

fn reference_of(rows: &(impl Lookup + ?Sized), key: &[u8]) -> Result<Option<SharedValue>, StoreError> {
    let row = rows.row(&keys::state_value(key))?;
    let reference = row.map(SharedValue::decode).transpose();
    reference.map_err(|_| StoreError::contradiction("decode the reference of a state entry", key))
}

impl Transaction<'_> {
    /// Sets an entry. The pieces of a shared value must be stored.
    pub(crate) fn put_state(&mut self, object: &OpenObject, name: &[u8], value: StateValue) -> Result<(), StoreError> {
        let key = object.state(name);
        self.release_state(&key)?;
        match value {
            StateValue::Inline(value) if self.is_large(value.len()) => {
                let value = self.store_value(&value);
                self.refer_to(object, key, value)
            }
            StateValue::Inline(value) => self.put_row_of(object, key, Bytes::copy_from_slice(&value)),
            StateValue::Shared(value) => {
                self.retain(&value, &[])?;
                self.refer_to(object, key, value)
            }
        }
    }

    pub(crate) fn delete_state(&mut self, key: Bytes) -> Result<(), StoreError> {
        self.release_state(&key)?;
        self.store.delete(key);
        Ok(())
    }

    /// Reads an entry whose value is about to be added to a journal. If an earlier version has left a large value in
    /// the row, it becomes a shared value, so that later reads do not copy it.
    pub(crate) fn share_state(&mut self, object: &OpenObject, name: &[u8]) -> Result<Option<StateValue>, StoreError> {
        let key = object.state(name);
        match StateValue::read(self.store, &key)? {
            value if !self.has(Feature::SharedValues) => Ok(value),
            Some(StateValue::Inline(value)) if value.len() >= SHARED_BYTES_MIN => {
                let value =
                    if self.is_large(value.len()) { self.store_value(&value) } else { self.retain_whole(value)? };
                self.refer_to(object, key, value.clone())?;
                Ok(Some(StateValue::Shared(value)))
            }
            value => Ok(value),
        }
    }

    fn refer_to(&mut self, object: &OpenObject, key: Bytes, value: SharedValue) -> Result<(), StoreError> {
        let value = SharedValue { offset: 0, ..value };
        self.store.put(keys::state_value(&key), value.encode_to_vec().into());
        self.put_row_of(object, key, Bytes::new())
    }

    fn release_state(&mut self, key: &[u8]) -> Result<(), StoreError> {
        if let Some(former) = reference_of(self.store, key)? {
            self.release(&former.root)?;
            self.store.delete(keys::state_value(key));
        }
        Ok(())
    }
}
