//! Shares one amount of memory between the memtables and the block cache, which gets what they leave.
//!
//! RocksDB can charge memtables to the cache itself, but it then still reserves half of the whole for blocks that were
//! used before. While the memtables take the other half, each new block would displace the previous one, so that
//! nothing could be read ahead. Start at [`Memory::balance`].

use rocksdb::{Cache, LruCacheOptions, WriteBufferManager};

/// The cache keeps at least this share of the memory, in percent, even while memtables exceed their budget.
const CACHE_PERCENT_MIN: usize = 20;

/// The memory of RocksDB for all partitions.
pub(crate) struct Memory {
    pub cache: Cache,
    pub memtables: WriteBufferManager,
    /// The limit for both together.
    pub bytes: usize,
}

impl Memory {
    pub fn new(bytes: usize, memtable_bytes: usize, shard_bits: i32) -> Self {
        let mut options = LruCacheOptions::default();
        options.set_capacity(bytes);
        options.set_num_shard_bits(shard_bits);
        // RocksDB must not stall writers, because a failed flush would block them forever. Spills wait instead.
        let memtables = WriteBufferManager::new_write_buffer_manager(memtable_bytes, false);
        Self { cache: Cache::new_lru_cache_opts(&options), memtables, bytes }
    }

    /// Adapts the cache to the memtables. Call it after each write, and regularly, because flushes free memory.
    pub fn balance(&self) {
        let left = self.bytes.saturating_sub(self.memtables.get_usage());
        self.cache.clone().set_capacity(left.max(self.bytes / 100 * CACHE_PERCENT_MIN));
    }

    /// Whether less than half of the memory is used.
    pub fn has_spare_room(&self) -> bool {
        self.used() < self.bytes / 2
    }

    pub fn used(&self) -> usize {
        self.cache.get_usage() + self.memtables.get_usage()
    }
}
