//! The program of a node: a metadata server with its client, connections to the other nodes, a
//! controller, and replicas that take over when they are selected. Start at [`Program::run`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use abide_clock::sleep;
use abide_controller::{Controller, ControllerOptions, ControllerParts, ReplicaReport};
use abide_metadata::{
    Joined, Metadata, MetadataOptions, MetadataServer, NodeDescription, NodeEntry,
    ProvisionSettings, ServerFailure, Txn, View,
};
use abide_rpc::proto::cluster::{Behind, Notice, notice};
use abide_rpc::{Fabric, FabricOptions, Handler, Identity, PREFACE, Peer, Reply, Service};
use abide_types::{Generation, NodeId, NodeIncarnation, PartitionId, Role};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::io::AsyncReadExt as _;

use super::checks::Checks;
use super::disk::MetadataDisk;
use super::grpc::Grpc;
use super::hosts::HostId;
use super::links::Links;
use super::streams::Streams;
use super::takeover::{Takeover, open_replicas};

/// The default of a server.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a node reports its replicas.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// How often each node changes the register.
const REGISTER_INTERVAL: Duration = Duration::from_millis(500);

/// The key of a value that all nodes increment, to check that the metadata is linearizable.
pub(super) const REGISTER: &str = "register";

/// The part of a node that serves requests. Without one, replicas only pretend to take over.
pub trait DataPlane: Send + Sync {
    /// Works as a member of the cluster. Returns only a reason to restart.
    fn run(
        &self,
        program: Program,
        server: MetadataServer,
        metadata: Metadata,
        joined: Joined,
    ) -> BoxFuture<'static, String>;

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
    /// The number of nodes that create the cluster. The configuration of each node lists them.
    pub founders: usize,
    /// `region.zone`, or empty.
    pub location: String,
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
    pub running: Arc<Mutex<Option<Running>>>,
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

/// A node that has started.
#[derive(Clone)]
pub struct Running {
    /// Its metadata server.
    pub server: MetadataServer,
    /// Its other parts, after it has joined the cluster.
    pub member: Option<Member>,
}

/// The parts of a node that has joined the cluster.
#[derive(Clone)]
pub struct Member {
    /// The identity of the process.
    pub own: NodeIncarnation,
    /// The metadata client.
    pub metadata: Metadata,
    /// The controller.
    pub controller: Arc<Controller>,
}

impl Program {
    /// Runs until the node fails and must be restarted.
    pub async fn run(self) {
        let reason = match self.start_server().await {
            Ok(server) => self.serve(&server).await,
            Err(reason) => reason,
        };
        tracing::info!(host = self.host, reason, "the node ends");
    }

    async fn start_server(&self) -> Result<MetadataServer, String> {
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
        let description = NodeDescription {
            cluster_name: "simulation".to_owned(),
            name: node_name(self.host),
            address: self.addresses[self.host].clone(),
            ingress_address: None,
            admin_address: None,
            roles: vec![Role::MetadataServer, Role::LogServer, Role::Worker],
            location: self.location.clone(),
        };
        let options = MetadataOptions {
            addresses: self.addresses[..self.founders].to_vec(),
            auto_provision: (self.auto_provision && self.host == 0).then_some(ProvisionSettings {
                partitions: self.partitions,
                ..ProvisionSettings::default()
            }),
            former_directory,
            connector: self.grpc.connector(self.host),
            disk: Arc::new(self.disk.clone()),
            ..MetadataOptions::default()
        };
        let server = MetadataServer::start(Path::new("metadata"), description, options).await;
        server.map_err(|error| error.to_string())
    }

    /// Returns why the node must restart.
    async fn serve(&self, server: &MetadataServer) -> String {
        *self.running.lock() = Some(Running {
            server: server.clone(),
            member: None,
        });
        let address = self.addresses[self.host].clone();
        let mut failure = server.failure();
        tokio::select! {
            biased;
            failure = failure.wait_for(Option::is_some) => self.on_failure(failure.ok().and_then(|it| it.clone())),
            reason = self.work(server) => reason,
            () = self.grpc.clone().serve(self.host, address, server.routes()) => "no calls".to_owned(),
        }
    }

    fn on_failure(&self, failure: Option<ServerFailure>) -> String {
        let mut directory = self.directory.lock();
        match (failure, *directory) {
            (Some(ServerFailure::Outdated { directory: id, .. }), Directory::Restored) => {
                *directory = Directory::Outdated(id);
            }
            (
                Some(failure @ (ServerFailure::Outdated { .. } | ServerFailure::Diverged { .. })),
                _,
            ) => {
                self.checks.fail(format!("host {}: {failure}", self.host));
            }
            _ => {}
        }
        "the metadata server failed".to_owned()
    }

    /// Joins the cluster and works. Returns only a reason to restart.
    async fn work(&self, server: &MetadataServer) -> String {
        let (metadata, joined) = match server.join().await {
            Ok(joined) => joined,
            Err(error) => return error.to_string(),
        };
        if std::mem::take(&mut *self.directory.lock()) == Directory::Restored {
            self.checks
                .fail(format!("host {} has joined with older disks", self.host));
        }
        if let Some(data_plane) = &self.data_plane {
            return (data_plane.run(self.clone(), server.clone(), metadata, joined)).await;
        }
        let fabric = self.fabric(&joined);
        let member = self.start_controller(&fabric, server, &metadata);
        let work = async {
            tokio::join!(
                        biased;
                        self.accept(&fabric),
                        self.lead(&member),
                        report_replicas(&member, &fabric),
                        use_register(&metadata, &self.checks),
            )
        };
        tokio::select! {
            biased;
            () = self.connect(&fabric, &metadata) => {}
            _ = work => {}
        }
        "the process was replaced, or its metadata client has ended".to_owned()
    }

    /// Creates the connections of a process.
    pub(crate) fn fabric(&self, joined: &Joined) -> Arc<Fabric> {
        let identity = Identity {
            fingerprint: joined.fingerprint,
            node: joined.node,
            generation: joined.generation,
        };
        let options = FabricOptions {
            dialer: self.streams.dialer(self.host),
            ..FabricOptions::default()
        };
        Fabric::new(identity, options)
    }

    /// Starts the controller, and shows the member to the scenario.
    pub(crate) fn start_controller(
        &self,
        fabric: &Arc<Fabric>,
        server: &MetadataServer,
        metadata: &Metadata,
    ) -> Member {
        let notices = Arc::new(Notices::default());
        fabric.register(Service::Cluster, notices.clone());
        let parts = ControllerParts {
            metadata: metadata.clone(),
            server: Some(server.clone()),
            peers: fabric.clone(),
        };
        let options = ControllerOptions::new(FAILURE_TIMEOUT, self.founders);
        let controller = Arc::new(Controller::start(parts, options));
        notices.0.get_or_init(|| Arc::downgrade(&controller));
        let member = Member {
            own: incarnation(fabric),
            metadata: metadata.clone(),
            controller,
        };
        *self.running.lock() = Some(Running {
            server: server.clone(),
            member: Some(member.clone()),
        });
        member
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

    /// Connects to the nodes in the metadata. Returns if another start of this node was registered after this one.
    pub(crate) async fn connect(&self, fabric: &Fabric, metadata: &Metadata) {
        let (own, mut views) = (incarnation(fabric), metadata.watch());
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            self.checks.seen(&view);
            let registered = view.nodes.get(own.node);
            if registered.is_some_and(|it| own.generation < it.generation) {
                return;
            }
            let peer = |entry: &NodeEntry| Peer {
                address: entry.address.clone(),
                generation: entry.generation,
            };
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
                if entry.leader == Some(member.own) && is_new && !self.is_idle {
                    led.insert(*partition, entry.epoch);
                    let takeover = Takeover {
                        partition: *partition,
                        entry: entry.clone(),
                        own: member.own,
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

/// Passes the notices of other nodes to the controller. The references are weak, because the controller
/// has the connections.
#[derive(Default)]
struct Notices(OnceLock<Weak<Controller>>);

impl Handler for Notices {
    fn on_message(&self, from: NodeId, payload: Bytes) {
        if let Some(controller) = self.0.get().and_then(Weak::upgrade) {
            pass_notice(&controller, from, payload);
        }
    }

    fn on_call(&self, _: NodeId, _: Bytes, reply: Reply) {
        reply.refuse("not simulated");
    }
}

/// Passes a notice of another node to the controller.
fn pass_notice(controller: &Controller, from: NodeId, notice: Bytes) {
    let Ok(notice) = Notice::decode(notice) else {
        return;
    };
    let node = NodeIncarnation {
        node: from,
        generation: Generation(notice.generation),
    };
    match notice.body {
        Some(notice::Body::Leaving(_) | notice::Body::Failed(_)) => controller.leaving(node),
        Some(notice::Body::Behind(report)) => {
            let report = ReplicaReport {
                behind: partitions(report.partitions),
                caught_up: partitions(report.caught_up),
            };
            controller.replicas(node, report);
        }
        Some(notice::Body::Heard(heard)) => {
            controller.heard(node, heard);
        }
        None => {}
    }
}

fn partitions(ids: Vec<u32>) -> BTreeSet<PartitionId> {
    let ids = ids.into_iter().filter_map(|id| u16::try_from(id).ok());
    ids.map(PartitionId).collect()
}

/// Reports to the controllers that all replicas of open segments have caught up.
async fn report_replicas(member: &Member, fabric: &Fabric) {
    loop {
        let view = member.metadata.view();
        let caught_up = open_replicas(&view, member.own.node);
        let body = notice::Body::Behind(Behind {
            partitions: Vec::new(),
            caught_up: caught_up
                .iter()
                .map(|partition| partition.0.into())
                .collect(),
        });
        let notice = Notice {
            generation: member.own.generation.0,
            body: Some(body),
        };
        let notice = Bytes::from(notice.encode_to_vec());
        pass_notice(&member.controller, member.own.node, notice.clone());
        for (node, _) in view.nodes.with_role(Role::MetadataServer) {
            let _ = fabric.send(node, Service::Cluster, notice.clone());
        }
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
            if let Ok(next) = metadata
                .commit(txn.put(REGISTER, version.to_string()))
                .await
            {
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

fn incarnation(fabric: &Fabric) -> NodeIncarnation {
    let identity = fabric.identity();
    NodeIncarnation {
        node: identity.node,
        generation: identity.generation,
    }
}
