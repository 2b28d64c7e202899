//! The program of a node: a metadata server with its client, connections to the other nodes, a
//! controller, and replicas that take over when they are selected. Start at [`Program::run`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_clock::sleep;
use abide_controller::{Controller, ControllerOptions, ControllerParts, ReplicaReport};
use abide_log::{LocalLog, LogClient};
use abide_log_server::LogServer;
use abide_metadata::{
    Joined, Metadata, MetadataOptions, MetadataServer, NodeEntry, NodeState as Membership, ServerFailure, Txn, View,
};
use abide_node_operations::services::grpc;
use abide_node_operations::services::peer::PeerService;
use abide_node_status::state::{Member, NodeState, Phase};
use abide_node_status::{joining, peer_calls};
use abide_partition_store::PartitionStores;
use abide_processor::{ArchiveOptions, SnapshotRepository};
use abide_rpc::{Fabric, FabricOptions, Identity, PREFACE, Peer, Service};
use abide_types::Role;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::sync::Notify;
use tonic::service::Routes;

use super::checks::Checks;
use super::disk::MetadataDisk;
use super::grpc::Grpc;
use super::hosts::HostId;
use super::links::Links;
use super::state;
use super::streams::Streams;
use super::takeover::{Takeover, open_replicas};
use super::transport::WeakTransport;

/// Pause before a node that cannot join starts again.
const RESTART_AFTER: Duration = Duration::from_millis(100);
/// How often a node reports its replicas.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// How often each node changes the register.
const REGISTER_INTERVAL: Duration = Duration::from_millis(500);

/// The key of a value that all nodes increment, to check that the metadata is linearizable.
pub(super) const REGISTER: &str = "register";

/// The part of a node that serves requests. Without one, replicas only pretend to take over.
pub trait DataPlane: Send + Sync {
    /// Where the node stores snapshots.
    fn archive(&self) -> ArchiveOptions;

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
    /// The addresses of all nodes, by host.
    pub addresses: Vec<String>,
    /// The number of nodes whose addresses the configuration lists. A new cluster waits for them.
    pub listed: usize,
    /// `region.zone`, or empty.
    pub location: String,
    /// Whether the node has only the role of a metadata server.
    pub is_only_metadata_server: bool,
    /// The number of partitions.
    pub partitions: u16,
    /// Stores the metadata.
    pub disk: MetadataDisk,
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
    /// Serves requests.
    pub data_plane: Option<Arc<dyn DataPlane>>,
}

/// The state of a node's data directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Directory {
    /// It has all that the node has written.
    #[default]
    Complete,
    /// It is an older copy, and the node does not know.
    Restored,
    /// The node has noticed that. The number identifies the directory.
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

impl JoinedProcess {
    /// Creates the connections and the controller of the process, and lets it answer other nodes.
    pub(crate) fn start_member(&self, storage: Option<(&Arc<LogServer>, &Arc<PartitionStores>)>) -> &Member {
        let (state, joined) = (&self.state, self.joined);
        let identity = Identity { fingerprint: joined.fingerprint, node: joined.node, generation: joined.generation };
        let options =
            FabricOptions { dialer: self.program.streams.dialer(self.program.host), ..FabricOptions::default() };
        let fabric = Fabric::new(identity, options);
        fabric.register(Service::Cluster, PeerService::new(state));
        let parts = ControllerParts {
            metadata: self.metadata.clone(),
            server: state.server.get().cloned(),
            peers: fabric.clone(),
        };
        let failure_timeout = state.config.networking.failure_timeout;
        let options = ControllerOptions::new(failure_timeout, self.program.listed);
        let log_server = storage.map(|(server, _)| Arc::clone(server));
        let local = log_server.clone().map(|it| it as Arc<dyn LocalLog>);
        state.member.get_or_init(|| Member {
            joined,
            metadata: self.metadata.clone(),
            controller: Controller::start(parts, options),
            log: LogClient::new(joined.node, WeakTransport::of(&fabric), local),
            fabric,
            log_server,
            stores: storage.map(|(_, stores)| Arc::downgrade(stores)),
            processors: OnceLock::new(),
            invoker: OnceLock::new(),
            kafka: OnceLock::new(),
            sql: OnceLock::new(),
        })
    }
}

impl Program {
    /// Runs until the node fails and must be restarted.
    pub async fn run(self) {
        let state = Arc::new(self.state());
        let reason = match self.start_server(&state).await {
            Ok(server) => self.serve(&state, &server).await,
            Err(reason) => reason,
        };
        tracing::info!(host = self.host, reason, "the node ends");
    }

    fn state(&self) -> NodeState {
        let mut config = state::config();
        config.node_name = node_name(self.host);
        config.location.clone_from(&self.location);
        config.roles.retain(|role| *role == Role::MetadataServer || !self.is_only_metadata_server);
        config.auto_provision = self.auto_provision && self.host == 0;
        config.default_num_partitions = self.partitions;
        let listed = self.addresses[..self.listed].iter();
        config.metadata_client.addresses = listed.map(|it| format!("http://{it}")).collect();
        let connector = self.grpc.connector(self.host);
        state::node_state(config, &self.addresses[self.host], connector)
    }

    async fn start_server(&self, state: &NodeState) -> Result<MetadataServer, String> {
        let directory = *self.directory.lock();
        let former_directory = match directory {
            Directory::Outdated(former) => {
                self.disk.wipe();
                self.data_plane.iter().for_each(|it| it.wipe());
                *self.directory.lock() = Directory::Replaces(former);
                Some(former)
            }
            Directory::Replaces(former) => Some(former),
            Directory::Complete | Directory::Restored => None,
        };
        let options =
            MetadataOptions { former_directory, disk: Arc::new(self.disk.clone()), ..joining::metadata_options(state) };
        let description = joining::description(state);
        let server = MetadataServer::start(Path::new("metadata"), description, options).await;
        let server = server.map_err(|error| error.to_string())?;
        Ok(state.server.get_or_init(|| server).clone())
    }

    /// Returns why the node must restart.
    async fn serve(&self, state: &Arc<NodeState>, server: &MetadataServer) -> String {
        *self.running.lock() = Some(Arc::clone(state));
        let archive = match &self.data_plane {
            Some(data_plane) => data_plane.archive(),
            // The default folder belongs to other programs on this machine.
            None => ArchiveOptions { staging: PathBuf::new(), ..ArchiveOptions::default() },
        };
        let snapshots = SnapshotRepository::open(archive);
        let snapshots = snapshots.expect("the destination is a directory");
        let restart = Arc::new(Notify::new());
        let ordered = Arc::clone(&restart);
        let router = grpc::router(state, &snapshots, Arc::new(move |_| ordered.notify_one()));
        let (address, routes) = (self.addresses[self.host].clone(), Routes::from(router));
        let mut failure = server.failure();
        tokio::select! {
            biased;
            failure = failure.wait_for(Option::is_some) => self.on_failure(failure.ok().and_then(|it| it.clone())),
            () = restart.notified() => "an operator has ordered a recovery".to_owned(),
            reason = self.work(state, server, snapshots) => reason,
            () = self.grpc.clone().serve(self.host, address, routes.prepare()) => "no calls".to_owned(),
        }
    }

    fn on_failure(&self, failure: Option<ServerFailure>) -> String {
        let mut directory = self.directory.lock();
        match (failure, *directory) {
            (Some(ServerFailure::Outdated { directory: id, .. }), Directory::Restored) => {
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
    async fn work(
        &self,
        state: &Arc<NodeState>,
        server: &MetadataServer,
        snapshots: Arc<SnapshotRepository>,
    ) -> String {
        let (metadata, joined) = match server.join().await {
            Ok(joined) => joined,
            Err(error) => {
                sleep(RESTART_AFTER).await;
                return error.to_string();
            }
        };
        if std::mem::take(&mut *self.directory.lock()) == Directory::Restored {
            self.checks.fail(format!("host {} has joined with older disks", self.host));
        }
        let process = JoinedProcess { program: self.clone(), state: Arc::clone(state), snapshots, metadata, joined };
        if let Some(data_plane) = &self.data_plane {
            return data_plane.run(process).await;
        }
        let member = process.start_member(None);
        state.enter(Phase::Alive);
        let work = async {
            tokio::join!(
                biased;
                self.accept(&member.fabric),
                self.lead(member),
                report_replicas(member),
                use_register(&member.metadata, &self.checks),
            )
        };
        tokio::select! {
            biased;
            () = self.connect(member) => {}
            _ = work => {}
        }
        "the process was replaced, or its metadata client has ended".to_owned()
    }

    /// Accepts the connections of other nodes.
    pub(crate) async fn accept(&self, fabric: &Arc<Fabric>) {
        let address = self.addresses[self.host].clone();
        let mut accepted = self.streams.listen(self.host, address);
        while let Some(mut stream) = accepted.recv().await {
            let fabric = Arc::downgrade(fabric);
            tokio::spawn(async move {
                let mut preface = [0; PREFACE.len()];
                if stream.read_exact(&mut preface).await.is_ok()
                    && let Some(fabric) = fabric.upgrade()
                {
                    stream.count_frames();
                    fabric.accept(stream).await;
                }
            });
        }
    }

    /// Connects to the nodes in the metadata. Returns if this node was removed, or if a later start of it was
    /// registered.
    pub(crate) async fn connect(&self, member: &Member) {
        let (own, fabric) = (member.incarnation(), &member.fabric);
        let mut views = member.metadata.watch();
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            self.checks.seen(&view);
            let registered = view.nodes.nodes.get(&own.node);
            if registered.is_some_and(|it| own.generation < it.generation || it.state == Membership::Removed) {
                return;
            }
            let peer = |entry: &NodeEntry| Peer { address: entry.address.clone(), generation: entry.generation };
            let members = view.nodes.members();
            fabric.set_peers(members.map(|(node, entry)| (node, peer(entry))).collect());
            if views.changed().await.is_err() {
                return;
            }
        }
    }

    /// Takes over each partition that this node is selected to lead.
    async fn lead(&self, member: &Member) {
        let mut views = member.metadata.watch();
        let mut led = BTreeMap::new();
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            for (partition, entry) in &view.partition_table.partitions {
                let is_new = led.get(partition) != Some(&entry.epoch);
                if entry.leader == Some(member.incarnation()) && is_new && !self.is_idle {
                    led.insert(*partition, entry.epoch);
                    let takeover = Takeover {
                        partition: *partition,
                        entry: entry.clone(),
                        own: member.incarnation(),
                        metadata: member.metadata.clone(),
                        checks: self.checks.clone(),
                    };
                    tokio::spawn(takeover.run());
                }
            }
            if views.changed().await.is_err() {
                return;
            }
        }
    }
}

/// The name of the node on a host.
pub(crate) fn node_name(host: HostId) -> String {
    format!("n{}", host + 1)
}

/// Reports to the controllers that all replicas of open segments have caught up.
async fn report_replicas(member: &Member) {
    loop {
        let view = member.metadata.view();
        let report = ReplicaReport { caught_up: open_replicas(&view, member.joined.node), ..ReplicaReport::default() };
        let servers = view.nodes.with_role(Role::MetadataServer);
        let notice = peer_calls::replicas_notice(&report);
        peer_calls::send_notice(&member.fabric, servers.map(|(node, _)| node), notice);
        sleep(REPORT_INTERVAL).await;
    }
}

/// Replaces a value again and again by compare-and-set.
async fn use_register(metadata: &Metadata, checks: &Checks) {
    loop {
        let begun = checks.begin_read();
        if let Ok(found) = metadata.read(REGISTER).await {
            let version = found.map_or(0, |found| found.version);
            checks.end_read(begun, version);
            let txn = Txn::new().expect(REGISTER, version);
            if let Ok(next) = metadata.commit(txn.put(REGISTER, version.to_string())).await {
                checks.replaced(version, next);
            }
        }
        sleep(REGISTER_INTERVAL).await;
    }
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
