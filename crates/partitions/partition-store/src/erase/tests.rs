//! Looks for the bytes of deleted rows in the files.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use abide_types::Lsn;
use tempfile::TempDir;

use super::*;
use crate::{PartitionStore, StoreOptions};

/// Stays in a table file.
const SMALL: usize = 400;
const LARGE: usize = 20_000;
/// Long enough for any machine. Only a failing test waits for so long.
const PATIENCE: Duration = Duration::from_secs(60);

/// Bytes that cannot be compressed.
fn bytes(seed: (u16, usize), length: usize) -> Vec<u8> {
    let word = |number: usize| {
        let mut hasher = DefaultHasher::new();
        (seed, length, number).hash(&mut hasher);
        hasher.finish().to_le_bytes()
    };
    (0..length / 8).flat_map(word).collect()
}

fn key(partition: u16, row: usize) -> Vec<u8> {
    [vec![1], bytes((partition, row), 32)].concat()
}

fn value(partition: u16, row: usize) -> Vec<u8> {
    bytes((partition, row), if row == 0 { SMALL } else { LARGE })
}

struct Node {
    owners: Vec<PartitionStore>,
    stores: Arc<PartitionStores>,
    directory: TempDir,
}

impl Node {
    /// Each partition has flushed its number of rows, and has deleted the rows 0 and 1 in its overlay.
    fn with_rows(counts: &[usize]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let stores = PartitionStores::open(directory.path(), StoreOptions::default()).unwrap();
        let fill = |(partition, count): (u16, &usize)| {
            let mut store = stores.partition(PartitionId(partition)).unwrap();
            (0..*count).for_each(|row| store.put(key(partition, row), value(partition, row)));
            store.set_applied(Lsn(1));
            store.flush().unwrap();
            (0..2).for_each(|row| store.delete(key(partition, row)));
            store.set_applied(Lsn(2));
            store
        };
        let owners = (0..).zip(counts).map(fill).collect();
        Self { owners, stores, directory }
    }

    /// Erases while the owners maintain their stores, as processors do.
    fn erase(&mut self, room: u64) -> BTreeMap<PartitionId, Unerased> {
        std::thread::scope(|scope| {
            let erasing = scope.spawn(|| self.stores.erase(&|| room, PATIENCE));
            while !erasing.is_finished() {
                self.owners.iter_mut().for_each(|store| _ = store.maintain().unwrap());
                std::thread::sleep(POLL_INTERVAL);
            }
            erasing.join().unwrap()
        })
    }

    /// Whether a table file or a blob file has the middle of `bytes`. Rows can share the beginning of their keys.
    fn has(&self, bytes: &[u8]) -> bool {
        let part = &bytes[8..24];
        let paths = std::fs::read_dir(self.directory.path()).unwrap().map(|entry| entry.unwrap().path());
        let files = paths.filter(|path| path.extension().is_some_and(|kind| kind == "sst" || kind == "blob"));
        files.flat_map(std::fs::read).any(|file| file.windows(part.len()).any(|window| window == part))
    }

    fn has_deleted_values(&self, partition: u16) -> [bool; 2] {
        [0, 1].map(|row| self.has(&value(partition, row)))
    }
}

#[test]
fn deleted_values_and_keys_leave_the_files_however_few_they_are() {
    let mut node = Node::with_rows(&[40]);
    assert_eq!(node.has_deleted_values(0), [true, true]);
    assert!(node.has(&key(0, 1)));
    assert_eq!(node.erase(u64::MAX), BTreeMap::new());
    assert_eq!(node.has_deleted_values(0), [false, false]);
    assert!(!node.has(&key(0, 0)) && !node.has(&key(0, 1)));
    for row in 2..40 {
        assert_eq!(node.owners[0].get(&key(0, row)).unwrap().unwrap(), value(0, row));
    }
}

#[test]
fn without_room_for_one_partition_the_others_are_erased_and_it_is_named() {
    let mut node = Node::with_rows(&[40, 5]);
    let unerased = node.erase(10 * LARGE as u64);
    let [(&PartitionId(0), &Unerased::NoRoom { needed })] = unerased.iter().collect::<Vec<_>>()[..] else {
        panic!("{unerased:?}");
    };
    assert_eq!([0, 1].map(|partition| node.has_deleted_values(partition)), [[false, true], [false, false]]);
    assert_eq!(node.erase(needed + LARGE as u64), BTreeMap::new());
    assert_eq!(node.has_deleted_values(0), [false, false]);
}

#[test]
fn a_partition_that_does_not_spill_is_named() {
    let node = Node::with_rows(&[5]);
    assert_eq!(node.stores.erase(&|| u64::MAX, Duration::ZERO), [(PartitionId(0), Unerased::NotSpilled)].into());
    assert_eq!(node.has_deleted_values(0), [true, true]);
}

#[test]
fn a_damaged_partition_is_named() {
    let mut node = Node::with_rows(&[5, 5]);
    node.owners[0].health().note_damage("a test says so".to_owned());
    assert_eq!(node.erase(u64::MAX), [(PartitionId(0), Unerased::Damaged)].into());
    assert_eq!(node.has_deleted_values(1), [false, false]);
}

#[test]
fn rows_that_an_older_view_protects_are_reported_and_erased_by_the_next_run() {
    let mut node = Node::with_rows(&[5]);
    let reader = node.owners[0].reader();
    let view = reader.view().unwrap();
    node.owners[0].spill().unwrap();
    let unerased = std::thread::scope(|scope| {
        let erasing = scope.spawn(|| node.stores.erase(&|| u64::MAX, Duration::from_secs(1)));
        while !erasing.is_finished() {
            node.stores.spill_requests.note_progress(PartitionId(0), Lsn(2), Lsn(2));
            std::thread::yield_now();
        }
        erasing.join().unwrap()
    });
    assert_eq!(unerased, [(PartitionId(0), Unerased::StillRead)].into());
    assert_eq!(node.has_deleted_values(0), [true, true]);
    drop(view);
    assert_eq!(node.erase(u64::MAX), BTreeMap::new());
    assert_eq!(node.has_deleted_values(0), [false, false]);
}

#[test]
fn a_partition_is_erased_only_after_it_has_deleted_its_unused_pieces() {
    let mut node = Node::with_rows(&[5]);
    let queued = vec![Table::Garbage as u8, 1];
    node.owners[0].put(queued.clone(), "");
    node.owners[0].set_applied(Lsn(3));
    std::thread::scope(|scope| {
        let erasing = scope.spawn(|| node.stores.erase(&|| u64::MAX, PATIENCE));
        let store = &mut node.owners[0];
        // As a processor does, delete the piece only some time after the first spill.
        let mut checks_after_spill = 0;
        while !erasing.is_finished() {
            store.maintain().unwrap();
            checks_after_spill += u32::from(store.overlay_bytes() == 0);
            if checks_after_spill == 50 && store.applied() == Lsn(3) {
                store.delete(queued.clone());
                store.delete(key(0, 2));
                store.set_applied(Lsn(4));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        assert_eq!(erasing.join().unwrap(), BTreeMap::new());
    });
    assert!(!node.has(&value(0, 2)));
}

#[test]
fn the_wait_for_garbage_ends_although_a_busy_partition_always_has_some() {
    let mut wait = GarbageWait::default();
    assert!((0..20).all(|last| wait.continues(Some(vec![0]..=vec![last]))));
    let rounds = (1..).take_while(|first| wait.continues(Some(vec![*first]..=vec![*first])));
    assert_eq!(rounds.count() as u32, TREE_LEVELS_MAX - 1);
    assert!(!GarbageWait::default().continues(None));
}
