//! The list of the backups that a cluster has created. Start at [`OwnBackups::add`].
//!
//! A copy of a cluster keeps the fingerprint, and so does a cluster whose directories are put back. A cluster therefore
//! records the random ID of each backup in its metadata before it creates the backup. The metadata is copied with the
//! data, and then lacks the later IDs of the other history.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::census::Census;
use super::known::{Author, KnownBackups};
use crate::documents::Ancestry;

/// So many of the latest IDs stay in the list without a backup or a marker, and are repeated in a manifest.
const RECENT_MAX: usize = 100;
/// The number of forks that a manifest names.
const FORKS_MAX: usize = 1000;
/// The number of former addresses that the list keeps.
const ADDRESSES_MAX: usize = 100;

/// The backups that a cluster has created. It has an entry for each backup that still exists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnBackups {
    /// By URL.
    destinations: BTreeMap<String, Listed>,
    /// The addresses that the metadata servers had at these backups, the latest last.
    addresses: Vec<String>,
    /// When a recovery replaced each former fingerprint, in milliseconds since 1970.
    replaced_at: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Listed {
    /// The IDs of backups, and of the runs of the schedule that only check and delete.
    ids: BTreeSet<String>,
    /// Version 0.7.0 and earlier list nothing. Their scheduled backups count as listed if they began by this time.
    adopted_until: u64,
}

impl OwnBackups {
    /// Whether the cluster has a list for a destination.
    pub fn has(&self, url: &str) -> bool {
        self.destinations.contains_key(key(url))
    }

    /// Adopts the scheduled backups of older versions that began by `until`, and those with the given `ids`.
    pub fn adopt(&mut self, url: &str, until: u64, ids: impl IntoIterator<Item = String>) {
        let listed = self.destinations.entry(key(url).to_owned()).or_default();
        listed.adopted_until = listed.adopted_until.max(until);
        listed.ids.extend(ids);
    }

    /// Notes the time of each recovery that has none yet. Returns whether there was one.
    pub fn note_recoveries(&mut self, former_fingerprints: &[String], now: u64) -> bool {
        let count = self.replaced_at.len();
        for fingerprint in former_fingerprints {
            self.replaced_at.entry(fingerprint.clone()).or_insert(now);
        }
        self.replaced_at.len() > count
    }

    /// Adds a backup that is about to begin, and forgets old IDs that have left nothing at the destination. Returns the
    /// part of the list that its manifest repeats.
    pub fn add(&mut self, id: &str, url: &str, author: &Author, census: &Census) -> Ancestry {
        self.addresses.retain(|address| !author.addresses.contains(address));
        self.addresses.drain(..self.addresses.len().saturating_sub(ADDRESSES_MAX));
        let former_addresses = self.addresses.iter().cloned().collect();
        self.addresses.extend(author.addresses.iter().cloned());

        let ids = &mut self.destinations.entry(key(url).to_owned()).or_default().ids;
        // A backup can be listed under another URL, for example after the destination was copied.
        ids.extend(census.own.iter().cloned());
        ids.insert(id.to_owned());
        let recent = latest(ids.iter(), RECENT_MAX);
        ids.retain(|other| other == id || recent.contains(other) || census.own.contains(other));

        let forks = census.forks.iter().map(|fork| &fork.id);
        let unlisted: BTreeSet<&String> = forks.chain(&census.unreadable).collect();
        Ancestry {
            backups: recent,
            forks: latest(unlisted.into_iter(), FORKS_MAX),
            addresses: author.addresses.clone(),
            former_addresses,
            replaced_at: self.replaced_at.clone(),
        }
    }

    /// What the list says about the backups at a destination.
    pub fn at(&self, url: &str, author: Author) -> KnownBackups {
        let former = self.addresses.iter().filter(|address| !author.addresses.contains(*address));
        KnownBackups {
            ids: self.destinations.values().flat_map(|listed| listed.ids.iter().cloned()).collect(),
            adopted_until: self.destinations.get(key(url)).map(|listed| listed.adopted_until),
            former_addresses: former.cloned().collect(),
            replaced_at: self.replaced_at.clone(),
            author,
        }
    }
}

fn key(url: &str) -> &str {
    url.trim_end_matches('/')
}

/// The last `count` of the sorted `ids`.
fn latest<'a>(ids: impl DoubleEndedIterator<Item = &'a String>, count: usize) -> BTreeSet<String> {
    ids.rev().take(count).cloned().collect()
}
