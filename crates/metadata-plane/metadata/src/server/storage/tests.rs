//! Openraft's conformance suite, and tests with damaged stores.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use openraft::StorageError;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftLogReader as _, RaftSnapshotBuilder as _};
use rocksdb::statistics::Ticker;
use rocksdb::{DB, Options, WriteBatch};
use tempfile::TempDir;

use super::flusher::Flusher;
use super::keys::Key;
use super::state::State;
use super::values::Format;
use super::*;
use crate::disk::Disk as _;
use crate::errors::StartError;
use crate::server::types::{Entry, LogId, RaftTypes, Vote};

const MEMORY_BYTES: usize = 20 << 20;

/// Creates empty stores with this format.
struct Builder(Format);

impl StoreBuilder<RaftTypes, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<RaftTypes>> {
        let directory = TempDir::new().unwrap();
        if self.0 == Format::Bincode {
            open_database(directory.path()).unwrap().use_bincode().unwrap();
        }
        let (log, state_machine) = open(directory.path());
        Ok((directory, log, state_machine))
    }
}

fn open_database(directory: &Path) -> Result<Database, StartError> {
    Database::open(&LocalDisk, directory, MEMORY_BYTES)
}

fn open(directory: &Path) -> (LogStore, StateMachine) {
    let database = Arc::new(open_database(directory).unwrap());
    let state = StateMachine::load(&database).unwrap();
    let shared = Arc::new(SharedState::new(state));
    (LogStore::new(Arc::clone(&database)), StateMachine::new(database, shared))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_store_passes_the_conformance_suite() {
    Suite::test_all(Builder(Format::Bincode)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_store_passes_the_conformance_suite_with_the_older_format() {
    Suite::test_all(Builder(Format::Protobuf)).await.unwrap();
}

#[tokio::test]
async fn values_of_the_older_format_are_readable_after_the_switch() {
    let directory = TempDir::new().unwrap();
    let vote = Vote::new_committed(7, 2);
    {
        let (mut log, mut state_machine) = open(directory.path());
        log.save_vote(&vote).await.unwrap();
        state_machine.build_snapshot().await.unwrap();
    }
    let database = open_database(directory.path()).unwrap();
    assert_eq!(database.format(), Format::Protobuf);
    database.use_bincode().unwrap();
    drop(database);
    assert_eq!(open_database(directory.path()).unwrap().format(), Format::Bincode);
    let (mut log, mut state_machine) = open(directory.path());
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    let snapshot = openraft::storage::RaftStateMachine::get_current_snapshot(&mut state_machine).await.unwrap();
    assert!(snapshot.is_some());
}

#[tokio::test]
async fn votes_and_snapshots_survive_a_restart() {
    let directory = TempDir::new().unwrap();
    let vote = Vote::new_committed(7, 2);
    {
        let (mut log, mut state_machine) = open(directory.path());
        log.save_vote(&vote).await.unwrap();
        state_machine.build_snapshot().await.unwrap();
    }
    let (mut log, mut state_machine) = open(directory.path());
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    let snapshot = openraft::storage::RaftStateMachine::get_current_snapshot(&mut state_machine).await.unwrap();
    assert!(snapshot.is_some());
}

fn log_id(index: u64) -> LogId {
    LogId::new(LeaderId { term: 1, node_id: 1 }, index)
}

#[tokio::test]
async fn a_start_reads_only_the_entries_that_it_keeps() {
    let directory = TempDir::new().unwrap();
    let database = Arc::new(open_database(directory.path()).unwrap());
    let mut log = LogStore::new(Arc::clone(&database));
    let entries =
        (0..10).filter(|index| *index != 2).map(|index| Entry { log_id: log_id(index), payload: EntryPayload::Blank });
    log.blocking_append(entries).await.unwrap();
    let entry_bytes = database.get(Key::Entry(9)).unwrap().unwrap().len();

    // The entries after 6 are not applied, so they stay whatever their size is.
    assert_eq!(log.check(Some(log_id(6)), 2 * entry_bytes).unwrap(), Some(log_id(4)));
    for applied in [None, Some(log_id(3))] {
        let error = log.check(applied, 2 * entry_bytes).unwrap_err();
        assert!(error.to_string().contains("are missing"), "{error}");
    }
}

/// The error of opening a store in which `key` has this `value`.
fn error_with(key: Key<'_>, value: &[u8]) -> String {
    let directory = TempDir::new().unwrap();
    drop(open_database(directory.path()).unwrap());
    let db = DB::open_default(directory.path()).unwrap();
    db.put(key.bytes(), value).unwrap();
    drop(db);
    let read = || -> Result<(), StartError> {
        let database = Arc::new(open_database(directory.path())?);
        let unreadable = |error: std::io::Error| database.start_error(&error);
        database.identity().map_err(unreadable)?;
        LogStore::new(Arc::clone(&database)).check(None, 0).map_err(unreadable)?;
        StateMachine::load(&database).map(|_: State| ()).map_err(unreadable)
    };
    let text = read().unwrap_err().to_string();
    let name = directory.path().display().to_string();
    assert!(text.contains(&name), "{text} does not name {name}");
    text
}

#[test]
fn errors_of_invalid_data_name_the_directory() {
    let garbage = [0xff; 9];
    for key in
        [Key::Format, Key::Identity, Key::Vote, Key::Committed, Key::Purged, Key::Applied, Key::Snapshot, Key::Entry(3)]
    {
        assert!(error_with(key, &garbage).contains("corrupt"));
    }
    assert!(error_with(Key::Document("nodes"), b"short").contains("'nodes' is truncated"));
    // The value can be decoded, but required fields are missing.
    assert!(error_with(Key::Vote, b"").contains("malformed"));
    assert!(error_with(Key::Entry(3), b"").contains("malformed"));
}

#[test]
fn a_store_with_another_format_is_rejected() {
    let text = error_with(Key::Format, b"abide metadata 3");
    assert!(text.contains("abide metadata 3"), "{text}");
}

#[test]
fn the_flusher_syncs_the_write_ahead_log() {
    let directory = TempDir::new().unwrap();
    let mut options = Options::default();
    options.create_if_missing(true);
    options.enable_statistics();
    let db = Arc::new(DB::open(&options, &directory).unwrap());
    db.put("vote", "N1").unwrap();
    let before = options.get_ticker_count(Ticker::WalFileSynced);
    let flusher = Flusher::start(db, None).unwrap();
    let (done, syncs) = mpsc::channel();
    flusher.flush(Box::new(move |_| done.send(options.get_ticker_count(Ticker::WalFileSynced)).unwrap()));
    assert!(syncs.recv().unwrap() > before);
    flusher.stop();
}

#[test]
fn the_flusher_reports_a_failed_sync() {
    let directory = TempDir::new().unwrap();
    drop(DB::open_default(&directory).unwrap());
    // A read-only database cannot be synced.
    let db = DB::open_for_read_only(&Options::default(), &directory, false).unwrap();
    let flusher = Flusher::start(Arc::new(db), None).unwrap();
    let (done, result) = mpsc::channel();
    flusher.flush(Box::new(move |synced| done.send(synced).unwrap()));
    result.recv().unwrap().unwrap_err();
    flusher.stop();
}

#[tokio::test]
async fn a_closed_store_acknowledges_no_write() {
    let directory = TempDir::new().unwrap();
    let database = open_database(directory.path()).unwrap();
    database.close();
    database.sync().await.unwrap_err();

    // A sync that began before the store was closed reaches the closed database.
    let db = LocalDisk.open(directory.path(), MEMORY_BYTES).unwrap();
    db.close();
    let (done, result) = mpsc::channel();
    db.sync(Box::new(move |synced| done.send(synced).unwrap()));
    result.recv().unwrap().unwrap_err();
}

/// Opens a store, and writes ten rows to its write-ahead log.
fn with_rows(directory: &Path) -> Database {
    let database = open_database(directory).unwrap();
    for index in 0..10 {
        let mut batch = WriteBatch::default();
        batch.put(Key::Entry(index).bytes(), [7; 1000]);
        database.write(batch).unwrap();
    }
    database
}

fn file_with(directory: &Path, extension: &str) -> PathBuf {
    let mut files = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    files.find(|path| path.extension().is_some_and(|found| found == extension)).unwrap()
}

fn flip_byte(file: &Path, offset: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[offset] ^= 0xff;
    fs::write(file, bytes).unwrap();
}

#[test]
fn a_write_ahead_log_may_end_with_a_torn_write_but_has_no_other_damage() {
    let directory = TempDir::new().unwrap();
    drop(with_rows(directory.path()));
    let file = file_with(directory.path(), "log");
    let intact = fs::read(&file).unwrap();
    flip_byte(&file, 2500);
    assert!(open_database(directory.path()).is_err());

    fs::write(&file, &intact[..intact.len() - 100]).unwrap();
    let database = open_database(directory.path()).unwrap();
    assert!(database.get(Key::Entry(8)).unwrap().is_some());
}

#[test]
fn a_damaged_table_is_not_taken_for_the_end_of_the_rows() {
    let directory = TempDir::new().unwrap();
    let database = with_rows(directory.path());
    database.compact();
    flip_byte(&file_with(directory.path(), "sst"), 10);
    let [from, to] = [0, 2].map(|index| Key::Entry(index).bytes());
    assert!(database.scan(&from, &to, usize::MAX).is_err());
    assert!(database.last(&from, &to).is_err());
    assert!(database.get(Key::Entry(0)).is_err());
}

#[test]
fn no_new_store_is_created_over_a_remaining_table_or_write_ahead_log() {
    for name in ["000008.sst", "000008.log"] {
        let directory = TempDir::new().unwrap();
        fs::write(directory.path().join(name), "rows").unwrap();
        assert!(open_database(directory.path()).is_err(), "{name}");
        assert!(directory.path().join(name).exists(), "{name}");
        assert!(!directory.path().join("CURRENT").exists(), "{name}");
    }
}
