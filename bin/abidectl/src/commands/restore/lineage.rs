//! Finds out whether "the latest backup" at a destination has one meaning.
//!
//! A cluster that was restored for a test can write backups next to those of the live cluster. Its backups are then the
//! latest, but lack what the live cluster has done since. Each backup therefore records from which backup its cluster
//! was restored. The *history* of a backup consists of the earlier backups of its cluster, of the backup that the
//! cluster was restored from, and of the history of that one. The history has *forked* if a related cluster has backups
//! outside of it. Start at [`Lineage::of`].

use std::collections::BTreeMap;

use abide_rpc::proto::snapshots::Backup;

/// How the other backups at a destination relate to the latest one.
#[derive(Debug, Default)]
pub(super) struct Lineage<'a> {
    /// The last backup of each cluster whose history has forked from that of the latest backup.
    pub(super) forks: Vec<&'a Backup>,
    /// The last backup of each cluster that has no known relation to it.
    pub(super) strangers: Vec<&'a Backup>,
}

impl<'a> Lineage<'a> {
    /// Compares `latest` with `backups`, which are sorted by their time. Backups without a readable manifest are
    /// ignored.
    pub(super) fn of(latest: &Backup, backups: &'a [Backup]) -> Self {
        let readable = backups.iter().filter(|backup| !backup.fingerprint.is_empty());
        let last: BTreeMap<_, _> = readable.map(|backup| (&*backup.fingerprint, backup)).collect();
        let ancestors = ancestors_of(latest, backups);
        let mut lineage = Self::default();
        for (fingerprint, other) in last {
            if fingerprint == latest.fingerprint {
                continue;
            }
            // Ids begin with their time, and remain comparable when the restored backup has been deleted.
            let is_fork = match ancestors.get(fingerprint) {
                Some(restored) if *other.id <= **restored => continue,
                Some(_) => true,
                None => {
                    let is_shared =
                        |fingerprint: &&str| *fingerprint == latest.fingerprint || ancestors.contains_key(fingerprint);
                    // A recovery of the metadata gives the cluster that was backed up a new fingerprint.
                    let may_be_recovered = other.cluster == latest.cluster
                        && other.restored_from.is_none()
                        && latest.restored_from.as_ref().is_some_and(|origin| origin.backup < other.id);
                    may_be_recovered || ancestors_of(other, backups).keys().any(is_shared)
                }
            };
            if is_fork { lineage.forks.push(other) } else { lineage.strangers.push(other) }
        }
        lineage
    }
}

/// The fingerprints of the clusters that a backup descends from, each with the id of its backup that was restored.
fn ancestors_of<'a>(backup: &'a Backup, backups: &'a [Backup]) -> BTreeMap<&'a str, &'a str> {
    let mut ancestors = BTreeMap::new();
    let mut origin = backup.restored_from.as_ref();
    while let Some(restored) = origin
        && ancestors.insert(&*restored.fingerprint, &*restored.backup).is_none()
    {
        let of_ancestor = backups.iter().filter(|backup| backup.fingerprint == restored.fingerprint);
        origin = of_ancestor.filter_map(|backup| backup.restored_from.as_ref()).next();
    }
    ancestors
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::snapshots::RestoredFrom;

    use super::*;

    /// `3b<1a` is the third backup. It belongs to the cluster `b`, which was restored from the backup 1 of the cluster
    /// `a`.
    fn lineage(backups: &str) -> String {
        let parse = |text: &str| Backup {
            id: text[..1].to_owned(),
            fingerprint: text[1..2].to_owned(),
            restored_from: text.split_once('<').map(|(_, origin)| RestoredFrom {
                backup: origin[..1].to_owned(),
                fingerprint: origin[1..].to_owned(),
            }),
            ..Backup::default()
        };
        let backups: Vec<_> = backups.split(' ').map(parse).collect();
        let found = Lineage::of(&backups[backups.len() - 1], &backups);
        let forks = found.forks.iter().map(|backup| format!("fork {}", backup.id));
        let strangers = found.strangers.iter().map(|backup| format!("stranger {}", backup.id));
        forks.chain(strangers).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn a_cluster_that_has_replaced_a_lost_one_continues_its_history() {
        assert_eq!(lineage("1a 2a"), "");
        assert_eq!(lineage("1a 2a 3b<2a 4b<2a"), "");
        assert_eq!(lineage("1a 2b<1a 3c<2b"), "");
        assert_eq!(lineage("1a 3b<2a"), "", "the restored backup was deleted");
    }

    #[test]
    fn backups_of_a_test_fork_the_history_whichever_cluster_wrote_last() {
        assert_eq!(lineage("1a 2a 3b<1a"), "fork 2");
        assert_eq!(lineage("1a 2b<1a 3a"), "fork 2");
        assert_eq!(lineage("1a 2b<1a 3c<1a"), "fork 2");
        assert_eq!(lineage("2a 3b<1a 4c<3b"), "fork 2");
        assert_eq!(lineage("1a 2r 3b<1a"), "fork 2", "a has become r");
    }

    #[test]
    fn clusters_without_a_relation_are_not_forks() {
        assert_eq!(lineage("1a 2b"), "stranger 1");
        assert_eq!(lineage("1x 2a 3b<2a"), "stranger 1");
    }
}
