//! How two clusters are related. Start at [`Pedigree::relation_of`].

use abide_rpc::proto::metadata as pb;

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
