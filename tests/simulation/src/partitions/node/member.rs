//! Composes one process of a node that has joined the cluster, as `abide-node` does. Start at [`Composition::run`].

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_invoker::{Instance, InstanceSource, Invoker, InvokerOptions};
use abide_log_server::{LogServer, LogService};
use abide_metadata::{MetadataServer, keys};
use abide_node_status::state::{Member, Phase};
use abide_partition_client::instance_directory::InstanceDirectory;
use abide_partition_store::PartitionStores;
use abide_processor::{Dependencies, PartitionManager};
use abide_rpc::Service;
use abide_schema::Schema;
use abide_types::error_chain;
use futures::StreamExt as _;
use futures::future::OptionFuture;
use futures::stream::{self, BoxStream};
use tokio::sync::{Notify, watch};

use super::machine::Machine;
use super::reports;
use super::tunnels::Tunnels;
use crate::control::node::JoinedProcess;
use crate::control::transport::WeakTransport;
use crate::disk::OnCrash;
use crate::log::platform;
use crate::process::Process;

/// Pause before a node that cannot open its log starts again.
const RESTART_AFTER: Duration = Duration::from_millis(100);
/// How long a node that stops waits for its partitions.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A node that has joined the cluster.
pub(super) struct Composition {
    pub(super) machine: Arc<Machine>,
    pub(super) node: JoinedProcess,
}

impl Composition {
    /// Returns why the node must restart.
    pub(super) async fn run(self) -> String {
        if self.node.program.is_only_metadata_server {
            self.serve_metadata().await;
            return "it was stopped".to_owned();
        }
        let machine = &self.machine;
        let process = Process::new(self.node.joined.node);
        machine.running.lock().process = Some(process.clone());
        let failed = Arc::new(Notify::new());
        let fail: OnCrash = {
            let (process, failed) = (process.clone(), failed.clone());
            Arc::new(move || {
                process.kill();
                failed.notify_one();
            })
        };
        let mut options = platform::options(&machine.disk, &process, &machine.random, fail.clone());
        if machine.surroundings.settings.is_timed {
            // Each new file costs syncs, which are rare in a server.
            options.wal_file_bytes = 4 << 20;
        }
        let weak = Arc::downgrade(machine);
        options.free_space = Arc::new(move |_| Ok(weak.upgrade().map_or(0, |machine| machine.free_bytes())));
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

    /// Returns when the process has to end.
    async fn serve(&self, log_server: Arc<LogServer>, fail: OnCrash) {
        let (host, surroundings) = (self.machine.host, &self.machine.surroundings);
        let (program, state) = (&self.node.program, &self.node.state);
        let stores = self.machine.open_stores();
        let member = self.node.start_member(Some((&log_server, &stores)));
        self.serve_log(member, &log_server);
        let schema = watch::Sender::new(surroundings.schema_in(&member.metadata.view()));
        let tunnels = surroundings.settings.has_runners.then(|| Tunnels::new(host, member, surroundings));
        let partitions = self.start_partitions(member, stores, schema.subscribe(), tunnels.as_ref(), fail);
        member.processors.get_or_init(|| partitions.clone());
        self.machine.running.lock().partitions = Some(partitions.clone());
        state.enter(Phase::Alive);
        let version = *self.machine.version.lock();
        let stop = Arc::clone(&self.machine.running.lock().stop);
        let stopped = async {
            stop.notified().await;
            state.enter(Phase::Stopping);
            reports::leave(member).await;
            OptionFuture::from(tunnels.as_ref().map(Tunnels::drain)).await;
            // The process ends in any case.
            let _ = timeout(STOP_TIMEOUT, partitions.stop()).await;
        };
        let work = async {
            tokio::join!(
                biased;
                program.accept(&member.fabric),
                self.follow_releases(&schema, &partitions),
                reports::support(member, version),
                reports::replicas(state, member, &self.machine),
                surroundings.ingress.serve(host, partitions.router()),
                OptionFuture::from(tunnels.as_ref().map(|it| it.serve(host, member, surroundings))),
            )
        };
        tokio::select! {
            biased;
            () = program.connect(member) => {}
            _ = work => {}
            () = stopped => {}
        }
    }

    /// Like [`Self::serve`], for a node without logs and partitions.
    async fn serve_metadata(&self) {
        let (program, state, member) = (&self.node.program, &self.node.state, self.node.start_member(None));
        state.enter(Phase::Alive);
        let (support, replicas) =
            (reports::support(member, *self.machine.version.lock()), reports::replicas(state, member, &self.machine));
        tokio::select! {
            biased;
            () = program.connect(member) => {}
            _ = futures::future::join3(program.accept(&member.fabric), support, replicas) => {}
        }
    }

    /// Connects the log server to the other nodes.
    fn serve_log(&self, member: &Member, server: &Arc<LogServer>) {
        let transport = WeakTransport::of(&member.fabric);
        let service = LogService::new(member.log.clone(), Some(server.clone()), transport);
        let views = member.metadata.watch();
        service.check_epochs(Arc::new(move |partition| {
            let view = views.borrow();
            let entry = view.partition_table.partitions.get(&partition);
            entry.map_or_else(Default::default, |entry| entry.epoch)
        }));
        member.fabric.register(Service::Log, service);
        platform::use_formats(server, &self.machine.random);
    }

    fn start_partitions(
        &self,
        member: &Member,
        stores: Arc<PartitionStores>,
        schema: watch::Receiver<Arc<Schema>>,
        tunnels: Option<&Tunnels>,
        fail: OnCrash,
    ) -> Arc<PartitionManager> {
        let surroundings = &self.machine.surroundings;
        let (settings, log_server) = (&surroundings.settings, member.log_server.clone());
        let options = InvokerOptions {
            dialer: Some(surroundings.streams.dialer(self.machine.host)),
            runners: tunnels.map(|it| Arc::clone(&it.0)),
            ..settings.invoker.clone()
        };
        let invoker = Invoker::new(options, schema.clone());
        let dependencies = Dependencies {
            node: member.incarnation(),
            partitions: settings.partitions,
            fabric: member.fabric.clone(),
            metadata: member.metadata.clone(),
            log: member.log.clone(),
            schema,
            options: settings.processor.clone(),
            archive: Arc::clone(&self.node.snapshots),
            disk_full: Arc::new(move || log_server.as_ref().is_some_and(|it| !it.has_room_to_apply())),
            fatal: Arc::new(move |reason| {
                tracing::warn!(reason, "fatal error of a partition store");
                fail();
            }),
        };
        let attempts = surroundings.attempts.watch(invoker.clone(), settings.effects_lag);
        let partitions = PartitionManager::start(dependencies, Some((stores, attempts)));
        let directory = InstanceDirectory::new(partitions.router());
        invoker.follow_instances(Arc::new(Instances(directory)));
        partitions
    }

    /// Publishes the stored schema, and looks after its ramps.
    async fn follow_releases(&self, schema: &watch::Sender<Arc<Schema>>, partitions: &PartitionManager) {
        let publish = async {
            let (mut views, mut known) = (self.node.metadata.watch(), None);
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
            metadata: self.node.metadata.clone(),
            client: partitions.router(),
            figures: Arc::clone(partitions.figures()),
            // The simulated endpoint has no discovery.
            contact: Box::new(|_| Box::pin(async { Ok(()) })),
        };
        let leads = || self.node.state.server.get().is_some_and(MetadataServer::is_leader);
        let ramps = abide_ramps::follow(parts, schema.subscribe(), leads);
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
