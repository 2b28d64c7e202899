//! Snapshots of partitions and the conditions for trimming logs.

use std::num::{NonZeroU32, NonZeroU64};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::text::{duration, duration_option};

/// Snapshots of partitions in an object store. New replicas start from a snapshot when the log has
/// been trimmed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct SnapshotsConfig {
    /// URL of the object store: `s3://bucket/prefix`, `gs://bucket/prefix`,
    /// `az://container/prefix`, or `file:///directory` for a directory that all nodes share. Use
    /// the same value on all nodes. [default: no snapshots]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<String>,
    /// URLs that operators can use for backups, including all folders below them. [default: all]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backup_destinations: Vec<String>,
    /// File with at least 32 random characters, the same on all nodes. If it is set, backups contain the access tokens
    /// and the key for secret headers in encrypted form. [default: backups contain neither]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_key_file: Option<PathBuf>,
    /// Interval between two snapshots of a partition. Higher values upload less. Lower values
    /// shorten the logs that new replicas read. [default: `10m`, unless
    /// `snapshot-interval-num-records` is set]
    #[serde(with = "duration_option", skip_serializing_if = "Option::is_none")]
    pub snapshot_interval: Option<Duration>,
    /// Number of records between two snapshots of a partition. If `snapshot-interval` is set as
    /// well, both conditions must be met. [default: no snapshots by number of records]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_interval_num_records: Option<NonZeroU64>,
    /// Number of snapshots to keep for each partition. Logs are trimmed up to the oldest one.
    /// Higher values keep more snapshots to fall back on. Lower values save space. [default: 1]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub num_retained: Option<NonZeroU32>,
    /// Deletes older snapshots. If this option is `false`, delete them by other means. [default: `true`]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enable_cleanup: Option<bool>,
    /// Number of partitions whose snapshots a node transfers concurrently. Each transfer needs
    /// about 30 MiB of memory. Higher values finish sooner. Lower values save memory and bandwidth.
    /// [default: 2]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export_concurrency_limit: Option<NonZeroU32>,
    /// S3 region. [default: from the environment]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws_region: Option<String>,
    /// Endpoint URL of an S3-compatible store. [default: from the environment]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws_endpoint_url: Option<String>,
    /// S3 access key. [default: from the environment]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aws_access_key_id: Option<String>,
    /// S3 secret key. `--dump-config` omits it. [default: from the environment]
    #[serde(skip_serializing)]
    pub aws_secret_access_key: Option<String>,
    /// Session token of temporary S3 credentials. `--dump-config` omits it. [default: from the
    /// environment]
    #[serde(skip_serializing)]
    pub aws_session_token: Option<String>,
    /// Allows an endpoint without TLS.
    pub aws_allow_http: bool,
    /// Retries of failed requests to the object store.
    pub object_store_retry_policy: ObjectStoreRetryPolicy,
}

/// Retries of failed requests to the object store.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct ObjectStoreRetryPolicy {
    /// Pause before the first retry.
    #[serde(with = "duration")]
    pub initial_interval: Duration,
    /// Factor by which each pause is longer than the previous one.
    pub exponentiation_factor: f64,
    /// Maximum pause between two attempts.
    #[serde(with = "duration")]
    pub max_interval: Duration,
    /// Maximum number of retries. The request then fails.
    pub max_attempts: u32,
}

impl Default for ObjectStoreRetryPolicy {
    fn default() -> Self {
        Self {
            initial_interval: Duration::from_millis(100),
            exponentiation_factor: 2.0,
            max_interval: Duration::from_secs(10),
            max_attempts: 10,
        }
    }
}

/// The condition for trimming a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", try_from = "String")]
pub enum DurabilityMode {
    /// The records are in a snapshot, and all replicas that are online have stored their effects.
    /// An offline replica does not delay trimming. It starts from the snapshot when it returns.
    Balanced,
    /// All replicas have stored the effects of the records. An offline replica delays trimming.
    ReplicaSetOnly,
    /// The records are in a snapshot.
    SnapshotOnly,
    /// The records are in a snapshot, and all replicas have stored their effects.
    SnapshotAndReplicaSet,
    /// Logs are never trimmed, and disks fill up.
    None,
}

impl TryFrom<String> for DurabilityMode {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.as_str() {
            "balanced" => Ok(Self::Balanced),
            "replica-set-only" => Ok(Self::ReplicaSetOnly),
            "snapshot-only" => Ok(Self::SnapshotOnly),
            "snapshot-and-replica-set" => Ok(Self::SnapshotAndReplicaSet),
            "none" => Ok(Self::None),
            _ => Err(format!(
                "invalid durability mode '{text}': use balanced, replica-set-only, snapshot-only, \
                 snapshot-and-replica-set or none"
            )),
        }
    }
}

impl DurabilityMode {
    /// The name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Balanced => "balanced",
            Self::ReplicaSetOnly => "replica-set-only",
            Self::SnapshotOnly => "snapshot-only",
            Self::SnapshotAndReplicaSet => "snapshot-and-replica-set",
            Self::None => "none",
        }
    }

    /// Whether this mode requires snapshots.
    pub fn wants_snapshots(self) -> bool {
        matches!(self, Self::Balanced | Self::SnapshotOnly | Self::SnapshotAndReplicaSet)
    }
}
