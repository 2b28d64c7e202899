//! Operations that only the leader can perform: commit, linearizable read, and registration and
//! removal of nodes. Other servers respond with the address of the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_rpc::proto::metadata as pb;
use abide_types::NodeId;
use bytes::Bytes;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};

use super::core::{Core, Raft};
use super::joining;
use super::members::{self, voters};
use super::types::{Command, Outcome, to_node};
use crate::documents::{ClusterDocument, Document, NodeState, Nodes};
use crate::txn::Txn;

/// Maximum length of a key.
const KEY_BYTES_MAX: usize = 1024;
/// A transaction may be as large as the maximum message size divided by this number, because one message can contain
/// several transactions. That leaves room beyond [`crate::DOCUMENT_BYTES_MAX`].
const TRANSACTION_PART_OF_MESSAGE: usize = 2;
/// How often a change of the `nodes` document is tried. Each conflict means that another change, such as a
/// registration, has succeeded.
const REGISTER_TRIES: usize = 100;

/// The result of proposing a transaction.
#[derive(Debug)]
pub(crate) enum Proposed {
    Committed(u64),
    Conflict(pb::Conflict),
    NotLeader(pb::NotLeader),
    Undecided,
}

/// Returns a random transaction ID. The state machine uses it to recognize a retry of a transaction that it has already
/// applied.
pub(crate) fn new_transaction_id() -> Bytes {
    let id = [abide_clock::random::bits().to_le_bytes(), abide_clock::random::bits().to_le_bytes()];
    id.concat().into()
}

/// Encodes a transaction with a random ID.
pub(crate) fn transaction(txn: Txn) -> pb::Transaction {
    pb::Transaction {
        id: new_transaction_id(),
        preconditions: txn.preconditions.into_iter().map(|(key, version)| pb::Precondition { key, version }).collect(),
        puts: txn.puts.into_iter().map(|(key, value)| pb::Put { key, value }).collect(),
        deletes: txn.deletes,
    }
}

impl Core {
    fn not_leader(&self, leader: Option<u64>) -> pb::NotLeader {
        let leader = leader.map(to_node);
        pb::NotLeader {
            leader: leader.map_or(0, |node| node.0),
            address: leader.and_then(|node| self.addresses.get(node)).unwrap_or_default(),
        }
    }

    /// Proposes a transaction and waits until this server has applied it.
    pub(crate) async fn propose(&self, transaction: pb::Transaction) -> Proposed {
        let Some(raft) = self.raft() else {
            return Proposed::NotLeader(self.not_leader(None));
        };
        let written = raft.client_write(Command(transaction));
        match abide_clock::timeout(self.options.attempt_timeout, written).await {
            Err(_) => Proposed::Undecided,
            Ok(Ok(written)) => match written.data {
                Outcome::Committed(version) => Proposed::Committed(version),
                Outcome::Conflict { key, expected, actual } => {
                    Proposed::Conflict(pb::Conflict { key, expected, actual })
                }
                // Only entries without a transaction have this result.
                Outcome::Nothing => Proposed::Undecided,
            },
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Proposed::NotLeader(self.not_leader(forward.leader_id))
            }
            Ok(Err(error)) => {
                tracing::debug!(%error, "the outcome of a proposal is unknown");
                Proposed::Undecided
            }
        }
    }

    fn check_transaction(&self, transaction: &pb::Transaction) -> Result<(), String> {
        let keys = transaction
            .preconditions
            .iter()
            .map(|precondition| &precondition.key)
            .chain(transaction.puts.iter().map(|put| &put.key))
            .chain(&transaction.deletes);
        for key in keys {
            if key.is_empty() || key.len() > KEY_BYTES_MAX {
                return Err(format!("invalid key: it must have 1 to {KEY_BYTES_MAX} bytes, not {}", key.len()));
            }
        }
        if transaction.id.len() > 16 {
            return Err("a transaction ID must not exceed 16 bytes".into());
        }
        let mut written = BTreeSet::new();
        for key in transaction.puts.iter().map(|put| &put.key).chain(&transaction.deletes) {
            if !written.insert(key) {
                return Err(format!("the transaction writes the key '{key}' twice"));
            }
        }
        let size = prost::Message::encoded_len(transaction);
        let size_max = self.options.message_bytes_max / TRANSACTION_PART_OF_MESSAGE;
        if size > size_max {
            return Err(format!("the transaction has {size} bytes; the maximum is {size_max}"));
        }
        Ok(())
    }

    /// Commits a transaction.
    pub(crate) async fn commit(&self, transaction: pb::Transaction) -> pb::CommitReply {
        use pb::commit_reply::{Outcome, Undecided};
        let outcome = match self.check_transaction(&transaction) {
            Err(detail) => Outcome::Invalid(detail),
            Ok(()) => match self.propose(transaction).await {
                Proposed::Committed(version) => Outcome::Committed(version),
                Proposed::Conflict(conflict) => Outcome::Conflict(conflict),
                Proposed::NotLeader(not_leader) => Outcome::NotLeader(not_leader),
                Proposed::Undecided => Outcome::Undecided(Undecided {}),
            },
        };
        pb::CommitReply { outcome: Some(outcome) }
    }

    /// Waits until this server is confirmed as leader and has applied all previously committed
    /// entries.
    async fn linearize(&self, raft: &Raft) -> Result<(), pb::NotLeader> {
        let confirmed = raft.ensure_linearizable(ReadPolicy::ReadIndex);
        match abide_clock::timeout(self.options.attempt_timeout, confirmed).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                Err(self.not_leader(forward.leader_id))
            }
            Ok(Err(_)) | Err(_) => Err(self.not_leader(None)),
        }
    }

    /// Reads keys linearizably.
    pub(crate) async fn read(&self, request: &pb::ReadRequest) -> pb::ReadReply {
        use pb::read_reply::{Found, Outcome};
        let outcome = match self.raft() {
            None => Outcome::NotLeader(self.not_leader(None)),
            Some(raft) => match self.linearize(&raft).await {
                Err(not_leader) => Outcome::NotLeader(not_leader),
                Ok(()) => self.shared.read(|state| {
                    let find = |key: &String| {
                        state.documents.get(key).map(|stored| pb::Document {
                            key: key.clone(),
                            version: stored.version,
                            value: stored.value.clone(),
                        })
                    };
                    let mut document = find(&request.key);
                    if let Some(known) = document.as_mut().filter(|document| document.version == request.known_version)
                    {
                        known.value = Bytes::new();
                    }
                    Outcome::Found(Found {
                        document,
                        further: request.further_keys.iter().filter_map(find).collect(),
                        has_further: true,
                    })
                }),
            },
        };
        pb::ReadReply { outcome: Some(outcome) }
    }

    /// Registers the start of a node.
    pub(crate) async fn register(&self, request: &pb::JoinRequest) -> pb::JoinReply {
        use pb::join_reply::{NotProvisioned, Outcome};
        let outcome = if self.raft().is_some() {
            self.register_as_leader(request).await
        } else {
            Outcome::NotProvisioned(NotProvisioned {})
        };
        pb::JoinReply { outcome: Some(outcome) }
    }

    async fn register_as_leader(&self, request: &pb::JoinRequest) -> pb::join_reply::Outcome {
        use pb::join_reply::{NotProvisioned, Outcome};
        for _ in 0..REGISTER_TRIES {
            let leader = *self.leader.borrow();
            if leader != self.node() || leader.is_none() {
                return Outcome::NotLeader(self.not_leader(leader.map(|node| node.0.into())));
            }
            let Some(cluster) = self.document::<ClusterDocument>() else {
                // The first leader has not committed the initial documents yet.
                return Outcome::NotProvisioned(NotProvisioned {});
            };
            let nodes = self.nodes();
            let registration = match joining::register(&cluster, &nodes, request) {
                Ok(registration) => registration,
                // This server's state may be outdated. Refuse only after confirming that it still leads and that the
                // nodes have not changed.
                Err(refusal) => match self.raft() {
                    Some(raft) => match self.linearize(&raft).await {
                        Ok(()) if self.nodes().version == nodes.version => {
                            return Outcome::Refused(refusal);
                        }
                        Ok(()) => continue,
                        Err(not_leader) => return Outcome::NotLeader(not_leader),
                    },
                    None => return Outcome::NotLeader(self.not_leader(None)),
                },
            };
            if registration.has_forgotten && !members::expel(self, registration.node).await {
                return Outcome::NotLeader(self.not_leader(None));
            }
            let txn = Txn::new().replace(&registration.nodes);
            match self.propose(transaction(txn)).await {
                Proposed::Committed(version) => {
                    // A start looks for its original before it replays the log, and only if it knows another member.
                    if self.database.sync().await.is_err() {
                        return Outcome::NotLeader(self.not_leader(None));
                    }
                    return Outcome::Joined(pb::Joined {
                        node: registration.node.0,
                        generation: registration.generation.0,
                        fingerprint: cluster.fingerprint,
                        version,
                    });
                }
                Proposed::Conflict(_) => {}
                Proposed::NotLeader(not_leader) => return Outcome::NotLeader(not_leader),
                // Let the client retry. A repeated registration is safe: at worst, a generation is skipped.
                Proposed::Undecided => return Outcome::NotLeader(self.not_leader(None)),
            }
        }
        Outcome::NotLeader(self.not_leader(self.node().map(|node| node.0.into())))
    }

    /// Removes a node's vote, then marks the node as removed.
    pub(crate) async fn remove(&self, node: NodeId) -> pb::RemoveReply {
        pb::RemoveReply { outcome: Some(self.remove_as_leader(node).await) }
    }

    async fn remove_as_leader(&self, node: NodeId) -> pb::remove_reply::Outcome {
        use pb::remove_reply::Outcome;
        let Some(raft) = self.raft() else {
            return Outcome::NotLeader(self.not_leader(None));
        };
        if let Err(not_leader) = self.linearize(&raft).await {
            return Outcome::NotLeader(not_leader);
        }
        if voters(&raft) == BTreeSet::from([node]) {
            return Outcome::Refused(format!(
                "{node} is the only voter of the metadata plane; start another metadata server first"
            ));
        }
        let draining = self.set_state(node, NodeState::Draining).await;
        if !matches!(draining, Outcome::Removed(_)) {
            return draining;
        }
        if !self.wait_for_vote_removal(&raft, node).await {
            return Outcome::NotLeader(self.not_leader(None));
        }
        self.set_state(node, NodeState::Removed).await
    }

    async fn wait_for_vote_removal(&self, raft: &Raft, node: NodeId) -> bool {
        let mut metrics = raft.server_metrics();
        let left = async {
            loop {
                let committed = metrics.borrow_watched().committed_membership_config.clone();
                if !committed.voter_ids().any(|voter| to_node(voter) == node) {
                    return true;
                }
                if metrics.changed().await.is_err() {
                    return false;
                }
            }
        };
        abide_clock::timeout(self.options.attempt_timeout, left).await.unwrap_or(false)
    }

    async fn set_state(&self, node: NodeId, state: NodeState) -> pb::remove_reply::Outcome {
        use pb::remove_reply::Outcome;
        for _ in 0..REGISTER_TRIES {
            let mut nodes = Arc::unwrap_or_clone(self.nodes());
            let Some(entry) = nodes.nodes.get_mut(&node) else {
                return Outcome::Refused(format!("{node} does not exist"));
            };
            if entry.state == state || entry.state == NodeState::Removed {
                return Outcome::Removed(nodes.version);
            }
            entry.state = state;
            match self.propose(transaction(Txn::new().replace(&nodes))).await {
                Proposed::Committed(version) => return Outcome::Removed(version),
                Proposed::Conflict(_) => {}
                Proposed::NotLeader(not_leader) => return Outcome::NotLeader(not_leader),
                Proposed::Undecided => return Outcome::NotLeader(self.not_leader(None)),
            }
        }
        Outcome::NotLeader(self.not_leader(None))
    }

    /// Reads a document from this server's own state, which may be outdated. Returns `None` if it does not exist or
    /// cannot be parsed.
    pub(crate) fn document<D: Document>(&self) -> Option<D> {
        let stored = self.shared.read(|state| state.documents.get(D::KEY).cloned())?;
        D::from_versioned(&stored)
            .inspect_err(|error| {
                tracing::error!(key = D::KEY, error = %error.source, "cannot parse a metadata document");
            })
            .ok()
    }

    /// Returns the `nodes` document from this server's own state. The parsed document is cached, because each other
    /// server sends a request that needs it once a second.
    pub(crate) fn nodes(&self) -> Arc<Nodes> {
        let mut parsed = self.parsed_nodes.lock();
        if parsed.version != self.shared.read(|state| state.version_of(Nodes::KEY)) {
            *parsed = Arc::new(self.document().unwrap_or_default());
        }
        Arc::clone(&parsed)
    }

    /// Whether the node was a member and has been removed.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.nodes().is_removed(node)
    }

    /// Timeout for transferring leadership.
    pub(crate) fn handover_timeout(&self) -> Duration {
        self.options.election_timeout_max * 2
    }
}
