//! Filters spare reads, and hide no row: in files with prefixes, with split filters, and of version 0.6.0.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use abide_partition_store::{PartitionStore, PartitionStores, StoreOptions};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::{StoreError, owner_prefix};
use abide_types::{InvocationId, Lsn, PartitionId, PartitionKey};
use bytes::Bytes;
use futures::executor::block_on;
use proptest::prelude::*;
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use rocksdb::{BlockBasedOptions, ColumnFamilyDescriptor, DB, IteratorMode, Options};

const PARTITION: PartitionId = PartitionId(0);
const FAMILY: &str = "partition-0";
const END: &[u8] = &[u8::MAX];
/// The owners of the rows of one [`Step::Fill`]. A file with these rows has several blocks of filters.
const FILLED_OWNERS: u32 = 3000;

type Model = BTreeMap<Bytes, Bytes>;
type Visit<'a> = dyn FnMut(&[u8], &Bytes) -> ControlFlow<()> + 'a;

/// The blocks that `work` reads from files on this thread.
pub fn blocks_read_by(work: impl FnOnce()) -> u64 {
    measure(PerfMetric::BlockReadCount, work)
}

fn measure(metric: PerfMetric, work: impl FnOnce()) -> u64 {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut context = PerfContext::default();
    context.reset();
    work();
    context.metric(metric)
}

/// Stores with a small cache. With `splits`, a partition's share of it is so small that its first file makes it large.
pub fn open(dir: &Path, splits: bool) -> Arc<PartitionStores> {
    if !dir.join("CURRENT").exists() {
        drop(PartitionStores::open(dir, StoreOptions::default()).unwrap());
    }
    let expected_partitions = if splits { u16::MAX } else { 1 };
    let options = StoreOptions { memory_bytes: 2 << 20, expected_partitions, ..StoreOptions::default() };
    PartitionStores::open(dir, options).unwrap()
}

/// Opens the database with the table options of version 0.6.0, which has no prefixes.
fn open_as_released(dir: &Path) -> DB {
    let mut table = BlockBasedOptions::default();
    table.set_block_size(2 << 10);
    table.set_bloom_filter(10.0, false);
    table.set_format_version(6);
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    DB::open_cf_descriptors(&Options::default(), dir, [ColumnFamilyDescriptor::new(FAMILY, options)]).unwrap()
}

fn flush(store: &mut PartitionStore) {
    store.set_applied(store.applied().next());
    store.flush().unwrap();
}

/// A row of an object or invocation. Small numbers are neighbours, whose keys differ in few bytes.
fn row(kind: u8, owner: u32, rest: u8) -> Bytes {
    let id = InvocationId::new(PartitionKey(owner.into()), [u8::MAX; 16]);
    let key = format!("{}", owner / 2);
    let service = ["S", "S\u{7f}"][owner as usize % 2];
    let name = "n".repeat(rest.into());
    match kind {
        0 => keys::state(service, &key, name.as_bytes()),
        1 => keys::inbox(service, &key, Lsn(rest.into()), 0),
        2 => keys::promise(service, &key, &name),
        3 => keys::promise_waiter(service, &key, &name, Lsn(1), 0),
        4 => keys::journal(&id, rest.into()),
        5 => keys::sink(&id, Lsn(rest.into()), 0),
        6 => keys::lock(service, &key),
        _ => keys::invocation(&id),
    }
}

fn any_row() -> impl Strategy<Value = Bytes> {
    (0..8_u8, prop_oneof![3 => 0..4_u32, 1 => 0..FILLED_OWNERS], 0..3_u8).prop_map(|(a, b, c)| row(a, b, c))
}

/// The first bytes of a row, such as its table or the prefix of its owner.
fn any_bound() -> impl Strategy<Value = Bytes> {
    (any_row(), 1..40_usize).prop_map(|(row, length)| row.slice(..length.min(row.len())))
}

#[derive(Debug, Clone)]
enum Step {
    Put(Bytes),
    Delete(Bytes),
    /// Writes one row for each owner, or for every second or third one.
    Fill {
        kind: u8,
        rest: u8,
        step: usize,
    },
    Scan(Bytes, Bytes),
    Spill,
    Flush,
    Compact,
    Reopen {
        splits: bool,
    },
    /// Returns to version 0.6.0, which writes a row to a file of its own and may compact all files.
    Downgrade {
        row: Bytes,
        compacts: bool,
    },
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => any_row().prop_map(Step::Put),
        5 => any_row().prop_map(Step::Delete),
        1 => (0..6_u8, 0..3_u8, 1..4_usize).prop_map(|(kind, rest, step)| Step::Fill { kind, rest, step }),
        6 => (any_bound(), any_bound()).prop_map(|(from, to)| Step::Scan(from, to)),
        6 => any_bound().prop_map(|from| Step::Scan(from.clone(), keys::prefix_end(&from))),
        2 => Just(Step::Spill),
        4 => Just(Step::Flush),
        1 => Just(Step::Compact),
        1 => any::<bool>().prop_map(|splits| Step::Reopen { splits }),
        1 => (any_row(), any::<bool>()).prop_map(|(row, compacts)| Step::Downgrade { row, compacts }),
    ]
}

fn collect(scan: impl FnOnce(&mut Visit<'_>) -> Result<(), StoreError>) -> Model {
    let mut rows = Model::new();
    scan(&mut |key, value| {
        rows.insert(Bytes::copy_from_slice(key), value.clone());
        ControlFlow::Continue(())
    })
    .unwrap();
    rows
}

fn between(model: &Model, from: &[u8], to: &[u8]) -> Model {
    let rows = model.range(Bytes::copy_from_slice(from)..).take_while(|(key, _)| &key[..] < to);
    rows.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Compares the scans of the processor, of a view, and of a range with the model.
fn check_scan(store: &PartitionStore, model: &Model, from: &[u8], to: &[u8]) {
    let expected = between(model, from, to);
    let reader = store.reader();
    assert_eq!(collect(|visit| store.scan(from, to, visit)), expected, "{from:?} to {to:?}");
    assert_eq!(collect(|visit| reader.view()?.scan(from, to, visit)), expected, "{from:?} to {to:?}");
    assert_eq!(
        collect(|visit| reader
            .range(from, to, usize::MAX)?
            .scan(&mut |key, value| visit(key, &Bytes::copy_from_slice(value)))),
        expected,
        "{from:?} to {to:?}"
    );
}

/// Reads each row of a flushed store: by its key, by its owner, and with all others.
fn check_all(store: &PartitionStore, model: &Model) {
    check_scan(store, model, &[], END);
    let in_background = store.background().read(|scratch| collect(|visit| scratch.scan(&[1], END, visit)));
    assert_eq!(block_on(in_background).as_ref(), Some(model));
    for (key, value) in model {
        assert_eq!(store.get(key).unwrap().as_ref(), Some(value));
        if let Some(prefix) = owner_prefix(key) {
            let to = keys::prefix_end(prefix);
            for from in [prefix, key] {
                assert_eq!(collect(|visit| store.scan(from, &to, visit)), between(model, from, &to), "{from:?}");
            }
        }
    }
}

/// Copies the store into itself, as a salvage does. That reads the files without RocksDB, and checks the new ones.
fn salvage(store: &mut PartitionStore) {
    let applied = store.applied();
    store.begin_load().unwrap();
    let unreadable = store.load_readable_rows().unwrap();
    assert!(unreadable.keys.is_empty() && !unreadable.has_unknown_keys, "{unreadable:?}");
    crate::load::finish(store, applied);
}

fn downgrade(dir: &Path, model: &mut Model, row: &Bytes, compacts: bool) {
    let db = open_as_released(dir);
    let family = db.cf_handle(FAMILY).unwrap();
    db.put_cf(&family, row, "released").unwrap();
    model.insert(row.clone(), "released".into());
    db.flush_cf(&family).unwrap();
    if compacts {
        db.compact_range_cf(&family, None::<&[u8]>, None::<&[u8]>);
    }
    // The first row belongs to the store.
    let rows = db.iterator_cf(&family, IteratorMode::Start).skip(1).map(Result::unwrap);
    assert_eq!(&rows.map(|(key, value)| (key.into(), value.into())).collect::<Model>(), model);
    model.keys().for_each(|key| assert!(db.get_cf(&family, key).unwrap().is_some()));
}

fn run(steps: &[Step]) {
    let dir = tempfile::tempdir().unwrap();
    let mut stores = open(dir.path(), true);
    let mut store = stores.partition(PARTITION).unwrap();
    let mut model = Model::new();
    flush(&mut store);
    for (number, step) in steps.iter().enumerate() {
        let mut put = |key: Bytes| {
            store.put(key.clone(), number.to_string());
            model.insert(key, number.to_string().into());
        };
        match step {
            Step::Put(key) => put(key.clone()),
            Step::Fill { kind, rest, step } => {
                (0..FILLED_OWNERS).step_by(*step).for_each(|owner| put(row(*kind, owner, *rest)));
            }
            Step::Delete(key) => {
                store.delete(key.clone());
                model.remove(key);
            }
            Step::Scan(from, to) => check_scan(&store, &model, from, to),
            Step::Spill => store.spill().unwrap(),
            Step::Flush => flush(&mut store),
            Step::Compact => stores.compact(),
            Step::Reopen { .. } | Step::Downgrade { .. } => {
                flush(&mut store);
                drop((store, stores));
                if let Step::Downgrade { row, compacts } = step {
                    downgrade(dir.path(), &mut model, row, *compacts);
                }
                stores = open(dir.path(), matches!(step, Step::Reopen { splits: true }));
                store = stores.partition(PARTITION).unwrap();
            }
        }
        store.set_applied(store.applied().next());
    }
    flush(&mut store);
    check_all(&store, &model);
    salvage(&mut store);
    check_scan(&store, &model, &[], END);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]

    #[test]
    fn each_kind_of_read_finds_the_rows_of_a_map(steps in proptest::collection::vec(any_step(), 20..100)) {
        run(&steps);
    }
}

#[test]
fn a_scan_of_an_owner_without_rows_reads_almost_no_file() {
    const FILES: u32 = 8;
    for kind in 0..6 {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(dir.path(), false).partition(PARTITION).unwrap();
        for file in 0..FILES {
            (0..100).for_each(|owner| store.put(row(kind, 2 * (owner * FILES + file), 1), vec![7; 2000]));
            flush(&mut store);
        }
        let reads = blocks_read_by(|| {
            for owner in 0..100 {
                let from = row(kind, 2 * owner * FILES + 1, 1);
                let to = keys::prefix_end(owner_prefix(&from).unwrap());
                assert_eq!(collect(|visit| store.scan(&from, &to, visit)), Model::new());
            }
        });
        assert!(reads < 30, "{reads} reads for 100 scans of kind {kind}");
    }
}

#[test]
fn only_a_large_partition_splits_its_filters() {
    let bytes_of_lookup = |splits| {
        let dir = tempfile::tempdir().unwrap();
        let stores = open(dir.path(), splits);
        let mut store = stores.partition(PARTITION).unwrap();
        for part in 0..2 {
            (0..100_000).for_each(|owner| store.put(row(0, 2 * owner + part, 0), ""));
            flush(&mut store);
        }
        stores.compact();
        // Its blocks displace the filters from the small cache.
        let to = keys::table_end(Table::State);
        store.scan(&[1], &to, &mut |_, _| ControlFlow::Continue(())).unwrap();
        let look_up = || assert_eq!(store.get(&row(0, 7, 1)).unwrap(), None);
        let bytes = measure(PerfMetric::BlockReadByte, look_up);
        assert_eq!(measure(PerfMetric::BloomSstMissCount, look_up), 1, "a filter answers");
        bytes
    };
    let whole = bytes_of_lookup(false);
    let split = bytes_of_lookup(true);
    assert!(whole > 200_000 && split < 20_000, "{whole} and {split}");
}
