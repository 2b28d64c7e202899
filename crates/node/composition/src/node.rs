//! Runs one node from start to stop.

use std::mem;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use abide_config::Config;
use abide_metadata::{JoinError, ServerFailure};
use abide_node_operations::kubernetes::stopping::wait_until_dispensable;
use abide_node_operations::kubernetes::{StatefulSet, location};
use abide_node_status::log_filter::LogFilter;
use abide_node_status::peer_calls;
use abide_node_status::state::{NodeState, Phase};
use abide_supervisor::output::Stream;
use abide_types::error_chain;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::error::{ExitReason, FatalSender, NodeError};
use crate::reload::{LoadConfig, Reloader};
use crate::signals::{SignalAction, Signals};
use crate::start::running::Running;
use crate::start::start;
use crate::storage::{data_dir, node_name, outdated};

/// Time to export the last spans.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time to send the last notice.
const NOTICE_TIME: Duration = Duration::from_millis(20);
/// How long a removed node keeps running. An operator may have sent the removal to this node, and waits for the reply.
const LAST_REPLY_TIME: Duration = Duration::from_secs(2);
/// How long a pod keeps serving after its signal. Kubernetes sends the signal at the same time as it begins to remove
/// the pod from its Services, so new connections still arrive for a moment.
const SERVICE_UPDATE_TIME: Duration = Duration::from_secs(5);

/// A node of a cluster.
pub struct Node;

impl Node {
    /// Runs a node until a signal stops it. `load` reads `config` again, and `commit` identifies the program in the
    /// status.
    ///
    /// # Errors
    /// The node cannot start, its storage fails, or it cannot stay in the cluster.
    pub async fn run(
        mut config: Config,
        load: LoadConfig,
        log_filter: LogFilter,
        commit: &'static str,
    ) -> Result<ExitReason, NodeError> {
        // First, because the first process of a container ignores signals for which it has no handler.
        let signals = Signals::listen().map_err(NodeError::Signals)?;
        let reloader = Reloader::new(config.clone(), load);
        let _held = data_dir::hold(&config.node_dir())?;
        node_name::log_empty_start(&config);
        data_dir::prepare(&config.node_dir(), &config.cluster_name, &config.node_name)?;
        if config.location.is_empty() && StatefulSet::of(&config).is_some() {
            config.location = Box::pin(location::of_this_pod(&config.node_dir())).await;
        }
        let config = Arc::new(config);
        let ended = Self::run_until_stopped(Arc::clone(&config), signals, reloader, log_filter, commit).await;
        match ended {
            // The StatefulSet has grown again, and has kept the volume.
            Err(NodeError::Removed { node } | NodeError::Join(JoinError::Removed { node }))
                if StatefulSet::of(&config).is_some() =>
            {
                outdated::mark(&config.node_dir(), 0).map_err(NodeError::MoveAside)?;
                Err(NodeError::Outdated(ServerFailure::Removed { node }))
            }
            ended => ended,
        }
    }

    async fn run_until_stopped(
        config: Arc<Config>,
        signals: Signals,
        reloader: Reloader,
        log_filter: LogFilter,
        commit: &'static str,
    ) -> Result<ExitReason, NodeError> {
        let (fatal, failures) = FatalSender::new();
        let starting = OnceLock::new();
        let mut events = Events { signals, failures, reloader, starting: &starting, is_reload_due: false };
        let running = tokio::select! {
            running = start(Arc::clone(&config), log_filter, commit, fatal, &starting) => running?,
            // The node does not lead any partition yet, so there is nothing to hand over.
            signal = events.stop_signal(None) => return Ok(ExitReason::Signal(signal?)),
        };
        let signal = match events.stop_signal(Some(&running)).await {
            Ok(signal) => signal,
            Err(failure) => {
                if matches!(failure, NodeError::Removed { .. }) {
                    tokio::time::sleep(LAST_REPLY_TIME).await;
                }
                report_to_others(&running, &failure);
                // Closing the databases could wait for a disk that does not respond.
                mem::forget(running);
                return Err(failure);
            }
        };
        tracing::info!(signal, "stopping");
        tokio::select! {
            () = stop(running, config.shutdown_timeout) => Ok(ExitReason::Signal(signal)),
            second = events.stop_signal(None) => second.map(|_| ExitReason::SecondSignal),
        }
    }
}

/// Everything that can stop the node.
struct Events<'a> {
    signals: Signals,
    failures: mpsc::Receiver<NodeError>,
    reloader: Reloader,
    starting: &'a OnceLock<Weak<NodeState>>,
    /// A reload that is requested during the start is completed at its end.
    is_reload_due: bool,
}

impl Events<'_> {
    /// Waits for a signal to stop and returns its name. Fails when a part of the node fails.
    async fn stop_signal(&mut self, running: Option<&Running>) -> Result<&'static str, NodeError> {
        loop {
            if let Some(running) = running
                && mem::take(&mut self.is_reload_due)
            {
                self.reloader.reload(running);
            }
            tokio::select! {
                // First the failures with a specific cause, because they can end tasks.
                biased;
                Some(failure) = self.failures.recv() => return Err(exit_soon(failure)),
                failure = abide_supervisor::failed() => return Err(exit_soon(failure.into())),
                action = self.signals.next() => match action {
                    SignalAction::DumpConfig => Stream::Stderr.print(self.reloader.current().to_toml()),
                    SignalAction::Reload => self.on_reload(running),
                    SignalAction::Stop(signal) => return Ok(signal),
                },
            }
        }
    }

    fn on_reload(&mut self, running: Option<&Running>) {
        self.is_reload_due = true;
        if running.is_none()
            && let Some(state) = self.starting.get().and_then(Weak::upgrade)
        {
            self.reloader.reload_peers(&state);
        }
    }
}

/// Limits the time until the process exits. What it closes on the way may depend on what has failed.
fn exit_soon(failure: NodeError) -> NodeError {
    abide_supervisor::abort_after_timeout(&failure);
    failure
}

/// Tells the other nodes why this one stops, for `abidectl status`. They notice the failure itself when the process
/// exits.
fn report_to_others(running: &Running, failure: &NodeError) {
    let member = running.member();
    let view = member.metadata.view();
    let others = view.nodes.members().map(|(node, _)| node);
    let notice = peer_calls::failed_notice(error_chain(failure));
    let others = others.filter(|node| *node != member.joined.node);
    peer_calls::send_notice(&member.fabric, others, notice);
    // Blocks this thread only: the connections write on others, and the runtime's clock may have stopped.
    std::thread::sleep(NOTICE_TIME);
}

/// Stops the member as soon as Kubernetes can do without it, and exports the last spans.
async fn stop(running: Running, timeout: Duration) {
    let set = StatefulSet::of(&running.state.config);
    if set.is_some() {
        tokio::time::sleep(SERVICE_UPDATE_TIME).await;
    }
    running.state.enter(Phase::Stopping);
    let member = running.member();
    if let Some(set) = set {
        Box::pin(wait_until_dispensable(&running.state, member, &set)).await;
    }
    let started = Instant::now();
    let stop_clients = async {
        running.clients.cancel();
        running.client_tasks.close();
        running.client_tasks.wait().await;
    };
    abide_node_member::stop(&running.state, member, &running.background, stop_clients).await;
    running.node_port.cancel();
    let exporting = running.exporting.lock().ok().and_then(|mut exporting| exporting.take());
    if let Some(exporting) = exporting {
        let left = timeout.saturating_sub(started.elapsed());
        exporting.finish(EXPORT_TIMEOUT.min(left)).await;
    }
    tracing::info!(took = ?started.elapsed(), "stopped");
}
