//! The floor: the formats of the last release, which each running cluster has.
//!
//! A cluster of an older release is raised to the floor by its first node with this program, so no other code asks for
//! these formats. Start at [`ClusterDocument::raise_to_floor`].

use abide_types::Feature;

use crate::documents::ClusterDocument;
use crate::upgrade::Formats;

/// The formats of the floor that nodes announce by name. Older programs refuse a cluster that has a name which they lack.
const NAMES: [&str; 15] = [
    "blob-files",
    "dial-in",
    "extended-rules",
    "learners",
    "log-journal-2",
    "log-journal-3",
    "metadata-format-2",
    "ramp-evidence",
    "rate-periods",
    "recorded-snapshots",
    "sealed-calls",
    "sealed-headers",
    "shared-definitions",
    "split-filters",
    "traffic",
];

impl Formats {
    /// The formats of the last release.
    pub fn floor() -> Self {
        Self { state_machine: Feature::FLOOR, features: NAMES.map(str::to_owned).into() }
    }

    /// The formats of this program.
    pub fn latest() -> Self {
        Self { state_machine: Feature::LATEST, ..Self::floor() }
    }
}

impl ClusterDocument {
    /// Enables the formats of the floor, and keeps later ones.
    pub fn raise_to_floor(&mut self) {
        let floor = Formats::floor();
        self.state_machine = self.state_machine.max(floor.state_machine);
        self.features.extend(floor.features);
    }

    /// Whether all formats of the floor are enabled.
    pub fn has_reached_floor(&self) -> bool {
        self.state_machine >= Feature::FLOOR && NAMES.iter().all(|name| self.features.contains(*name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_needs_the_version_and_each_name() {
        let mut cluster = ClusterDocument { state_machine: Feature::FLOOR, ..ClusterDocument::default() };
        assert!(!cluster.has_reached_floor());
        cluster.raise_to_floor();
        assert!(cluster.has_reached_floor());
        cluster.state_machine -= 1;
        assert!(!cluster.has_reached_floor());
    }

    #[test]
    fn raising_lowers_nothing() {
        let features = ["later".to_owned()].into();
        let mut cluster = ClusterDocument { state_machine: Feature::LATEST, features, ..ClusterDocument::default() };
        cluster.raise_to_floor();
        assert_eq!(cluster.state_machine, Feature::LATEST);
        assert!(cluster.features.contains("later"));
    }
}
