//! The interface through which the state machine reads and writes its rows.

use std::ops::ControlFlow;

use bytes::Bytes;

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

/// The ordered rows of one partition. Reads see all earlier writes.
pub trait Store {
    /// The value of `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Sets `key` to `value`, which must not be a slice of a record: the store would keep the whole record in memory.
    fn put(&mut self, key: Bytes, value: Bytes);

    /// Like [`Self::put`] for a key that is absent. The store can forget a row that is deleted soon.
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
