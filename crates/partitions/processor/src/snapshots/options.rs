//! When snapshots are taken, where they are stored and how many are retained.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use abide_metadata::{View, keys};
use abide_snapshots::{ClusterId, SnapshotRef, StoreSettings};
use abide_types::PartitionId;
use serde::{Deserialize, Serialize};

use crate::log_trim::DurabilityMode;

/// When snapshots are taken, where they are stored and how many are retained.
#[derive(Debug, Clone)]
pub struct SnapshotOptions {
    /// The URL where snapshots are stored. `None`: only backups take snapshots.
    pub destination: Option<String>,
    /// How object stores are accessed.
    pub store: StoreSettings,
    /// Time between two snapshots.
    pub interval: Option<Duration>,
    /// Records between two snapshots. If `interval` is set as well, both must have passed. If neither is set, snapshots
    /// are taken on request only.
    pub records: Option<u64>,
    /// Number of snapshots of a partition that are retained.
    pub num_retained: usize,
    /// Whether snapshots that are no longer retained are deleted.
    pub cleanup: bool,
    /// Number of partitions that upload or download files at the same time.
    pub concurrent_max: usize,
    /// Where the files of a snapshot are collected. On the disk of the stores, files can be linked instead of copied.
    pub staging: PathBuf,
    /// Where the effects of records must be stored before the records are deleted.
    pub durability: DurabilityMode,
    /// How much longer the log keeps records that an unreachable replica may need.
    pub trim_delay: Duration,
    /// How often trimming and snapshots are considered.
    pub check_interval: Duration,
    /// The log is trimmed only when at least this many records can be deleted, unless they reach
    /// [`Self::trim_bytes_min`].
    pub trim_records_min: u64,
    /// The log is also trimmed when the records that can be deleted have this size, however few they are.
    pub trim_bytes_min: u64,
}

impl Default for SnapshotOptions {
    fn default() -> Self {
        Self {
            destination: None,
            store: StoreSettings::default(),
            interval: None,
            records: None,
            num_retained: 1,
            cleanup: true,
            concurrent_max: 2,
            staging: std::env::temp_dir().join("abide-exports"),
            durability: DurabilityMode::ReplicaSetOnly,
            trim_delay: Duration::ZERO,
            check_interval: Duration::from_secs(5),
            trim_records_min: 1000,
            trim_bytes_min: 256 << 10,
        }
    }
}

/// The initial state of a partition in a cluster that was restored from a backup; the document `origin/<partition>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreSource {
    /// The URL of the backup.
    pub url: String,
    /// The ID of the backup. Empty if version 0.2.0 or an earlier one has restored it.
    #[serde(default)]
    pub backup: String,
    /// The cluster that was backed up.
    pub cluster: ClusterId,
    /// The fingerprints of the clusters from which that one was recovered or restored, in any number of steps. Version
    /// 0.7.0 and earlier do not record them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub ancestors: BTreeSet<String>,
    /// The number of partitions of both clusters.
    pub partitions: u16,
    /// The snapshot from which the partition starts. The log of the partition begins after its last record.
    pub snapshot: SnapshotRef,
}

impl RestoreSource {
    /// The initial state of a partition, if the cluster was restored from a backup.
    pub fn of(view: &View, partition: PartitionId) -> Option<Self> {
        let stored = view.raw(&keys::origin(partition))?;
        serde_json::from_slice(&stored.value)
            .inspect_err(|error| tracing::error!(%partition, %error, "invalid origin document"))
            .ok()
    }
}
