//! Options and components of a controller.

use std::sync::Arc;
use std::time::Duration;

use abide_metadata::{Metadata, MetadataServer};
use abide_rpc::Fabric;

use crate::cluster::Budget;
use crate::liveness::LivenessOptions;

/// Options of the controller.
#[derive(Debug, Clone, Copy)]
pub struct ControllerOptions {
    /// Options of failure detection.
    pub liveness: LivenessOptions,
    /// Interval of changes that only improve the balance.
    pub balance_interval: Duration,
    /// The number of moves per such change.
    pub balance_step: Budget,
    /// The number of nodes to wait for before the partitions of a new cluster are placed.
    pub nodes_expected: usize,
    /// How long to wait for them.
    pub first_placement_wait: Duration,
    /// Timeout of a change to the partition table, after which the controller plans again.
    pub commit_timeout: Duration,
    /// How long a new leader may take to take over its log before another replica is selected.
    /// Lower: shorter outage if a node does not act, but more moves if log servers are slow.
    pub takeover_timeout: Duration,
}

/// The components that a controller uses.
pub struct ControllerParts {
    /// The metadata client.
    pub metadata: Metadata,
    /// The local metadata server. Without one, this node never makes changes.
    pub server: Option<MetadataServer>,
    /// The connections to the other nodes.
    pub peers: Arc<Fabric>,
}
