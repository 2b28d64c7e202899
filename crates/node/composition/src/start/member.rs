//! Connects a node that has joined: its controller, log client, invoker and partitions.

use std::sync::{Arc, OnceLock};

use abide_controller::{Controller, ControllerParts};
use abide_dial_in::{Holder, Router};
use abide_encryption::{HeaderCipher, SecretHeaders};
use abide_invoker::{Invoker, InvokerOptions};
use abide_log::{LocalLog, LogClient, LogTransport};
use abide_log_server::LogService;
use abide_metadata::{Joined, Metadata};
use abide_node_operations::services::peer::PeerService;
use abide_node_status::document_refresh::DocumentRefresh;
use abide_node_status::machine::sizing;
use abide_node_status::state::Member;
use abide_processor::{Dependencies, PartitionManager, ProcessorOptions, RunAttempts, SnapshotRepository};
use abide_rpc::{Fabric, Identity, Service, Tcp};
use abide_schema::Schema;
use abide_supervisor::guard;
use futures::FutureExt as _;
use tokio::sync::watch;

use super::databases::Databases;
use super::running::Running;
use crate::background::instances::RegisteredInstances;
use crate::background::{disk, figures, header_key, runners, schema_watch};
use crate::options;

/// The parts that the ingress and the admin API use.
pub(super) struct Engine {
    pub(super) processors: Arc<PartitionManager>,
    pub(super) invoker: Arc<Invoker>,
    pub(super) schema: watch::Receiver<Arc<Schema>>,
    pub(super) schema_refresh: Arc<DocumentRefresh>,
    pub(super) secret_headers: SecretHeaders,
}

/// The parts that exist as soon as the node has joined.
pub(super) struct MemberParts<'a> {
    running: &'a Running,
    joined: Joined,
    metadata: Metadata,
    fabric: Arc<Fabric>,
    snapshots: Arc<SnapshotRepository>,
}

impl<'a> MemberParts<'a> {
    pub(super) fn new(
        running: &'a Running,
        metadata: Metadata,
        joined: Joined,
        snapshots: Arc<SnapshotRepository>,
    ) -> Self {
        let identity = Identity { fingerprint: joined.fingerprint, node: joined.node, generation: joined.generation };
        let tls = running.state.tls.clone();
        let options = options::fabric(&running.state.config, tls);
        Self { running, joined, metadata, fabric: Fabric::new(identity, options), snapshots }
    }

    /// Registers the handlers for other nodes and starts the partitions of this node.
    pub(super) async fn start(&self, databases: Databases, invoker: InvokerOptions) -> Engine {
        let member = self.running.state.member.get_or_init(|| self.member(&databases));
        disk::start(member, &self.running.background);
        let (schema, schema_refresh) = schema_watch::follow(
            &self.metadata,
            options::schema_defaults(&self.running.state.config),
            self.running.background.clone(),
        );
        let cipher = Arc::new(HeaderCipher::default());
        let names = &self.running.state.config.ingress.secret_headers;
        let secret_headers = SecretHeaders::new(names, Arc::clone(&cipher));
        let invoker = InvokerOptions {
            tracer: self.running.tracer.clone(),
            secret_headers: secret_headers.clone(),
            runners: Some(self.start_router(&schema)),
            ..invoker
        };
        let invoker = Arc::new(Invoker::new(invoker, schema.clone()));
        member.invoker.get_or_init(|| Arc::clone(&invoker));
        let partitions = self.partition_count().await;
        header_key::prepare(&self.metadata, &cipher).await;
        let stop = &self.running.background;
        let follow = header_key::follow(self.metadata.clone(), cipher, stop.clone());
        tokio::spawn(guard("header key", follow));
        let dependencies = self.dependencies(member, &databases, &schema, partitions);
        let stores = databases.partition_stores;
        let attempts: Arc<dyn RunAttempts> = invoker.clone();
        let worker = stores.map(|stores| (stores, attempts));
        let processors = PartitionManager::start(dependencies, worker);
        let location = &self.running.state.config.location;
        let instances = RegisteredInstances::new(processors.router(), location);
        invoker.follow_instances(Arc::new(instances));
        self.follow_releases(&processors, &schema, Arc::clone(&invoker));
        Engine {
            processors: Arc::clone(member.processors.get_or_init(|| processors)),
            invoker,
            schema,
            schema_refresh: Arc::new(schema_refresh),
            secret_headers,
        }
    }

    /// Starts the access to the runners of the cluster. Each node has one, also without a port for them.
    fn start_router(&self, schema: &watch::Receiver<Arc<Schema>>) -> Arc<Router> {
        let (state, node) = (&self.running.state, self.joined.node);
        let holder = Holder::new(node, sizing(&state.config).files.tunnels);
        let router = Router::new(holder, Arc::new(Tcp { tls: state.tls.clone() }), self.joined.fingerprint);
        let follow = runners::follow(Arc::clone(&router), node, self.metadata.clone(), schema.clone());
        tokio::spawn(guard("runners", self.running.background.clone().run_until_cancelled_owned(follow).map(drop)));
        router
    }

    /// Starts the tasks for the figures of handlers and for ramps.
    fn follow_releases(
        &self,
        processors: &PartitionManager,
        schema: &watch::Receiver<Arc<Schema>>,
        invoker: Arc<Invoker>,
    ) {
        let (state, stop) = (&self.running.state, &self.running.background);
        // With the clients, because the node waits for their tasks before it exits.
        let clients = &self.running.clients;
        let kept = figures::keep(Arc::clone(processors.figures()), state.config.node_dir(), clients.clone());
        self.running.client_tasks.spawn(abide_supervisor::supervise("figures", clients.clone(), kept));
        if let Some(server) = state.server.get().cloned() {
            let leads = move || server.is_leader();
            let parts = abide_ramps::Parts {
                metadata: self.metadata.clone(),
                client: processors.router(),
                figures: Arc::clone(processors.figures()),
                contact: Box::new(move |request| {
                    let invoker = Arc::clone(&invoker);
                    async move { invoker.discover(&request).await.map(drop) }.boxed()
                }),
            };
            let ramps = abide_ramps::follow(parts, schema.clone(), leads);
            tokio::spawn(guard("ramps", stop.clone().run_until_cancelled_owned(ramps).map(drop)));
        }
    }

    fn member(&self, databases: &Databases) -> Member {
        let transport: Arc<dyn LogTransport> = self.fabric.clone();
        let log_server = databases.log_server.clone();
        let local = log_server.clone().map(|server| server as Arc<dyn LocalLog>);
        let log = LogClient::new(self.joined.node, Arc::clone(&transport), local);
        let log_service = LogService::new(Arc::clone(&log), log_server.clone(), transport);
        let views = self.metadata.watch();
        log_service.check_epochs(Arc::new(move |partition| {
            let view = views.borrow();
            let entry = view.partition_table.partitions.get(&partition);
            entry.map_or_else(Default::default, |entry| entry.epoch)
        }));
        self.fabric.register(Service::Log, log_service);
        let peer_service = PeerService::new(&self.running.state);
        self.fabric.register(Service::Cluster, peer_service);
        let controller = ControllerParts {
            metadata: self.metadata.clone(),
            server: databases.metadata_server.clone(),
            peers: self.fabric.clone(),
        };
        let controller_options = options::controller(&self.running.state.config);
        Member {
            joined: self.joined,
            metadata: self.metadata.clone(),
            fabric: Arc::clone(&self.fabric),
            controller: Controller::start(controller, controller_options),
            log_server,
            log,
            stores: databases.partition_stores.as_ref().map(Arc::downgrade),
            processors: OnceLock::new(),
            invoker: OnceLock::new(),
            kafka: OnceLock::new(),
            sql: OnceLock::new(),
        }
    }

    fn dependencies(
        &self,
        member: &Member,
        databases: &Databases,
        schema: &watch::Receiver<Arc<Schema>>,
        partitions: u16,
    ) -> Dependencies {
        let log_server = member.log_server.clone();
        Dependencies {
            disk_full: Arc::new(move || {
                let server = log_server.as_ref();
                server.is_some_and(|server| !server.has_room_to_apply())
            }),
            node: member.incarnation(),
            partitions,
            fabric: Arc::clone(&self.fabric),
            metadata: self.metadata.clone(),
            log: Arc::clone(&member.log),
            schema: schema.clone(),
            options: ProcessorOptions {
                tracer: self.running.tracer.clone(),
                ..options::processors(&self.running.state.config)
            },
            archive: Arc::clone(&self.snapshots),
            fatal: Arc::clone(&databases.partition_stores_failed),
        }
    }

    /// Waits for the cluster document, which may arrive shortly after the join.
    async fn partition_count(&self) -> u16 {
        let mut views = self.metadata.watch();
        let view = views.wait_for(|view| view.cluster.is_some()).await;
        view.ok().and_then(|view| view.cluster.as_ref().map(|cluster| cluster.partitions)).unwrap_or(0)
    }
}
