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

mod blobs;
mod engine;
mod error;
mod export;
mod flush_times;
mod idle;
mod layout;
mod merge;
mod overlay;
mod partition;
mod reader;
mod rebuild;
mod shared;
mod stores;
mod verify;
mod writers;

pub use engine::Parallelism;
pub use error::{OpenError, is_corruption, needs_reopening};
pub use export::{Export, ExportError, Exported};
pub use partition::PartitionStore;
pub use reader::{PartitionReader, Stretch, View};
pub use stores::{PartitionStores, Simulation, StoreOptions};
