//! The planner: a pure function from the state of the cluster to the changes of the partition table.
//!
//! A plan has three phases. [`Replicas`] selects the nodes that should finally store each partition. [`Steps`]
//! determines the next safe step toward that goal. [`LeaderSelection`] then selects a leader among the voters of that step.
//! Start at [`plan`].

use std::collections::BTreeMap;

use abide_types::{NodeIncarnation, PartitionId};

use crate::cluster::{Cluster, Placement};
use crate::leadership::LeaderSelection;
use crate::replicas::Replicas;
use crate::step::{Step, Steps};

/// Returns the new placement of each partition that must change.
///
/// A change of the voters requires a new epoch even if the leader stays, because an epoch has one segment, and a
/// segment has one replica set. Learners come and go within an epoch.
pub fn plan(cluster: &Cluster) -> BTreeMap<PartitionId, Placement> {
    let mut steps = Steps::of(cluster);
    let steps: BTreeMap<PartitionId, Step> = Replicas::of(cluster)
        .settle()
        .into_iter()
        .map(|(partition, goal)| (partition, steps.toward(partition, goal)))
        .collect();
    let leaders = LeaderSelection::of(cluster, &steps).settle();
    let mut changes = BTreeMap::new();
    for (partition, step) in steps {
        // An epoch needs a leader: wait until a node can lead.
        let Some(leader) = leaders.get(&partition).copied() else {
            continue;
        };
        let current = cluster.table.get(&partition).cloned().unwrap_or_default();
        let mut placement = Placement {
            epoch: current.epoch,
            leader: Some(leader),
            replicas: step.replicas,
            next: step.next,
            write_quorum: step.write_quorum,
        };
        if current.shares_segment_with(&placement) {
            if current.next == placement.next {
                continue;
            }
        } else if would_stop(cluster, partition, &current) {
            continue;
        } else {
            placement.epoch = current.epoch.next();
        }
        changes.insert(partition, placement);
    }
    changes
}

/// Whether a new epoch would stop a partition whose leader still commits.
///
/// A takeover can need more replicas than a write. For example, with two replicas and a write quorum of one, the leader
/// commits while the other replica is down. But no takeover can succeed until that replica returns.
fn would_stop(cluster: &Cluster, partition: PartitionId, current: &Placement) -> bool {
    let runs = |leader: NodeIncarnation| {
        cluster
            .nodes
            .get(&leader.node)
            .is_some_and(|member| member.generation == leader.generation && !member.leaving && !member.health.is_dead())
    };
    let live = cluster.live(&current.replicas);
    current.leader.is_some_and(runs)
        && !cluster.taking_over.contains(&partition)
        && live >= cluster.quorum_in(current)
        && !cluster.can_take_over(partition, current)
}

impl Placement {
    /// Whether `other` can follow this placement within the same epoch: both have the same leader, voters and write
    /// quorum. A write quorum of 0, which earlier versions wrote, matches any other.
    fn shares_segment_with(&self, other: &Self) -> bool {
        let quorum = self.write_quorum == 0 || self.write_quorum == other.write_quorum;
        quorum && self.leader == other.leader && self.replicas == other.replicas
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
