//! Opens the store of a metadata server and starts raft. Start at [`Core::open`].

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use abide_rpc::proto::metadata as pb;
use abide_supervisor::guard;
use abide_types::{Generation, NodeId};
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::{Config, SnapshotPolicy};

use super::addresses::AddressBook;
use super::core::{Core, Raft};
use super::network::Network;
use super::storage::{Database, LogStore, StateMachine};
use super::types::to_node;
use super::{announce, heartbeats, marks, members, quarantine, recovery, superseded, trimming};
use crate::documents::{Document as _, Nodes};
use crate::errors::{ServerFailure, StartError};
use crate::options::{MetadataOptions, NodeDescription};

/// Timeout for sending and installing a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

impl Core {
    /// Opens the store. Starts raft if the directory belongs to a member of a cluster.
    pub(crate) async fn open(
        directory: &Path,
        description: NodeDescription,
        options: MetadataOptions,
    ) -> Result<Arc<Self>, StartError> {
        Self::open_as_part_of(None, directory, description, options).await
    }

    /// `successor` is the recovered cluster, if this start has just renamed a directory that it has superseded.
    async fn open_as_part_of(
        successor: Option<pb::RecoveredCluster>,
        directory: &Path,
        description: NodeDescription,
        mut options: MetadataOptions,
    ) -> Result<Arc<Self>, StartError> {
        options.validate().map_err(StartError::Options)?;
        let database = Arc::new(Database::open(&*options.disk, directory, options.memory_bytes)?);
        let unreadable = |error: std::io::Error| database.start_error(&error);
        let mut identity = next_identity(&database, &description, successor).await?;
        let mut state = StateMachine::load(&database).map_err(unreadable)?;
        trimming::check_and_trim(&database, &state, options.snapshot_every_bytes).await.map_err(unreadable)?;
        // A server that is superseded must not begin a cluster of its own.
        if let Some(order) = identity.recovery.take().filter(|_| identity.successor.is_none()) {
            let log = LogStore::new(Arc::clone(&database));
            let place = quarantine::place_of(&description);
            let executed = recovery::execute_order(&database, &log, &state, identity, order, place);
            identity = executed.await.map_err(unreadable)?;
            state = StateMachine::load(&database).map_err(unreadable)?;
        }
        let addresses = AddressBook::default();
        if let Some(stored) = state.documents.get(Nodes::KEY) {
            let nodes = Nodes::from_versioned(stored).map_err(|error| StartError::Corrupt {
                directory: directory.to_owned(),
                detail: format!("{error}: {}", error.source),
            })?;
            addresses.update(&nodes);
        }
        let renamed = superseded::rename_if_superseded(&database, &identity, &addresses, &description, &options);
        if let Some(successor) = renamed.await? {
            return Box::pin(Self::open_as_part_of(Some(successor), directory, description, options)).await;
        }
        // The configuration may list no server of the recovered cluster.
        options.addresses.extend(identity.successor.iter().flat_map(|successor| successor.addresses.clone()));
        let progress = marks::load(&database, identity.directory).map_err(unreadable)?;
        let core = Arc::new(Self::new(description, options, database, state, addresses, identity, progress));
        if core.node().is_some() {
            core.start_raft().await?;
        }
        Ok(core)
    }

    /// Starts raft with the identity of this directory. Does nothing if it is running.
    ///
    /// The future is boxed here, because each crate that awaited it would otherwise compile all of openraft again.
    #[inline(never)]
    pub(crate) fn start_raft(self: &Arc<Self>) -> BoxFuture<'_, Result<(), StartError>> {
        Box::pin(self.create_raft())
    }

    async fn create_raft(self: &Arc<Self>) -> Result<(), StartError> {
        let identity = self.identity();
        if self.raft().is_some() || identity.node == 0 {
            return Ok(());
        }
        let node = NodeId(identity.node);
        let failed = |detail: String| StartError::Raft { directory: self.database.directory().to_owned(), detail };
        self.addresses.learn(node, Generation(identity.generation), &self.description.address);
        let config = raft_config(&self.description.cluster_name, &self.options).map_err(StartError::Options)?;
        let network = Network {
            core: Arc::downgrade(self),
            addresses: Arc::clone(&self.addresses),
            channels: Arc::clone(&self.channels),
            fingerprint: identity.fingerprint,
            append_timeout: self.options.attempt_timeout,
        };
        let raft = Raft::new(
            u64::from(node.0),
            Arc::new(config),
            network,
            LogStore::new(Arc::clone(&self.database)),
            StateMachine::new(Arc::clone(&self.database), Arc::clone(&self.shared)),
        )
        .await
        .map_err(|error| failed(error.to_string()))?;
        self.raft_started(raft.clone());
        self.start_tasks(raft);
        tracing::info!(%node, "metadata server started");
        Ok(())
    }

    fn start_tasks(self: &Arc<Self>, raft: Raft) {
        let core = || Arc::clone(self);
        self.spawn(guard("metadata leader", follow_leader(core(), raft.clone())));
        self.spawn(guard("metadata addresses", follow_addresses(core())));
        self.spawn(guard("metadata heartbeats", heartbeats::run(core(), raft.clone())));
        self.spawn(guard("first metadata election", heartbeats::elect_first(core(), raft.clone())));
        self.spawn(guard("metadata trimming", trimming::run(core(), raft.clone())));
        self.spawn(guard("metadata members", members::manage(core(), raft)));
        self.spawn(guard("metadata quarantine", quarantine::run(core())));
        self.spawn(guard("metadata announcements", announce::run(core())));
        self.spawn(guard("former metadata servers", superseded::call_former_addresses(core())));
        self.spawn(guard("metadata marks", marks::count(core())));
    }
}

/// Reads the identity of the directory and increases its generation. A new identity remembers `successor`.
async fn next_identity(
    database: &Database,
    description: &NodeDescription,
    successor: Option<pb::RecoveredCluster>,
) -> Result<pb::IdentityRecord, StartError> {
    let unreadable = |error: std::io::Error| database.start_error(&error);
    let identity = match database.identity().map_err(unreadable)? {
        Some(mut identity) => {
            if identity.name != description.name {
                return Err(StartError::OtherNode {
                    directory: database.directory().to_owned(),
                    stored: identity.name,
                    configured: description.name.clone(),
                });
            }
            identity.generation = identity.generation.saturating_add(1);
            identity
        }
        None => pb::IdentityRecord {
            directory: abide_clock::random::bits().max(1),
            name: description.name.clone(),
            node: 0,
            fingerprint: 0,
            generation: 1,
            provisioning: None,
            former: Vec::new(),
            recovery: None,
            successor,
            place: None,
        },
    };
    database.save_identity(&identity).await.map_err(unreadable)?;
    Ok(identity)
}

fn raft_config(cluster_name: &str, options: &MetadataOptions) -> Result<Config, String> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: cluster_name.to_owned(),
        heartbeat_interval: millis(heartbeats::reply_timeout(options)),
        // Skip a heartbeat if the follower has recently acknowledged an append.
        heartbeat_min_interval: Some(millis(options.heartbeat_interval) / 2),
        election_timeout_min: millis(options.election_timeout_min),
        election_timeout_max: millis(options.election_timeout_max),
        install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every),
        max_in_snapshot_log_to_keep: options.entries_kept,
        replication_lag_threshold: options.snapshot_every.saturating_add(options.entries_kept),
        // Send entries to followers while the leader's own disk is still writing them.
        broadcast_submitted_on_append: Some(true),
        // A former leader would start an election at once, without a pre-vote and before its directory is verified.
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        // `heartbeats::run` enables elections once the server may start them.
        enable_elect: false,
        // `heartbeats` pauses the heartbeats of a leader that has lost its majority.
        quorum_loss_probe_interval: None,
        // A restored copy of a directory can be too recent for the marks to detect. Let such a follower catch up,
        // although its log has become shorter.
        allow_log_reversion: Some(true),
        backoff: Some(format!(
            "{}ms ...{}ms",
            millis(options.retry_pause_min).max(1),
            millis(options.retry_pause_max).max(1)
        )),
        api_channel_size: Some(1024),
        ..Config::default()
    };
    config.validate().map_err(|error| error.to_string())
}

/// Publishes the leader, and reports an unexpected stop of raft.
async fn follow_leader(core: Arc<Core>, raft: Raft) {
    let mut metrics = raft.server_metrics();
    loop {
        let leader = metrics.borrow_watched().current_leader.map(to_node);
        core.leader.send_if_modified(|known| {
            let changed = *known != leader;
            *known = leader;
            changed
        });
        if metrics.changed().await.is_err() {
            break;
        }
    }
    if !*core.stopping().borrow() {
        let state = raft.metrics().borrow_watched().running_state.clone();
        let detail = state.err().map_or_else(|| "raft has stopped".to_owned(), |error| error.to_string());
        core.leader.send_replace(None);
        core.fail(ServerFailure::Raft(detail));
    }
}

/// Updates the address book from the `nodes` document.
async fn follow_addresses(core: Arc<Core>) {
    let mut applied = core.shared.applied();
    let mut seen = 0;
    loop {
        applied.borrow_and_update();
        let version = core.shared.read(|state| state.version_of(Nodes::KEY));
        if version != seen {
            seen = version;
            core.addresses.update(&core.nodes());
        }
        if applied.changed().await.is_err() {
            return;
        }
    }
}
