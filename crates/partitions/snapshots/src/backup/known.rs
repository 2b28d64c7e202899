//! Judges the backups at a destination by the list of one cluster. Start at [`KnownBackups::fork`].

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{Pedigree, Relation};
use serde::{Deserialize, Serialize};

use super::listed::ListedBackup;
use crate::documents::{Ancestry, BackupManifest, ClusterId, time_of};

/// A cluster that creates backups.
#[derive(Debug, Clone)]
pub struct Author {
    /// Its name and fingerprint.
    pub cluster: ClusterId,
    /// How many recoveries all its logs together have had.
    pub recoveries: usize,
    /// The addresses of its metadata servers.
    pub addresses: BTreeSet<String>,
}

/// What a cluster knows about the backups at one destination; see [`OwnBackups::at`](super::OwnBackups::at).
#[derive(Debug, Clone)]
pub struct KnownBackups {
    pub(super) author: Author,
    pub(super) ids: BTreeSet<String>,
    pub(super) adopted_until: Option<u64>,
    pub(super) former_addresses: BTreeSet<String>,
    pub(super) replaced_at: BTreeMap<String, u64>,
}

/// What the status of backups stores and says about the cluster that has created a backup of another history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ForkCause {
    /// It has the same fingerprint, and has moved away from addresses of this cluster.
    Copy,
    /// It runs at addresses that this cluster has left, or this cluster was recovered from it at other addresses.
    Original,
    /// This cluster was recovered from it, and the addresses do not show that it runs elsewhere. For example, lost nodes
    /// have run before they heard of the recovery.
    Replaced,
    /// It was recovered from a directory of this cluster.
    Recovered,
    /// It was restored from a backup of this cluster.
    Restored,
    /// It has the same fingerprint, and the addresses do not show which cluster is the copy.
    #[serde(other)]
    Unknown,
}

impl KnownBackups {
    /// The cluster.
    pub fn cluster(&self) -> &ClusterId {
        &self.author.cluster
    }

    /// Whether the list has an ID.
    pub fn lists(&self, id: &str) -> bool {
        self.ids.contains(id)
    }

    /// Whether the cluster has created a backup, as far as its list shows.
    pub fn is_own(&self, manifest: &BackupManifest) -> bool {
        let is_adopted = manifest.ancestry.is_none()
            && manifest.scheduled
            && manifest.cluster == self.author.cluster
            && self.adopts(&manifest.id);
        is_adopted || self.lists(&manifest.id)
    }

    /// Whether a scheduled backup of an older version with this ID counts as listed.
    pub(super) fn adopts(&self, id: &str) -> bool {
        self.adopted_until.is_some_and(|until| time_of(id) <= until)
    }

    /// Whether the schedule may delete a backup, unless [`Self::shared`] objects.
    pub fn belongs_to_schedule(&self, manifest: &BackupManifest) -> bool {
        self.is_own(manifest) && manifest.belongs_to_schedule(&self.author.cluster, self.author.recoveries)
    }

    /// Returns `Some` if a backup belongs to a history that has split from that of the cluster.
    pub fn fork(&self, manifest: &BackupManifest) -> Option<ForkCause> {
        if self.is_own(manifest) {
            return None;
        }
        let former = self.replaced_at.keys().collect();
        let own = Pedigree { fingerprint: &self.author.cluster.fingerprint, former, sources: Vec::new() };
        match own.relation_of(&manifest.pedigree()) {
            Relation::Same => match &manifest.ancestry {
                Some(ancestry) => Some(self.compare_addresses(ancestry)),
                // An older version does not list the backups of operators.
                None => manifest.scheduled.then_some(ForkCause::Unknown),
            },
            // The survivor of a recovery can have missed earlier backups.
            Relation::SourceOfRecovery if manifest.created_at <= self.replaced_at[&manifest.cluster.fingerprint] => {
                None
            }
            Relation::SourceOfRecovery if self.is_elsewhere(manifest) => Some(ForkCause::Original),
            Relation::SourceOfRecovery => Some(ForkCause::Replaced),
            Relation::RecoveredFromThis => Some(ForkCause::Recovered),
            Relation::RestoredFromThis => Some(ForkCause::Restored),
            Relation::RecoveredAlike | Relation::SourceOfRestore | Relation::Unrelated => None,
        }
    }

    /// Whether a backup is known to come from none of the cluster's present addresses.
    fn is_elsewhere(&self, manifest: &BackupManifest) -> bool {
        let own = &self.author.addresses;
        let theirs = manifest.ancestry.as_ref().map(|ancestry| &ancestry.addresses);
        theirs.is_some_and(|theirs| !theirs.is_empty() && !own.is_empty() && theirs.is_disjoint(own))
    }

    fn compare_addresses(&self, other: &Ancestry) -> ForkCause {
        let is_elsewhere = self.author.addresses.is_disjoint(&other.addresses);
        let has_left_ours = !self.author.addresses.is_disjoint(&other.former_addresses);
        let has_our_former = !self.former_addresses.is_disjoint(&other.addresses);
        match (has_left_ours, has_our_former) {
            (true, false) if is_elsewhere => ForkCause::Copy,
            (false, true) if is_elsewhere => ForkCause::Original,
            _ => ForkCause::Unknown,
        }
    }

    /// Those of the own backups `ids` that a copy of the cluster may count on, according to the backups `all`.
    ///
    /// A cluster at new addresses can itself be the copy, while its original is off and shows no fork. The last backup
    /// from the former addresses therefore counts as shared.
    pub(super) fn shared(&self, ids: &[String], all: &[ListedBackup]) -> BTreeSet<String> {
        let mut forks = Vec::new();
        let mut without_ancestry = BTreeSet::new();
        for backup in all {
            match &backup.manifest {
                Ok(manifest) if manifest.cluster != self.author.cluster => {}
                Ok(manifest) if self.fork(manifest).is_some() => forks.push(manifest),
                Ok(manifest) => without_ancestry.extend(manifest.ancestry.is_none().then_some(&backup.id)),
                Err(_) if self.lists(&backup.id) || self.adopts(&backup.id) => {}
                // A failed read may hide a fork.
                Err(error) if !error.is_damage() => return ids.iter().cloned().collect(),
                Err(_) => {}
            }
        }
        let is_counted_by = |fork: &BackupManifest, id: &String| match &fork.ancestry {
            Some(ancestry) => ancestry.contains(id),
            None => without_ancestry.contains(id),
        };
        let mut manifests = all.iter().flat_map(|backup| &backup.manifest);
        let before_move = manifests.rfind(|manifest| self.is_own(manifest) && self.is_elsewhere(manifest));
        let is_shared = |id: &&String| {
            before_move.is_some_and(|manifest| manifest.id == **id) || forks.iter().any(|fork| is_counted_by(fork, id))
        };
        ids.iter().filter(is_shared).cloned().collect()
    }
}
