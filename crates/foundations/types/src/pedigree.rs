//! Decides whose history a node, a backup or a snapshot has. Start at [`Pedigree::relation_of`].

/// How another cluster is related to this one. Nodes send these numbers to each other, so they never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    /// The clusters have no common past, as far as they know.
    Unrelated = 0,
    /// The other cluster was recovered from a directory of this one.
    RecoveredFromThis = 1,
    /// This cluster was recovered from a directory of the other one.
    SourceOfRecovery = 2,
    /// The other cluster was restored from a backup of this one.
    RestoredFromThis = 3,
    /// This cluster was restored from a backup of the other one.
    SourceOfRestore = 4,
    /// Both clusters were recovered from directories of the same one.
    RecoveredAlike = 5,
    /// The other cluster is this one, or a copy of its directories.
    Same = 6,
}

impl Relation {
    /// The relation with a number. An unknown number proves no common past.
    pub fn from_number(number: u32) -> Self {
        use Relation::{RecoveredAlike, RecoveredFromThis, RestoredFromThis, Same, SourceOfRecovery, SourceOfRestore};
        let related = [RecoveredFromThis, SourceOfRecovery, RestoredFromThis, SourceOfRestore, RecoveredAlike, Same];
        related.into_iter().find(|relation| *relation as u32 == number).unwrap_or(Self::Unrelated)
    }
}

/// The fingerprints of a cluster and of those before it. Messages have them as numbers, and documents as text.
#[derive(Debug)]
pub struct Pedigree<F> {
    /// The current one.
    pub fingerprint: F,
    /// Those before its recoveries.
    pub former: Vec<F>,
    /// After a restore, those of the cluster that was backed up, and of all clusters before that one.
    pub sources: Vec<F>,
}

impl<F: PartialEq> Pedigree<F> {
    /// How `other` is related to this cluster.
    pub fn relation_of(&self, other: &Self) -> Relation {
        if self.fingerprint == other.fingerprint {
            Relation::Same
        } else if self.former.contains(&other.fingerprint) {
            Relation::SourceOfRecovery
        } else if other.former.contains(&self.fingerprint) {
            Relation::RecoveredFromThis
        } else if other.former.iter().any(|former| self.former.contains(former)) {
            Relation::RecoveredAlike
        } else if self.is_source_of(other) {
            Relation::RestoredFromThis
        } else if other.is_source_of(self) {
            Relation::SourceOfRestore
        } else {
            Relation::Unrelated
        }
    }

    fn is_source_of(&self, other: &Self) -> bool {
        other.sources.iter().any(|source| *source == self.fingerprint || self.former.contains(source))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::Relation::{
        RecoveredAlike, RecoveredFromThis, RestoredFromThis, Same, SourceOfRecovery, SourceOfRestore, Unrelated,
    };
    use super::*;

    /// In `cb<a`, the cluster `c` was recovered from `b`, which was restored from a backup of `a`.
    fn pedigree(text: &str) -> Pedigree<char> {
        let (own, sources) = text.split_once('<').unwrap_or((text, ""));
        let mut own = own.chars();
        let fingerprint = own.next().unwrap();
        Pedigree { fingerprint, former: own.collect(), sources: sources.chars().collect() }
    }

    #[test]
    fn two_clusters_agree_on_their_relation() {
        let table = [
            ("a", "b", Unrelated, Unrelated),
            ("ba", "dc", Unrelated, Unrelated),
            ("b<a", "c<a", Unrelated, Unrelated),
            ("a", "a", Same, Same),
            ("ba", "ba", Same, Same),
            ("b<a", "b", Same, Same),
            ("a", "ba", RecoveredFromThis, SourceOfRecovery),
            ("a", "cba", RecoveredFromThis, SourceOfRecovery),
            ("ba", "cba", RecoveredFromThis, SourceOfRecovery),
            ("b<a", "cb<a", RecoveredFromThis, SourceOfRecovery),
            ("ba", "ca", RecoveredAlike, RecoveredAlike),
            ("dba", "ca", RecoveredAlike, RecoveredAlike),
            ("a", "b<a", RestoredFromThis, SourceOfRestore),
            ("a", "c<ba", RestoredFromThis, SourceOfRestore),
            ("a", "cb<a", RestoredFromThis, SourceOfRestore),
            ("ca", "b<a", RestoredFromThis, SourceOfRestore),
        ];
        for (one, other, of_other, of_one) in table {
            assert_eq!(pedigree(one).relation_of(&pedigree(other)), of_other, "{one} judges {other}");
            assert_eq!(pedigree(other).relation_of(&pedigree(one)), of_one, "{other} judges {one}");
        }
    }

    #[test]
    fn the_numbers_are_those_that_older_nodes_send() {
        let sent = [Unrelated, RecoveredFromThis, SourceOfRecovery, RestoredFromThis, SourceOfRestore, RecoveredAlike];
        assert_eq!([0, 1, 2, 3, 4, 5].map(Relation::from_number), sent);
        assert_eq!(Relation::from_number(99), Unrelated);
    }
}
