//! Composes one process of a node that has joined the cluster, as `abide-node` does. Start at [`Member::run`].

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_controller::{Controller, ControllerParts};
use abide_invoker::{Instance, InstanceSource, Invoker, InvokerOptions};
use abide_log::{BoxFuture, LocalLog, LogClient, LogTransport};
use abide_log_server::{LogServer, LogService};
use abide_metadata::{Joined, Metadata, MetadataServer, keys};
use abide_partition_client::instance_directory::InstanceDirectory;
use abide_processor::{ArchiveOptions, Dependencies, PartitionManager, SnapshotRepository};
use abide_rpc::{
    CallError, Fabric, FabricOptions, Handler, Identity, PREFACE, Peer, Reply, SendError, Service,
};
use abide_schema::Schema;
use abide_types::{NodeId, NodeIncarnation, error_chain};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Notify, watch};

use super::machine::Machine;
use super::reports::Reports;
use crate::control::node::{self, Program, Running, controller_options, pass_notice};
use crate::disk::OnCrash;
use crate::log::platform;
use crate::process::Process;

/// Pause before a node that cannot open its log starts again.
const RESTART_AFTER: Duration = Duration::from_millis(100);
/// How long a node that stops waits for its partitions.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A node that has joined the cluster.
pub(super) struct Member {
    pub(super) machine: Arc<Machine>,
    pub(super) program: Program,
    pub(super) server: MetadataServer,
    pub(super) metadata: Metadata,
    pub(super) joined: Joined,
}

impl Member {
    /// Returns why the node must restart.
    pub(super) async fn run(self) -> String {
        let machine = &self.machine;
        let process = Process::new(self.joined.node);
        machine.running.lock().process = Some(process.clone());
        let failed = Arc::new(Notify::new());
        let fail: OnCrash = {
            let (process, failed) = (process.clone(), failed.clone());
            Arc::new(move || {
                process.kill();
                failed.notify_one();
            })
        };
        let options = platform::options(&machine.disk, &process, &machine.random, fail.clone());
        let started = LogServer::start(Path::new("/log"), options).await;
        let log_server = match started.map_err(|error| error_chain(&error)) {
            Ok(server) => server,
            Err(reason) => {
                sleep(RESTART_AFTER).await;
                return reason;
            }
        };
        machine.running.lock().log_server = Some(log_server.clone());
        tokio::select! {
            biased;
            () = failed.notified() => "the storage failed".to_owned(),
            () = self.serve(log_server, fail) => "it was stopped".to_owned(),
        }
    }

    fn own(&self) -> NodeIncarnation {
        NodeIncarnation {
            node: self.joined.node,
            generation: self.joined.generation,
        }
    }

    /// Returns when the process has to end.
    async fn serve(&self, log_server: Arc<LogServer>, fail: OnCrash) {
        let (host, surroundings) = (self.machine.host, &self.machine.surroundings);
        let identity = Identity {
            fingerprint: self.joined.fingerprint,
            node: self.joined.node,
            generation: self.joined.generation,
        };
        let options = FabricOptions {
            dialer: surroundings.streams.dialer(host),
            ..FabricOptions::default()
        };
        let fabric = Fabric::new(identity, options);
        let log = self.serve_log(&fabric, &log_server);
        let member = node::Member {
            own: self.own(),
            metadata: self.metadata.clone(),
            controller: self.start_controller(&fabric),
        };
        *self.program.running.lock() = Some(Running {
            server: self.server.clone(),
            member: Some(member),
        });
        let view = Arc::clone(&self.metadata.watch().borrow());
        let schema = watch::Sender::new(surroundings.schema_in(&view));
        let partitions =
            self.start_partitions(&fabric, log, log_server.clone(), schema.subscribe(), fail);
        self.machine.running.lock().partitions = Some(partitions.clone());
        let reports = Reports {
            own: self.own(),
            metadata: &self.metadata,
            fabric: &fabric,
        };
        let version = *self.machine.version.lock();
        let stop = Arc::clone(&self.machine.running.lock().stop);
        let stopped = async {
            stop.notified().await;
            reports.leave().await;
            // The process ends in any case.
            let _ = timeout(STOP_TIMEOUT, partitions.stop()).await;
        };
        let work = async {
            tokio::join!(
                biased;
                self.accept(&fabric),
                self.follow_releases(&schema, &partitions),
                reports.support(version),
                reports.replicas(&partitions, &log_server),
                surroundings.ingress.serve(host, partitions.router()),
            )
        };
        tokio::select! {
            biased;
            () = self.connect(&fabric) => {}
            _ = work => {}
            () = stopped => {}
        }
    }

    /// Connects the log server to the other nodes.
    fn serve_log(&self, fabric: &Arc<Fabric>, server: &Arc<LogServer>) -> Arc<LogClient> {
        let transport: Arc<dyn LogTransport> = Arc::new(WeakTransport(Arc::downgrade(fabric)));
        let local: Arc<dyn LocalLog> = server.clone();
        let log = LogClient::new(self.joined.node, transport.clone(), Some(local));
        let service = LogService::new(log.clone(), Some(server.clone()), transport);
        let views = self.metadata.watch();
        service.check_epochs(Arc::new(move |partition| {
            let view = views.borrow();
            let entry = view.partition_table.partitions.get(&partition);
            entry.map_or_else(Default::default, |entry| entry.epoch)
        }));
        fabric.register(Service::Log, service);
        if self.machine.random.chance(0.7) {
            server.salt_journal();
        }
        log
    }

    fn start_controller(&self, fabric: &Arc<Fabric>) -> Arc<Controller> {
        let notices = Arc::new(Notices::default());
        fabric.register(Service::Cluster, notices.clone());
        let parts = ControllerParts {
            metadata: self.metadata.clone(),
            server: Some(self.server.clone()),
            peers: fabric.clone(),
        };
        let options = controller_options(&self.program.addresses);
        let controller = Arc::new(Controller::start(parts, options));
        notices.0.get_or_init(|| Arc::downgrade(&controller));
        controller
    }

    fn start_partitions(
        &self,
        fabric: &Arc<Fabric>,
        log: Arc<LogClient>,
        log_server: Arc<LogServer>,
        schema: watch::Receiver<Arc<Schema>>,
        fail: OnCrash,
    ) -> Arc<PartitionManager> {
        let surroundings = &self.machine.surroundings;
        let settings = &surroundings.settings;
        let archive = ArchiveOptions {
            staging: self.machine.directory().join("staging"),
            destination: settings
                .has_snapshots
                .then(|| surroundings.url("snapshots")),
            ..settings.archive.clone()
        };
        let options = InvokerOptions {
            dialer: Some(surroundings.streams.dialer(self.machine.host)),
            ..settings.invoker.clone()
        };
        let invoker = Invoker::new(options, schema.clone());
        let dependencies = Dependencies {
            node: self.own(),
            partitions: settings.partitions,
            fabric: fabric.clone(),
            metadata: self.metadata.clone(),
            log,
            schema,
            options: settings.processor.clone(),
            archive: SnapshotRepository::open(archive).expect("the destination is a directory"),
            disk_full: Arc::new(move || log_server.status().is_full),
            fatal: Arc::new(move |reason| {
                tracing::warn!(reason, "fatal error of a partition store");
                fail();
            }),
        };
        let attempts = surroundings
            .attempts
            .watch(invoker.clone(), settings.effects_lag);
        let stores = self.machine.open_stores();
        let partitions = PartitionManager::start(dependencies, Some((stores, attempts)));
        let directory = InstanceDirectory::new(partitions.router());
        invoker.follow_instances(Arc::new(Instances(directory)));
        partitions
    }

    /// Publishes the stored schema, and looks after its ramps.
    async fn follow_releases(
        &self,
        schema: &watch::Sender<Arc<Schema>>,
        partitions: &PartitionManager,
    ) {
        let publish = async {
            let (mut views, mut known) = (self.metadata.watch(), None);
            loop {
                let view = Arc::clone(&views.borrow_and_update());
                let version = view.raw(keys::SCHEMA).map(|stored| stored.version);
                if std::mem::replace(&mut known, version) != version {
                    schema.send_replace(self.machine.surroundings.schema_in(&view));
                }
                if views.changed().await.is_err() {
                    return;
                }
            }
        };
        let parts = abide_ramps::Parts {
            metadata: self.metadata.clone(),
            client: partitions.router(),
            figures: Arc::clone(partitions.figures()),
            // The simulated endpoint has no discovery.
            contact: Box::new(|_| Box::pin(async { Ok(()) })),
        };
        let ramps = abide_ramps::follow(parts, schema.subscribe(), || self.server.is_leader());
        tokio::join!(biased; publish, ramps);
    }

    /// Accepts the connections of other nodes.
    async fn accept(&self, fabric: &Arc<Fabric>) {
        let (host, address) = (
            self.machine.host,
            &self.program.addresses[self.machine.host],
        );
        let streams = &self.machine.surroundings.streams;
        let mut accepted = streams.listen(host, address.clone());
        while let Some(mut stream) = accepted.recv().await {
            let fabric = Arc::downgrade(fabric);
            tokio::spawn(async move {
                let mut preface = [0; PREFACE.len()];
                if stream.read_exact(&mut preface).await.is_ok()
                    && let Some(fabric) = fabric.upgrade()
                {
                    fabric.accept(stream).await;
                }
            });
        }
    }

    /// Connects to the nodes in the metadata. Returns if another start of this node was registered after this one.
    async fn connect(&self, fabric: &Fabric) {
        let mut views = self.metadata.watch();
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            self.program.checks.seen(&view);
            let own = view.nodes.get(self.joined.node);
            if own.is_some_and(|own| self.joined.generation < own.generation) {
                return;
            }
            let peer = |entry: &abide_metadata::NodeEntry| Peer {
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
}

/// Tells the invoker which instances are registered.
struct Instances(InstanceDirectory);

impl InstanceSource for Instances {
    fn follow(&self, service: &str) -> BoxStream<'static, Vec<Instance>> {
        let lists = stream::unfold(self.0.subscribe(service), async |mut subscription| {
            subscription.next().await;
            let list = subscription.list();
            let instances = list.instances.iter().filter_map(|instance| {
                Some(Instance {
                    id: instance.id.clone(),
                    address: SocketAddr::new(instance.ip.parse().ok()?, instance.port as u16),
                    distance: 0,
                })
            });
            Some((instances.collect(), subscription))
        });
        lists.boxed()
    }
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

/// Carries the messages of the log. The reference is weak, because the connections have the log service.
struct WeakTransport(Weak<Fabric>);

impl LogTransport for WeakTransport {
    fn send(&self, to: NodeId, payload: Bytes) -> Result<(), SendError> {
        let fabric = self.0.upgrade().ok_or(SendError::Unreachable)?;
        fabric.send(to, Service::Log, payload)
    }

    fn call(
        &self,
        to: NodeId,
        payload: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let fabric = self.0.upgrade().ok_or(CallError::Unreachable)?;
            fabric.call(to, Service::Log, payload, deadline).await
        })
    }

    fn connection(&self, to: NodeId) -> Option<u64> {
        self.0.upgrade()?.connection(to)
    }
}
