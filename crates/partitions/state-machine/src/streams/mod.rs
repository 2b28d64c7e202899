//! Streams: named sequences of messages that only grow. See `docs/guide/streams.md`.
//!
//! A stream has one row, and one *chunk* for each append. A path can be used again while the chunks of an earlier
//! stream are still being deleted, so each stream has an incarnation, which its chunks and offsets contain. Start at
//! `changes` for writes and at [`read`] for reads.
//!
//! - `path`, `status`: the names of streams, the text of offsets, and what a reply means
//! - `rows`: the keys of the five tables
//! - `calls`: how handlers write, and how the end of an owner closes a stream
//! - `expiry`: when a stream expires, and the deletion of its rows
//! - `check`: whether the rows of streams agree, for tests and for a salvage

mod calls;
mod changes;
pub(crate) mod check;
mod expiry;
mod pages;
mod path;
mod rows;
mod status;

pub use pages::{PAGE_BYTES, Read, fits_page, read};
pub use path::{PATH_BYTES_MAX, PathError, StreamId};
pub use rows::{data_key, decode_stream};

/// The largest append.
pub const APPEND_BYTES_MAX: usize = 4 << 20;
/// The content type of streams that keep the boundaries of their messages.
pub const JSON: &str = "application/json";
