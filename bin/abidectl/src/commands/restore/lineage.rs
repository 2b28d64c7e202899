//! Finds out whether "the latest backup" at a destination has one meaning.
//!
//! A cluster that was restored for a test can write backups next to those of the live cluster. Its backups are then the
//! latest, but lack what the live cluster has done since. Each backup therefore records from which backup its cluster
//! was restored. The *history* of a backup consists of the earlier backups of its cluster, of the backup that the
//! cluster was restored from, and of the history of that one. A backup outside of that history can be the one that the
//! operator wants, also if its cluster is unrelated.
//!
//! Copies of data directories also fork the history. The node finds those in the manifests, and names them as *rivals*.
//! Start at [`alternatives`].

use std::collections::{BTreeMap, BTreeSet};

use abide_rpc::proto::snapshots::Backup;

/// The last backup of each cluster that has backups outside of the history of `latest`.
///
/// `backups` are sorted by their time, and can include later ones. `rivals` are the IDs that the node has named. Backups
/// without a readable manifest are ignored.
pub(super) fn alternatives<'a>(latest: &Backup, backups: &'a [Backup], rivals: &[String]) -> Vec<&'a Backup> {
    let ancestors = ancestors_of(latest, backups);
    // A later backup matters only if it shows that a cluster has continued after it was restored elsewhere.
    let matters = |backup: &&Backup| {
        backup.created_at <= latest.created_at || ancestors.contains_key(backup.fingerprint.as_str())
    };
    let readable = backups.iter().filter(|backup| !backup.fingerprint.is_empty()).filter(matters);
    let last: BTreeMap<_, _> = readable.map(|backup| (&*backup.fingerprint, backup)).collect();
    let mut found = last_rivals(latest, backups, rivals);
    for (fingerprint, other) in last {
        let is_itself = fingerprint == latest.fingerprint || latest.former_fingerprints.contains(&other.fingerprint);
        // Ids begin with their time, and remain comparable when the restored backup has been deleted.
        let is_restored = ancestors.get(fingerprint).is_some_and(|restored| *other.id <= **restored);
        let is_found = found.iter().any(|rival| rival.fingerprint == fingerprint);
        if !(is_itself || is_restored || is_found) {
            found.push(other);
        }
    }
    found
}

/// The last backup of the same cluster from before all its nodes had other addresses than at `latest`. The cluster has
/// moved then, or a copy of it has created `latest`.
pub(super) fn before_move<'a>(latest: &Backup, backups: &'a [Backup]) -> Option<&'a Backup> {
    let is_elsewhere = |other: &&Backup| {
        let is_known = !other.addresses.is_empty() && !latest.addresses.is_empty();
        is_known && !other.addresses.iter().any(|address| latest.addresses.contains(address))
    };
    backups.iter().filter(|other| other.fingerprint == latest.fingerprint).rfind(is_elsewhere)
}

/// The last of the `rivals` from each cluster. A rival after `latest` counts only if its cluster has no other.
fn last_rivals<'a>(latest: &Backup, backups: &'a [Backup], rivals: &[String]) -> Vec<&'a Backup> {
    let rivals: BTreeSet<_> = rivals.iter().collect();
    let mut last = BTreeMap::new();
    for rival in backups.iter().filter(|backup| rivals.contains(&backup.id)) {
        let chosen = last.entry((&rival.fingerprint, &rival.addresses)).or_insert(rival);
        if rival.created_at <= latest.created_at {
            *chosen = rival;
        }
    }
    last.into_values().collect()
}

/// The fingerprints of the clusters that a backup descends from, each with the id of the backup that was restored.
fn ancestors_of<'a>(backup: &'a Backup, backups: &'a [Backup]) -> BTreeMap<&'a str, &'a str> {
    let mut ancestors = BTreeMap::new();
    let mut origin = backup.restored_from.as_ref();
    while let Some(restored) = origin
        && ancestors.insert(&*restored.fingerprint, &*restored.backup).is_none()
    {
        let of_ancestor = || backups.iter().filter(|backup| backup.fingerprint == restored.fingerprint);
        for former in of_ancestor().flat_map(|backup| &backup.former_fingerprints) {
            ancestors.entry(former.as_str()).or_insert(&*restored.backup);
        }
        origin = of_ancestor().find_map(|backup| backup.restored_from.as_ref());
    }
    ancestors
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::snapshots::RestoredFrom;

    use super::*;

    /// `3b<1a` is the third backup. It belongs to the cluster `b`, which was restored from the backup 1 of the cluster
    /// `a`. In `3b=a`, the cluster `b` was recovered from `a`. A rival ends with `!`, and later backups follow a `|`.
    fn lineage(text: &str) -> String {
        let parse = |text: &str| Backup {
            id: text[..1].to_owned(),
            created_at: text[..1].parse().expect("a digit"),
            fingerprint: text[1..2].to_owned(),
            restored_from: text.split_once('<').map(|(_, origin)| RestoredFrom {
                backup: origin[..1].to_owned(),
                fingerprint: origin[1..2].to_owned(),
            }),
            former_fingerprints: text.split('=').skip(1).map(|former| former[..1].to_owned()).collect(),
            ..Backup::default()
        };
        let words = || text.split(' ').filter(|word| *word != "|");
        let backups: Vec<_> = words().map(parse).collect();
        let rivals: Vec<_> = words().filter(|word| word.ends_with('!')).map(|word| word[..1].to_owned()).collect();
        let count = text.split(' ').take_while(|word| *word != "|").count();
        let found = alternatives(&backups[count - 1], &backups, &rivals);
        found.iter().map(|backup| format!("fork {}", backup.id)).collect::<Vec<_>>().join(", ")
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
    fn a_recovered_cluster_continues_the_history_unless_the_node_names_a_rival() {
        assert_eq!(lineage("1a 2r=a"), "");
        assert_eq!(lineage("1a 2b<1a 3r<1a=b"), "");
        assert_eq!(lineage("1a 2b<1a 3r<1a=b 4c<3r"), "");
        assert_eq!(lineage("1a 2a! 3r=a"), "fork 2");
        assert_eq!(lineage("1a 2r=a! 3a"), "fork 2");
        assert_eq!(lineage("1a 2a! 3a! 4a"), "fork 3");
    }

    #[test]
    fn later_backups_show_a_fork_that_began_before_the_chosen_time() {
        assert_eq!(lineage("1a 2b<1a | 3a"), "fork 3");
        assert_eq!(lineage("1a 2a | 3a! 4a!"), "fork 3");
        assert_eq!(lineage("1a 2a! 3a | 4a!"), "fork 2");
        assert_eq!(lineage("1a 2a | 3b<1a"), "");
    }

    #[test]
    fn the_backup_of_an_unrelated_cluster_is_an_alternative_too() {
        assert_eq!(lineage("1a 2b"), "fork 1");
        assert_eq!(lineage("1x 2a 3b<2a"), "fork 1");
        assert_eq!(lineage("1a | 2b"), "");
    }
}
