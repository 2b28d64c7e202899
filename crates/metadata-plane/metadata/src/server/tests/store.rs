//! Direct access to the store on a disk, without Raft.

use std::io;
use std::path::Path;
use std::sync::Arc;

use abide_rpc::proto::metadata as pb;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{RaftLogStorageExt as _, RaftStateMachine as _};
use openraft::{EntryPayload, RaftLogReader as _, RaftSnapshotBuilder as _};

use super::disk::MemoryDisk;
use crate::Txn;
use crate::server::storage::{Database, LogStore, SharedState, State, StateMachine};
use crate::server::transaction;
use crate::server::types::{Command, Entry, LogId, Snapshot};

pub(super) const DIRECTORY: &str = "metadata";

pub(super) struct Store {
    pub(super) database: Arc<Database>,
    pub(super) log: LogStore,
    pub(super) state_machine: StateMachine,
    shared: Arc<SharedState>,
}

impl Store {
    pub(super) fn open(disk: &MemoryDisk) -> Self {
        let database = Arc::new(Database::open(disk, Path::new(DIRECTORY), 0).unwrap());
        let shared = Arc::new(SharedState::new(StateMachine::load(&database).unwrap()));
        let state_machine = StateMachine::new(Arc::clone(&database), Arc::clone(&shared));
        Self { log: LogStore::new(Arc::clone(&database)), database, state_machine, shared }
    }

    pub(super) fn empty() -> Self {
        Self::open(&MemoryDisk::default())
    }

    pub(super) fn state(&self) -> State {
        self.shared.read(State::clone)
    }

    pub(super) fn identity(&self) -> pb::IdentityRecord {
        self.database.identity().unwrap().unwrap()
    }

    pub(super) async fn append(&mut self, entry: Entry) {
        self.log.blocking_append([entry]).await.unwrap();
    }

    pub(super) async fn apply(&mut self, entry: Entry) -> io::Result<()> {
        self.state_machine.apply(futures::stream::iter([Ok((entry, None))])).await
    }

    pub(super) async fn snapshot(&mut self) -> Snapshot {
        self.state_machine.build_snapshot().await.unwrap()
    }

    pub(super) async fn install(&mut self, snapshot: Snapshot) -> io::Result<()> {
        self.state_machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await
    }

    /// The indexes of the entries in the log.
    pub(super) async fn indexes(&mut self) -> Vec<u64> {
        let entries = self.log.try_get_log_entries(..).await.unwrap();
        entries.iter().map(|entry| entry.log_id.index).collect()
    }
}

/// The ID of an entry that N1 has proposed.
pub(super) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: 1 }, index)
}

pub(super) fn entry(log_id: LogId, txn: Txn) -> Entry {
    Entry { log_id, payload: EntryPayload::Normal(Command(transaction(txn))) }
}

/// An entry that writes `key`.
pub(super) fn put(log_id: LogId, key: &str) -> Entry {
    entry(log_id, Txn::new().put(key, "{}"))
}
