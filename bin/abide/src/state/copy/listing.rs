//! The objects of a service with their sizes, in a temporary file. Start at [`Listing::next_batch`].
//!
//! One query lists all objects. Pages would each scan the whole table, and `ORDER BY` with a large `LIMIT` exhausts the
//! memory for queries in Restate.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _};

use serde::Deserialize;

use crate::failure::Failure;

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

/// Reads a response of the form `{"rows": […]}` row by row.
pub(super) struct Listing {
    file: BufReader<File>,
    next: Option<Size>,
    pub(super) done: usize,
    pub(super) total: usize,
}

impl Listing {
    /// Counts the rows, and checks that the response is complete.
    pub(super) fn open(file: File) -> io::Result<Self> {
        let mut listing = Self { file: BufReader::new(file), next: None, done: 0, total: 0 };
        listing.rewind()?;
        while listing.row()?.is_some() {
            listing.total += 1;
        }
        let mut end = String::new();
        listing.file.read_to_string(&mut end)?;
        if end.split_whitespace().collect::<String>() != "]}" {
            return Err(io::Error::other(format!("the query failed after its first rows: {end}")));
        }
        listing.rewind()?;
        listing.next = listing.row()?;
        Ok(listing)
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
            self.next = self.row().map_err(Failure::cannot("read the list of objects"))?;
        }
        self.done += batch.len();
        Ok((!batch.is_empty()).then_some(batch))
    }

    fn rewind(&mut self) -> io::Result<()> {
        self.file.rewind()?;
        self.file.skip_until(b'[').map(drop)
    }

    fn row(&mut self) -> io::Result<Option<Size>> {
        loop {
            match self.file.fill_buf()?.first().copied() {
                Some(b']') => return Ok(None),
                Some(byte) if byte == b',' || byte.is_ascii_whitespace() => self.file.consume(1),
                _ => return Ok(Some(Size::deserialize(&mut serde_json::Deserializer::from_reader(&mut self.file))?)),
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::io::Write as _;

    use serde_json::{Value, json};

    use super::*;

    fn open(response: &str) -> io::Result<Listing> {
        let mut file = tempfile::tempfile()?;
        file.write_all(response.as_bytes())?;
        Listing::open(file)
    }

    fn batches(count: usize, row: impl Fn(usize) -> (Option<String>, u64)) -> Vec<usize> {
        let row = |n| json!({ "scope": row(n).0, "service_key": format!("]}}{n}"), "bytes": row(n).1 });
        let rows: Vec<Value> = (0..count).map(row).collect();
        let mut listing = open(&json!({ "rows": rows }).to_string()).unwrap();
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

    #[test]
    fn an_incomplete_list_is_an_error() {
        let start = r#"{"rows":[{"service_key":"a","bytes":1}"#;
        assert!(open(&format!("{start}]}}")).is_ok());
        for end in ["", ",", "]", r#"],"error":"timed out"}"#] {
            assert!(open(&format!("{start}{end}")).is_err(), "{end}");
        }
    }
}
