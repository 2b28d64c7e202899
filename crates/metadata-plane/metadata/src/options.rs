//! Options of the metadata plane, and the description of a node.

use std::sync::Arc;
use std::time::Duration;

use abide_types::{ReplicationSpec, Role};
use tokio::sync::watch;

use crate::connector::{Connector, Http2};
use crate::disk::Disk;
use crate::server::LocalDisk;

/// Options of metadata servers and clients.
#[derive(Debug, Clone)]
pub struct MetadataOptions {
    /// Opens connections to servers.
    pub connector: Arc<dyn Connector>,
    /// Stores the database of a server.
    pub disk: Arc<dyn Disk>,
    /// `host:port` of the nodes to contact first, optionally with the prefix `http://`. May include
    /// this server's own address.
    pub addresses: Vec<String>,
    /// If set, the server creates a cluster with these settings at its first start, unless a node at `addresses`
    /// already has one.
    pub auto_provision: Option<ProvisionSettings>,
    /// How long `auto_provision` waits for the nodes at `addresses` that do not answer. `None` sets no limit.
    pub auto_provision_timeout: Option<Duration>,
    /// The default settings for an operator who creates a cluster with this server.
    pub provision_defaults: ProvisionSettings,
    /// Whether the node has logs or partition stores of an earlier cluster. Such a node never creates a cluster,
    /// because the new logs would have different records at the same positions.
    pub has_joined_before: bool,
    /// The cluster that owns the data of a node without a metadata server. The node joins only that cluster, or one that
    /// has replaced it.
    pub data_fingerprint: Option<u64>,
    /// The random number of this node's previous directory, if that was found to be outdated. The server then joins
    /// with the node ID of that directory.
    pub former_directory: Option<u64>,
    /// While this is `true`, the server calls no other one, because its directory has last run at another address.
    pub is_move_pending: watch::Sender<bool>,
    /// Receives the errors of the servers while the node cannot register its start.
    pub join_errors: watch::Sender<Option<String>>,
    /// The largest difference between the clocks of two nodes at which they still count as agreeing.
    pub clock_offset_max: Duration,
    /// Interval of the leader's heartbeats.
    pub heartbeat_interval: Duration,
    /// Minimum time without a heartbeat after which a follower starts an election. The maximum is
    /// `election_timeout_max`. Both must exceed two round trips between servers.
    pub election_timeout_min: Duration,
    /// See `election_timeout_min`. A voter also rejects other candidates for this time after a
    /// heartbeat.
    pub election_timeout_max: Duration,
    /// The maximum number of voters. Further metadata servers replicate without a vote, and replace voters that leave.
    /// The number should be odd, because voters are added only up to an odd number.
    pub voters_max: usize,
    /// Number of log entries after which a new snapshot is created.
    pub snapshot_every: u64,
    /// Size of the log entries after which a new snapshot is created. The log holds about twice as much.
    pub snapshot_every_bytes: usize,
    /// Number of log entries to keep after a snapshot for followers that lag slightly.
    pub entries_kept: u64,
    /// Timeout of a commit, a read or a registration, including retries.
    pub request_timeout: Duration,
    /// Timeout of one attempt at one server.
    pub attempt_timeout: Duration,
    /// How long a request waits for one server before it asks the next one as well. A lower value shortens the delay
    /// after a failure of the leader's machine, but causes more requests if servers are slow.
    pub hedge_after: Duration,
    /// Timeout for opening a connection.
    pub connect_timeout: Duration,
    /// Delay before the first retry. It doubles up to `retry_pause_max`.
    pub retry_pause_min: Duration,
    /// See `retry_pause_min`.
    pub retry_pause_max: Duration,
    /// Maximum size of a message and of a snapshot.
    pub message_bytes_max: usize,
    /// Memory for the buffers and the cache of a server's database.
    pub memory_bytes: usize,
}

impl Default for MetadataOptions {
    fn default() -> Self {
        Self {
            connector: Arc::new(Http2::default()),
            disk: Arc::new(LocalDisk),
            addresses: Vec::new(),
            auto_provision: None,
            auto_provision_timeout: None,
            provision_defaults: ProvisionSettings::default(),
            has_joined_before: false,
            data_fingerprint: None,
            former_directory: None,
            is_move_pending: watch::Sender::new(false),
            join_errors: watch::Sender::new(None),
            clock_offset_max: Duration::from_millis(500),
            heartbeat_interval: Duration::from_millis(100),
            election_timeout_min: Duration::from_millis(700),
            election_timeout_max: Duration::from_millis(1000),
            voters_max: 5,
            snapshot_every: 5_000,
            snapshot_every_bytes: 8 << 20,
            entries_kept: 1_000,
            request_timeout: Duration::from_secs(10),
            attempt_timeout: Duration::from_secs(2),
            hedge_after: Duration::from_millis(100),
            connect_timeout: Duration::from_secs(1),
            retry_pause_min: Duration::from_millis(20),
            retry_pause_max: Duration::from_millis(100),
            message_bytes_max: 64 << 20,
            memory_bytes: 20 << 20,
        }
    }
}

impl MetadataOptions {
    /// Checks the relations between the options. The error tells what to change.
    pub fn validate(&self) -> Result<(), String> {
        if self.election_timeout_min >= self.election_timeout_max {
            return Err("the minimum election timeout must be less than the maximum".into());
        }
        if self.heartbeat_interval * 2 > self.election_timeout_min {
            return Err("the minimum election timeout must be at least twice the heartbeat interval".into());
        }
        if self.heartbeat_interval < Duration::from_millis(5) {
            return Err("the heartbeat interval must be at least 5 ms".into());
        }
        if self.voters_max == 0 {
            return Err("the maximum number of voters must be at least 1".into());
        }
        if self.snapshot_every == 0 || self.snapshot_every_bytes == 0 {
            return Err("the number of entries and of bytes per snapshot must be at least 1".into());
        }
        if self.message_bytes_max < 64 << 10 {
            return Err("the maximum message size must be at least 64 KiB".into());
        }
        if self.retry_pause_min.is_zero() || self.retry_pause_min > self.retry_pause_max {
            return Err("the minimum retry pause must be greater than 0 and at most the maximum".into());
        }
        match &self.auto_provision {
            Some(settings) => settings.validate(),
            None => Ok(()),
        }
    }
}

/// The settings of a new cluster. Its name is the [`NodeDescription::cluster_name`] of the node
/// that creates it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProvisionSettings {
    /// Number of partitions.
    pub partitions: u16,
    /// The replication of logs and partitions.
    pub replication: ReplicationSpec,
}

impl Default for ProvisionSettings {
    fn default() -> Self {
        Self { partitions: 24, replication: ReplicationSpec::default() }
    }
}

impl ProvisionSettings {
    /// Checks the settings. The error tells what to change.
    pub fn validate(&self) -> Result<(), String> {
        if self.partitions == 0 {
            return Err("the number of partitions must be at least 1".into());
        }
        let ReplicationSpec { replicas, write_quorum, zones, regions } = self.replication;
        if write_quorum > 0 && write_quorum > replicas {
            return Err(format!(
                "the write quorum ({write_quorum}) must not exceed the number of replicas ({replicas})"
            ));
        }
        if replicas > 0 && zones.max(regions) > replicas {
            return Err(format!("{replicas} replicas cannot cover {} zones or regions", zones.max(regions)));
        }
        Ok(())
    }
}

/// The description that a node sends when it joins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeDescription {
    /// The name of the cluster to join.
    pub cluster_name: String,
    /// The name of the node. Must be unique in the cluster.
    pub name: String,
    /// `host:port` of its node port for other nodes.
    pub address: String,
    /// The address of its ingress for clients.
    pub ingress_address: Option<String>,
    /// The address of its admin API for operators.
    pub admin_address: Option<String>,
    /// The roles of the node.
    pub roles: Vec<Role>,
    /// `region` or `region.zone`; may be empty.
    pub location: String,
}
