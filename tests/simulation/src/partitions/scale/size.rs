//! The size of a cluster, and the zones of its nodes.

use std::str::FromStr;

use crate::partitions::settings::Settings;

/// The locations of the nodes.
pub(super) const ZONES: [&str; 3] = ["eu.a", "eu.b", "eu.c"];

/// The number of nodes after the growth, and of partitions. All zones have the same number of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Size {
    pub(super) nodes: usize,
    pub(super) partitions: u16,
}

impl Size {
    /// The smallest cluster in which the first five nodes have a majority in one zone.
    pub const SMALL: Self = Self { nodes: 9, partitions: 27 };

    /// Three nodes that each lead as many partitions as the nodes of this cluster.
    pub(super) fn of_three_nodes(self) -> Self {
        Self { nodes: ZONES.len(), partitions: (usize::from(self.partitions) * ZONES.len() / self.nodes) as u16 }
    }

    /// The cluster begins with one node in each zone. The others join zone by zone.
    pub(super) fn settings(self, seed: u64) -> Settings {
        let added = ZONES.map(|zone| vec![zone; self.nodes / ZONES.len() - 1]);
        let locations = ZONES.into_iter().chain(added.concat());
        Settings::located(seed, locations.collect(), self.partitions)
    }
}

impl FromStr for Size {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (nodes, partitions) = text.split_once('x')?;
            let nodes: usize = nodes.parse().ok()?;
            let partitions: u16 = partitions.parse().ok()?;
            let fits = (6..=partitions.into()).contains(&nodes) && nodes.is_multiple_of(ZONES.len());
            fits.then_some(Self { nodes, partitions })
        };
        parse().ok_or("use 6, 9, 12 or more nodes in steps of three, and at least as many partitions, such as 30x240")
    }
}
