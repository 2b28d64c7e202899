//! Openraft's conformance suite, and tests with damaged stores.

use std::sync::Arc;

use openraft::StorageError;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftLogReader as _, RaftSnapshotBuilder as _};
use rocksdb::DB;
use tempfile::TempDir;

use super::keys::Key;
use super::state::State;
use super::values::Format;
use super::*;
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

fn open_database(directory: &std::path::Path) -> Result<Database, StartError> {
    Database::open(&LocalDisk, directory, MEMORY_BYTES)
}

fn open(directory: &std::path::Path) -> (LogStore, StateMachine) {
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
