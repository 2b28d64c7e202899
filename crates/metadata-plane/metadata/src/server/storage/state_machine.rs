//! Applies committed entries, and creates and installs snapshots.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use abide_rpc::proto::metadata as pb;
use abide_supervisor::may_block;
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use prost::Message as _;
use rocksdb::WriteBatch;
use tokio::sync::Mutex;

use super::database::Database;
use super::keys::{Key, number_of};
use super::state::{Effects, SharedState, State};
use super::values::{Format, read_applied, read_snapshot};
use crate::documents::Versioned;
use crate::server::types::{LogId, Outcome, RaftTypes, Snapshot, SnapshotMeta, StoredMembership};

/// The state machine. Clones share the state.
#[derive(Clone)]
pub(crate) struct StateMachine {
    database: Arc<Database>,
    shared: Arc<SharedState>,
    /// The stored snapshot, once it was read or written. Raft asks for it before each attempt to reach a server that
    /// needs it, which is ten times a second while that server is down.
    snapshot: Arc<Mutex<Option<Snapshot>>>,
}

impl StateMachine {
    pub(crate) fn new(database: Arc<Database>, shared: Arc<SharedState>) -> Self {
        Self { database, shared, snapshot: Arc::default() }
    }

    /// Reads the state from disk.
    pub(crate) fn load(database: &Database) -> io::Result<State> {
        let (applied, last_delete) = database.value(Key::Applied, read_applied)?.unwrap_or_default();
        let (from, to) = Key::DOCUMENT_RANGE;
        let mut documents = BTreeMap::new();
        for (key, value) in database.scan(&from, &to, usize::MAX)? {
            let name = std::str::from_utf8(&key[1..])
                .map_err(|_| database.corrupt("the key of a document is not valid UTF-8"))?;
            let (version, value) = value
                .split_first_chunk()
                .ok_or_else(|| database.corrupt(format_args!("document '{name}' is truncated")))?;
            let stored = Versioned { version: u64::from_be_bytes(*version), value: Bytes::copy_from_slice(value) };
            documents.insert(name.to_owned(), stored);
        }
        let (from, to) = Key::RECENT_RANGE;
        let recent = database
            .scan(&from, &to, usize::MAX)?
            .into_iter()
            .map(|(key, id)| {
                let version =
                    number_of(&key).ok_or_else(|| database.corrupt("the version of a transaction is truncated"))?;
                Ok((version, Bytes::from(id)))
            })
            .collect::<io::Result<Vec<_>>>()?;
        // Detect a corrupt snapshot now, and not when a follower needs it.
        stored_snapshot(database)?;
        Ok(State::restored(documents, recent, applied.last_log_id, applied.last_membership, last_delete))
    }

    /// Writes a snapshot together with `batch`, and waits until both are on disk.
    async fn store_snapshot(&self, snapshot: &Snapshot, mut batch: WriteBatch) -> io::Result<()> {
        let mut current = self.snapshot.lock().await;
        may_block(|| {
            // The leader's snapshot can be installed while an older one is being built.
            if current.as_ref().is_none_or(|current| current.meta.last_log_id <= snapshot.meta.last_log_id) {
                batch.put(Key::Snapshot.bytes(), self.database.format().snapshot(snapshot)?);
                *current = Some(snapshot.clone());
            }
            self.database.write(batch)
        })?;
        self.database.sync().await
    }

    /// Changes the disk format at the floor. Until then, the node may have to return to the release of its data.
    fn update_format(&self) -> io::Result<()> {
        if self.database.format() == Format::Protobuf && self.shared.read(State::has_reached_floor) {
            self.database.use_bincode()?;
        }
        Ok(())
    }
}

fn meta(state: &State) -> SnapshotMeta {
    SnapshotMeta { last_log_id: state.applied, last_membership: state.membership.clone() }
}

fn write_applied(batch: &mut WriteBatch, state: &State, format: Format) -> io::Result<()> {
    let value = format.applied(&meta(state), state.last_delete)?;
    batch.put(Key::Applied.bytes(), value);
    Ok(())
}

fn document_value(stored: &Versioned) -> Vec<u8> {
    let mut value = stored.version.to_be_bytes().to_vec();
    value.extend_from_slice(&stored.value);
    value
}

/// Replaces the stored state.
pub(crate) fn write_whole(batch: &mut WriteBatch, state: &State, format: Format) -> io::Result<()> {
    for (from, to) in [Key::DOCUMENT_RANGE, Key::RECENT_RANGE] {
        batch.delete_range(from.to_vec(), to.to_vec());
    }
    for (key, stored) in &state.documents {
        batch.put(Key::Document(key).bytes(), document_value(stored));
    }
    for (version, id) in state.recent() {
        batch.put(Key::Recent(*version).bytes(), id);
    }
    write_applied(batch, state, format)
}

fn write_effects(batch: &mut WriteBatch, effects: Effects) {
    for key in &effects.deletes {
        batch.delete(Key::Document(key).bytes());
    }
    for (key, stored) in &effects.puts {
        batch.put(Key::Document(key).bytes(), document_value(stored));
    }
    for version in effects.forgotten {
        batch.delete(Key::Recent(version).bytes());
    }
    if let Some((version, id)) = effects.remembered {
        batch.put(Key::Recent(version).bytes(), id);
    }
}

impl RaftStateMachine<RaftTypes> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok(self.shared.read(|state| (state.applied, state.membership.clone())))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<RaftTypes>, io::Error>> + Unpin + OptionalSend,
    {
        let mut committed = Vec::new();
        while let Some(entry) = entries.try_next().await? {
            committed.push(entry);
        }
        let mut batch = WriteBatch::default();
        let mut replies = Vec::new();
        let mut applied_bytes = 0;
        // All entries of the batch become visible together, so readers see only the states between
        // raft's batches.
        self.shared.write(|state| {
            for (entry, responder) in committed {
                let mut effects = Effects::default();
                let outcome = match entry.payload {
                    EntryPayload::Blank => Outcome::Nothing,
                    EntryPayload::Normal(command) => {
                        applied_bytes += command.0.encoded_len();
                        state.apply(entry.log_id.index, &command.0, &mut effects)
                    }
                    EntryPayload::Membership(membership) => {
                        state.membership = StoredMembership::new(Some(entry.log_id), membership);
                        Outcome::Nothing
                    }
                };
                state.applied = Some(entry.log_id);
                write_effects(&mut batch, effects);
                if let Some(responder) = responder {
                    replies.push((responder, outcome));
                }
            }
            write_applied(&mut batch, state, self.database.format())
        })?;
        // No sync is needed: the log contains the entries, and the write-ahead log preserves the
        // order.
        self.database.write(batch)?;
        self.update_format()?;
        self.shared.untrimmed_bytes.send_modify(|bytes| *bytes += applied_bytes);
        for (responder, outcome) in replies {
            responder.send(outcome);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, image: Bytes) -> Result<(), io::Error> {
        let parts = read_image(&image).map_err(|error| self.database.corrupt(error))?;
        let state = State::restored(
            parts.documents,
            parts.recent,
            meta.last_log_id,
            meta.last_membership.clone(),
            parts.last_delete,
        );
        let snapshot = Snapshot { meta: meta.clone(), snapshot: image };
        let mut batch = WriteBatch::default();
        write_whole(&mut batch, &state, self.database.format())?;
        self.store_snapshot(&snapshot, batch).await?;
        self.shared.write(|shared| *shared = state);
        self.update_format()
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let mut current = self.snapshot.lock().await;
        if current.is_none() {
            *current = stored_snapshot(&self.database)?;
        }
        Ok(current.clone())
    }
}

impl RaftSnapshotBuilder<RaftTypes> for StateMachine {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let snapshot = self.shared.read(|state| Snapshot { meta: meta(state), snapshot: write_image(state) });
        self.store_snapshot(&snapshot, WriteBatch::default()).await?;
        Ok(snapshot)
    }
}

fn stored_snapshot(database: &Database) -> io::Result<Option<Snapshot>> {
    let stored = database.value(Key::Snapshot, read_snapshot)?;
    if let Some(stored) = &stored {
        check_image(&stored.snapshot).map_err(|error| database.corrupt(error))?;
    }
    Ok(stored)
}

fn write_image(state: &State) -> Bytes {
    let image = pb::SnapshotImage {
        documents: state
            .documents
            .iter()
            .map(|(key, stored)| pb::Document {
                key: key.clone(),
                version: stored.version,
                value: stored.value.clone(),
            })
            .collect(),
        recent: state
            .recent()
            .map(|(version, id)| pb::RecentTransaction { id: id.clone(), version: *version })
            .collect(),
        last_delete: state.last_delete,
    };
    Bytes::from(image.encode_to_vec())
}

struct ImageParts {
    documents: BTreeMap<String, Versioned>,
    recent: Vec<(u64, Bytes)>,
    last_delete: u64,
}

fn read_image(image: &Bytes) -> Result<ImageParts, prost::DecodeError> {
    let image = pb::SnapshotImage::decode(image.clone())?;
    Ok(ImageParts {
        documents: image
            .documents
            .into_iter()
            .map(|document| {
                let stored = Versioned { version: document.version, value: document.value };
                (document.key, stored)
            })
            .collect(),
        recent: image.recent.into_iter().map(|recent| (recent.version, recent.id)).collect(),
        last_delete: image.last_delete,
    })
}

/// Checks whether a snapshot received from another server can be installed.
pub(crate) fn check_image(image: &Bytes) -> Result<(), prost::DecodeError> {
    read_image(image).map(|_| ())
}
