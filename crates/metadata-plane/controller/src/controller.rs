//! The controller of a node: starts the driver, and passes the reports of other nodes to it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use abide_metadata::{NodeState, View};
use abide_rpc::proto::cluster::Heard;
use abide_types::{NodeId, NodeIncarnation, Role};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::cluster::Health;
use crate::driver::Driver;
use crate::monitor::{Connectivity, Monitor};
use crate::observed::Reports;
use crate::options::{ControllerOptions, ControllerParts};
use crate::space::ReplicaReport;

/// A running controller. It stops when it is dropped.
pub struct Controller {
    own: NodeId,
    reports: watch::Sender<Reports>,
    health: watch::Receiver<Arc<BTreeMap<NodeId, Health>>>,
    connectivity: watch::Receiver<Connectivity>,
    stop: CancellationToken,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl Controller {
    /// Starts to monitor the other nodes. The controller changes the metadata only while the local metadata server is
    /// the leader.
    pub fn start(parts: ControllerParts, options: ControllerOptions) -> Self {
        let (reports, heard) = watch::channel(Reports::default());
        let monitor = Monitor::new(Arc::clone(&parts.peers), options.liveness);
        let (health, connectivity) = monitor.subscribe();
        let stop = CancellationToken::new();
        let own = parts.peers.identity().node;
        let driver = Driver::new(parts, options, monitor);
        let task = abide_supervisor::spawn("controller", &stop, driver.run(heard, stop.clone()));
        Self { own, reports, health, connectivity, stop, task: Mutex::new(Some(task)) }
    }

    /// Records that `node` is about to stop, so that the planner moves its leaders away.
    pub fn leaving(&self, node: NodeIncarnation) {
        self.reports.send_if_modified(|reports| {
            reports.forget_others(node);
            reports.leaving.insert(node)
        });
    }

    /// Records which replicas of `node` have caught up, according to its latest report.
    pub fn replicas(&self, node: NodeIncarnation, report: ReplicaReport) {
        self.reports.send_if_modified(|reports| {
            reports.forget_others(node);
            reports.replicas.get(&node) != Some(&report) && {
                reports.replicas.insert(node, report);
                true
            }
        });
    }

    /// Records the latest report of the node `witness` about its connections and its clock.
    pub fn heard(&self, witness: NodeIncarnation, report: Heard) {
        let now = abide_clock::now();
        self.reports.send_if_modified(|reports| {
            reports.forget_others(witness);
            let before = reports.heard.insert(witness, (now, report.clone()));
            before.is_none_or(|(_, before)| before != report)
        });
    }

    /// The other nodes that can lead partitions and are not about to stop.
    pub fn staying_nodes(&self, view: &View) -> Vec<NodeId> {
        let health = Arc::clone(&self.health.borrow());
        let reports = self.reports.borrow();
        let staying = view.nodes.with_role(Role::Worker).filter(|(node, entry)| {
            let leaving = reports.leaving.contains(&entry.incarnation(*node));
            let there = health.get(node).is_some_and(|health| health.answers());
            *node != self.own && there && !leaving && entry.state == NodeState::Active
        });
        staying.map(|(node, _)| node).collect()
    }

    /// Subscribes to the health of all nodes.
    pub fn health(&self) -> watch::Receiver<Arc<BTreeMap<NodeId, Health>>> {
        self.health.clone()
    }

    /// Returns the broken links of the cluster, and the reason why this node cannot serve clients, if there is one.
    pub fn connectivity(&self) -> Connectivity {
        self.connectivity.borrow().clone()
    }

    /// Stops the controller and waits for its task.
    pub async fn stop(&self) {
        self.stop.cancel();
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task {
            // The runtime has already reported a panic.
            let _ = task.await;
        }
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
