//! Decides whether some nodes are the larger part of the cluster.
//!
//! Ingress nodes that an autoscaler has stopped stay members until an operator removes them, and can outnumber the
//! others. A majority of the members that store data therefore counts as well. Only the metadata says who is a member:
//! an isolated node would be a majority of the nodes that it reaches. Start at [`Membership::compare_to_half`].

use std::cmp::Ordering;
use std::collections::BTreeSet;

use abide_metadata::Nodes;
use abide_types::{NodeId, Role};

/// The members of the cluster, including dead ones.
#[derive(Debug, Default)]
pub(crate) struct Membership {
    pub(crate) all: BTreeSet<NodeId>,
    /// The members whose roles include storing logs or metadata.
    pub(crate) storing: BTreeSet<NodeId>,
}

impl Membership {
    pub(crate) fn of(nodes: &Nodes) -> Self {
        let storing = nodes.with_role(Role::LogServer).chain(nodes.with_role(Role::MetadataServer));
        Self { all: nodes.members().map(|(node, _)| node).collect(), storing: storing.map(|(node, _)| node).collect() }
    }

    /// Compares the selected members to half of all members, and to half of those that store data. Returns the greater
    /// result.
    pub(crate) fn compare_to_half(&self, is_selected: impl Fn(&NodeId) -> bool) -> Ordering {
        let compare = |members: &BTreeSet<NodeId>| {
            let selected = members.iter().filter(|node| is_selected(node)).count();
            (2 * selected).cmp(&members.len())
        };
        compare(&self.all).max(compare(&self.storing))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_members_or_most_of_those_that_store_data_are_a_majority() {
        let membership = Membership { all: (1..=9).map(NodeId).collect(), storing: (1..=4).map(NodeId).collect() };
        let compare = |selected: &[u32]| membership.compare_to_half(|node| selected.contains(&node.0));
        assert_eq!(compare(&[1, 2, 3]), Ordering::Greater);
        assert_eq!(compare(&[1, 5, 6, 7, 8]), Ordering::Greater);
        assert_eq!(compare(&[1, 2]), Ordering::Equal);
        assert_eq!(compare(&[1, 5, 6, 7]), Ordering::Less);
    }
}
