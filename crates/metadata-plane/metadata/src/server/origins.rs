//! Reads from the documents where this cluster comes from. Start at [`Core::pedigree`].

use std::collections::BTreeSet;

use abide_rpc::proto::metadata as pb;
use abide_types::{PartitionId, Pedigree};
use serde::Deserialize;

use super::core::Core;
use crate::documents::{ClusterDocument, keys};
use crate::identify::pedigree;
use crate::json;

/// The part of a document [`keys::origin`] that names the cluster of the backup.
#[derive(Deserialize)]
struct RestoredPartition {
    cluster: BackedUpCluster,
    #[serde(default)]
    ancestors: Vec<String>,
}

#[derive(Deserialize)]
struct BackedUpCluster {
    #[serde(with = "json::hex")]
    fingerprint: u64,
}

impl Core {
    pub(super) fn pedigree(&self) -> Pedigree<u64> {
        pedigree(self.fingerprint(), &self.former_fingerprints(), self.origin().as_ref())
    }

    /// The fingerprints that this cluster had before its recoveries. The identity has only those that this server has
    /// replaced itself, and the cluster's document has all of them.
    pub(crate) fn former_fingerprints(&self) -> Vec<u64> {
        let recorded = self.document::<ClusterDocument>().map(|cluster| cluster.former_fingerprints);
        let recorded = recorded.iter().flat_map(|recorded| parse_fingerprints(recorded));
        let all: BTreeSet<u64> = recorded.chain(self.identity().former).collect();
        all.into_iter().collect()
    }

    /// The servers from which this cluster was recovered.
    pub(super) fn survivors(&self) -> Vec<pb::Survivor> {
        let survivors = self.document::<ClusterDocument>().map(|cluster| cluster.survivors).unwrap_or_default();
        let survivors = survivors.into_iter();
        survivors.map(|found| pb::Survivor { former: found.former, node: found.node, address: found.address }).collect()
    }

    pub(super) fn origin(&self) -> Option<pb::Origin> {
        let key = keys::origin(PartitionId(0));
        let stored = self.shared.read(|state| state.documents.get(&key).cloned())?;
        let partition: RestoredPartition = serde_json::from_slice(&stored.value).ok()?;
        let restored_at_ms = self.document::<ClusterDocument>()?.restored_at;
        let ancestors = parse_fingerprints(&partition.ancestors).collect();
        Some(pb::Origin { fingerprint: partition.cluster.fingerprint, restored_at_ms, ancestors })
    }
}

fn parse_fingerprints(texts: &[String]) -> impl Iterator<Item = u64> {
    texts.iter().filter_map(|hex| u64::from_str_radix(hex, 16).ok())
}
