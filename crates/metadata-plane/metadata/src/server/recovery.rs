//! Recovers the metadata from a single server after the permanent loss of most voters.
//!
//! Raft does not support this. [`order`] durably records an operator's order in the directory of
//! the remaining server, and its next start executes the order before raft runs ([`execute_order`]).
//! One write applies the whole log to the state, appends two entries of a higher term, and purges
//! the earlier log. The two entries are a membership with this server as the only voter and the
//! changes to the documents. Raft then starts as the leader of a single server with a snapshot. New
//! servers receive this snapshot and never the old log: somewhere in that log, one of them may have
//! been the only voter, and it would elect itself while replaying.
//!
//! The recovered cluster gets a new fingerprint. Calls between it and the replaced servers are
//! therefore rejected, as between two different clusters, and replaced voters that return cannot
//! form a quorum with recovered ones. [`super::superseded`] makes them rejoin.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::num::NonZeroU16;
use std::sync::Arc;

use abide_rpc::proto::metadata as pb;
use abide_types::{Epoch, NodeId, PartitionId, Role};
use openraft::impls::leader_id_adv::LeaderId;
use openraft::{EmptyNode, EntryPayload};
use prost::Message as _;
use rocksdb::WriteBatch;
use serde::Deserialize as _;

use super::codec::{log_id_from, log_id_to};
use super::core::Core;
use super::leader::new_transaction_id;
use super::storage::{Database, Effects, Key, LogStore, State, write_whole};
use super::types::{LogId, Membership, StoredMembership, Vote, to_node};
use crate::documents::{ClusterDocument, Document as _, Nodes, PartitionTable, Survivor, keys};
use crate::errors::RecoveryError;

/// The number of addresses of replaced servers that a cluster remembers.
const FORMER_ADDRESSES_MAX: usize = 32;

/// What is known about the data directories of the remaining nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Directories {
    /// None is known to have gone back in time.
    Current,
    /// Some were put back from older copies, such as snapshots of volumes.
    OldCopies,
}

/// A position in raft's log: term and node of the leader, and the index. Positions are ordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct LogPosition {
    /// The term of the leader that proposed the entry.
    pub term: u64,
    /// The node ID of that leader.
    pub node: u64,
    /// The index of the entry.
    pub index: u64,
}

impl LogPosition {
    fn of(id: LogId) -> Self {
        Self { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
    }

    fn id(self) -> LogId {
        let leader = LeaderId { term: self.term, node_id: self.node };
        LogId::new(leader, self.index)
    }
}

/// A description of the metadata in one server's directory, from which an operator selects the server to recover from.
/// It is available without a majority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holdings {
    /// Name of the node.
    pub name: String,
    /// The node ID, if the server is a member of a cluster.
    pub node: Option<NodeId>,
    /// The fingerprint of the cluster, or 0 if the server is not a member of one.
    pub fingerprint: u64,
    /// Former fingerprints of the cluster, from earlier recoveries.
    pub former: Vec<u64>,
    /// The term of the server's last vote.
    pub term: u64,
    /// The last log entry.
    pub last: LogPosition,
    /// Index of the last entry known to be committed.
    pub committed: u64,
    /// Index of the last applied entry.
    pub applied: u64,
    /// The known voters.
    pub voters: Vec<NodeId>,
    /// One set of voters, or two during a membership change. An election needs a majority of each.
    pub voter_sets: Vec<Vec<NodeId>>,
    /// The key and the version of each document that the server has applied.
    pub documents: Vec<(String, u64)>,
    /// The known addresses of the other servers.
    pub servers: Vec<(NodeId, String)>,
    /// The names and addresses of the nodes that have asked this server in vain to register them.
    pub waiting: Vec<(String, String)>,
    /// Whether another server has seen a later state of this directory. The server then does not vote.
    pub is_outdated: bool,
    /// When the node last ran as a member, in milliseconds since 1970, or 0 if that is unknown.
    pub last_run_ms: u64,
}

/// Returns the state of this server.
pub(crate) fn holdings(core: &Core) -> io::Result<Holdings> {
    let log = LogStore::new(Arc::clone(&core.database));
    let identity = core.identity();
    let last: LogPosition = log.last()?.map(LogPosition::of).unwrap_or_default();
    let committed = log.committed()?.map_or(0, |id| id.index);
    let (applied, mut membership, documents) = core.shared.read(|state| {
        let documents = state.documents.iter();
        (
            state.applied_index(),
            state.membership.membership().clone(),
            documents.map(|(key, stored)| (key.clone(), stored.version)).collect(),
        )
    });
    // A membership applies as soon as it is in the log.
    log.visit_from(applied + 1, |entry| {
        if let EntryPayload::Membership(newer) = entry.payload {
            membership = newer;
        }
    })?;
    let sets = membership.get_joint_config();
    let voters: BTreeSet<NodeId> = membership.voter_ids().map(to_node).collect();
    let is_outdated = core.progress.borrow().outdated_by().is_some();
    let last_run_ms = core.progress.borrow().last_run_ms();
    Ok(Holdings {
        name: core.description.name.clone(),
        node: core.node(),
        fingerprint: identity.fingerprint,
        former: core.former_fingerprints(),
        term: log.stored_vote()?.map_or(0, |vote| vote.leader_id.term),
        last,
        committed,
        applied,
        voter_sets: sets.iter().map(|set| set.iter().copied().map(to_node).collect()).collect(),
        voters: voters.into_iter().collect(),
        documents,
        servers: core.addresses.all().into_iter().map(|(node, _, address)| (node, address)).collect(),
        waiting: core.addresses.waiting(),
        is_outdated,
        last_run_ms,
    })
}

/// Orders this server to become the only voter at its next start. Returns the cluster's new
/// fingerprint. `last` is the position that the operator confirmed. If a majority has committed a
/// later entry, now or at the next start, the order is rejected.
pub(crate) async fn order(core: &Core, last: LogPosition, directories: Directories) -> Result<u64, RecoveryError> {
    let storage = |error: io::Error| RecoveryError::Storage(error.to_string());
    let mut identity = core.identity();
    if identity.node == 0 {
        return Err(RecoveryError::NoMember);
    }
    let log = LogStore::new(Arc::clone(&core.database));
    let held = log.last().map_err(storage)?;
    let held = held.map(LogPosition::of).unwrap_or_default();
    let applied = core.shared.read(|state| state.applied);
    if held < last || majority_has_returned(&log, applied, last).map_err(storage)? {
        return Err(RecoveryError::Moved { expected: last.index, actual: held.index });
    }
    let fingerprint = abide_clock::random::bits().max(1);
    let has_old_copies = directories == Directories::OldCopies;
    identity.recovery = Some(pb::RecoveryOrder { last: Some(log_id_to(&last.id())), fingerprint, has_old_copies });
    core.store_identity(identity).await.map_err(|error| RecoveryError::Storage(error.to_string()))?;
    Ok(fingerprint)
}

/// Executes the recorded order in one write, and returns the new identity of the directory. If a majority has committed
/// further entries since the order, the order is dropped instead. `place` has the address of this start.
pub(crate) async fn execute_order(
    database: &Database,
    log: &LogStore,
    state: &State,
    mut identity: pb::IdentityRecord,
    order: pb::RecoveryOrder,
    place: pb::Place,
) -> io::Result<pb::IdentityRecord> {
    let ordered = order.last.as_ref().map(log_id_from).transpose().map_err(|error| database.corrupt(error))?;
    let ordered = ordered.map(LogPosition::of).unwrap_or_default();
    let last = log.last()?;
    if majority_has_returned(log, state.applied, ordered)? {
        tracing::error!(
            ?ordered,
            ?last,
            "skipping the recovery: a majority has committed entries since it was ordered"
        );
        database.save_identity(&identity).await?;
        return Ok(identity);
    }
    let own = u64::from(identity.node);
    let leader = LeaderId {
        term: 1 + log
            .stored_vote()?
            .map_or(0, |vote| vote.leader_id.term)
            .max(last.map_or(0, |last| last.leader_id.term)),
        node_id: own,
    };
    let next = last.map_or(0, |last| last.index + 1);
    let membership = Membership::new(vec![BTreeSet::from([own])], BTreeMap::from([(own, EmptyNode {})]))
        .map_err(|error| database.corrupt(error))?;
    let documents = fully_applied(log, state)?;
    let survivor = Survivor { former: identity.fingerprint, node: identity.node, address: place.address.clone() };
    let transaction = changed_documents(&documents, &survivor, &order).map_err(|detail| database.corrupt(detail))?;
    let joined = LogId::new(leader, next);
    let end = LogId::new(leader, next + 1);
    let mut state = documents;
    state.membership = StoredMembership::new(Some(joined), membership);
    state.apply(end.index, &transaction, &mut Effects::default());
    state.applied = Some(end);
    let format = database.format();
    let mut batch = WriteBatch::default();
    write_whole(&mut batch, &state, format)?;
    batch.delete_range(Key::ENTRY_RANGE.0.to_vec(), Key::ENTRY_RANGE.1.to_vec());
    // Raft creates a new snapshot if entries were purged and none exists.
    batch.delete(Key::Snapshot.bytes());
    for key in [Key::Purged, Key::Committed] {
        batch.put(key.bytes(), format.log_id(&end)?);
    }
    let vote = Vote { leader_id: leader, committed: true };
    batch.put(Key::Vote.bytes(), format.vote(&vote)?);
    identity.former.push(identity.fingerprint);
    identity.fingerprint = order.fingerprint;
    identity.place = Some(place);
    batch.put(Key::Identity.bytes(), identity.encode_to_vec());
    database.write_durably(batch).await?;
    tracing::warn!(
        node = identity.node,
        last = next.saturating_sub(1),
        fingerprint = format!("{:016x}", identity.fingerprint),
        "recovered the cluster from the metadata of this server"
    );
    Ok(identity)
}

/// Whether a majority has committed an entry after the one that the operator has `confirmed`. The decisions of that
/// majority remain valid, so the recovery must not take place.
///
/// Only committed entries count. A longer log proves nothing, because a leader appends entries until it notices that
/// its followers are lost.
fn majority_has_returned(log: &LogStore, applied: Option<LogId>, confirmed: LogPosition) -> io::Result<bool> {
    let committed = log.committed()?.max(applied).map(LogPosition::of);
    // A later leader can replace the confirmed entry and commit at a lower index.
    Ok(committed.is_some_and(|entry| confirmed.index < entry.index || confirmed < entry))
}

/// The state after applying all entries of the log.
fn fully_applied(log: &LogStore, state: &State) -> io::Result<State> {
    let mut state = state.clone();
    log.visit_from(state.applied_index() + 1, |entry| {
        if let EntryPayload::Normal(command) = entry.payload {
            state.apply(entry.log_id.index, &command.0, &mut Effects::default());
        }
    })?;
    Ok(state)
}

/// Updates the documents: sets the new fingerprint, records the survivor, starts a new range of epochs, and allows replaced
/// servers to return with new directories. Preserves unknown fields.
fn changed_documents(state: &State, survivor: &Survivor, order: &pb::RecoveryOrder) -> Result<pb::Transaction, String> {
    let fingerprint = order.fingerprint;
    let read = |key: &str| -> Result<serde_json::Value, String> {
        let stored = state.documents.get(key);
        let stored = stored.ok_or_else(|| format!("document '{key}' does not exist"))?;
        serde_json::from_slice(&stored.value).map_err(|error| format!("document '{key}': {error}"))
    };
    let mut cluster = read(ClusterDocument::KEY)?;
    let mut nodes = read(Nodes::KEY)?;
    let has_moved = nodes["nodes"][survivor.node.to_string()]["address"] != survivor.address;
    cluster["survivors"] = serde_json::json!(survivors(&cluster, survivor, has_moved));
    let former = cluster["fingerprint"].take();
    match cluster["former_fingerprints"].as_array_mut() {
        Some(all) => all.push(former),
        None => cluster["former_fingerprints"] = vec![former].into(),
    }
    cluster["fingerprint"] = format!("{fingerprint:016x}").into();
    let partitions = cluster["partitions"].as_u64().unwrap_or_default();
    let table = if state.documents.contains_key(PartitionTable::KEY) {
        read(PartitionTable::KEY)?
    } else {
        serde_json::json!({ "partitions": {} })
    };
    let table = with_new_epochs(table, partitions, fingerprint)?;
    let role = Role::MetadataServer.to_string();
    let mut replaced: Vec<String> = serde_json::from_value(cluster["former_addresses"].take()).unwrap_or_default();
    let entries = nodes["nodes"].as_object_mut().into_iter().flatten();
    for (id, entry) in entries {
        let serves = entry["roles"].as_array().is_some_and(|roles| roles.iter().any(|found| *found == role));
        if serves && *id != survivor.node.to_string() {
            entry["directory"] = format!("{:016x}", 0).into();
            if let Some(address) = entry["address"].as_str().filter(|_| entry["state"] != "removed") {
                replaced.retain(|other| other != address);
                replaced.push(address.to_owned());
            }
        }
    }
    cluster["former_addresses"] = replaced.split_off(replaced.len().saturating_sub(FORMER_ADDRESSES_MAX)).into();
    let put = |key: &str, value: serde_json::Value| pb::Put {
        key: key.to_owned(),
        value: value.to_string().into_bytes().into(),
    };
    let mut puts = vec![put(ClusterDocument::KEY, cluster), put(Nodes::KEY, nodes), put(PartitionTable::KEY, table)];
    if order.has_old_copies {
        let logs = (0..=u16::MAX).map(PartitionId).take_while(|partition| u64::from(partition.0) < partitions);
        for key in logs.map(keys::log).filter(|key| state.documents.contains_key(key)) {
            puts.push(put(&key, without_votes(read(&key)?, fingerprint)));
        }
    }
    Ok(pb::Transaction { id: new_transaction_id(), preconditions: Vec::new(), puts, deletes: Vec::new() })
}

/// The survivors of the earlier recoveries of `cluster`, and the new one.
///
/// A survivor that has moved may be a copy. It must not win the lost nodes of earlier recoveries, which belong to its
/// original, so it keeps none of their proofs.
fn survivors(cluster: &serde_json::Value, survivor: &Survivor, has_moved: bool) -> Vec<Survivor> {
    let mut all: Vec<Survivor> = Vec::deserialize(&cluster["survivors"]).unwrap_or_default();
    if has_moved {
        let former = cluster["former_fingerprints"].as_array().into_iter().flatten();
        let former = former.filter_map(|hex| u64::from_str_radix(hex.as_str()?, 16).ok());
        all = former.map(|former| Survivor { former, node: 0, address: String::new() }).collect();
    }
    all.push(survivor.clone());
    all
}

/// Makes the voters of a log's open segment count as replaced disks, by recording a storage ID that none of them has.
///
/// An old copy of a log server has forgotten records that it acknowledged. Two such copies would form a quorum, and
/// their takeover would drop the records that only a later copy has. Without votes, no takeover succeeds, and the
/// recovery continues each log from its best copy. The records remain readable.
fn without_votes(mut chain: serde_json::Value, unused_id: u64) -> serde_json::Value {
    let open = chain["segments"].as_array_mut().and_then(|segments| segments.last_mut());
    let replicas = open.and_then(|open| open["replicas"].as_array_mut()).into_iter().flatten();
    for storage in replicas.filter_map(|replica| replica.get_mut("storage")) {
        *storage = format!("{unused_id:016x}").into();
    }
    chain
}

/// Moves all partitions to a new range of epochs, including those that have no entry in `table` yet.
///
/// The lost servers may have granted epochs that this server does not know, and log servers may have accepted them. If
/// such an epoch were granted again, a log server could not distinguish its leader from the former one. The distance to
/// the new range depends on the new fingerprint, so that two recoveries from the same state use different epochs.
fn with_new_epochs(
    mut table: serde_json::Value,
    partitions: u64,
    fingerprint: u64,
) -> Result<serde_json::Value, String> {
    let invalid = || format!("document '{}' is invalid", PartitionTable::KEY);
    let entries = table["partitions"].as_object_mut().ok_or_else(invalid)?;
    let granted = entries.values().filter_map(|entry| entry["epoch"].as_u64());
    let last = Epoch(granted.max().unwrap_or_default());
    let ranges = NonZeroU16::new(fingerprint as u16).unwrap_or(NonZeroU16::MIN);
    let next = last.next_range(ranges).ok_or("no epochs are left")?;
    for partition in 0..partitions {
        let entry = entries.entry(partition.to_string()).or_insert_with(|| serde_json::json!({}));
        entry["epoch"] = next.0.into();
    }
    Ok(table)
}
