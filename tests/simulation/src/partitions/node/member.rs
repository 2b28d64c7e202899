//! Runs the member of a server, from `abide-node-member`, on simulated disks and links. Start at [`Composition::run`].

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_invoker::{Invoker, InvokerOptions};
use abide_log_server::{LogServer, StoreError};
use abide_metadata::Supports;
use abide_node_member::{Options, Parts, Storage};
use abide_node_status::state::Phase;
use abide_types::{Role, error_chain};
use futures::FutureExt as _;
use futures::future::OptionFuture;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::machine::Machine;
use super::tunnels;
use crate::control::node::JoinedProcess;
use crate::control::transport::WeakTransport;
use crate::disk::OnCrash;
use crate::log::platform;
use crate::process::Process;

/// Pause before a node that cannot open its log starts again.
const RESTART_AFTER: Duration = Duration::from_millis(100);
/// The time between two checks of the free space, as in a real node.
const SPACE_INTERVAL: Duration = Duration::from_secs(3);

/// A node that has joined the cluster.
pub(super) struct Composition {
    pub(super) machine: Arc<Machine>,
    pub(super) node: JoinedProcess,
}

impl Composition {
    /// Returns why the node must restart.
    pub(super) async fn run(self) -> String {
        let process = Process::new(self.node.joined.node);
        self.machine.running.lock().process = Some(process.clone());
        let failed = Arc::new(Notify::new());
        let fail: OnCrash = {
            let process = process.clone();
            let failed = failed.clone();
            Arc::new(move || {
                process.kill();
                failed.notify_one();
            })
        };
        let storage = match self.open_storage(&process, fail.clone()).await.map_err(|error| error_chain(&error)) {
            Ok(storage) => storage,
            Err(reason) => {
                sleep(RESTART_AFTER).await;
                return reason;
            }
        };
        tokio::select! {
            biased;
            () = failed.notified() => "it has failed".to_owned(),
            () = self.serve(storage, fail) => "it was stopped".to_owned(),
        }
    }

    async fn open_storage(&self, process: &Process, fail: OnCrash) -> Result<Storage, StoreError> {
        let roles = &self.node.state.config.roles;
        let mut log_server = None;
        if roles.contains(&Role::LogServer) {
            log_server = Some(self.start_log_server(process, fail.clone()).await?);
        }
        self.machine.running.lock().log_server.clone_from(&log_server);
        let stores = roles.contains(&Role::Worker).then(|| self.machine.open_stores());
        self.machine.running.lock().stores.clone_from(&stores);
        Ok(Storage {
            log_server,
            stores,
            on_failed_stores: Arc::new(move |reason| {
                tracing::warn!(reason, "fatal error of a partition store");
                fail();
            }),
            snapshots: Arc::clone(&self.node.snapshots),
        })
    }

    async fn start_log_server(&self, process: &Process, fail: OnCrash) -> Result<Arc<LogServer>, StoreError> {
        let machine = &self.machine;
        let mut options = platform::options(&machine.disk, process, &machine.random, fail);
        if machine.surroundings.settings.is_timed {
            // Each new file costs syncs, which are rare in a server.
            options.wal_file_bytes = 4 << 20;
        }
        let weak = Arc::downgrade(machine);
        options.free_space = Arc::new(move |_| Ok(weak.upgrade().map_or(0, |machine| machine.free_bytes())));
        LogServer::start(Path::new("/log"), options).await
    }

    /// Returns when the process has stopped gracefully.
    async fn serve(&self, storage: Storage, fail: OnCrash) {
        let host = self.machine.host;
        let surroundings = &self.machine.surroundings;
        let state = &self.node.state;
        let background = CancellationToken::new();
        let parts = Parts {
            state: Arc::clone(state),
            metadata: self.node.metadata.clone(),
            joined: self.node.joined,
            storage,
            options: self.options(),
            on_exclusion: Arc::new(move |exclusion| {
                tracing::warn!(?exclusion, "the node cannot stay in its cluster");
                fail();
            }),
            background: background.clone(),
        };
        let engine = abide_node_member::start(parts).boxed().await.expect("all nodes run this program");
        let member = state.member.get().expect("the member has started");
        self.machine.running.lock().partitions = Some(Arc::clone(&engine.processors));
        state.enter(Phase::Alive);

        let router = engine.invoker.runners().filter(|_| surroundings.settings.has_runners);
        let holder = router.map(|router| router.holder());
        let ports = futures::future::join3(
            self.node.program.accept(member),
            surroundings.ingress.serve(host, engine.processors.router(), &engine.invoker),
            OptionFuture::from(holder.map(|holder| tunnels::serve(holder, host, surroundings))),
        );
        let signal = Arc::clone(&self.machine.running.lock().stop);
        let stopped = async {
            signal.notified().await;
            state.enter(Phase::Stopping);
            let stop_clients = async {
                if let Some(holder) = holder {
                    tunnels::drain(holder).await;
                }
            };
            abide_node_member::stop(state, member, &background, stop_clients).boxed().await;
        };
        tokio::select! {
            biased;
            _ = ports => {}
            () = stopped => {}
            () = watch_space(member.log_server.as_deref()) => {}
        }
    }

    fn options(&self) -> Options {
        let surroundings = &self.machine.surroundings;
        let settings = &surroundings.settings;
        let dialer = surroundings.streams.dialer(self.machine.host);
        let attempts = surroundings.attempts.clone();
        let lag = settings.effects_lag;
        Options {
            fabric: self.node.program.fabric_options(),
            invoker: InvokerOptions { dialer: Some(dialer), ..settings.invoker.clone() },
            processor: settings.processor.clone(),
            schema_defaults: surroundings.schema.defaults().clone(),
            supports: Supports { state_machine: *self.machine.version.lock(), ..abide_node_member::supports() },
            // Discoveries do not use the simulated network.
            contact: |_, _| Box::pin(async { Ok(()) }),
            log_transport: WeakTransport::of,
            attempts: Box::new(move |invoker| attempts.watch(Invoker::clone(&invoker), lag)),
        }
    }
}

/// Tells an idle log server that its disk has become full, or has space again. A real node has a thread for that, which the
/// simulation does not run. Never returns.
async fn watch_space(log_server: Option<&LogServer>) {
    loop {
        sleep(SPACE_INTERVAL).await;
        if let Some(server) = log_server {
            server.room_for_deletions();
        }
    }
}
