//! Chooses the replicas with which recovered partitions continue. Start at [`Successors::choose`].

use std::collections::BTreeMap;

use abide_metadata::{NodeEntry, NodeState};
use abide_types::{NodeId, Role};

use super::facts::{Facts, PartitionFacts};
use super::remains::Remains;

/// Spreads the new replicas of one plan over the nodes. The controller improves the placement afterwards.
pub(super) struct Successors<'a> {
    facts: &'a Facts,
    /// The number of new replicas of each node.
    added: BTreeMap<NodeId, usize>,
}

impl<'a> Successors<'a> {
    pub(super) fn among(facts: &'a Facts) -> Self {
        Self { facts, added: BTreeMap::new() }
    }

    /// The voters of `partition`, the leader first. `source` is the node with the best copy. They are fewer than the
    /// write quorum if too few nodes run.
    pub(super) fn choose(
        &mut self,
        partition: &PartitionFacts,
        remains: &Remains,
        source: Option<NodeId>,
    ) -> Vec<NodeId> {
        let facts = self.facts;
        let entry = &partition.entry;
        let has_data = |node: NodeId| Some(node) == source || entry.holds(node) || remains.is_present(node);
        let is_full = |node: NodeId| facts.status(node).and_then(|status| status.disk).is_some_and(|disk| disk.is_full);
        let mut candidates: Vec<(NodeId, &NodeEntry)> = facts.running().collect();
        candidates.retain(|(node, member)| has_roles(member) && (member.state == NodeState::Active || has_data(*node)));

        let (configured, _) = facts.replication.effective(entry.replicas.len());
        let wanted = entry.replicas.len().min(configured.into());
        let mut chosen: Vec<(NodeId, &NodeEntry)> = Vec::new();
        while chosen.len() < wanted && !candidates.is_empty() {
            candidates.sort_by_key(|(node, member)| {
                (
                    Some(*node) != source,
                    is_full(*node),
                    chosen.is_empty() && facts.undecided_store(*node, partition.id).is_some(),
                    !remains.is_present(*node),
                    !has_data(*node),
                    chosen.iter().filter(|(_, other)| other.location == member.location).count(),
                    self.added.get(node).copied().unwrap_or(0),
                    *node,
                )
            });
            let (node, member) = candidates.remove(0);
            *self.added.entry(node).or_default() += usize::from(!has_data(node));
            chosen.push((node, member));
        }
        chosen.into_iter().map(|(node, _)| node).collect()
    }
}

/// The write quorum after a recovery: the one in force, unless an operator has configured a lower one. The controller
/// cannot apply that without a takeover.
pub(super) fn write_quorum(facts: &Facts, partition: &PartitionFacts) -> usize {
    let (_, configured) = facts.replication.effective(partition.entry.replicas.len());
    partition.entry.quorum(facts.replication).min(configured.into())
}

/// The present voters of `partition` that run.
pub(super) fn running_voters(facts: &Facts, partition: &PartitionFacts) -> Vec<NodeId> {
    let able = facts.running().filter(|(_, member)| has_roles(member));
    able.map(|(node, _)| node).filter(|node| partition.entry.replicas.contains(node)).collect()
}

/// Whether a member can have a replica.
pub(super) fn has_roles(member: &NodeEntry) -> bool {
    member.roles.contains(&Role::Worker) && member.roles.contains(&Role::LogServer)
}
