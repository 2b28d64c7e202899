//! Counts the rows that compactions have written. This shows the cost of retaining many completed invocations.
//!
//! RocksDB has no numeric property for this count, so it is parsed from the table of statistics. In that table, the
//! line `Low` describes compactions and the line `High` describes flushes:
//!
//! ```text
//! Priority  Files  …  KeyIn KeyDrop Rblob(GB) Wblob(GB)
//!      Low    0/0  …   512K    4096       0.0       0.0
//! ```

use crate::stores::{PartitionStores, family_name};

const STATISTICS: &str = "rocksdb.cfstats-no-file-histogram";

impl PartitionStores {
    /// The rows that compactions of the open partitions have written since the node started. RocksDB rounds large
    /// numbers.
    pub fn compacted_rows(&self) -> u64 {
        let of_partition = |partition| {
            let family = self.db().cf_handle(&family_name(partition))?;
            written_rows(&self.db().property_value_cf(&family, STATISTICS).ok()??)
        };
        self.open_partitions().into_iter().filter_map(of_partition).sum()
    }
}

fn written_rows(statistics: &str) -> Option<u64> {
    // Count the columns from the right, because the size in an earlier column consists of two words.
    let columns = |name| {
        let line = statistics.lines().find(|line| line.trim_start().starts_with(name))?;
        Some(line.split_whitespace().rev())
    };
    let count = |name| number(columns("Priority")?.zip(columns("Low")?).find(|column| column.0 == name)?.1);
    Some(count("KeyIn")?.saturating_sub(count("KeyDrop")?))
}

/// Reads a number such as `4096` or `512K`.
fn number(text: &str) -> Option<u64> {
    let mut units = [("K", 1_000), ("M", 1_000_000), ("G", 1_000_000_000), ("", 1)].into_iter();
    units.find_map(|(unit, factor)| Some(text.strip_suffix(unit)?.parse::<u64>().ok()? * factor))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_types::{Lsn, PartitionId};

    use super::*;
    use crate::stores::StoreOptions;

    #[test]
    fn flushed_and_overwritten_rows_do_not_count() {
        let directory = tempfile::tempdir().unwrap();
        let stores = PartitionStores::open(directory.path(), StoreOptions::default()).unwrap();
        let mut store = stores.partition(PartitionId(0)).unwrap();
        for (lsn, rows) in [(1, 12_000_u32), (2, 2_998)] {
            (0..rows).for_each(|row| store.put([&[1], &row.to_be_bytes()[..]].concat(), "value"));
            store.set_applied(Lsn(lsn));
            store.flush().unwrap();
        }
        assert_eq!(stores.compacted_rows(), 0);
        stores.compact();
        // Each flush also has the row of the applied LSN.
        assert_eq!(stores.compacted_rows(), 12_001);
    }
}
