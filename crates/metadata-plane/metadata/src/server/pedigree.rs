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
    /// Both clusters were recovered from directories of the same one.
    RecoveredAlike,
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
        Self { fingerprint: reply.fingerprint, former: reply.former.clone(), origin: reply.origin.clone() }
    }

    pub(super) fn of_caller(expected: &pb::ExpectedMember) -> Self {
        Self { fingerprint: expected.fingerprint, former: expected.former.clone(), origin: expected.origin.clone() }
    }

    /// Whether `fingerprint` is the current or a former one.
    fn has_had(&self, fingerprint: u64) -> bool {
        self.fingerprint == fingerprint || self.former.contains(&fingerprint)
    }

    /// Whether the backup of a restore has come from this cluster, also through further restores or recoveries.
    pub(super) fn is_source_of(&self, origin: &pb::Origin) -> bool {
        self.has_had(origin.fingerprint) || origin.ancestors.iter().any(|ancestor| self.has_had(*ancestor))
    }

    pub(super) fn relation_of(&self, other: &Self) -> Relation {
        if self.former.contains(&other.fingerprint) {
            Relation::SourceOfRecovery
        } else if other.former.contains(&self.fingerprint) {
            Relation::RecoveredFromThis
        } else if other.former.iter().any(|former| self.former.contains(former)) {
            Relation::RecoveredAlike
        } else if other.origin.as_ref().is_some_and(|origin| self.is_source_of(origin)) {
            Relation::RestoredFromThis
        } else if self.origin.as_ref().is_some_and(|origin| other.is_source_of(origin)) {
            Relation::SourceOfRestore
        } else {
            Relation::Unrelated
        }
    }
}
