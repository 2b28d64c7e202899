//! The state that all parts of a metadata server share. Start at [`Core`].

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use abide_clock::Instant;
use abide_rpc::proto::metadata as pb;
use abide_types::{NodeId, Relation};
use openraft::ServerState as RaftServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::addresses::AddressBook;
use super::clearance::Clearance;
use super::foreign::ForeignServers;
use super::progress::Progress;
use super::stalls::Stalls;
use super::status::{Conflicts, ServerState, ServerStatus};
use super::storage::{Database, SharedState, State, StateMachine};
use super::types::{RaftTypes, to_node};
use crate::documents::Nodes;
use crate::errors::{ServerFailure, StartError};
use crate::options::{MetadataOptions, NodeDescription};
use crate::transport::Channels;

/// The raft instance.
pub(crate) type Raft = openraft::Raft<RaftTypes, StateMachine>;

/// The shared state of one server.
pub(crate) struct Core {
    pub(crate) description: NodeDescription,
    pub(crate) options: MetadataOptions,
    pub(crate) database: Arc<Database>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) addresses: Arc<AddressBook>,
    pub(crate) channels: Arc<Channels>,
    pub(crate) leader: watch::Sender<Option<NodeId>>,
    /// Whether the cluster has registered this start of the node.
    pub(crate) registered: watch::Sender<bool>,
    /// Held while this server joins or creates a cluster.
    pub(crate) joining_lock: tokio::sync::Mutex<()>,
    /// When a leader in contact with a majority last sent a message.
    pub(super) last_contact: Mutex<Instant>,
    pub(super) stalls: Mutex<Stalls>,
    /// Whether this leader has lost its majority, and sends no heartbeats so that the others can elect a new one.
    pub(super) is_silent: AtomicBool,
    /// Held while the leader changes the membership.
    pub(super) membership_lock: tokio::sync::Mutex<()>,
    pub(super) progress: watch::Sender<Progress>,
    pub(super) foreign: Mutex<ForeignServers>,
    pub(super) clearance: watch::Sender<Clearance>,
    /// Signals that a cluster which was recovered or restored from this one has shown up.
    pub(super) suspicion: Notify,
    /// The addresses of recovered servers whose claims have not been checked yet.
    pub(super) claimants: Mutex<BTreeSet<String>>,
    /// Whether this server is about to create a cluster.
    pub(super) is_founding: AtomicBool,
    /// Why the automatic provisioning is waiting.
    pub(crate) provisioning_obstacle: Mutex<Option<String>>,
    /// The last `nodes` document that was parsed.
    pub(super) parsed_nodes: Mutex<Arc<Nodes>>,
    identity: watch::Sender<pb::IdentityRecord>,
    raft: watch::Sender<Option<Raft>>,
    failure: watch::Sender<Option<ServerFailure>>,
    stopping: watch::Sender<bool>,
    tasks: Mutex<JoinSet<()>>,
}

impl Core {
    /// The state before raft starts.
    pub(super) fn new(
        description: NodeDescription,
        options: MetadataOptions,
        database: Arc<Database>,
        state: State,
        addresses: AddressBook,
        identity: pb::IdentityRecord,
        progress: Progress,
    ) -> Self {
        // An empty directory has no history.
        let clearance = if identity.node == 0 { Clearance::Granted } else { Clearance::Pending };
        Self {
            channels: Arc::new(Channels::new(&options)),
            description,
            options,
            shared: Arc::new(SharedState::new(state)),
            addresses: Arc::new(addresses),
            database,
            leader: watch::Sender::new(None),
            registered: watch::Sender::new(false),
            joining_lock: tokio::sync::Mutex::new(()),
            last_contact: Mutex::new(abide_clock::now()),
            stalls: Mutex::default(),
            is_silent: AtomicBool::new(false),
            membership_lock: tokio::sync::Mutex::new(()),
            progress: watch::Sender::new(progress),
            foreign: Mutex::default(),
            clearance: watch::Sender::new(clearance),
            suspicion: Notify::new(),
            claimants: Mutex::default(),
            is_founding: AtomicBool::new(false),
            provisioning_obstacle: Mutex::default(),
            parsed_nodes: Mutex::default(),
            identity: watch::Sender::new(identity),
            raft: watch::Sender::new(None),
            failure: watch::Sender::new(None),
            stopping: watch::Sender::new(false),
            tasks: Mutex::new(JoinSet::new()),
        }
    }

    /// The identity of this data directory.
    pub(crate) fn identity(&self) -> pb::IdentityRecord {
        self.identity.borrow().clone()
    }

    /// Subscribes to changes of the identity.
    pub(crate) fn identity_changes(&self) -> watch::Receiver<pb::IdentityRecord> {
        self.identity.subscribe()
    }

    /// Writes the identity of this directory durably, and then publishes it to the rest of the server.
    pub(crate) async fn store_identity(&self, identity: pb::IdentityRecord) -> Result<(), StartError> {
        self.database.save_identity(&identity).await.map_err(|error| self.database.start_error(&error))?;
        self.identity.send_replace(identity);
        Ok(())
    }

    /// The node ID, if the server is a member of a cluster.
    pub(crate) fn node(&self) -> Option<NodeId> {
        match self.identity.borrow().node {
            0 => None,
            node => Some(NodeId(node)),
        }
    }

    /// The fingerprint of the cluster, or 0 if the server is not a member of one.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.identity.borrow().fingerprint
    }

    /// The random number that identifies this start; never 0.
    pub(super) fn start(&self) -> u64 {
        self.progress.borrow().start().max(1)
    }

    /// The raft instance, if it is running.
    pub(crate) fn raft(&self) -> Option<Raft> {
        self.raft.borrow().clone()
    }

    /// Publishes the raft instance.
    pub(super) fn raft_started(&self, raft: Raft) {
        self.raft.send_replace(Some(raft));
    }

    /// Whether this server is the leader.
    pub(crate) fn is_leader(&self) -> bool {
        self.raft().is_some_and(|raft| raft.is_leader())
    }

    /// Signals that the server is stopping.
    pub(crate) fn stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    /// Signals a permanent failure. The node must then stop.
    pub(crate) fn failure(&self) -> watch::Receiver<Option<ServerFailure>> {
        self.failure.subscribe()
    }

    /// Reports a permanent failure.
    pub(crate) fn fail(&self, failure: ServerFailure) {
        tracing::error!(%failure, "the metadata server failed");
        self.failure.send_replace(Some(failure));
    }

    /// Runs a task until the server stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        if !*self.stopping.borrow() {
            tasks.spawn(task);
        }
    }

    /// How much longer than usual this server waits before it replaces a leader that does not answer.
    pub(crate) fn patience(&self) -> Duration {
        self.stalls.lock().patience()
    }

    /// Starts an election immediately. The caller must know that the leader has failed.
    pub(crate) async fn trigger_election(&self) {
        let Some(raft) = self.raft() else {
            return;
        };
        let metrics = raft.server_metrics().borrow_watched().clone();
        let own = metrics.id;
        let votes = metrics.membership_config.voter_ids().any(|id| id == own);
        if metrics.current_leader == Some(own) || !votes || self.is_replaying(&raft) {
            return;
        }
        // Pretend that the leader has transferred its leadership to this server. Otherwise, peers that recently
        // received a heartbeat would refuse to vote.
        let transfer = TransferLeaderRequest::new(metrics.vote, own, None);
        let accepted = raft.handle_transfer_leader(transfer).await;
        tracing::info!(accepted = accepted.is_ok(), "the leader has failed; starting an election");
        if !matches!(accepted, Ok(Ok(()))) {
            // Without a known leader, use a normal election.
            if let Err(error) = raft.trigger().elect(true).await {
                tracing::warn!(%error, "cannot start an election");
            }
        }
    }

    /// Transfers leadership if this server is the leader, then stops.
    pub(crate) async fn shutdown(&self) {
        if let Some(raft) = self.raft() {
            let voters = raft.server_metrics().borrow_watched().membership_config.voter_ids().collect();
            self.hand_over(&raft, &voters).await;
        }
        self.stop().await;
    }

    /// Stops everything and closes the store.
    pub(crate) async fn stop(&self) {
        if self.stopping.send_replace(true) {
            return;
        }
        let raft = self.raft.send_replace(None);
        if let Some(raft) = raft
            && let Err(error) = raft.shutdown().await
        {
            tracing::warn!(%error, "raft did not stop cleanly");
        }
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
        self.leader.send_replace(None);
        self.channels.clear();
        // A simulation stays on one thread, so that it is deterministic.
        if abide_clock::simulated::is_active() {
            self.database.close();
            return;
        }
        let database = Arc::clone(&self.database);
        if tokio::task::spawn_blocking(move || database.close()).await.is_err() {
            tracing::error!("closing the metadata store panicked");
        }
    }

    /// Transfers the leadership to the server among `successors` that has the most log entries. Returns whether
    /// another server leads as a result.
    pub(super) async fn hand_over(&self, raft: &Raft, successors: &BTreeSet<u64>) -> bool {
        if !raft.is_leader() {
            return false;
        }
        let own = raft.server_metrics().borrow_watched().id;
        let replication = raft.data_metrics().borrow_watched().replication.clone();
        let next = replication
            .unwrap_or_default()
            .into_iter()
            .filter(|(node, _)| *node != own && successors.contains(node))
            .max_by_key(|(_, matched)| *matched);
        let Some((next, _)) = next else {
            return false;
        };
        if raft.trigger().transfer_leader(next).await.is_err() {
            return false;
        }
        let mut leader = self.leader.subscribe();
        let handed_over = leader.wait_for(|leader| leader.is_some_and(|leader| u64::from(leader.0) != own));
        let in_time = abide_clock::timeout(self.handover_timeout(), handed_over).await;
        tracing::info!(
            to = %to_node(next),
            done = in_time.is_ok(),
            "transferred leadership of the metadata plane"
        );
        in_time.is_ok()
    }

    /// Returns the signs that this server's directory has gone back in time, or that its configured addresses lead to
    /// another cluster.
    pub(crate) fn conflicts(&self) -> Conflicts {
        let now = abide_clock::now();
        let own_servers = self.addresses.all().len();
        let progress = self.progress.borrow();
        let foreign = self.foreign.lock();
        Conflicts {
            outdated_by: progress.outdated_by().map(NodeId),
            diverged_from: progress.diverged_from().iter().copied().map(NodeId).collect(),
            foreign: foreign.relations(now),
            is_outnumbered: own_servers < foreign.with(Relation::Unrelated, now).len(),
        }
    }

    /// The status of this server.
    pub(crate) fn status(&self) -> ServerStatus {
        let mut status = ServerStatus {
            name: self.description.name.clone(),
            node: self.node(),
            state: ServerState::Unprovisioned,
            term: 0,
            leader: *self.leader.borrow(),
            last_log: 0,
            applied: self.shared.read(|state| state.applied_index()),
            snapshot: 0,
            purged: 0,
            voters: Vec::new(),
            learners: Vec::new(),
            changing: false,
        };
        let Some(raft) = self.raft() else {
            if status.node.is_some() {
                status.state = ServerState::Stopped;
            }
            return status;
        };
        let metrics = raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        status.state = match metrics.state {
            _ if metrics.running_state.is_err() => ServerState::Stopped,
            RaftServerState::Learner => ServerState::Learner,
            RaftServerState::Follower => ServerState::Follower,
            RaftServerState::Candidate => ServerState::Candidate,
            RaftServerState::Leader => ServerState::Leader,
            RaftServerState::Shutdown => ServerState::Stopped,
        };
        status.term = metrics.current_term;
        status.last_log = metrics.last_log_index.unwrap_or(0);
        status.snapshot = metrics.snapshot.map_or(0, |id| id.index);
        status.purged = metrics.purged.map_or(0, |id| id.index);
        status.voters = membership.voter_ids().map(to_node).collect();
        status.learners = membership.non_write_voter_ids().map(to_node).collect();
        status.changing =
            membership.get_joint_config().len() > 1 || metrics.membership_config != metrics.committed_membership_config;
        status.voters.sort();
        status.voters.dedup();
        status
    }
}
