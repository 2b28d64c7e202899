//! The interface through which the state machine reads and writes its rows.

use std::cell::Cell;
use std::ops::ControlFlow;

use abide_types::InvocationId;
use bytes::Bytes;

use crate::keys::is_leaf_row;

/// The store failed. The partition cannot continue.
#[derive(Debug, thiserror::Error)]
#[error("cannot {what} in {place}")]
pub struct StoreError {
    /// The operation that failed, as a verb and its object.
    pub what: &'static str,
    /// The directory, table or row that is affected.
    pub place: String,
    /// The error of the storage engine.
    #[source]
    pub source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

/// The source of a [`StoreError`] if rows contradict each other, such as a count of references that is too low. The
/// rows have passed their checksums, so this is a bug that all replicas have. Replacing the store would not help.
#[derive(Debug, thiserror::Error)]
#[error("the rows contradict each other, which is a bug")]
pub struct Contradiction;

impl StoreError {
    pub(crate) fn contradiction(what: &'static str, key: &[u8]) -> Self {
        Self { what, place: format!("the row {key:02x?}"), source: Some(Box::new(Contradiction)) }
    }
}

/// Reads single rows of a partition, without scans or writes.
pub trait Lookup {
    /// Returns the value of `key`, or `None` if the row does not exist.
    fn row(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError>;
}

impl<S: Store + ?Sized> Lookup for S {
    fn row(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.get(key)
    }
}

/// The ordered rows of one partition. Reads see all earlier writes.
pub trait Store {
    /// Returns the value of `key`, or `None` if the row does not exist.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Sets `key` to `value`, which must not be a slice of a record: the store would keep the whole record in memory.
    fn put(&mut self, key: Bytes, value: Bytes);

    /// Like [`Self::put`], for a key that is known to be absent. If the row is deleted soon, the store then need not
    /// write either change to the disk.
    fn create(&mut self, key: Bytes, value: Bytes) {
        self.put(key, value);
    }

    /// Removes `key`. Does nothing if it is absent.
    fn delete(&mut self, key: Bytes);

    /// Passes the rows in `[from, to)` to `visit` in order until it returns `Break`.
    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError>;
}

/// Statistics of the reads of one record.
#[derive(Default)]
pub(crate) struct Reads {
    pub(crate) rows: Cell<u64>,
    /// Whether the record has read bytes of a shared value. Since version 8, a debug assertion forbids that.
    pub(crate) has_value: Cell<bool>,
}

impl Reads {
    /// Runs `read` and exempts it from `has_value`. This is for the few commands that need the bytes of a value.
    pub(crate) fn allowing_values<T>(&self, read: impl FnOnce() -> T) -> T {
        let before = self.has_value.get();
        let result = read();
        self.has_value.set(before);
        result
    }
}

/// Wraps a store, and counts its reads in [`Reads`].
pub(crate) struct Counting<'a> {
    pub(crate) store: &'a mut dyn Store,
    pub(crate) reads: &'a Reads,
}

impl Store for Counting<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.reads.rows.update(|rows| rows + 1);
        self.reads.has_value.update(|has| has || is_leaf_row(key));
        self.store.get(key)
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.store.put(key, value);
    }

    fn create(&mut self, key: Bytes, value: Bytes) {
        self.store.create(key, value);
    }

    fn delete(&mut self, key: Bytes) {
        self.store.delete(key);
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.store.scan(from, to, &mut |key, value| {
            self.reads.rows.update(|rows| rows + 1);
            visit(key, value)
        })
    }
}

/// Decodes a stored row. An invalid row means damage, so the error names `what` failed and the `id` for the operator.
pub(crate) fn decode_row<M: prost::Message + Default>(
    what: &'static str,
    id: &InvocationId,
    value: Bytes,
) -> Result<M, StoreError> {
    M::decode(value).map_err(|source| StoreError { what, place: id.to_string(), source: Some(Box::new(source)) })
}
