//! Transactions.

use bytes::Bytes;

use crate::documents::Document;

/// An atomic set of writes, which takes effect only if all expected versions match.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Txn {
    pub(crate) preconditions: Vec<(String, u64)>,
    pub(crate) puts: Vec<(String, Bytes)>,
    pub(crate) deletes: Vec<String>,
}

impl Txn {
    /// Creates an empty transaction.
    pub fn new() -> Self {
        Self::default()
    }

    /// Requires that `key` has this version; 0 requires that it does not exist.
    #[must_use]
    pub fn expect(mut self, key: impl Into<String>, version: u64) -> Self {
        self.preconditions.push((key.into(), version));
        self
    }

    /// Writes `value` to `key`.
    #[must_use]
    pub fn put(mut self, key: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.puts.push((key.into(), value.into()));
        self
    }

    /// Deletes `key`, if it exists.
    #[must_use]
    pub fn delete(mut self, key: impl Into<String>) -> Self {
        self.deletes.push(key.into());
        self
    }

    /// Replaces a document, and requires that it still has the version that was read.
    #[must_use]
    pub fn replace<D: Document>(self, document: &D) -> Self {
        self.expect(D::KEY, document.version()).put(D::KEY, document.to_bytes())
    }

    /// Whether the transaction writes and deletes nothing.
    pub fn is_empty(&self) -> bool {
        self.puts.is_empty() && self.deletes.is_empty()
    }
}
