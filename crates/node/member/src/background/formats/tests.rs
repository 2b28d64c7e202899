//! Which formats reach the disk if one feature is missing.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use abide_log::{AppendOutcome, AppendRequest, LocalLog as _, Record};
use abide_log_server::LogServerOptions;
use abide_metadata::ClusterDocument;
use abide_partition_store::StoreOptions;
use abide_types::{Epoch, Lsn, PartitionId};

use super::*;

const PARTITION: PartitionId = PartitionId(0);
const LARGE_BYTES: usize = 500 << 10;

fn view_without(missing: Option<Feature>) -> View {
    let enabled = Feature::names().filter(|name| Some(*name) != missing.and_then(Feature::name));
    let cluster = ClusterDocument { features: enabled.map(str::to_owned).collect(), ..ClusterDocument::default() };
    let mut view = View::default();
    view.cluster = Some(Arc::new(cluster));
    view
}

fn files(dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path())
}

fn has_extension(dir: &Path, extension: &str) -> bool {
    files(dir).any(|file| file.extension().is_some_and(|found| found == extension))
}

fn append(server: &LogServer, lsn: Lsn) {
    let request = AppendRequest {
        partition: PARTITION,
        epoch: Epoch(1),
        base: Lsn(1),
        first: lsn,
        committed: lsn,
        trimmed: Lsn::ZERO,
        probe: false,
        reserve: false,
        recovery: None,
        records: vec![Record::new(PARTITION, Epoch(1), lsn, vec![7; LARGE_BYTES].into())].into(),
    };
    let (sender, outcomes) = mpsc::channel();
    server.append(request, Box::new(move |reply| sender.send(reply.outcome).unwrap()));
    assert!(matches!(outcomes.recv().unwrap(), AppendOutcome::Stored { .. }));
}

/// The formats of a log server that has filled so many files that it had to retire some.
fn log_formats(missing: Option<Feature>) -> Vec<Feature> {
    let dir = tempfile::tempdir().unwrap();
    let options = LogServerOptions { wal_file_bytes: 512 << 10, ..LogServerOptions::default() };
    let server = LogServer::open(dir.path(), options).unwrap();
    allow_in_log(&view_without(missing), &server);
    for lsn in 1..=20 {
        append(&server, Lsn(lsn));
    }
    drop(server);

    let journal = dir.path().join("journal");
    let mut formats = Vec::new();
    if files(&journal).any(|file| fs::read(file).unwrap().starts_with(b"ABIDEJR2")) {
        formats.push(Feature::SaltedWal);
    }
    if has_extension(&journal, "sealed") {
        formats.push(Feature::SealedWalFiles);
    }
    formats
}

/// The formats of a partition with large values, whose share of the cache is so small that it wants split filters.
fn partition_formats(missing: Option<Feature>) -> Vec<Feature> {
    let dir = tempfile::tempdir().unwrap();
    // A new database would get a column family for each expected partition.
    drop(PartitionStores::open(dir.path(), StoreOptions::default()).unwrap());
    let options = StoreOptions { memory_bytes: 2 << 20, expected_partitions: u16::MAX, ..StoreOptions::default() };
    let stores = PartitionStores::open(dir.path(), options).unwrap();
    allow_in_partitions(&view_without(missing), &stores);
    let mut store = stores.partition(PARTITION).unwrap();
    for number in 1..=3 {
        store.put(vec![1, number], vec![7; LARGE_BYTES]);
        store.set_applied(Lsn(number.into()));
        store.flush().unwrap();
    }
    drop((store, stores));

    let mut formats = Vec::new();
    let mut option_files = files(dir.path()).filter(|file| file.to_str().unwrap().contains("/OPTIONS-"));
    if option_files.any(|file| fs::read_to_string(file).unwrap().contains("partition_filters=true")) {
        formats.push(Feature::SplitFilters);
    }
    formats
}

#[test]
fn a_log_server_writes_only_enabled_formats() {
    assert_eq!(log_formats(None), [Feature::SaltedWal, Feature::SealedWalFiles]);
    assert_eq!(log_formats(Some(Feature::SealedWalFiles)), [Feature::SaltedWal]);
    assert_eq!(log_formats(Some(Feature::SaltedWal)), []);
}

#[test]
fn a_partition_writes_only_enabled_formats() {
    assert_eq!(partition_formats(None), [Feature::SplitFilters]);
    assert_eq!(partition_formats(Some(Feature::SplitFilters)), []);
}
