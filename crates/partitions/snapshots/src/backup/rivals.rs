//! Finds the backups that two copies of one cluster have written side by side. Start at [`Rivals::of`].
//!
//! Only the manifests are needed, because the clusters may be lost. `abidectl` itself compares restored clusters.

use std::collections::BTreeMap;

use abide_types::Relation;

use super::listed::ListedBackup;
use crate::documents::BackupManifest;

/// Compares the readable backups at a destination.
pub struct Rivals<'a> {
    manifests: Vec<&'a BackupManifest>,
    /// The earliest time at which a recovery is known to have replaced each fingerprint.
    replaced_at: BTreeMap<&'a str, u64>,
}

impl<'a> Rivals<'a> {
    /// Prepares the comparison of `backups`, which are sorted by their time.
    pub fn among(backups: &'a [ListedBackup]) -> Self {
        let manifests: Vec<_> = backups.iter().flat_map(|backup| &backup.manifest).collect();
        let mut replaced_at = BTreeMap::new();
        for manifest in &manifests {
            for former in &manifest.former_fingerprints {
                let noted = manifest.ancestry.as_ref().and_then(|ancestry| ancestry.replaced_at.get(former));
                let at = noted.copied().unwrap_or(manifest.created_at);
                let earliest = replaced_at.entry(former.as_str()).or_insert(at);
                *earliest = at.min(*earliest);
            }
        }
        Self { manifests, replaced_at }
    }

    /// The backups that have changes which `backup` lacks, and lack changes that it has. Oldest first.
    pub fn of(&self, backup: &BackupManifest) -> Vec<&'a BackupManifest> {
        // A backup of an older version does not show its side of a fork, so both sides are its rivals.
        let is_witness = |other: &&BackupManifest| other.cluster == backup.cluster && other.ancestry.is_some();
        let witness = self.manifests.iter().copied().rfind(is_witness);
        let witness = witness.filter(|witness| backup.ancestry.is_none() && witness.created_at < backup.created_at);
        let witness = witness.filter(|witness| self.manifests.iter().any(|other| self.diverge(witness, other)));
        let is_rival = |other: &&BackupManifest| {
            self.diverge(backup, other)
                || witness.is_some_and(|witness| witness.id == other.id || self.diverge(witness, other))
        };
        self.manifests.iter().copied().filter(|other| other.id != backup.id).filter(is_rival).collect()
    }

    /// Whether the manifests show that neither backup belongs to the history of the other.
    pub fn diverge(&self, one: &BackupManifest, other: &BackupManifest) -> bool {
        match one.pedigree().relation_of(&other.pedigree()) {
            _ if one.id == other.id => false,
            Relation::Same => match (&one.ancestry, &other.ancestry) {
                (Some(first), Some(second)) => !first.contains(&other.id) && !second.contains(&one.id),
                (Some(ancestry), None) => other.scheduled && ancestry.forks.contains(&other.id),
                (None, Some(ancestry)) => one.scheduled && ancestry.forks.contains(&one.id),
                (None, None) => false,
            },
            Relation::SourceOfRecovery => self.has_outlived(other, one),
            Relation::RecoveredFromThis => self.has_outlived(one, other),
            Relation::RecoveredAlike => true,
            Relation::RestoredFromThis | Relation::SourceOfRestore | Relation::Unrelated => false,
        }
    }

    /// Whether the cluster of `former` has created it after a recovery should have replaced that cluster.
    ///
    /// An earlier backup that `recovered` does not list proves nothing: the survivor can have missed it.
    fn has_outlived(&self, former: &BackupManifest, recovered: &BackupManifest) -> bool {
        let is_listed = recovered.ancestry.as_ref().is_some_and(|ancestry| ancestry.backups.contains(&former.id));
        let replaced_at = self.replaced_at.get(former.cluster.fingerprint.as_str());
        !is_listed && replaced_at.is_some_and(|at| former.created_at > *at)
    }
}
