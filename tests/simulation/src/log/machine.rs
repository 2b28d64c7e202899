//! A node: a disk, and a program that starts again after each crash.
//!
//! The program consists of a log server, a log client and a replica of each log. Start at
//! [`Machine::run`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_log::{
    BoxFuture, Incoming, IncomingCall, LocalLog, LogClient, LogTransport, TailReply, decode_call, decode_message,
};
use abide_log_server::{LogServer, LogService, StoreError, WalError};
use abide_rpc::{CallError, SendError, Service};
use abide_types::{Generation, NodeId, NodeIncarnation, PartitionId, error_chain};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::acknowledgements::Acknowledgements;
use super::audit::Audit;
use super::flaws::Flaw;
use super::history::History;
use super::metadata::{Metadata, MetadataClient};
use super::platform;
use super::replica::{self, Context};
use super::stores::{Applied, Stores};
use crate::disk::Disk;
use crate::network::{Endpoint, Port, Reply};
use crate::process::Process;
use crate::random::Random;
use crate::world::World;

/// What all machines share.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) world: World,
    pub(super) metadata: Metadata,
    pub(super) history: History,
    pub(super) acknowledgements: Arc<Acknowledgements>,
    pub(super) logs: Vec<PartitionId>,
    pub(super) workload: Arc<replica::Workload>,
    pub(super) stores: Arc<BTreeMap<NodeId, Arc<Stores>>>,
    pub(super) flaw: Option<Flaw>,
}

/// A node of the cluster.
pub(super) struct Machine {
    pub(super) node: NodeId,
    pub(super) disk: Disk,
    cluster: Cluster,
    random: Arc<Random>,
    stores: Arc<Stores>,
    state: Mutex<State>,
    crashed: Notify,
}

#[derive(Default)]
struct State {
    generation: u32,
    process: Option<Process>,
    server: Option<Arc<LogServer>>,
    /// How long the node stays down after the next crash.
    down: Duration,
}

impl Machine {
    pub(super) fn new(cluster: &Cluster, node: NodeId) -> Arc<Self> {
        let world = &cluster.world;
        let name = format!("machine {node}");
        let disk = Disk::new(world.seed(), &format!("disk {node}"));
        let is_early = cluster.flaw == Some(Flaw::EarlyAcknowledgement);
        disk.set_faults(|faults| faults.acknowledges_early = is_early);
        Arc::new(Self {
            node,
            disk,
            cluster: cluster.clone(),
            random: Arc::new(world.random(&name)),
            stores: cluster.stores[&node].clone(),
            state: Mutex::default(),
            crashed: Notify::new(),
        })
    }

    /// The current run of the program, if it is not down.
    pub(super) fn process(&self) -> Option<Process> {
        self.state.lock().process.clone()
    }

    /// The identity of the current run of the program, if it is running and not frozen.
    pub(super) fn incarnation(&self) -> Option<NodeIncarnation> {
        let state = self.state.lock();
        let is_running = state.process.as_ref().is_some_and(Process::is_running);
        is_running.then(|| self.identity(state.generation))
    }

    fn identity(&self, generation: u32) -> NodeIncarnation {
        NodeIncarnation { node: self.node, generation: Generation(generation) }
    }

    pub(super) fn applied(&self, log: PartitionId) -> Applied {
        self.stores.get(log)
    }

    /// The state of a log on this node's log server, if it is running.
    pub(super) fn tail(&self, log: PartitionId) -> Option<TailReply> {
        let server = self.state.lock().server.clone();
        server.map(|server| server.tail(log))
    }

    /// Kills the program. It starts again after `down`.
    pub(super) fn crash(&self, down: Duration) {
        let process = {
            let mut state = self.state.lock();
            state.down = down;
            state.server = None;
            state.process.take()
        };
        if let Some(process) = process {
            tracing::info!(node = %self.node, ?down, "crash");
            process.kill();
            self.crashed.notify_one();
        }
    }

    /// Runs the program again and again.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            self.start();
            self.crashed.notified().await;
            let down = self.state.lock().down;
            sleep(down).await;
            self.disk.crash();
            self.stores.crash();
        }
    }

    fn start(self: &Arc<Self>) {
        let process = Process::new(self.node);
        let generation = {
            let mut state = self.state.lock();
            state.generation += 1;
            state.process = Some(process.clone());
            state.generation
        };
        tracing::info!(node = %self.node, generation, "start");
        process.spawn(self.clone().program(process.clone(), generation));
    }

    async fn program(self: Arc<Self>, process: Process, generation: u32) {
        let crash = {
            let machine = Arc::downgrade(&self);
            let process = process.clone();
            Arc::new(move || {
                let machine = machine.upgrade().filter(|_| process.is_alive());
                if let Some(machine) = machine {
                    machine.crash(machine.random.millis(1..500));
                }
            })
        };
        let mut options = platform::options(&self.disk, &process, &self.random, crash);
        if self.cluster.flaw == Some(Flaw::ReusedDiskIdentity) {
            let identity = u64::from(self.node.0);
            options.platform.random = Arc::new(move || identity);
        }
        let server = match LogServer::start(Path::new("/log"), options).await {
            Ok(server) => server,
            Err(error) => {
                self.on_failed_start(&process, &error);
                return;
            }
        };
        platform::use_formats(&server, &self.random);
        self.serve(&process, self.identity(generation), server);
    }

    /// Starts again after an I/O error. Other errors mean that the log server has damaged its data.
    fn on_failed_start(&self, process: &Process, error: &StoreError) {
        let is_io = matches!(error, StoreError::Wal(WalError::Io { .. }));
        if is_io && process.is_alive() {
            self.crash(self.random.millis(1..500));
        } else if process.is_alive() {
            let node = self.node;
            let error = error_chain(error);
            let problem = format!("the log server of {node} does not start: {error}");
            self.cluster.world.fail(problem);
        }
    }

    /// Connects the log server to the network and starts the replicas.
    fn serve(&self, process: &Process, own: NodeIncarnation, server: Arc<LogServer>) {
        self.state.lock().server = Some(server.clone());
        let port = self.cluster.world.network().attach(process);
        let world = self.cluster.world.clone();
        let random = Arc::new(world.random(&format!("audit {own}")));
        let audit = Audit { node: self.node, disk: self.disk.clone(), world, random };
        let transport: Arc<dyn LogTransport> = Arc::new(LogPort {
            audit: audit.clone(),
            acknowledgements: self.cluster.acknowledgements.clone(),
            port: port.clone(),
            broken: Mutex::default(),
            forgets: self.cluster.flaw == Some(Flaw::ForgottenConnection),
        });
        let local: Arc<dyn LocalLog> = server.clone();
        let client = LogClient::new(self.node, transport.clone(), Some(local));
        let service = LogService::new(client.clone(), Some(server), transport);
        port.register(Service::Log, Arc::new(LogEndpoint { service, audit }));
        let metadata = MetadataClient::new(&self.cluster.metadata, process);
        for log in &self.cluster.logs {
            let context = Context {
                own,
                log: *log,
                client: client.clone(),
                metadata: metadata.clone(),
                port: port.clone(),
                stores: self.stores.clone(),
                all_stores: self.cluster.stores.clone(),
                history: self.cluster.history.clone(),
                acknowledgements: self.cluster.acknowledgements.clone(),
                workload: self.cluster.workload.clone(),
                random: self.cluster.world.random(&format!("replica {own} {log}")),
                reply_delays: self.cluster.world.random(&format!("late replies {own} {log}")),
            };
            process.spawn(replica::run(context));
        }
    }
}

/// Carries the messages of the log.
struct LogPort {
    audit: Audit,
    acknowledgements: Arc<Acknowledgements>,
    port: Port,
    /// The nodes whose connection has broken.
    broken: Mutex<BTreeSet<NodeId>>,
    /// See [`Flaw::ForgottenConnection`].
    forgets: bool,
}

impl LogTransport for LogPort {
    fn send(&self, to: NodeId, payload: Bytes) -> Result<(), SendError> {
        if let Ok(Incoming::Replies(replies)) = decode_message(payload.clone()) {
            for reply in replies {
                self.audit.append(&reply);
                self.acknowledgements.on_sent(self.audit.node, reply, to);
            }
        }
        self.port.send(to, Service::Log, payload)
    }

    fn call(&self, to: NodeId, payload: Bytes, deadline: Duration) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(self.port.call(to, Service::Log, payload, deadline))
    }

    fn connection(&self, to: NodeId) -> Option<u64> {
        let connection = self.port.connection(to);
        if connection.is_none() {
            self.broken.lock().insert(to);
        }
        connection.filter(|_| !self.forgets || !self.broken.lock().contains(&to))
    }
}

struct LogEndpoint {
    service: Arc<LogService>,
    audit: Audit,
}

impl Endpoint for LogEndpoint {
    fn on_message(&self, from: NodeId, payload: Bytes) {
        self.service.message(from, payload);
    }

    fn on_call(&self, _: NodeId, payload: Bytes, reply: Reply) {
        let Ok(IncomingCall::Fence(request)) = decode_call(payload.clone()) else {
            return self.service.call(payload, reply);
        };
        let audit = self.audit.clone();
        let audited: Reply = Box::new(move |answer| {
            if answer.is_ok() {
                audit.fence(&request);
            }
            reply(answer);
        });
        self.service.call(payload, audited);
    }
}
