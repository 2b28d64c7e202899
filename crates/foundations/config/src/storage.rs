//! Storage of logs and partitions.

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
    /// more disk reads. The default is lower on nodes with little memory.
    pub record_cache_memory_size: ByteCount,
    /// Maximum size of one write to disk. Higher values share a disk sync among more records. Lower
    /// values reduce latency.
    pub write_batch_size: ByteCount,
    /// Minimum free disk space. The log server rejects appends when less is available, which leaves
    /// room for compactions and repairs.
    pub min_free_space: ByteCount,
}

impl Default for LogServerConfig {
    fn default() -> Self {
        Self {
            rocksdb_memory_ratio: 0.49,
            record_cache_memory_size: ByteCount::mib(64),
            write_batch_size: ByteCount::mib(8),
            min_free_space: ByteCount::mib(512),
        }
    }
}

/// Storage of the state of partitions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct PartitionStoreConfig {
    /// Share of `rocksdb-total-memory-size` for the partition store.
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
}

impl Default for PartitionStoreConfig {
    fn default() -> Self {
        Self {
            rocksdb_memory_ratio: 0.49,
            spill_after_size: ByteCount::mib(4),
            flush_after_size: ByteCount::mib(16),
            flush_interval: Duration::from_secs(60),
        }
    }
}
