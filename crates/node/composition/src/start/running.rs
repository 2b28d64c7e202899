//! A started node, with everything that is needed to stop it.

use std::sync::{Arc, Mutex};

use abide_ingress_http::RateLimiter;
use abide_node_status::state::{Member, NodeState};
use abide_telemetry::{Exporting, Tracer};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Each token stops one group of tasks.
pub(crate) struct Running {
    pub(crate) state: Arc<NodeState>,
    /// Stops the ingress and the admin API.
    pub(crate) clients: CancellationToken,
    pub(crate) client_tasks: TaskTracker,
    /// Stops the tasks of [`crate::background`].
    pub(crate) background: CancellationToken,
    pub(crate) node_port: CancellationToken,
    /// The rate limits of the ingress, which a reload of the configuration changes.
    pub(crate) rate: Arc<RateLimiter>,
    pub(crate) tracer: Tracer,
    /// The task that exports spans. Taken when the node stops.
    pub(crate) exporting: Mutex<Option<Exporting>>,
}

impl Running {
    pub(crate) fn member(&self) -> &Member {
        let member = self.state.member.get();
        member.expect("a running node is a member of its cluster")
    }
}
