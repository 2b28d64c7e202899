//! Connections between nodes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::text::{ByteCount, duration};

/// Connections between nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct NetworkingConfig {
    /// Interval between heartbeats on an idle connection. Higher values use less CPU. Lower values
    /// detect failed nodes sooner.
    #[serde(with = "duration")]
    pub heartbeat_interval: Duration,
    /// Time without a heartbeat after which a node is considered dead. Higher values tolerate slow
    /// nodes. Lower values fail over faster but may treat a slow node as dead. The exit of a
    /// process is detected immediately.
    #[serde(with = "duration")]
    pub failure_timeout: Duration,
    /// Maximum time to open a connection to another node.
    #[serde(with = "duration")]
    pub connect_timeout: Duration,
    /// Maximum time for the handshake on a new connection.
    #[serde(with = "duration")]
    pub handshake_timeout: Duration,
    /// Maximum pause between two attempts to connect to a node. Higher values cause less traffic.
    /// Lower values reconnect sooner to a node that has restarted. A dead node that stores no data is
    /// tried every 30 seconds, and as soon as any node hears from it.
    #[serde(with = "duration")]
    pub max_reconnect_interval: Duration,
    /// Maximum difference between the clocks of nodes. A node whose clock differs by more uses the time of the
    /// majority, and its leaders move to other nodes. Higher values tolerate less exact clocks. Lower values limit how
    /// early a timer can fire.
    #[serde(with = "duration")]
    pub max_clock_offset: Duration,
    /// Maximum size of a request, a response or a message of a service. Use the same value on all
    /// nodes. Higher values allow larger payloads, each of which needs a multiple of its size in
    /// memory.
    pub message_size_limit: ByteCount,
    /// Maximum amount of data in the send queue of one node. Senders wait while the queue is full.
    /// Higher values bridge longer interruptions. Lower values save memory.
    pub send_queue_size: ByteCount,
}

impl Default for NetworkingConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            failure_timeout: Duration::from_secs(1),
            connect_timeout: Duration::from_secs(1),
            handshake_timeout: Duration::from_secs(1),
            max_reconnect_interval: Duration::from_millis(200),
            max_clock_offset: Duration::from_millis(500),
            message_size_limit: ByteCount::mib(32),
            send_queue_size: ByteCount::mib(64),
        }
    }
}

impl NetworkingConfig {
    /// Maximum size of a message between nodes. A command can contain the largest payload and its
    /// key once more. The rest is for the records that are sent before it in the same message, which
    /// can be larger than a small limit for payloads.
    pub fn frame_bytes_max(&self) -> usize {
        let command = self.message_size_limit.as_usize().saturating_mul(2);
        command.saturating_add(8 << 20)
    }
}
