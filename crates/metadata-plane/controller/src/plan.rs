//! Determines the changes to the partition table. A pure function of the cluster's state. Start at
//! [`plan`].

use std::collections::BTreeMap;

use abide_types::{NodeId, PartitionId};

use crate::cluster::{Cluster, Placement};
use crate::leadership::Leadership;
use crate::replicas::Replicas;
use crate::step::{Step, Steps};

/// Returns the new placement of each partition that must change, with a new epoch.
///
/// A change of the replicas requires a new epoch even if the leader stays, because an epoch has one
/// segment, and a segment has one replica set.
pub fn plan(cluster: &Cluster) -> BTreeMap<PartitionId, Placement> {
    let mut steps = Steps::of(cluster);
    let steps: BTreeMap<PartitionId, Step> = Replicas::of(cluster)
        .settle()
        .into_iter()
        .map(|(partition, goal)| (partition, steps.toward(partition, goal)))
        .collect();
    let replicas = (steps.iter())
        .map(|(partition, step)| (*partition, step.replicas.clone()))
        .collect();
    let leaders = Leadership::of(cluster, &replicas).settle();
    let mut changes = BTreeMap::new();
    for (partition, Step { replicas, next }) in steps {
        // An epoch needs a leader: wait until a node can lead.
        let Some(leader) = leaders.get(&partition).copied() else {
            continue;
        };
        let current = cluster.table.get(&partition);
        let goal = if next.is_empty() { &replicas } else { &next };
        let placement = Placement {
            epoch: current
                .map(|current| current.epoch)
                .unwrap_or_default()
                .next(),
            leader: Some(leader),
            write_quorum: write_quorum(cluster, &replicas, goal),
            replicas,
            next,
        };
        if !current.is_some_and(|current| current.equals_except_epoch(&placement)) {
            changes.insert(partition, placement);
        }
    }
    changes
}

/// The write quorum of a partition with `replicas`, of which `kept` remain after the current change.
fn write_quorum(cluster: &Cluster, replicas: &[NodeId], kept: &[NodeId]) -> usize {
    let quorum = cluster.quorum_of(kept.len());
    if replicas.len() < 3 {
        return quorum;
    }
    // With a quorum of one, the next takeover would need all replicas, also one that has failed already.
    let least = quorum.max(cluster.quorum_of(replicas.len()).min(2));
    // A replica and its successor are often in one zone. Its loss must not take records that only they have.
    let crowd = most_in_a_zone(cluster, replicas);
    match most_in_a_zone(cluster, kept) < quorum && crowd < replicas.len() {
        true => least.max(crowd + 1),
        false => least,
    }
}

fn most_in_a_zone(cluster: &Cluster, nodes: &[NodeId]) -> usize {
    let zone = |node: &NodeId| cluster.nodes.get(node).map(|member| &member.location);
    let beside = |node| nodes.iter().filter(|it| zone(it) == zone(node)).count();
    nodes.iter().map(beside).max().unwrap_or_default()
}

impl Placement {
    /// Whether the placements differ only in their epochs.
    fn equals_except_epoch(&self, other: &Self) -> bool {
        let quorum = self.write_quorum == 0 || self.write_quorum == other.write_quorum;
        quorum
            && self.leader == other.leader
            && self.replicas == other.replicas
            && self.next == other.next
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
