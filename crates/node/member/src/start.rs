//! Connects a node that has joined: its controller, log client, invoker and partitions. Start at [`start`].

use std::sync::{Arc, OnceLock};

use abide_controller::{Controller, ControllerParts};
use abide_dial_in::{Holder, Router};
use abide_encryption::{HeaderCipher, SecretHeaders};
use abide_invoker::{Invoker, InvokerOptions};
use abide_log::{LocalLog, LogChain, LogClient};
use abide_log_server::{LogService, Scrubber};
use abide_metadata::{JoinError, Joined, Metadata, MetadataOptions, keys};
use abide_node_operations::backups;
use abide_node_operations::services::peer::PeerService;
use abide_node_status::document_refresh::DocumentRefresh;
use abide_node_status::machine::sizing;
use abide_node_status::state::{Member, NodeState};
use abide_node_status::{joining, problem_log};
use abide_processor::{Dependencies, PartitionManager};
use abide_rpc::{Fabric, Identity, Service};
use abide_schema::Schema;
use abide_supervisor::{guard, spawn};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;

use crate::background::instances::RegisteredInstances;
use crate::background::{history, membership, peers, replica_reports, runners, schema_layout, schema_watch};
use crate::floor::{self, OlderMember};
use crate::header_key;
use crate::parts::{Parts, controller_options};

/// The parts that the ingress and the admin API use.
pub struct Engine {
    /// The partitions of this node, and the client for all others.
    pub processors: Arc<PartitionManager>,
    /// Runs attempts and discoveries.
    pub invoker: Arc<Invoker>,
    /// The registered services.
    pub schema: watch::Receiver<Arc<Schema>>,
    /// Reads the schema again when a request names an unknown service.
    pub schema_refresh: Arc<DocumentRefresh>,
    /// Encrypts the secret headers of requests.
    pub secret_headers: SecretHeaders,
}

/// Registers this start of the node with its cluster. A metadata server must have been started before.
/// `data_fingerprint` is the cluster that the node has joined with its data before.
pub fn join(state: &NodeState, data_fingerprint: Option<u64>) -> BoxFuture<'_, Result<(Metadata, Joined), JoinError>> {
    match state.server.get() {
        Some(server) => server.join().boxed(),
        None => {
            let options = MetadataOptions { data_fingerprint, ..joining::metadata_options(state) };
            Metadata::join(options, joining::description(state)).boxed()
        }
    }
}

/// Starts the partitions and the background tasks of a node. Afterwards, all handlers are registered, so the caller may
/// accept the connections of other nodes.
///
/// # Errors
/// A member runs an older release than the last one. This node has then written nothing that such a release cannot read.
pub async fn start(parts: Parts) -> Result<Engine, OlderMember> {
    let recovery = membership::watch_recovery(parts.metadata.superseded(), Arc::clone(&parts.on_exclusion));
    tokio::spawn(guard("recovery watch", recovery));
    let fabric = parts.fabric();
    floor::reach(&parts.metadata, &fabric).await?;
    parts.use_current_formats();
    let member = parts.state.member.get_or_init(|| parts.member(fabric));
    parts.start_scrubber(member);
    let engine = parts.start_engine(member).await;
    parts.follow_ramps(&engine);
    parts.start_background(member);
    Ok(engine)
}

impl Parts {
    fn fabric(&self) -> Arc<Fabric> {
        let joined = self.joined;
        let identity = Identity { fingerprint: joined.fingerprint, node: joined.node, generation: joined.generation };
        Fabric::new(identity, self.options.fabric.clone())
    }

    /// The databases open before the join. Until the floor, they write only what the release of their data can read.
    fn use_current_formats(&self) {
        if let Some(server) = &self.storage.log_server {
            server.use_current_format();
        }
    }

    fn member(&self, fabric: Arc<Fabric>) -> Member {
        let log = self.connect_log(&fabric);
        fabric.register(Service::Cluster, PeerService::new(&self.state));
        let controller = ControllerParts {
            metadata: self.metadata.clone(),
            server: self.state.server.get().cloned(),
            peers: Arc::clone(&fabric),
        };
        Member {
            joined: self.joined,
            metadata: self.metadata.clone(),
            fabric,
            controller: Controller::start(controller, controller_options(&self.state.config)),
            log_server: self.storage.log_server.clone(),
            log,
            stores: self.storage.stores.as_ref().map(Arc::downgrade),
            processors: OnceLock::new(),
            invoker: OnceLock::new(),
            kafka: OnceLock::new(),
            sql: OnceLock::new(),
        }
    }

    fn connect_log(&self, fabric: &Arc<Fabric>) -> Arc<LogClient> {
        let transport = (self.options.log_transport)(fabric);
        let server = self.storage.log_server.clone();
        let local = server.clone().map(|server| server as Arc<dyn LocalLog>);
        let log = LogClient::new(self.joined.node, Arc::clone(&transport), local);
        let service = LogService::new(Arc::clone(&log), server, transport);
        let views = self.metadata.watch();
        service.check_epochs(Arc::new(move |partition| {
            let view = views.borrow();
            let entry = view.partition_table.partitions.get(&partition);
            entry.map_or_else(Default::default, |entry| entry.epoch)
        }));
        fabric.register(Service::Log, service);
        log
    }

    /// Starts the task that repairs damaged records.
    fn start_scrubber(&self, member: &Member) {
        let Some(server) = &member.log_server else {
            return;
        };
        let metadata = self.metadata.clone();
        // The status reports a chain that does not parse.
        let chain_of = move |log| LogChain::from_json(&metadata.view().raw(&keys::log(log))?.value).ok();
        let scrubber = Scrubber::new(Arc::clone(server), Arc::clone(&member.log), Box::new(chain_of));
        self.spawn_until_stopped("log scrubber", scrubber.run());
    }

    async fn start_engine(&self, member: &Member) -> Engine {
        let config = &self.state.config;
        let defaults = self.options.schema_defaults.clone();
        let (schema, schema_refresh) = schema_watch::follow(&self.metadata, defaults, self.background.clone());
        self.spawn_until_stopped("schema layout", schema_layout::convert(self.metadata.clone(), schema.clone()));
        let cipher = Arc::new(HeaderCipher::default());
        let secret_headers = SecretHeaders::new(&config.ingress.secret_headers, Arc::clone(&cipher));
        let router = self.start_router(&member.fabric, &schema);
        let holder = Arc::clone(router.holder());
        let invoker = InvokerOptions {
            secret_headers: secret_headers.clone(),
            runners: Some(router),
            ..self.options.invoker.clone()
        };
        let invoker = Arc::new(Invoker::new(invoker, schema.clone()));
        invoker.forward_orphans(Arc::clone(&member.fabric), holder);
        member.invoker.get_or_init(|| Arc::clone(&invoker));
        let partitions = self.metadata.view().cluster.as_ref().map_or(0, |cluster| cluster.partitions);
        header_key::load(&self.metadata, &cipher).await;

        let attempts = (self.options.attempts)(Arc::clone(&invoker));
        let worker = self.storage.stores.clone().map(|stores| (stores, attempts));
        let processors = PartitionManager::start(self.dependencies(member, &schema, partitions), worker);
        member.processors.get_or_init(|| Arc::clone(&processors));
        let instances = RegisteredInstances::new(processors.router(), &config.location);
        invoker.follow_instances(Arc::new(instances));
        Engine { processors, invoker, schema, schema_refresh: Arc::new(schema_refresh), secret_headers }
    }

    /// Starts the access to the runners of the cluster. Each node has one, also without a port for them.
    fn start_router(&self, fabric: &Fabric, schema: &watch::Receiver<Arc<Schema>>) -> Arc<Router> {
        let node = self.joined.node;
        let holder = Holder::new(node, sizing(&self.state.config).files.tunnels);
        let router = Router::new(holder, fabric.dialer(), self.joined.fingerprint);
        let follow = runners::follow(Arc::clone(&router), node, self.metadata.clone(), schema.clone());
        self.spawn_until_stopped("runners", follow);
        router
    }

    fn dependencies(&self, member: &Member, schema: &watch::Receiver<Arc<Schema>>, partitions: u16) -> Dependencies {
        let log_server = member.log_server.clone();
        Dependencies {
            disk_full: Arc::new(move || {
                let server = log_server.as_ref();
                server.is_some_and(|server| !server.has_room_to_apply())
            }),
            node: member.incarnation(),
            partitions,
            fabric: Arc::clone(&member.fabric),
            metadata: self.metadata.clone(),
            log: Arc::clone(&member.log),
            schema: schema.clone(),
            options: self.options.processor.clone(),
            snapshots: Arc::clone(&self.storage.snapshots),
            fatal: Arc::clone(&self.storage.on_failed_stores),
        }
    }

    /// Starts the task that advances ramps while this node leads the metadata plane.
    fn follow_ramps(&self, engine: &Engine) {
        let Some(server) = self.state.server.get().cloned() else {
            return;
        };
        let invoker = Arc::clone(&engine.invoker);
        let contact = self.options.contact;
        let parts = abide_ramps::Parts {
            metadata: self.metadata.clone(),
            client: engine.processors.router(),
            figures: Arc::clone(engine.processors.figures()),
            contact: Box::new(move |request| contact(Arc::clone(&invoker), request)),
        };
        let leads = move || server.is_leader();
        self.spawn_until_stopped("ramps", abide_ramps::follow(parts, engine.schema.clone(), leads));
    }

    fn start_background(&self, member: &Member) {
        let state = &self.state;
        let stop = &self.background;
        let peers = peers::follow(self.metadata.clone(), Arc::clone(&member.fabric), stop.clone());
        spawn("peers", stop, peers);
        let reports = replica_reports::run(Arc::clone(state), stop.clone());
        spawn("replica reports", stop, reports);
        let supports = self.options.supports.clone();
        let membership = membership::run(Arc::clone(state), supports, Arc::clone(&self.on_exclusion), stop.clone());
        spawn("membership", stop, membership);
        let history = history::record(Arc::clone(state), stop.clone());
        spawn("history", stop, history);
        let problems = problem_log::run(Arc::clone(state), stop.clone());
        spawn("problem log", stop, problems);
        let backups = backups::runner::run(Arc::clone(state), Arc::clone(&self.storage.snapshots), stop.clone());
        spawn("backups", stop, backups);
    }

    fn spawn_until_stopped(&self, name: &'static str, task: impl Future + Send + 'static) {
        let task = self.background.clone().run_until_cancelled_owned(task.map(drop));
        tokio::spawn(guard(name, task.map(drop)));
    }
}
