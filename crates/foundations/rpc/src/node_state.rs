//! The states of a node, which travel as text. Start at [`NodeEntry::liveness`].

use crate::proto::cluster::{NodeEntry, NodeStatus};
use crate::proto::operations::Holdings;

/// Whether a node responds, as the answering node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeLiveness {
    /// It responds.
    Alive,
    /// It is not known to respond, but does not count as failed.
    Suspect,
    /// It has failed.
    Dead,
}

/// What operators have decided about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeMembership {
    /// It may receive replicas and votes.
    Active,
    /// Its replicas and its vote move to other nodes.
    Draining,
    /// It has left the cluster.
    Removed,
    /// A state of a later version.
    Unknown,
}

/// The phase of a node's life. Phases only move forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Phase {
    /// The node has not joined, or some of its roles are not running yet.
    Starting = 0,
    /// The node serves requests.
    Alive = 1,
    /// The node hands over its partitions and stops.
    Stopping = 2,
}

impl NodeLiveness {
    /// All variants, from the best to the worst.
    pub const ALL: [Self; 3] = [Self::Alive, Self::Suspect, Self::Dead];

    /// The name on the wire and in listings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
        }
    }
}

impl NodeMembership {
    fn named(name: &str) -> Self {
        let known = [Self::Active, Self::Draining, Self::Removed];
        known.into_iter().find(|state| state.name() == name).unwrap_or(Self::Unknown)
    }

    /// The name on the wire and in listings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Removed => "removed",
            Self::Unknown => "unknown",
        }
    }
}

impl Phase {
    /// The name in the health report.
    pub const fn health_name(self) -> &'static str {
        match self {
            Self::Starting => "StartingUp",
            Self::Alive => "Alive",
            Self::Stopping => "Stopping",
        }
    }

    /// The name on the wire and in listings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Starting => "starting-up",
            Self::Alive => "alive",
            Self::Stopping => "stopping",
        }
    }
}

impl NodeEntry {
    /// The parsed liveness. A value of a later version counts as suspect, so nothing relies on the node or replaces it.
    pub fn liveness(&self) -> NodeLiveness {
        let known = NodeLiveness::ALL.into_iter().find(|liveness| liveness.name() == self.liveness);
        known.unwrap_or(NodeLiveness::Suspect)
    }

    /// The parsed state.
    pub fn membership(&self) -> NodeMembership {
        NodeMembership::named(&self.state)
    }

    /// Whether the node counts as failed.
    pub fn is_dead(&self) -> bool {
        self.liveness() == NodeLiveness::Dead
    }

    /// Whether the node is neither draining nor removed.
    pub fn is_active(&self) -> bool {
        self.membership() == NodeMembership::Active
    }
}

impl Holdings {
    /// The parsed state.
    pub fn membership(&self) -> NodeMembership {
        NodeMembership::named(&self.state)
    }
}

impl NodeStatus {
    /// The parsed state; `None` for a phase of a later version.
    pub fn phase(&self) -> Option<Phase> {
        let known = [Phase::Starting, Phase::Alive, Phase::Stopping];
        known.into_iter().find(|phase| phase.name() == self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_released_versions_are_understood_and_nothing_relies_on_later_ones() {
        let entry = |name: &str| NodeEntry { liveness: name.to_owned(), state: name.to_owned(), ..Default::default() };
        let status = |name: &str| NodeStatus { state: name.to_owned(), ..Default::default() };
        assert_eq!(
            ["alive", "suspect", "dead", "later"].map(|name| entry(name).liveness()),
            [NodeLiveness::Alive, NodeLiveness::Suspect, NodeLiveness::Dead, NodeLiveness::Suspect]
        );
        assert_eq!(
            ["active", "draining", "removed", "later"].map(|name| entry(name).membership()),
            [NodeMembership::Active, NodeMembership::Draining, NodeMembership::Removed, NodeMembership::Unknown]
        );
        assert_eq!(
            ["starting-up", "alive", "stopping", "later"].map(|name| status(name).phase()),
            [Some(Phase::Starting), Some(Phase::Alive), Some(Phase::Stopping), None]
        );
    }
}
