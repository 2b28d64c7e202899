//! The JSON documents of a *repository*, the object store with the snapshots and backups of a cluster. Readers ignore
//! fields that later versions add.

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{Pedigree, Timestamp};
use ring::digest::{SHA256, digest};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use ulid::Ulid;

use crate::error::RepositoryError;

/// The format that this version writes, and the latest that it supports.
pub(crate) const FORMAT: u32 = 1;
/// The field with the SHA-256 of all other fields. Documents of version 0.2.0 and earlier lack it.
const CHECKSUM: &str = "checksum";

/// Identifies a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterId {
    /// The name of the cluster.
    pub name: String,
    /// The fingerprint of the cluster, as 16 hexadecimal digits.
    pub fingerprint: String,
}

impl ClusterId {
    /// Creates the identity of a cluster.
    pub fn new(name: impl Into<String>, fingerprint: u64) -> Self {
        Self { name: name.into(), fingerprint: format!("{fingerprint:016x}") }
    }
}

impl std::fmt::Display for ClusterId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "'{}' ({})", self.name, self.fingerprint)
    }
}

/// `latest.json`: the retained snapshots of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pointer {
    /// The format of the document.
    pub format: u32,
    /// The cluster that the snapshots belong to.
    pub cluster: ClusterId,
    /// The partition.
    pub partition: u16,
    /// The epoch of the leader that wrote the pointer.
    pub epoch: u64,
    /// The retained snapshots, oldest first. Never empty.
    pub retained: Vec<SnapshotRef>,
}

impl Pointer {
    /// The latest snapshot.
    pub fn latest(&self) -> Option<&SnapshotRef> {
        self.retained.last()
    }

    /// The oldest snapshot. All retained snapshots include the records up to its LSN.
    pub fn oldest(&self) -> Option<&SnapshotRef> {
        self.retained.first()
    }
}

/// A retained snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRef {
    /// A ULID from [`new_id`].
    pub id: String,
    /// The last record that is included.
    pub lsn: u64,
    /// The directory of the snapshot, relative to the directory of the partition.
    pub folder: String,
    /// When it was created, in milliseconds since 1970.
    pub created_at: u64,
    /// The size of all its files, including shared ones.
    pub bytes: u64,
    /// The SHA-256 of its `metadata.json`.
    pub metadata_sha256: String,
}

/// `metadata.json`: the files of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotMetadata {
    /// The format of the document.
    pub format: u32,
    /// The cluster that the snapshot belongs to.
    pub cluster: ClusterId,
    /// The partition.
    pub partition: u16,
    /// The number of partitions in the cluster, which determines the partition of every key.
    pub partitions: u16,
    /// A ULID from [`new_id`].
    pub id: String,
    /// The last record that is included.
    pub lsn: u64,
    /// The epoch of the leader that created it.
    pub epoch: u64,
    /// The node that created it.
    pub node: u32,
    /// When it was created, in milliseconds since 1970.
    pub created_at: u64,
    /// The files.
    pub files: Vec<SnapshotFile>,
    /// Whether the ID was added to [`OwnSnapshots`](crate::OwnSnapshots). The field is not in the pointer, because
    /// version 0.4.0 would drop it there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recorded: bool,
    /// The addresses of the clusters that have published this snapshot and those before it, the latest last. Version
    /// 0.7.0 and earlier do not record them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub writers: Vec<String>,
}

/// A file of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// The name of the file in the partition store.
    pub name: String,
    /// The length.
    pub bytes: u64,
    /// The SHA-256 of the content.
    pub sha256: String,
    /// The name of the object, relative to the partition's `files`.
    pub key: String,
}

/// A backup of a whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupManifest {
    /// The format of the document.
    pub format: u32,
    /// The id of the backup.
    pub id: String,
    /// The cluster that was backed up.
    pub cluster: ClusterId,
    /// The number of partitions.
    pub partitions: u16,
    /// The version of the server that created it.
    pub version: String,
    /// When it was created, in milliseconds since 1970.
    pub created_at: u64,
    /// All partitions, in order.
    pub snapshots: Vec<BackedUpPartition>,
    /// The documents of the metadata plane, except for nodes and placement.
    pub documents: Vec<BackedUpDocument>,
    /// The documents with secrets, encrypted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<BackedUpDocument>,
    /// Whether a schedule has created the backup. A schedule deletes only such backups.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub scheduled: bool,
    /// Set if the cluster was restored from a backup. Version 0.3.0 and earlier do not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<RestoredFrom>,
    /// How many recoveries all logs together had before the backup. Version 0.6.0 and earlier do not record it.
    #[serde(default)]
    pub recoveries: usize,
    /// The fingerprints of the cluster before recoveries. Version 0.7.0 and earlier have them only in `documents`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_fingerprints: Vec<String>,
    /// What the cluster knew about its earlier backups. Version 0.7.0 and earlier do not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ancestry: Option<Ancestry>,
}

impl BackupManifest {
    /// The past of the cluster that was backed up.
    pub fn pedigree(&self) -> Pedigree<&String> {
        let origin = self.restored_from.iter();
        let sources = origin.flat_map(|origin| origin.ancestors.iter().chain([&origin.cluster.fingerprint]));
        let former = self.former_fingerprints.iter().collect();
        Pedigree { fingerprint: &self.cluster.fingerprint, former, sources: sources.collect() }
    }

    /// Whether the schedule of `cluster`, whose logs have had so many `recoveries`, may delete this backup. A backup
    /// from before a recovery can have records that exist nowhere else. A recovery of the metadata changes `cluster`.
    pub fn belongs_to_schedule(&self, cluster: &ClusterId, recoveries: usize) -> bool {
        self.scheduled && self.cluster == *cluster && self.recoveries == recoveries
    }
}

/// The part of [`OwnBackups`](crate::OwnBackups) that a manifest repeats.
///
/// Each listing reads all manifests, so a manifest names only the latest backups. Older ones belong to its history
/// unless it names them as forks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ancestry {
    /// The latest IDs in the cluster's list, also those of deleted backups.
    pub backups: BTreeSet<String>,
    /// The latest IDs at the destination that belong to a fork, or may belong to one.
    pub forks: BTreeSet<String>,
    /// The addresses of the metadata servers.
    pub addresses: BTreeSet<String>,
    /// The addresses that these had at earlier backups.
    pub former_addresses: BTreeSet<String>,
    /// When a recovery replaced each former fingerprint, in milliseconds since 1970.
    pub replaced_at: BTreeMap<String, u64>,
}

impl Ancestry {
    /// Whether a backup with the same fingerprint belongs to this history.
    pub fn contains(&self, id: &str) -> bool {
        let is_older = self.backups.first().is_some_and(|first| id < first.as_str());
        self.backups.contains(id) || (is_older && !self.forks.contains(id))
    }
}

/// The backup from which a cluster was restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredFrom {
    /// The ID of the backup.
    pub backup: String,
    /// The cluster that was backed up.
    pub cluster: ClusterId,
    /// The fingerprints of the clusters before that one. Version 0.7.0 and earlier do not record them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub ancestors: BTreeSet<String>,
}

/// The marker of a running operation on backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MarkerDocument {
    /// The format of the document.
    pub format: u32,
    /// When the operation started, in milliseconds since 1970.
    pub at: u64,
}

/// A partition of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackedUpPartition {
    /// The partition.
    pub partition: u16,
    /// Its snapshot.
    pub snapshot: SnapshotRef,
}

/// A document of the metadata plane.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackedUpDocument {
    /// The key of the document.
    pub key: String,
    /// The stored value. All values are text.
    pub value: String,
}

/// An id for a snapshot or a backup. Later ones sort after earlier ones.
pub fn new_id() -> String {
    let millis = Timestamp::from_system(abide_clock::time_of_day()).0;
    let random = u128::from(abide_clock::random::bits()) << 64 | u128::from(abide_clock::random::bits());
    Ulid::from_parts(millis, random).to_string()
}

/// The time in an ID from [`new_id`], or 0 if it has none.
pub(crate) fn time_of(id: &str) -> u64 {
    Ulid::from_string(id).map_or(0, |id| id.timestamp_ms())
}

pub(crate) fn encode<T: Serialize>(document: &T) -> Vec<u8> {
    let mut document = serde_json::to_value(document).expect("documents always serialize");
    document[CHECKSUM] = checksum(&mut document).into();
    format!("{document:#}").into_bytes()
}

/// Decodes a document, if it is intact and this version supports its format.
pub(crate) fn decode<T: DeserializeOwned>(path: &str, bytes: &[u8]) -> Result<T, RepositoryError> {
    let damaged =
        |error: serde_json::Error| RepositoryError::Damaged { path: path.to_owned(), problem: error.to_string() };
    let mut document: Value = serde_json::from_slice(bytes).map_err(damaged)?;
    if let Some(expected) = document.as_object_mut().and_then(|object| object.remove(CHECKSUM)) {
        compare_checksum(path, expected.as_str().unwrap_or_default(), &checksum(&mut document))?;
    }
    if let Some(format) = document["format"].as_u64().filter(|format| *format > u64::from(FORMAT)) {
        return Err(RepositoryError::Malformed {
            path: path.to_owned(),
            reason: format!("unsupported format {format}, this version supports up to {FORMAT}"),
        });
    }
    serde_json::from_value(document).map_err(damaged)
}

/// Returns the SHA-256 of a document in a canonical form, which depends neither on whitespace nor on the order of
/// fields.
fn checksum(document: &mut Value) -> String {
    document.sort_all_objects();
    sha256(document.to_string().as_bytes())
}

pub(crate) fn compare_checksum(path: &str, expected: &str, found: &str) -> Result<(), RepositoryError> {
    if expected == found {
        Ok(())
    } else {
        Err(RepositoryError::Damaged {
            path: path.to_owned(),
            problem: format!("its SHA-256 is {found} instead of {expected}"),
        })
    }
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes).as_ref())
}
