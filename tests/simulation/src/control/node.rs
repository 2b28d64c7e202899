//! The program of a node: it starts its metadata server, joins the cluster, and runs a [`DataPlane`]. Start at
//! [`Program::run`].

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_metadata::{Joined, Metadata, MetadataOptions, MetadataServer, ServerFailure, View};
use abide_node_operations::services::grpc;
use abide_node_status::address_change::AddressChange;
use abide_node_status::joining;
use abide_node_status::state::{Member, NodeState};
use abide_processor::{SnapshotOptions, SnapshotRepository};
use abide_rpc::{FabricOptions, PREFACE};
use abide_types::Role;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Notify, watch};
use tonic::service::Routes;

use super::checks::Checks;
use super::disk::MetadataDisk;
use super::grpc::Grpc;
use super::hosts::HostId;
use super::links::Links;
use super::state;
use super::streams::Streams;

/// The roles of a node, unless the scenario chooses others. Simulated clients need no ingress.
pub const ALL_ROLES: &[Role] = &[Role::MetadataServer, Role::LogServer, Role::Worker];
/// Pause before a node that cannot join starts again.
const RESTART_AFTER: Duration = Duration::from_millis(100);
/// The key of a value that all nodes increment, to check that the metadata is linearizable.
pub(super) const REGISTER: &str = "register";

/// The part of a node that serves requests.
pub trait DataPlane: Send + Sync {
    /// Where the node stores snapshots.
    fn snapshot_options(&self) -> SnapshotOptions;

    /// Works as a member of the cluster. Returns only a reason to restart.
    fn run(&self, process: JoinedProcess) -> BoxFuture<'static, String>;

    /// The process was killed.
    fn on_killed(&self);

    /// Called before the process ends, to close the connections of clients.
    fn close_connections(&self);

    /// Replaces the stores of a stopped node with empty ones.
    fn wipe(&self);
}

/// What a node needs to start.
#[derive(Clone)]
pub struct Program {
    /// The host of the node.
    pub host: HostId,
    /// The name of the node.
    pub name: String,
    /// The address at which the node listens.
    pub address: String,
    /// The addresses that the configuration lists. A new cluster waits for them.
    pub listed: Vec<String>,
    /// `region.zone`, or empty.
    pub location: String,
    /// The roles of the node.
    pub roles: &'static [Role],
    /// How long a dead node keeps its replicas.
    pub replacement_delay: Duration,
    /// The number of partitions.
    pub partitions: u16,
    /// Stores the metadata.
    pub disk: MetadataDisk,
    /// The same disks of all hosts, for checks.
    pub all_disks: Vec<MetadataDisk>,
    /// The network.
    pub links: Links,
    /// Calls to metadata servers.
    pub grpc: Grpc,
    /// The other connections.
    pub streams: Streams,
    /// Checks what the node does.
    pub checks: Checks,
    /// The running node, for the scenario.
    pub running: Arc<Mutex<Option<Arc<NodeState>>>>,
    /// Whether the replicas ignore that they were selected as leaders.
    pub is_idle: bool,
    /// Whether the first node creates a cluster if there is none.
    pub auto_provision: bool,
    /// Whether the disks are an older copy.
    pub directory: Arc<Mutex<Directory>>,
    /// The cluster that the node has last joined with its disks.
    pub fingerprint: Arc<Mutex<Option<u64>>>,
    /// Where the disks have last run, if a start has to wait for a confirmation. Only clones have to, because the
    /// scenarios move other nodes as a platform with `accept-new-address` does.
    pub moved_from: Arc<Mutex<Option<String>>>,
    /// Serves requests.
    pub data_plane: Arc<dyn DataPlane>,
}

/// The state of a node's data directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Directory {
    /// It has all that the node has written.
    #[default]
    Complete,
    /// It is an older copy, and the node does not know.
    Restored,
    /// It is a copy, as are those of all other nodes. A recovery lets the node join with it.
    Copied,
    /// The node has noticed that it has an older copy. The number identifies the directory.
    Outdated(u64),
    /// The stores were replaced, and the cluster may not know.
    Replaces(u64),
}

/// A process that has joined the cluster, and has not started its other parts yet.
pub struct JoinedProcess {
    pub(crate) program: Program,
    pub(crate) state: Arc<NodeState>,
    pub(crate) snapshots: Arc<SnapshotRepository>,
    pub(crate) metadata: Metadata,
    pub(crate) joined: Joined,
}

impl Program {
    /// Runs until the node fails and must be restarted.
    pub async fn run(self) {
        let state = Arc::new(self.state());
        let reason = match self.start_server(&state).await {
            Ok(()) => self.serve(&state).await,
            Err(reason) => reason,
        };
        tracing::info!(host = self.host, reason, "the node ends");
    }

    fn state(&self) -> NodeState {
        let mut config = state::config();
        config.node_name.clone_from(&self.name);
        config.location.clone_from(&self.location);
        config.roles = self.roles.to_vec();
        config.worker.replacement_delay = self.replacement_delay;
        config.auto_provision = self.auto_provision && self.host == 0;
        config.default_num_partitions = self.partitions;
        config.metadata_client.addresses = self.listed.iter().map(|address| format!("http://{address}")).collect();
        let connector = self.grpc.connector(self.host);
        let state = state::node_state(config, &self.address, connector);
        let former_address = self.moved_from.lock().clone();
        if let Some(from) = former_address {
            let stored = Arc::clone(&self.moved_from);
            state.address_change.get_or_init(|| AddressChange {
                from,
                to: self.address.clone(),
                is_pending: watch::Sender::new(true),
                store: Box::new(move || {
                    *stored.lock() = None;
                    Ok(())
                }),
            });
        }
        state
    }

    async fn start_server(&self, state: &NodeState) -> Result<(), String> {
        if !self.roles.contains(&Role::MetadataServer) {
            return Ok(());
        }
        let directory = *self.directory.lock();
        let former_directory = match directory {
            Directory::Outdated(former) => {
                self.disk.wipe();
                self.data_plane.wipe();
                *self.directory.lock() = Directory::Replaces(former);
                Some(former)
            }
            Directory::Replaces(former) => Some(former),
            Directory::Complete | Directory::Restored | Directory::Copied => None,
        };
        let options =
            MetadataOptions { former_directory, disk: Arc::new(self.disk.clone()), ..joining::metadata_options(state) };
        let description = joining::description(state);
        let server = MetadataServer::start(Path::new("metadata"), description, options).await;
        let server = server.map_err(|error| error.to_string())?;
        state.server.get_or_init(|| server);
        Ok(())
    }

    /// Returns why the node must restart.
    async fn serve(&self, state: &Arc<NodeState>) -> String {
        *self.running.lock() = Some(Arc::clone(state));
        let snapshots = SnapshotRepository::open(self.data_plane.snapshot_options());
        let snapshots = snapshots.expect("the destination is a directory");
        let restart = Arc::new(Notify::new());
        let ordered = Arc::clone(&restart);
        let router = grpc::router(state, &snapshots, Arc::new(move |_| ordered.notify_one()));
        let address = self.address.clone();
        let routes = Routes::from(router);
        tokio::select! {
            biased;
            failure = server_failure(state) => self.on_failure(failure),
            () = restart.notified() => "an operator has ordered a recovery".to_owned(),
            reason = self.work(state, snapshots) => reason,
            () = self.grpc.clone().serve(self.host, address, routes.prepare()) => "no calls".to_owned(),
        }
    }

    fn on_failure(&self, failure: Option<ServerFailure>) -> String {
        let mut directory = self.directory.lock();
        match (failure, *directory) {
            (Some(ServerFailure::Outdated { directory: id, .. }), Directory::Restored | Directory::Copied) => {
                *directory = Directory::Outdated(id);
            }
            (Some(failure @ (ServerFailure::Outdated { .. } | ServerFailure::Diverged { .. })), _) => {
                self.checks.fail(format!("host {}: {failure}", self.host));
            }
            _ => {}
        }
        "the metadata server failed".to_owned()
    }

    /// Joins the cluster and works. Returns only a reason to restart.
    async fn work(&self, state: &Arc<NodeState>, snapshots: Arc<SnapshotRepository>) -> String {
        if let Some(change) = state.pending_move() {
            change.confirmed().await;
        }
        let fingerprint = *self.fingerprint.lock();
        let (metadata, joined) = match abide_node_member::join(state, fingerprint).await {
            Ok(joined) => joined,
            Err(error) => {
                sleep(RESTART_AFTER).await;
                return error.to_string();
            }
        };
        *self.fingerprint.lock() = Some(joined.fingerprint);
        if std::mem::take(&mut *self.directory.lock()) == Directory::Restored {
            self.checks.fail(format!("host {} has joined with older disks", self.host));
        }
        tokio::spawn(self.clone().check_views(metadata.clone(), state.server.get().cloned()));
        let process = JoinedProcess { program: self.clone(), state: Arc::clone(state), snapshots, metadata, joined };
        self.data_plane.run(process).await
    }

    /// Checks each version of the metadata that the node receives.
    async fn check_views(self, metadata: Metadata, server: Option<MetadataServer>) {
        let mut views = metadata.watch();
        views.mark_changed();
        while views.changed().await.is_ok() {
            let view = Arc::clone(&views.borrow_and_update());
            self.checks.seen(&view);
            if let Some(leader) = server.as_ref().filter(|server| server.is_leader()) {
                self.check_commit(leader, view.version);
            }
        }
    }

    /// Checks that a majority has synced an entry at the moment at which the leader has applied it.
    fn check_commit(&self, leader: &MetadataServer, index: u64) {
        let status = leader.status();
        let voters = status.voters.len();
        let disks = self.all_disks.iter().filter(|disk| disk.synced_entry() >= index).count();
        if !status.changing && disks <= voters / 2 {
            self.checks.fail(format!("entry {index} of the metadata is committed with {disks} of {voters} disks"));
        }
    }

    /// The options of the connections to other nodes.
    pub(crate) fn fabric_options(&self) -> FabricOptions {
        FabricOptions { dialer: self.streams.dialer(self.host), ..FabricOptions::default() }
    }

    /// Accepts the connections of other nodes.
    pub(crate) async fn accept(&self, member: &Member) {
        let address = self.address.clone();
        let mut accepted = self.streams.listen(self.host, address);
        let router = member.invoker.get().and_then(|invoker| invoker.runners());
        while let Some(mut stream) = accepted.recv().await {
            let fabric = Arc::clone(&member.fabric);
            let holder = router.map(|router| Arc::clone(router.holder()));
            tokio::spawn(async move {
                let mut preface = [0; PREFACE.len()];
                if stream.read_exact(&mut preface).await.is_err() {
                    return;
                }
                if preface == *PREFACE {
                    stream.count_frames();
                    fabric.accept(stream).await;
                } else if let Some(holder) = holder
                    && let Ok(_fingerprint) = stream.read_u64().await
                {
                    holder.serve_peer(Box::new(stream)).await;
                }
            });
        }
    }
}

/// Waits until the metadata server of a node fails. Never returns for a node without one.
async fn server_failure(state: &NodeState) -> Option<ServerFailure> {
    let Some(server) = state.server.get() else {
        return std::future::pending().await;
    };
    server.failure().wait_for(Option::is_some).await.ok()?.clone()
}

/// The name of the node on a host.
pub(crate) fn node_name(host: HostId) -> String {
    format!("n{}", host + 1)
}

/// Whether two views contain the same metadata, apart from the register.
pub(super) fn are_equal(left: &View, right: &View) -> bool {
    differences(left, right).next().is_none()
}

/// The keys whose versions differ, apart from the register.
pub(super) fn differences<'a>(left: &'a View, right: &'a View) -> impl Iterator<Item = &'a str> {
    let added = right.keys().filter(|key| left.raw(key).is_none());
    let keys = left.keys().chain(added);
    let version = |view: &View, key: &str| view.raw(key).map(|stored| stored.version);
    keys.filter(move |key| *key != REGISTER && version(left, key) != version(right, key))
}
