//! The filters of table files, which spare a read the files that lack its rows.
//!
//! A filter has the keys of its file, and their [prefixes](owner_prefix). Only a scan within one prefix may use it,
//! because any other scan would skip files in silence; see [`bounds`].
//!
//! The filter and the index of a file take 1 % of its size, and RocksDB loads each of them whole. That is fastest while
//! they fit into the cache. Beyond it, one lookup would read hundreds of kilobytes, so the files of a large partition
//! *split* them into blocks of 4 KiB; see [`SPLIT`].

use abide_state_machine::{OWNER_PREFIX_NAME, keys, owner_prefix};
use rocksdb::{ReadOptions, SliceTransform};

/// The option with which a column family splits the filters and indexes of its new files, until it is closed.
pub(crate) const SPLIT: (&str, &str) =
    ("block_based_table_factory", "{index_type=kTwoLevelIndexSearch;partition_filters=true}");
/// A partition splits its filters when its table files are this many times as large as its share of the cache. Whole
/// filters and indexes then take about a quarter of that share, and memtables can take more than half.
pub(crate) const SPLIT_FROM_CACHE_SHARES: u64 = 25;

/// Tells RocksDB which prefixes to add to the filters.
pub(crate) fn prefix_extractor() -> SliceTransform {
    fn prefix(key: &[u8]) -> &[u8] {
        owner_prefix(key).unwrap_or(key)
    }
    SliceTransform::create(OWNER_PREFIX_NAME, prefix, Some(|key| owner_prefix(key).is_some()))
}

/// The options of a scan of `[from, to)`, which must begin with a seek to `from`.
pub(crate) fn bounds(from: &[u8], to: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(from);
    options.set_iterate_upper_bound(to);
    let has_one_owner = owner_prefix(from).is_some_and(|prefix| to <= &keys::prefix_end(prefix)[..]);
    options.set_prefix_same_as_start(has_one_owner);
    options
}
