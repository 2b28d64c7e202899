//! Divides the objects of a service into batches. Start at [`Listing::next_batch`].

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use crate::failure::Failure;
use crate::server::Spool;

/// The limits of a batch. A larger object is a batch of its own.
const OBJECTS_MAX: usize = 1000;
const STATE_BYTES_MAX: u64 = 4 << 20;
/// A query names each key twice, and can have 256 KiB.
const KEY_BYTES_MAX: usize = 40 << 10;
/// The server looks for each key of a batch in each of its scopes.
const SCOPES_MAX: usize = 32;

/// An object of the service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    pub(super) scope: Option<String>,
    pub(super) key: String,
}

/// Objects with their sizes. Either all of them have a scope, or none.
pub(super) type Batch = BTreeMap<Id, u64>;

/// A row of the query.
#[derive(Deserialize)]
pub(super) struct Size {
    pub(super) scope: Option<String>,
    pub(super) service_key: String,
    pub(super) bytes: u64,
}

/// All objects with their sizes.
pub(super) struct Listing {
    rows: Spool<Size>,
    next: Option<Size>,
    pub(super) done: usize,
    pub(super) total: usize,
}

impl Listing {
    pub(super) fn new(mut rows: Spool<Size>) -> Result<Self, Failure> {
        Ok(Self { next: rows.next().transpose()?, done: 0, total: rows.total, rows })
    }

    /// `None` after the last object.
    pub(super) fn next_batch(&mut self) -> Result<Option<Batch>, Failure> {
        let mut batch = Batch::new();
        let mut scopes = BTreeSet::new();
        let mut bytes = 0;
        let mut key_bytes = 0;
        while let Some(row) = self.next.take() {
            scopes.insert(row.scope.clone());
            bytes += row.bytes;
            key_bytes += row.service_key.len();
            let fits = batch.len() < OBJECTS_MAX
                && bytes <= STATE_BYTES_MAX
                && key_bytes <= KEY_BYTES_MAX
                && scopes.len() <= if scopes.contains(&None) { 1 } else { SCOPES_MAX };
            if !fits && !batch.is_empty() {
                self.next = Some(row);
                break;
            }
            batch.insert(Id { scope: row.scope, key: row.service_key }, row.bytes);
            self.next = self.rows.next().transpose()?;
        }
        self.done += batch.len();
        Ok((!batch.is_empty()).then_some(batch))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::server::spool::tests::open;

    fn batches(count: usize, row: impl Fn(usize) -> (Option<String>, u64)) -> Vec<usize> {
        let row = |n| json!({ "scope": row(n).0, "service_key": format!("]}}{n}"), "bytes": row(n).1 });
        let rows: Vec<Value> = (0..count).map(row).collect();
        let mut listing = Listing::new(open(&json!({ "rows": rows }).to_string()).unwrap()).unwrap();
        assert_eq!(listing.total, count);
        std::iter::from_fn(|| listing.next_batch().unwrap()).map(|batch| batch.len()).collect()
    }

    #[test]
    fn batches_are_limited() {
        assert!(batches(0, |_| (None, 1)).is_empty());
        assert_eq!(batches(1001, |_| (None, 1)), [1000, 1]);
        assert_eq!(batches(5, |n| (None, if n == 2 { 10 << 20 } else { 1 })), [2, 1, 2]);
        assert_eq!(batches(45, |n| ((n < 40).then(|| n.to_string()), 1)), [32, 8, 5]);
    }
}
