//! Decides whether a recovered cluster has replaced the cluster of a node. Start at [`Standpoint::successor`].
//!
//! A recovery continues from the directory of one server, the *survivor*. That directory can also be a copy that an
//! operator has made for a test, while the original cluster lives on. A recovery therefore replaces only a cluster that
//! its survivor has left.
//!
//! For example, a copy of N1 is recovered at another address. The original nodes know N1 at its old address and list
//! only each other, so they keep their data. The positions of the logs would prove nothing, because a true survivor can
//! start from an older volume.

use std::collections::BTreeMap;

use abide_rpc::proto::metadata as pb;
use abide_types::{NodeId, Relation};

use crate::identify::{Answer, pedigree};

/// What a node knows about its own cluster.
#[derive(Debug)]
pub(crate) struct Standpoint {
    pub(crate) fingerprint: u64,
    /// The ID of the node, if it has a metadata server.
    pub(crate) node: Option<NodeId>,
    /// The addresses of the metadata servers.
    pub(crate) servers: BTreeMap<NodeId, String>,
}

impl Standpoint {
    /// The recovered cluster that has replaced this one, if `answers` prove that. They must come from all known and all
    /// listed addresses, so that the survivor is among them if it still runs in this cluster.
    pub(crate) fn successor(&self, answers: &[Answer]) -> Option<pb::RecoveredCluster> {
        let claim = self.claims(answers).find(|claim| self.is_proven(claim, answers))?;
        // A recovered cluster lists the replaced servers until they are removed. A new server must not join those.
        let addresses = claim.reply.servers.iter().map(|server| &server.address);
        let new = addresses.filter(|address| !self.servers.values().any(|known| known == *address));
        let answering = answers.iter().filter(|answer| answer.reply.fingerprint == claim.reply.fingerprint);
        Some(pb::RecoveredCluster {
            fingerprint: claim.reply.fingerprint,
            former: claim.reply.former.clone(),
            addresses: answering.map(|answer| &answer.address).chain(new).cloned().collect(),
            ..pb::RecoveredCluster::default()
        })
    }

    /// The answers of clusters that were recovered from this one.
    pub(crate) fn claims<'a>(&self, answers: &'a [Answer]) -> impl Iterator<Item = &'a Answer> {
        let own = pedigree(self.fingerprint, &[], None);
        answers.iter().filter(move |answer| own.relation_of(&answer.pedigree()) == Relation::RecoveredFromThis)
    }

    fn is_proven(&self, claim: &Answer, answers: &[Answer]) -> bool {
        let Some(survivor) = survivor_of(&claim.reply.survivors, self.fingerprint) else {
            return true;
        };
        let is_survivor =
            |reply: &pb::IdentifyReply| reply.fingerprint == self.fingerprint && reply.node == survivor.node;
        let has_stayed =
            self.node == Some(NodeId(survivor.node)) || answers.iter().any(|answer| is_survivor(&answer.reply));
        !has_stayed && (claim.is_listed || self.knows(survivor))
    }

    /// Whether the survivor had the address at which this node knows it.
    fn knows(&self, survivor: &pb::Survivor) -> bool {
        self.servers.get(&NodeId(survivor.node)) == Some(&survivor.address)
    }
}

/// Whether a cluster with these `former` fingerprints was recovered from the one with `fingerprint`.
pub(crate) fn has_replaced(former: &[u64], fingerprint: u64) -> bool {
    fingerprint != 0 && former.contains(&fingerprint)
}

/// The survivor of the recovery that has replaced `fingerprint`. The metadata has none for a recovery that version
/// 0.7.0 or earlier has stored. Such a recovery is accepted without proof.
pub(crate) fn survivor_of(survivors: &[pb::Survivor], fingerprint: u64) -> Option<&pb::Survivor> {
    survivors.iter().find(|survivor| survivor.former == fingerprint)
}

/// The error message when a running node learns about the recovery.
pub(crate) fn superseded_by(recovered: &pb::RecoveredCluster) -> String {
    format!(
        "the cluster was recovered without this node and now has the fingerprint {:016x}; \
         restart this node to join it again",
        recovered.fingerprint
    )
}
