//! Options and components of a controller.

use std::sync::Arc;
use std::time::Duration;

use abide_metadata::{Metadata, MetadataServer};
use abide_rpc::Fabric;

use crate::cluster::MoveLimits;
use crate::liveness::LivenessOptions;

/// Options of the controller.
#[derive(Debug, Clone, Copy)]
pub struct ControllerOptions {
    /// Options of failure detection.
    pub liveness: LivenessOptions,
    /// The minimum time between two plans that only improve the balance.
    pub balance_interval: Duration,
    /// The limits on the number of moves that one node takes part in at a time.
    pub move_limits: MoveLimits,
    /// The number of nodes to wait for before the partitions of a new cluster are placed.
    pub nodes_expected: usize,
    /// How long to wait for another expected node before the partitions are placed without it. Each node that arrives
    /// restarts the wait.
    pub first_placement_wait: Duration,
    /// Timeout of a change to the partition table, after which the controller plans again.
    pub commit_timeout: Duration,
    /// How long a new leader may take to take over its log before another replica is selected. A lower value shortens
    /// the outage if a node hangs, but causes more moves if log servers are slow.
    pub takeover_timeout: Duration,
}

impl ControllerOptions {
    /// The options of a node, with defaults for those that it does not configure.
    pub fn new(failure_timeout: Duration, nodes_expected: usize) -> Self {
        Self {
            liveness: LivenessOptions {
                failure_timeout,
                stable_after: Duration::from_secs(3),
                boot_grace: Duration::from_millis(500),
                replace_after: Duration::from_secs(10 * 60),
                reliable_after: Duration::from_secs(10 * 60),
            },
            balance_interval: Duration::from_millis(500),
            move_limits: MoveLimits::default(),
            nodes_expected,
            first_placement_wait: Duration::from_secs(2),
            commit_timeout: Duration::from_secs(3),
            takeover_timeout: Duration::from_secs(5),
        }
    }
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
