//! What a node needs to know to connect to others: its identity, the peers, limits and timeouts.

use std::sync::Arc;
use std::time::Duration;

use abide_types::{Generation, NodeId};

use crate::dialer::{Dialer, Tcp};

/// The identity of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// Identifies the cluster. Nodes of different clusters do not communicate.
    pub fingerprint: u64,
    /// The node ID.
    pub node: NodeId,
    /// The generation, which increases at each start.
    pub generation: Generation,
}

/// The address of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// `host:port` of its node port.
    pub address: String,
    /// Connections to an older generation are rejected.
    pub generation: Generation,
}

/// Decides whether the other end of a connection may be a node.
pub type MayBe<'a> = &'a (dyn Fn(NodeId) -> bool + Send + Sync);

/// Limits and timeouts of the connections.
#[derive(Debug, Clone)]
pub struct FabricOptions {
    /// Interval of pings on an idle connection. Lower: faster failure detection, more idle CPU
    /// time.
    pub heartbeat_interval: Duration,
    /// A connection is closed after this time without received data. Lower values may treat a slow
    /// node as dead.
    pub silence_timeout: Duration,
    /// Timeout for opening a connection.
    pub connect_timeout: Duration,
    /// Timeout for the handshake.
    pub handshake_timeout: Duration,
    /// Delay before the first reconnection attempt. It doubles up to `redial_max`.
    pub redial_min: Duration,
    /// Maximum delay between two connection attempts. A restarted node is found within this time.
    pub redial_max: Duration,
    /// Maximum payload size. Must be equal on all nodes.
    pub payload_bytes_max: usize,
    /// Maximum size of the messages queued for one peer. Beyond it, sending fails with
    /// [`SendError::Full`](crate::SendError::Full).
    pub queue_bytes_max: usize,
    /// Opens the connections.
    pub dialer: Arc<dyn Dialer>,
}

impl Default for FabricOptions {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            silence_timeout: Duration::from_secs(1),
            connect_timeout: Duration::from_secs(1),
            handshake_timeout: Duration::from_secs(1),
            redial_min: Duration::from_millis(10),
            redial_max: Duration::from_millis(200),
            payload_bytes_max: 64 * 1024 * 1024,
            queue_bytes_max: 64 * 1024 * 1024,
            dialer: Arc::new(Tcp::default()),
        }
    }
}
