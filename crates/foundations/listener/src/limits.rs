//! Deadlines and limits of the connections of a port.

use std::time::Duration;

use crate::connection_limit::ConnectionLimit;

/// Deadlines and limits of the connections of a port.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Maximum number of connections. At the limit, a new connection replaces an idle one.
    pub connections: ConnectionLimit,
    /// Whether a new connection can replace one with requests in progress. The replaced connection
    /// belongs to the address with the most connections. Otherwise its requests are refused.
    pub replace_busy: bool,
    /// How long a new connection may take to send the bytes that determine its protocol.
    pub first_bytes_timeout: Duration,
    /// How long a connection may have no request in progress. Includes the time to send the head
    /// of a request.
    pub idle_timeout: Duration,
    /// How long a client may read nothing of a response.
    pub stall_timeout: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: ConnectionLimit::default(),
            replace_busy: false,
            first_bytes_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(300),
            stall_timeout: Duration::from_secs(60),
        }
    }
}

/// How a port closes its connections at shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Closing {
    /// Aborts all connections.
    Abrupt,
    /// Waits for requests in progress, but no longer than `drain`.
    Graceful {
        /// The maximum duration, after the listener is closed.
        drain: Duration,
    },
}
