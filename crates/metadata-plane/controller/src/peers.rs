//! The connections to the other nodes, as the controller sees them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::agreement::Reading;
use abide_rpc::{Fabric, PeerState, Service};
use abide_types::{NodeId, NodeIncarnation};
use bytes::Bytes;
use tokio::sync::watch;

/// The connections to the other nodes. Implemented by [`Fabric`] and by the simulation.
pub trait Peers: Send + Sync + 'static {
    /// This node.
    fn own(&self) -> NodeIncarnation;

    /// Subscribes to the states of all connections.
    fn states(&self) -> watch::Receiver<Arc<BTreeMap<NodeId, PeerState>>>;

    /// When `node` last sent any data.
    fn last_heard(&self, node: NodeId) -> Option<Instant>;

    /// Whether `node` has a connection to this node.
    fn is_accepted(&self, node: NodeId) -> bool;

    /// The last reading of the clock of `node`.
    fn clock(&self, node: NodeId) -> Option<Reading>;

    /// The longest round trip to any connected node.
    fn longest_round_trip(&self) -> Duration;

    /// Sends an encoded [`abide_rpc::proto::cluster::Notice`]. It may be lost.
    fn notify(&self, node: NodeId, notice: Bytes);
}

impl Peers for Fabric {
    fn own(&self) -> NodeIncarnation {
        let identity = self.identity();
        NodeIncarnation {
            node: identity.node,
            generation: identity.generation,
        }
    }

    fn states(&self) -> watch::Receiver<Arc<BTreeMap<NodeId, PeerState>>> {
        self.peers()
    }

    fn last_heard(&self, node: NodeId) -> Option<Instant> {
        Fabric::last_heard(self, node).map(Instant::from_std)
    }

    fn is_accepted(&self, node: NodeId) -> bool {
        Fabric::is_accepted(self, node)
    }

    fn clock(&self, node: NodeId) -> Option<Reading> {
        Fabric::clock(self, node)
    }

    fn longest_round_trip(&self) -> Duration {
        Fabric::longest_round_trip(self)
    }

    fn notify(&self, node: NodeId, notice: Bytes) {
        // Notices are repeated.
        let _ = self.send(node, Service::Cluster, notice);
    }
}
