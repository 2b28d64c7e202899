//! Reads the table and blob files of RocksDB without RocksDB.
//!
//! The Rust bindings of RocksDB cannot check a file. An iterator is not a substitute: it takes blocks from the cache
//! instead of the disk, skips filters, and ends at the first damaged block. These modules therefore parse the two file
//! formats themselves. They only verify checksums and list keys. The values of rows always come from RocksDB. Start at
//! [`check`].

mod blob;
mod check;
mod encoding;
mod table;

pub(crate) use check::{check, is_damaged_file};
pub(crate) use table::{Row, TableFile};
