//! The status of the node and the cluster, for health checks at the ingress port.

use std::future::Future;
use std::pin::Pin;

use serde_json::Value;

/// The status of the cluster, or why it is unknown.
pub type Stats<'a> = Pin<Box<dyn Future<Output = Result<Value, String>> + Send + 'a>>;

/// Completes when the schema is current.
pub type Refreshed<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Provides the status of the node and the cluster.
pub trait NodeStatus: Send + Sync {
    /// Why the node is not ready for requests. `None` if it is ready.
    fn unready_reason(&self) -> Option<String>;

    /// The status of the cluster, in the format of the admin API.
    fn cluster_stats(&self) -> Stats<'_>;

    /// The version of the state machine that all nodes know.
    fn state_machine(&self) -> u32;

    /// Waits until the schema of this node includes all registrations that were complete before the call, or until a
    /// deadline.
    fn refresh_schema(&self) -> Refreshed<'_>;
}
