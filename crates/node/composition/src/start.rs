//! Starts a node. Its parts start in the order in which they need each other.
//!
//! [`start`] binds the ports, opens the databases, serves the node port, joins the cluster, and then starts
//! everything that needs the cluster's metadata. The node port comes before the join, because other nodes may be
//! waiting for this node's metadata server.

mod clients;
mod databases;
mod duplicate;
mod join;
mod loopback;
mod moved;
pub(crate) mod running;
mod tls;

use std::sync::{Arc, Mutex, OnceLock, Weak};

use abide_admin_ports::MetricsText;
use abide_audit::AuditLog;
use abide_config::Config;
use abide_ingress_http::RateLimiter;
use abide_node_member::{Engine, Parts};
use abide_node_operations::backups;
use abide_node_operations::kubernetes::{StatefulSet, departed};
use abide_node_status::log_filter::LogFilter;
use abide_node_status::metrics::{leader_changes, recorder};
use abide_node_status::ports::ReservedPort;
use abide_node_status::state::{NodeState, Phase};
use abide_processor::SnapshotRepository;
use abide_rpc::Fabric;
use abide_supervisor::{spawn, supervise};
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::clients::ClientServers;
use self::running::Running;
use crate::background::{disk, figures};
use crate::error::{FatalSender, NodeError};
use crate::listen::listeners::Listeners;
use crate::listen::metrics_port;
use crate::listen::node_port::NodePort;
use crate::listen::{routes, trust};
use crate::options;

/// Returns when the node serves requests. `starting` gets its state before it waits for its cluster.
pub(crate) async fn start(
    config: Arc<Config>,
    log_filter: LogFilter,
    commit: &'static str,
    fatal: FatalSender,
    starting: &OnceLock<Weak<NodeState>>,
) -> Result<Running, NodeError> {
    abide_supervisor::count_panics();
    abide_supervisor::start_watchdog().map_err(NodeError::Watchdog)?;
    let prometheus = recorder::install(&config)?;
    // Invalid settings should fail the start before other nodes rely on this one.
    let snapshots = SnapshotRepository::open(options::snapshots(&config))?;
    let backup_key = backups::follow_key(&config).map_err(NodeError::Component)?;
    let (tracer, exporting) = options::tracing(&config)?;
    let access = options::access(&config)?;
    let background = CancellationToken::new();
    let tls = tls::load(&config).await?;
    let options = options::member(&config, tls.clone(), &tracer)?;
    let former_address = moved::former_address(&config)?;
    if former_address.is_none() {
        duplicate::refuse(&config, tls.clone()).await?;
    }
    let listeners = Listeners::bind(&config)?;
    let ports = listeners.bound_ports(&config);
    let audit = AuditLog::open(config.node_dir().join("audit")).map_err(NodeError::Audit)?;
    let state = NodeState::new(config, tls, ports, log_filter, audit, commit);
    if let Some(key) = backup_key {
        state.backup_key.get_or_init(|| key);
    }
    let state = Arc::new(state);
    if let Some(former) = former_address {
        moved::hold(&state, former);
    }
    trust::configure(&state, &state.config);
    starting.get_or_init(|| Arc::downgrade(&state));
    let storage = databases::open(&state, Arc::clone(&snapshots), &fatal).await?;
    loopback::refuse(&state).await?;
    tls::follow(&state, &background);
    let running = Running {
        state: Arc::clone(&state),
        clients: CancellationToken::new(),
        client_tasks: TaskTracker::new(),
        background,
        node_port: CancellationToken::new(),
        rate: Arc::new(RateLimiter::new(options::rate(&state.config))),
        tracer,
        exporting: Mutex::new(exporting),
    };
    disk::keep_spare_copies(state.config.node_dir(), &running.node_port);
    let metrics = recorder::text(&state, &prometheus);
    let metrics = state.metrics.get_or_init(|| metrics);
    let (fabric_slot, fabric) = watch::channel(None);
    let port = node_port(&running, metrics, &snapshots, &fatal, fabric);
    spawn("node port", &running.node_port, port.serve(listeners.node));
    if let Some(listener) = listeners.metrics {
        let metrics = Arc::clone(metrics);
        let stop = running.node_port.clone();
        let served = metrics_port::serve(listener, metrics, state.tls.clone(), stop);
        spawn("metrics port", &running.node_port, served);
    }

    let (metadata, joined) = join::join(&state).await?;
    join::claim_data(&state, &metadata, storage.stores.as_deref()).await?;
    moved::store_address(&state.config)?;
    join::check_membership(&metadata, joined, &options.supports)?;
    let parts = Parts {
        state: Arc::clone(&state),
        metadata,
        joined,
        storage,
        options,
        on_exclusion: Arc::new(move |exclusion| fatal.send(exclusion.into())),
        background: running.background.clone(),
    };
    let engine = abide_node_member::start(parts).await?;
    let member = running.member();
    // All handlers are registered, so other nodes may connect now.
    fabric_slot.send_replace(Some(Arc::clone(&member.fabric)));
    start_background(&running, &engine, prometheus);
    // The ingress computes when delayed calls are due.
    abide_clock::agreement::compared().await;
    let servers = ClientServers { running: &running, member, engine: &engine };
    let dial_in = listeners.dial_in.map(ReservedPort::listen).transpose()?;
    servers.start(access, listeners.ingress.listen()?, listeners.admin, dial_in);
    state.enter(Phase::Alive);
    let node = member.incarnation();
    let took = state.started.elapsed();
    tracing::info!(%node, name = state.config.node_name, ?took, "node started");
    Ok(running)
}

fn node_port(
    running: &Running,
    metrics: &MetricsText,
    snapshots: &Arc<SnapshotRepository>,
    fatal: &FatalSender,
    fabric: watch::Receiver<Option<Arc<Fabric>>>,
) -> NodePort {
    let state = &running.state;
    NodePort {
        router: routes::router(state, metrics, snapshots, fatal),
        tls: state.tls.clone(),
        state: Some(Arc::clone(state)),
        fabric,
        stop: running.node_port.clone(),
    }
}

/// Starts the tasks that need a real machine: those for its files, its metrics and Kubernetes.
fn start_background(running: &Running, engine: &Engine, prometheus: PrometheusHandle) {
    let state = &running.state;
    let stop = &running.background;
    disk::start(running.member(), stop);
    // With the clients, because the node waits for their tasks before it exits.
    let clients = &running.clients;
    let kept = figures::keep(Arc::clone(engine.processors.figures()), state.config.node_dir(), clients.clone());
    running.client_tasks.spawn(supervise("figures", clients.clone(), kept));
    let upkeep = recorder::run_upkeep(prometheus, stop.clone());
    spawn("metrics", stop, upkeep);
    if let Some(set) = StatefulSet::of(&state.config) {
        let departed = departed::follow(Arc::clone(state), set, stop.clone());
        spawn("departed pods", stop, departed);
    }
    if let Some(server) = state.server.get() {
        let changes = leader_changes::count(server.clone(), stop.clone());
        spawn("leader changes", stop, changes);
    }
}
