//! Which formats a cluster may enable. Start at [`Upgrade`].
//!
//! An enabled format keeps older programs out for ever. New formats therefore wait for a *finalization*, so that an
//! operator who finds a fault after an upgrade can still return to the former release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::documents::{ClusterDocument, Document, Nodes, document, keys};
use crate::view::View;

/// The time from the upgrade of the last node to the automatic finalization.
const FINALIZE_AFTER: Duration = Duration::from_hours(24);

/// A version of the state machine, and the names of announced features.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Formats {
    /// The version, which includes all earlier ones.
    pub state_machine: u32,
    /// The names.
    pub features: BTreeSet<String>,
}

/// The state of upgrades.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Upgrade {
    /// The version that was read.
    #[serde(skip)]
    pub version: u64,
    /// The formats that are enabled as soon as all members support them, beside those of the floor.
    pub finalized: Formats,
    /// Whether only an operator may finalize the next upgrade.
    pub is_held: bool,
    trial: Option<Trial>,
}
document!(Upgrade, keys::UPGRADE);

/// The time for which all members have supported formats that are not finalized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Trial {
    formats: Formats,
    /// Its beginning, in milliseconds since 1970.
    since: u64,
    /// The last generation of each node that was seen to support the formats.
    generations: BTreeMap<u32, u32>,
}

impl Upgrade {
    /// The document in `view`. An invalid one counts as a hold, because a finalization cannot be undone.
    pub fn of(view: &View) -> Self {
        view.raw(Self::KEY).map_or_else(Self::default, |stored| {
            Self::from_versioned(stored).unwrap_or(Self { version: stored.version, is_held: true, ..Self::default() })
        })
    }

    /// A new cluster has no former release to return to.
    pub fn of_new_cluster() -> Self {
        Self { finalized: Formats::latest(), ..Self::default() }
    }

    /// A restored cluster can return to each release that the cluster of its backup could.
    pub fn of_restored(backed_up: &ClusterDocument) -> Self {
        Self { finalized: Self::default().allowed(backed_up), ..Self::default() }
    }

    /// Returns `cluster` with the formats that all members support and that wait for no finalization.
    pub fn enable(&self, cluster: &ClusterDocument, nodes: &Nodes) -> ClusterDocument {
        let enabled = Formats::of_members(nodes).and(&self.allowed(cluster));
        let mut next = cluster.clone();
        if cluster.state_machine_in_force() < enabled.state_machine {
            next.state_machine = enabled.state_machine;
        }
        next.features.extend(enabled.features);
        next
    }

    /// Names those of `formats` that wait for a finalization.
    pub fn waiting(&self, cluster: &ClusterDocument, formats: &Formats) -> Vec<String> {
        let allowed = self.allowed(cluster);
        let version = formats.state_machine;
        let version = (allowed.state_machine < version).then(|| format!("state machine {version}"));
        version.into_iter().chain(&formats.features - &allowed.features).collect()
    }

    /// Notes that all members support formats that wait, and returns the time of the automatic finalization.
    ///
    /// A downgrade resets that time. The node that watches can itself be the downgraded one, so the evidence is a
    /// start that was not seen with these formats: after generation 4, generation 6 resets the time, and 5 does not.
    pub fn observe(&mut self, nodes: &Nodes, now: Timestamp) -> Timestamp {
        let formats = Formats::of_members(nodes);
        let generations: BTreeMap<_, _> = nodes.members().map(|(node, entry)| (node.0, entry.generation.0)).collect();
        let continues = |trial: &Trial| {
            let next = |node| trial.generations.get(node).map_or(1, |seen| seen.saturating_add(1));
            trial.formats == formats && generations.iter().all(|(node, generation)| *generation <= next(node))
        };
        let since = self.trial.take().filter(continues).map_or(now.0, |trial| trial.since);
        self.trial = Some(Trial { formats, since, generations });
        Timestamp(since).plus(FINALIZE_AFTER)
    }

    /// Finalizes the formats that all members support, and ends a hold.
    pub fn finalize(&mut self, nodes: &Nodes) {
        self.finalized = Formats::of_members(nodes).or(&self.finalized);
        self.is_held = false;
        self.trial = None;
    }

    fn allowed(&self, cluster: &ClusterDocument) -> Formats {
        let enabled = Formats { state_machine: cluster.state_machine_in_force(), features: cluster.features.clone() };
        Formats::floor().or(&self.finalized).or(&enabled)
    }
}

impl Formats {
    /// What all members support. A member that has not reported since its start supports nothing.
    pub fn of_members(nodes: &Nodes) -> Self {
        let each = nodes.members().map(|(_, entry)| Self::of_node(&entry.supports));
        each.reduce(|all, one| all.and(&one)).unwrap_or_default()
    }

    /// What one node supports.
    pub fn of_node(supports: &crate::documents::Supports) -> Self {
        Self { state_machine: supports.state_machine, features: supports.features.clone() }
    }

    fn and(&self, other: &Self) -> Self {
        Self { state_machine: self.state_machine.min(other.state_machine), features: &self.features & &other.features }
    }

    /// The formats that either has.
    #[must_use]
    pub fn or(&self, other: &Self) -> Self {
        Self { state_machine: self.state_machine.max(other.state_machine), features: &self.features | &other.features }
    }
}
