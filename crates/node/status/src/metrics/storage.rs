//! Gauges of databases, memory pools and queues.

use metrics::gauge;

use super::value::{count, flag, number};
use crate::state::Member;

const BLOCK_CACHE: &str = "rocksdb.block-cache-usage";

/// Metrics and the RocksDB properties that they show.
const PROPERTIES: [(&str, &str); 12] = [
    ("abide_rocksdb_live_data_bytes", "rocksdb.estimate-live-data-size"),
    ("abide_rocksdb_sst_files_bytes", "rocksdb.total-sst-files-size"),
    ("abide_rocksdb_blob_files_bytes", "rocksdb.total-blob-file-size"),
    ("abide_rocksdb_memtables_bytes", "rocksdb.size-all-mem-tables"),
    ("abide_rocksdb_block_cache_bytes", BLOCK_CACHE),
    ("abide_rocksdb_keys", "rocksdb.estimate-num-keys"),
    ("abide_rocksdb_pending_compaction_bytes", "rocksdb.estimate-pending-compaction-bytes"),
    ("abide_rocksdb_running_compactions", "rocksdb.num-running-compactions"),
    ("abide_rocksdb_running_flushes", "rocksdb.num-running-flushes"),
    ("abide_rocksdb_write_stopped", "rocksdb.is-write-stopped"),
    ("abide_rocksdb_delayed_write_rate_bytes", "rocksdb.actual-delayed-write-rate"),
    ("abide_rocksdb_background_errors", "rocksdb.background-errors"),
];

pub(super) fn update(member: &Member) {
    if let Some(server) = &member.log_server {
        gauge!("abide_log_server_disk_full").set(flag(server.status().is_full));
        if let Some(free) = server.free_bytes() {
            gauge!("abide_log_server_disk_free_bytes").set(number(free));
        }
        database("log", |name| server.property(name));
    }
    let stores = member.stores.as_ref().and_then(std::sync::Weak::upgrade);
    let Some(stores) = stores else {
        return;
    };
    gauge!("abide_partition_store_overlay_bytes").set(count(stores.overlay_bytes()));
    gauge!("abide_partition_store_compacted_rows").set(number(stores.compacted_rows()));
    // All column families share the block cache. Summing it over them would count it several times.
    database("partitions", |name| match name {
        BLOCK_CACHE => Some(stores.cache_bytes()),
        _ => Some(stores.property(name).unwrap_or(0)),
    });
    pool("partition-store-cache", stores.cache_bytes(), stores.cache_bytes_max());
}

/// Updates the metrics of one RocksDB database.
pub(super) fn database(db: &'static str, property: impl Fn(&str) -> Option<u64>) {
    for (name, rocksdb_name) in PROPERTIES {
        if let Some(value) = property(rocksdb_name) {
            gauge!(name, "db" => db).set(number(value));
        }
    }
}

/// Updates the metrics of a memory pool.
pub(super) fn pool(name: &'static str, used: u64, capacity: u64) {
    gauge!("restate_memory_pool_usage_bytes", "name" => name).set(number(used));
    gauge!("restate_memory_pool_capacity_bytes", "name" => name).set(number(capacity));
}

/// Updates the metrics of a queue that is limited in bytes.
pub(super) fn queue_bytes(queue: &'static str, length: f64, capacity: usize) {
    gauge!("abide_queue_bytes", "queue" => queue).set(length);
    gauge!("abide_queue_bytes_capacity", "queue" => queue).set(count(capacity));
}
