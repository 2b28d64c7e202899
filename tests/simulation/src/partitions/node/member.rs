//! Composes one process of a node that has joined the cluster, as `abide-node` does. Start at [`Member::run`].

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_invoker::{Instance, InstanceSource, Invoker, InvokerOptions};
use abide_log::{BoxFuture, LocalLog, LogClient, LogTransport};
use abide_log_server::{LogServer, LogService};
use abide_metadata::{Joined, Metadata, MetadataServer, keys};
use abide_partition_client::instance_directory::InstanceDirectory;
use abide_processor::{ArchiveOptions, Dependencies, PartitionManager, SnapshotRepository};
use abide_rpc::{CallError, Fabric, SendError, Service};
use abide_schema::Schema;
use abide_types::{NodeId, NodeIncarnation, error_chain};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::{Notify, watch};

use super::machine::Machine;
use super::reports::Reports;
use crate::control::node::Program;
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
        let fabric = self.program.fabric(&self.joined);
        let log = self.serve_log(&fabric, &log_server);
        (self.program).start_controller(&fabric, &self.server, &self.metadata);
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
                self.program.accept(&fabric),
                self.follow_releases(&schema, &partitions),
                reports.support(version),
                reports.replicas(&partitions, &self.machine),
                surroundings.ingress.serve(host, partitions.router()),
            )
        };
        tokio::select! {
            biased;
            () = self.program.connect(&fabric, &self.metadata) => {}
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
        platform::use_formats(server, &self.machine.random);
        log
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
