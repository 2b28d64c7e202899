//! The metadata server and its client.

use std::time::Duration;

use abide_input::address::node_address;
use serde::{Deserialize, Serialize};

use crate::text::duration;

/// Access to the metadata servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct MetadataClientConfig {
    /// Addresses of nodes to contact at startup, as `host:port` or `http://host:port`. More
    /// addresses let the node start while some of the others are down. A metadata server need not
    /// list itself. Without TLS, this node accepts a new node only if one of these addresses resolves to it. A reload
    /// applies that to new entries.
    pub addresses: Vec<String>,
    /// Maximum time to open a connection to a metadata server.
    #[serde(with = "duration")]
    pub connect_timeout: Duration,
    /// Maximum time for a read or a write, including retries. Higher values bridge the election of
    /// a new leader. Lower values report failures sooner.
    #[serde(with = "duration")]
    pub request_timeout: Duration,
}

impl MetadataClientConfig {
    /// The valid `addresses`, as `host:port`.
    pub fn hosts_and_ports(&self) -> Vec<String> {
        let parsed = self.addresses.iter().map(|text| node_address(text));
        parsed.flatten().collect()
    }
}

impl Default for MetadataClientConfig {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            connect_timeout: Duration::from_secs(1),
            request_timeout: Duration::from_secs(10),
        }
    }
}

/// The metadata server, on nodes with the role `metadata-server`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct MetadataServerConfig {
    /// Interval between heartbeats of the leader. Higher values use less CPU. Lower values allow
    /// shorter election timeouts.
    #[serde(with = "duration")]
    pub heartbeat_interval: Duration,
    /// Minimum time without a heartbeat after which a follower starts an election. It must exceed two
    /// round trips between metadata servers. Higher values tolerate a slow leader. A dead leader is
    /// replaced after `networking.failure-timeout` at the latest.
    #[serde(with = "duration")]
    pub min_election_timeout: Duration,
    /// Maximum time without a heartbeat after which a follower starts an election. Each follower
    /// picks a random time between the minimum and this value. A higher value makes it less likely
    /// that two followers start at the same time.
    #[serde(with = "duration")]
    pub max_election_timeout: Duration,
    /// Maximum number of voting metadata servers. It must be odd. Higher values survive more
    /// failures. Lower values commit faster. Additional metadata servers replicate the data and
    /// replace voters that leave the cluster.
    pub max_voters: u8,
    /// Number of log entries between two snapshots of the metadata. Higher values write less. Lower
    /// values shorten restarts. A snapshot also follows each 8 MiB of entries.
    pub log_trim_threshold: u64,
    /// Share of `rocksdb-total-memory-size` for the metadata server.
    pub rocksdb_memory_ratio: f64,
}

impl Default for MetadataServerConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            min_election_timeout: Duration::from_millis(700),
            max_election_timeout: Duration::from_millis(1000),
            max_voters: 5,
            log_trim_threshold: 5_000,
            rocksdb_memory_ratio: 0.02,
        }
    }
}
