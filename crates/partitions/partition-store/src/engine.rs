//! The configuration of RocksDB.

use rocksdb::{
    BlockBasedOptions, Cache, DBCompressionType, DBWithThreadMode, LogLevel, MultiThreaded, Options,
    WriteBufferManager, WriteOptions,
};

use crate::filters;
use crate::memory::Memory;

/// The type of the database.
pub(crate) type Db = DBWithThreadMode<MultiThreaded>;

/// Values of at least this size go to [blob files](crate::blobs). Higher: more rows need one read instead of two. Lower:
/// compactions copy less.
const BLOB_BYTES_MIN: u64 = 512;
/// The size from which a value is *large*. Rows that pack several journal entries stay below it.
pub(crate) const LARGE_BYTES_MIN: usize = 4096;

/// The share of the memory budget for overlays, in percent. RocksDB gets the rest.
const OVERLAY_PERCENT: usize = 25;
/// The share of RocksDB's memory for memtables, in percent. The block cache gets what they do not use.
const MEMTABLES_PERCENT: usize = 60;
/// The share of the memory for memtables that the empty ones of all partitions may take, in percent.
const EMPTY_MEMTABLES_PERCENT: usize = 25;
/// The bounds for the memory of an empty memtable. A third of that memory is its first block, and the rest is its bloom
/// filter.
const EMPTY_MEMTABLE_BYTES_MIN: usize = 24 << 10;
const EMPTY_MEMTABLE_BYTES_MAX: usize = 384 << 10;

/// The number of files in level 0 that starts a compaction. Each flush adds one file.
const LEVEL_ZERO_FILES: i32 = 16;
/// The size of the level below level 0, and the size of level 0 that starts a compaction before it has all its files. It
/// is about what 16 flushes write in the smallest cluster. Higher: each such compaction rewrites more. Lower: a row
/// passes through more levels.
pub(crate) const BASE_LEVEL_BYTES: u64 = 24 << 20;
/// How many times larger each further level is. Higher: a row is rewritten more often in each level. Lower: expired rows
/// keep their space for longer.
const LEVEL_FACTOR: f64 = 6.0;
/// RocksDB fills this level first, and adds levels above it as a partition grows.
const LAST_LEVEL: i32 = 6;

/// RocksDB's cache of open files gets one shard per this many files, and may have four in any case. Each shard rounds
/// its share of the limit up, so many small shards would exceed the limit.
const FILES_PER_SHARD: usize = 128;

/// How many cores the stores of a node can use.
#[derive(Debug, Clone, Copy)]
pub struct Parallelism {
    /// The threads that write overlays to RocksDB.
    pub spill_threads: usize,
    /// The threads of the [`BackgroundReader`](crate::BackgroundReader)s. With 0, their callers read.
    pub read_ahead_threads: usize,
    /// The number of concurrent flushes and compactions.
    pub background_jobs: usize,
    /// The threads that share one compaction of level 0.
    pub sub_compactions: usize,
    /// The number of shards of the block cache, a power of two. Higher: readers contend less. Lower: the shards fill
    /// more evenly.
    pub cache_shards: usize,
}

impl Default for Parallelism {
    /// For two cores.
    fn default() -> Self {
        Self { spill_threads: 1, read_ahead_threads: 4, background_jobs: 2, sub_compactions: 1, cache_shards: 4 }
    }
}

/// The division of a node's memory for stores among overlays, the block cache and memtables.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    pub overlay_bytes: usize,
    /// The size of a partition's table files from which it [splits its filters](crate::filters).
    pub split_filters_from_bytes: u64,
    cache_bytes: usize,
    memtable_bytes: usize,
    empty_memtable_bytes: usize,
}

impl Budget {
    pub fn of(memory_bytes: usize, partitions: usize) -> Self {
        let overlay_bytes = memory_bytes / 100 * OVERLAY_PERCENT;
        let cache_bytes = memory_bytes - overlay_bytes;
        let memtable_bytes = cache_bytes / 100 * MEMTABLES_PERCENT;
        let share = memtable_bytes / 100 * EMPTY_MEMTABLES_PERCENT / partitions.max(1);
        let cache_share = (cache_bytes / partitions.max(1)) as u64;
        Self {
            overlay_bytes,
            split_filters_from_bytes: cache_share.saturating_mul(filters::SPLIT_FROM_CACHE_SHARES),
            cache_bytes,
            memtable_bytes,
            empty_memtable_bytes: share.clamp(EMPTY_MEMTABLE_BYTES_MIN, EMPTY_MEMTABLE_BYTES_MAX),
        }
    }

    /// The number of empty column families that fit into half of the memory for memtables. This limits how many are
    /// created in advance, because a family stays empty if its partition is placed on other nodes.
    pub fn unused_families_max(self) -> u16 {
        u16::try_from(self.memtable_bytes / 2 / self.empty_memtable_bytes).unwrap_or(u16::MAX)
    }
}

/// The options of the database and of every column family.
pub(crate) struct Settings {
    pub database: Options,
    pub family: Options,
    pub memory: Memory,
}

impl Settings {
    pub fn new(budget: Budget, flush_after_bytes: usize, open_files_max: usize, parallelism: Parallelism) -> Self {
        let memory = Memory::new(budget.cache_bytes, budget.memtable_bytes, shard_bits(parallelism.cache_shards));
        Self {
            database: database(&memory.memtables, open_files_max, parallelism),
            family: family(&memory.cache, budget, flush_after_bytes),
            memory,
        }
    }

    /// Disables the flush when the database closes, so that closing it loses the memtables, as a crash does.
    pub fn lose_memory_on_close(&mut self) {
        let database = self.database.get_options_from_string("avoid_flush_during_shutdown=true");
        self.database = database.expect("the option is constant and supported by the linked RocksDB");
    }
}

/// The options of all writes. The replicated log takes the place of a write-ahead log.
pub(crate) fn without_wal() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

fn shard_bits(shards: usize) -> i32 {
    shards.max(1).ilog2().cast_signed()
}

fn database(memtables: &WriteBufferManager, open_files_max: usize, parallelism: Parallelism) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_write_buffer_manager(memtables);
    // With paranoid checks, RocksDB stops the writes of all partitions when a compaction reads a
    // damaged block, so the damaged partition could not be rebuilt. Reads verify checksums anyway,
    // and `scrub` searches for the damage.
    options.set_paranoid_checks(false);
    options.set_max_background_jobs(i32::try_from(parallelism.background_jobs).unwrap_or(i32::MAX));
    options.set_max_subcompactions(u32::try_from(parallelism.sub_compactions).unwrap_or(u32::MAX));
    options.set_max_open_files(i32::try_from(open_files_max).unwrap_or(i32::MAX));
    let file_shards = parallelism.cache_shards.min((open_files_max / FILES_PER_SHARD).max(4));
    options.set_table_cache_num_shard_bits(shard_bits(file_shards));
    // Do not read table files when opening, because a restarted node has to serve requests within a
    // second.
    options.set_skip_stats_update_on_db_open(true);
    options.set_max_file_opening_threads(2);
    options.set_bytes_per_sync(1 << 20);
    // Avoid wake-ups while idle.
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(4 << 20);
    // Each flush appends to the manifest, and each snapshot contains the whole manifest, so keep it small. RocksDB
    // starts a new manifest when the old one has reached both this size and twice the size that it needs.
    options.set_max_manifest_file_size(128 << 10);
    // Without the second option, an iterator could end with the prefix of its first key; see `filters::bounds`.
    options
        .get_options_from_string("max_manifest_space_amp_pct=100;prefix_seek_opt_in_only=true")
        .expect("the option is constant and supported by the linked RocksDB")
}

fn family(cache: &Cache, budget: Budget, flush_after_bytes: usize) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    // Use small blocks. Rows with hashed IDs are read in random order, and each read copies and checksums a block.
    table.set_block_size(2 << 10);
    // Share key prefixes in index blocks. With full keys, the indexes of so many blocks would evict each other from a
    // small cache.
    table.set_index_block_restart_interval(16);
    // A lookup asks up to 16 files of level 0, and reads one in 250 in vain. The last level, which has most rows, gets
    // Ribbon filters. They need only 8.5 bits a key for that rate, but more time to build.
    table.set_hybrid_ribbon_filter(12.0, LAST_LEVEL);
    table.set_optimize_filters_for_memory(true);
    // Charge filters and indexes to the budget.
    table.set_cache_index_and_filter_blocks(true);
    table.set_cache_index_and_filter_blocks_with_high_priority(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // `files::table` reads this format, with the default checksum and with LZ4 or no compression.
    table.set_format_version(6);

    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    options.set_prefix_extractor(filters::prefix_extractor());
    // The processor normally requests the flushes. This size is only the upper limit of a memtable.
    let most = flush_after_bytes.saturating_mul(2);
    let most = most.clamp(1 << 20, budget.memtable_bytes.max(1 << 20));
    options.set_write_buffer_size(most);
    options.set_max_write_buffer_number(4);
    // Every memtable allocates one such block immediately.
    let block_bytes = budget.empty_memtable_bytes / 3;
    options.set_arena_block_size(block_bytes);
    // A bloom filter for the memtable, because most reads that reach it are for rows that do not
    // exist.
    #[expect(clippy::cast_precision_loss, reason = "the size need not be exact")]
    let ratio = (budget.empty_memtable_bytes - block_bytes) as f64 / most as f64;
    options.set_memtable_prefix_bloom_ratio(ratio.min(0.02));
    options.set_memtable_whole_key_filtering(true);
    // Do not compress level 0 and the base level, which are the only levels of a small partition. They are rewritten
    // and read most, and compression would take an eighth of the CPU while a backlog drains.
    use DBCompressionType::{Lz4, None};
    options.set_compression_per_level(&[None, None, Lz4]);
    options.set_min_blob_size(BLOB_BYTES_MIN);
    options.set_blob_cache(cache);
    // A full disk needs room for a copy of one file.
    options.set_blob_file_size(64 << 20);
    options.set_blob_compression_type(Lz4);
    options.set_blob_gc_force_threshold(0.5);
    // A level passes one file at a time to the next, so the base level needs several.
    options.set_target_file_size_base(BASE_LEVEL_BYTES / 2);
    options.set_max_bytes_for_level_base(BASE_LEVEL_BYTES);
    options.set_max_bytes_for_level_multiplier(LEVEL_FACTOR);
    // Keys are hashes, so each compaction of level 0 rewrites the whole next level. Higher: fewer rows are rewritten.
    // Lower: a read asks fewer files. Large files are compacted sooner, when they have the size of the base level.
    options.set_level_zero_file_num_compaction_trigger(LEVEL_ZERO_FILES);
    options.set_level_zero_slowdown_writes_trigger(LEVEL_ZERO_FILES + 12);
    options.set_level_zero_stop_writes_trigger(LEVEL_ZERO_FILES + 28);
    // A new leader has to skip the deletions at the head of queues and timers, so compact files with long runs of them
    // early. Ignore the share of deletions in a file, because a hundred of them would rewrite the whole next level.
    // `reclaim` compares them with the rows of the partition.
    options.add_compact_on_deletion_collector_factory(36 << 10, 32 << 10, 0.0);
    // Flushes and compactions constantly replace the files of a busy partition. Without this
    // option, blocks of deleted files remain in the cache until it is full. RocksDB's headers
    // announce 300 as the future default.
    options
        .get_options_from_string("uncache_aggressiveness=300")
        .expect("the option is constant and supported by the linked RocksDB")
}
