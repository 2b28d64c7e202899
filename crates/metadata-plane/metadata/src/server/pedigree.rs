//! Where a cluster comes from, and how two clusters are related. Start at [`Pedigree::relation_of`].

use std::collections::BTreeSet;

use abide_rpc::proto::metadata as pb;
use abide_types::PartitionId;
use serde::Deserialize;

use super::core::Core;
use crate::documents::{ClusterDocument, keys};
use crate::json;

/// How another cluster is related to this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    /// The clusters have no common past, as far as they know.
    Unrelated,
    /// The other cluster was recovered from a directory of this one.
    RecoveredFromThis,
    /// This cluster was recovered from a directory of the other one.
    SourceOfRecovery,
    /// The other cluster was restored from a backup of this one.
    RestoredFromThis,
    /// This cluster was restored from a backup of the other one.
    SourceOfRestore,
}

/// The identity of a cluster and of those before it.
#[derive(Debug, Clone)]
pub(super) struct Pedigree {
    pub(super) fingerprint: u64,
    /// The fingerprints before each recovery.
    pub(super) former: Vec<u64>,
    /// Set if the cluster was restored from a backup.
    pub(super) origin: Option<pb::Origin>,
}

impl Pedigree {
    pub(super) fn of_reply(reply: &pb::IdentifyReply) -> Self {
        Self { fingerprint: reply.fingerprint, former: reply.former.clone(), origin: reply.origin }
    }

    pub(super) fn of_caller(expected: &pb::ExpectedMember) -> Self {
        Self { fingerprint: expected.fingerprint, former: expected.former.clone(), origin: expected.origin }
    }

    /// Whether `fingerprint` is the current or a former one.
    pub(super) fn has_had(&self, fingerprint: u64) -> bool {
        self.fingerprint == fingerprint || self.former.contains(&fingerprint)
    }

    pub(super) fn relation_of(&self, other: &Self) -> Relation {
        if self.former.contains(&other.fingerprint) {
            Relation::SourceOfRecovery
        } else if other.former.iter().any(|former| self.has_had(*former)) {
            Relation::RecoveredFromThis
        } else if other.origin.is_some_and(|origin| self.has_had(origin.fingerprint)) {
            Relation::RestoredFromThis
        } else if self.origin.is_some_and(|origin| other.has_had(origin.fingerprint)) {
            Relation::SourceOfRestore
        } else {
            Relation::Unrelated
        }
    }
}

/// The part of a document [`keys::origin`] that names the cluster of the backup.
#[derive(Deserialize)]
struct RestoredPartition {
    cluster: BackedUpCluster,
}

#[derive(Deserialize)]
struct BackedUpCluster {
    #[serde(with = "json::hex")]
    fingerprint: u64,
}

impl Core {
    pub(super) fn pedigree(&self) -> Pedigree {
        Pedigree { fingerprint: self.fingerprint(), former: self.former_fingerprints(), origin: self.origin() }
    }

    /// The fingerprints that this cluster had before its recoveries. The identity has only those that this server has
    /// replaced itself, and the cluster's document has all of them.
    pub(crate) fn former_fingerprints(&self) -> Vec<u64> {
        let recorded = self.document::<ClusterDocument>().map(|cluster| cluster.former_fingerprints);
        let recorded = recorded.iter().flatten().filter_map(|hex| u64::from_str_radix(hex, 16).ok());
        let all: BTreeSet<u64> = recorded.chain(self.identity().former).collect();
        all.into_iter().collect()
    }

    /// The servers from which this cluster was recovered.
    pub(super) fn survivors(&self) -> Vec<pb::Survivor> {
        let survivors = self.document::<ClusterDocument>().map(|cluster| cluster.survivors).unwrap_or_default();
        let survivors = survivors.into_iter();
        survivors.map(|found| pb::Survivor { former: found.former, node: found.node, address: found.address }).collect()
    }

    fn origin(&self) -> Option<pb::Origin> {
        let key = keys::origin(PartitionId(0));
        let stored = self.shared.read(|state| state.documents.get(&key).cloned())?;
        let partition: RestoredPartition = serde_json::from_slice(&stored.value).ok()?;
        let restored_at_ms = self.document::<ClusterDocument>()?.restored_at;
        Some(pb::Origin { fingerprint: partition.cluster.fingerprint, restored_at_ms })
    }
}
