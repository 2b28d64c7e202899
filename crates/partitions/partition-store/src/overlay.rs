//! The overlay: the changes of a partition since its last spill, in memory.

use std::collections::BTreeSet;
use std::collections::hash_map::Entry;
use std::ops::Bound;

use ahash::HashMap;
use bytes::Bytes;
use smallvec::SmallVec;

use crate::merge::Change;

/// The approximate memory overhead per row: its slots in the map and in the tree, and the header of
/// its buffer.
const ROW_OVERHEAD_BYTES: usize = 200;

/// A key. Keys of invocations and journals fit inline, without an allocation.
type Key = SmallVec<[u8; 32]>;

/// The changed rows of a partition, including deletions.
///
/// The size of the overlay counts only the length of each value. A value must therefore not be a small slice of a large
/// buffer, which it would keep in memory.
#[derive(Debug, Clone, Default)]
pub(crate) struct Overlay {
    rows: HashMap<Key, Row>,
    /// The keys of `rows` in order, for scans. Most reads and writes find an existing row, and need only the hash map.
    order: BTreeSet<Key>,
    bytes: usize,
    tables: Tables,
}

/// Consecutive rows of an overlay.
pub(crate) struct Copied(Vec<(Key, Option<Bytes>)>);

impl Copied {
    /// The rows before `to`.
    pub fn changes<'a>(&'a self, to: &'a [u8]) -> impl Iterator<Item = Change<'a>> {
        self.0.iter().map(|(key, value)| (&key[..], value.as_ref())).take_while(move |(key, _)| *key < to)
    }
}

/// A set of tables, which are identified by the first byte of their keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tables([u64; 4]);

impl Tables {
    /// The set of all tables. It is assumed for a store whose tables cannot be listed because of damage.
    pub const ALL: Self = Self([u64::MAX; 4]);

    /// The table of a key. The empty key belongs to table 0.
    pub fn of(key: &[u8]) -> u8 {
        key.first().copied().unwrap_or_default()
    }

    pub fn insert(&mut self, table: u8) {
        self.0[usize::from(table / 64)] |= 1 << (table % 64);
    }

    pub fn contains(&self, table: u8) -> bool {
        self.0[usize::from(table / 64)] & 1 << (table % 64) != 0
    }

    pub fn extend(&mut self, other: &Self) {
        for (bits, more) in self.0.iter_mut().zip(other.0) {
            *bits |= more;
        }
    }
}

/// The latest version of a row.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    /// `None` if the row is deleted.
    pub value: Option<Bytes>,
    pub below: Below,
}

/// Whether a changed row also exists below the overlay, that is, in the frozen overlay or in RocksDB. If it does not,
/// its deletion need not be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Below {
    Absent,
    Unknown,
    Likely,
}

impl Overlay {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The tables into which rows were put.
    pub fn tables(&self) -> &Tables {
        &self.tables
    }

    pub fn get(&self, key: &[u8]) -> Option<&Row> {
        self.rows.get(key)
    }

    /// Sets a row. `below` is recorded only if the overlay does not have the row yet.
    pub fn put(&mut self, key: &[u8], value: Bytes, below: Below) {
        self.tables.insert(Tables::of(key));
        self.set(key, Some(value), below);
    }

    /// Deletes a row. If the row is known to be absent below, the overlay forgets it. Otherwise the overlay keeps a
    /// deletion, and records `below` if it does not have the row yet.
    pub fn delete(&mut self, key: &[u8], below: Below) {
        let known = self.rows.get(key).map(|row| row.below);
        if below != Below::Absent && known != Some(Below::Absent) {
            return self.set(key, None, below);
        }
        if let Some(row) = self.rows.remove(key) {
            self.order.remove(key);
            self.bytes -= ROW_OVERHEAD_BYTES + key.len() + row.bytes();
        }
    }

    fn set(&mut self, key: &[u8], value: Option<Bytes>, below: Below) {
        let new = Row { value, below };
        self.bytes += new.bytes();
        match self.rows.entry(Key::from_slice(key)) {
            Entry::Occupied(row) => {
                let row = row.into_mut();
                self.bytes -= row.bytes();
                row.value = new.value;
            }
            Entry::Vacant(place) => {
                self.bytes += ROW_OVERHEAD_BYTES + key.len();
                self.order.insert(Key::from_slice(key));
                place.insert(new);
            }
        }
    }

    /// The rows in `[from, to)`. Empty if the range is empty.
    pub fn range<'a>(&'a self, from: &[u8], to: &[u8]) -> impl Iterator<Item = (&'a [u8], &'a Row)> + use<'a> {
        let bounds = (Bound::Included(from), Bound::Excluded(to.max(from)));
        let keys = self.order.range::<[u8], _>(bounds);
        keys.map(|key| (&key[..], &self.rows[key]))
    }

    /// The same rows, as a [merge](crate::merge) reads them.
    pub fn changes<'a>(&'a self, from: &[u8], to: &[u8]) -> impl Iterator<Item = Change<'a>> + use<'a> {
        self.range(from, to).map(|(key, row)| (key, row.value.as_ref()))
    }

    /// Copies the first `rows_max` rows in `[from, to)`. Also returns the first key that was not copied, if any.
    pub fn copy_range(&self, from: &[u8], to: &[u8], rows_max: usize) -> (Copied, Option<Bytes>) {
        let mut changes = self.changes(from, to);
        let copied = changes.by_ref().take(rows_max).map(|(key, value)| (Key::from_slice(key), value.cloned()));
        let copied = Copied(copied.collect());
        (copied, changes.next().map(|(key, _)| Bytes::copy_from_slice(key)))
    }

    /// All rows, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &Row)> {
        self.order.iter().map(|key| (&key[..], &self.rows[key]))
    }
}

impl Row {
    pub fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Bytes::len)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn put(overlay: &mut Overlay, key: &str, value: &'static str, below: Below) {
        overlay.put(key.as_bytes(), value.into(), below);
    }

    #[test]
    fn the_size_matches_the_rows() {
        let mut overlay = Overlay::default();
        put(&mut overlay, "one", "first", Below::Unknown);
        assert_eq!(overlay.bytes(), 8 + ROW_OVERHEAD_BYTES);
        put(&mut overlay, "one", "2", Below::Unknown);
        assert_eq!(overlay.bytes(), 4 + ROW_OVERHEAD_BYTES);
        overlay.delete(b"one", Below::Likely);
        assert_eq!(overlay.bytes(), 3 + ROW_OVERHEAD_BYTES);
        overlay.delete(b"one", Below::Likely);
        overlay.delete(b"one", Below::Absent);
        assert_eq!(overlay.bytes(), 0);
        assert_eq!(overlay.iter().count(), 0);
    }

    #[test]
    fn deletions_are_recorded_only_for_rows_that_may_exist_below() {
        let mut overlay = Overlay::default();
        overlay.delete(b"never was", Below::Absent);
        put(&mut overlay, "created", "value", Below::Absent);
        overlay.delete(b"created", Below::Likely);
        assert_eq!(overlay.iter().count(), 0);
        put(&mut overlay, "new", "value", Below::Unknown);
        overlay.delete(b"new", Below::Likely);
        assert_eq!(overlay.get(b"new").unwrap().below, Below::Unknown);
    }

    #[test]
    fn a_deletion_remains_if_its_row_is_created_and_deleted_again() {
        let mut overlay = Overlay::default();
        overlay.delete(b"old", Below::Likely);
        put(&mut overlay, "old", "value", Below::Absent);
        overlay.delete(b"old", Below::Likely);
        assert_eq!(overlay.get(b"old").unwrap().below, Below::Likely);
    }

    #[test]
    fn empty_and_inverted_ranges_have_no_rows() {
        let mut overlay = Overlay::default();
        put(&mut overlay, "b", "", Below::Unknown);
        assert_eq!(overlay.range(b"a", b"c").count(), 1);
        assert_eq!(overlay.range(b"b", b"b").count(), 0);
        assert_eq!(overlay.range(b"c", b"a").count(), 0);
    }
}
