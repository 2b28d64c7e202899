//! Stores the tables of partitions in RocksDB.
//!
//! A node has one RocksDB ([`PartitionStores`]) with a column family per partition
//! ([`PartitionStore`]). There is no write-ahead log: after a crash, the partition replays its
//! replicated log from the last flush. Changes are collected in an ordered in-memory overlay and
//! written to RocksDB in one batch, together with the applied LSN. Rows that are overwritten or
//! deleted before that never reach RocksDB. Start at [`PartitionStore::spill`].
//!
//! **Invariant:** at any time and after any crash, RocksDB contains the state of a partition after
//! exactly the records up to the stored applied LSN. The meaning of the rows is up to the caller.
//!
//! **Invariant:** damage alone deletes nothing. It is noted in the [`Health`] of the partition, and the rows stay until
//! a complete replacement is on the disk; see [`PartitionStore::begin_load`].

mod aside;
mod background;
mod base;
mod blobs;
mod compacted_rows;
mod current;
mod deleted_pieces;
mod engine;
mod erase;
mod error;
mod export;
mod family;
mod files;
mod filters;
mod flush_times;
mod full_disk;
mod health;
mod idle;
mod install;
mod layout;
mod memory;
mod merge;
mod overlay;
mod partition;
mod reader;
mod rebuild;
mod reclaim;
mod salvage;
mod scrub;
mod scrubber;
mod shared;
mod spill_requests;
mod stores;
mod threads;
mod write;

pub use aside::ASIDE_FOLDER;
pub use background::BackgroundReader;
pub use engine::Parallelism;
pub use erase::Unerased;
pub use error::{OpenError, is_corruption, is_damaged_copy, needs_reopening};
pub use export::{Export, ExportError, Exported};
pub use health::Health;
pub use partition::PartitionStore;
pub use reader::{PartitionReader, RowRange, View, VisitRow};
pub use salvage::{LoadedRows, Unreadable};
pub use stores::{PartitionStores, Simulation, StoreOptions};
