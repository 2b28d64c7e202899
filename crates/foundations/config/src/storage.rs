//! Storage of logs and partitions.

use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::text::{ByteCount, duration};

/// The log server, on nodes with the role `log-server`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct LogServerConfig {
    /// Share of `rocksdb-total-memory-size` for the log server. Higher values write fewer and
    /// larger files.
    pub rocksdb_memory_ratio: f64,
    /// Memory for recent records, from which followers and slow replicas read. Lower values cause
    /// more disk reads. Large records that replicas apply have a separate budget of the same size. The default
    /// depends on the memory and the cores of the node.
    pub record_cache_memory_size: ByteCount,
    /// Maximum size of one write to disk. Higher values share a disk sync among more records. Lower
    /// values reduce latency.
    pub write_batch_size: ByteCount,
    /// Minimum free disk space. The log server rejects appends when less is available, which leaves
    /// room for compactions and repairs.
    pub min_free_space: ByteCount,
    /// Number of threads that read records from disk. Higher values let more replicas catch up at
    /// once. Lower values save memory. [default: number of CPU cores, at least 2]
    pub reader_threads: Option<NonZeroU32>,
    /// Number of database files that stay open, up to an eighth of the limit on open files. Higher
    /// values open fewer files for a read. Lower values allow more connections. [default: 1/32 of the
    /// limit on open files, at most 1,024]
    pub rocksdb_max_open_files: Option<NonZeroU32>,
}

impl Default for LogServerConfig {
    fn default() -> Self {
        Self {
            rocksdb_memory_ratio: 0.49,
            record_cache_memory_size: ByteCount::mib(64),
            write_batch_size: ByteCount::mib(8),
            min_free_space: ByteCount::mib(512),
            reader_threads: None,
            rocksdb_max_open_files: None,
        }
    }
}

/// Storage of the state of partitions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct PartitionStoreConfig {
    /// Share of `rocksdb-total-memory-size` for all partition stores of the node together.
    pub rocksdb_memory_ratio: f64,
    /// Amount of changes that a partition collects in memory before it passes them to the database.
    /// Higher values write less, because rows that are deleted soon never reach the database. Lower
    /// values save memory.
    pub spill_after_size: ByteCount,
    /// Amount of unflushed data in the database after which a partition is flushed to disk. Higher
    /// values write less. Lower values shorten the replay after a crash, in which a node replays
    /// all its partitions.
    pub flush_after_size: ByteCount,
    /// Maximum time between two flushes of a partition. Lower values let the logs of quiet
    /// partitions be trimmed sooner.
    #[serde(with = "duration")]
    pub flush_interval: Duration,
    /// Number of threads that pass the changes of partitions to the database. Higher values keep up
    /// with more writes. Lower values save memory. [default: one for four CPU cores]
    pub spill_threads: Option<NonZeroU32>,
    /// Number of concurrent flushes and compactions. A quarter of them are flushes. Higher values keep
    /// up with more writes. Lower values leave more of the disk to the log. [default: half of the CPU
    /// cores, from 2 to 32]
    pub rocksdb_max_background_jobs: Option<NonZeroU32>,
    /// Number of threads that share a compaction of recent files. Higher values let one busy partition
    /// write more. Lower values save memory. [default: one for eight CPU cores, from 1 to 4]
    pub rocksdb_max_sub_compactions: Option<NonZeroU32>,
    /// Number of parts of the cache that have their own lock, rounded up to a power of two. Higher values
    /// let more threads read at once. Lower values use a small cache better. [default: two for each CPU
    /// core, from 4 to 256]
    pub rocksdb_cache_shards: Option<NonZeroU32>,
    /// Number of database files that stay open, up to a quarter of the limit on open files. Higher
    /// values open fewer files for a read. Lower values allow more connections. [default: 1,024, and 4,096
    /// for each CPU core after the second, at most 1/12 of the limit on open files]
    pub rocksdb_max_open_files: Option<NonZeroU32>,
}

impl Default for PartitionStoreConfig {
    fn default() -> Self {
        Self {
            rocksdb_memory_ratio: 0.49,
            spill_after_size: ByteCount::mib(4),
            flush_after_size: ByteCount::mib(16),
            flush_interval: Duration::from_secs(60),
            spill_threads: None,
            rocksdb_max_background_jobs: None,
            rocksdb_max_sub_compactions: None,
            rocksdb_cache_shards: None,
            rocksdb_max_open_files: None,
        }
    }
}
