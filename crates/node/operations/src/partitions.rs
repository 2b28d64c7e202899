//! Partition rules (pins and freezes), and moves of leaders and replicas.
//!
//! Start at [`change_rules`] and [`reassign`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_metadata::{Metadata, NodeState, PartitionEntry, PartitionRule, PartitionRules, PartitionTable};
use abide_node_status::replicas::MAX_SETTLED_LAG_RECORDS;
use abide_rpc::proto::cluster::ReplicaStatus;
use abide_rpc::proto::operations::change_rules::Change;
use abide_rpc::proto::operations::{
    ChangeRules, ChangeRulesReply, Plan, Reassign, ReassignReply, Reassigned, Rule, RulesReply,
};
use abide_types::{NodeId, NodeIncarnation, PartitionId};

use super::cluster_snapshot::{ClusterSnapshot, can_hold_replicas, state_name};
use super::commit::{self, Planned};
use super::effects::{Effects, check_confirmed};
use super::error::OperationError;

/// All rules.
pub(crate) fn rules(cluster: &ClusterSnapshot) -> RulesReply {
    let rules = cluster.rules.partitions.iter();
    RulesReply {
        rules: rules
            .map(|(partition, rule)| Rule {
                partition: partition.0.into(),
                pinned: rule.pinned.map_or(0, |node| node.0),
                leadership_frozen: rule.leadership_frozen.clone().unwrap_or_default(),
                placement_frozen: rule.placement_frozen.clone().unwrap_or_default(),
            })
            .collect(),
    }
}

/// Pins, freezes, unpins or unfreezes partitions.
pub(crate) async fn change_rules(
    cluster: &ClusterSnapshot,
    metadata: &Metadata,
    request: ChangeRules,
) -> Result<ChangeRulesReply, OperationError> {
    let partitions = cluster.partitions(&request.partitions)?;
    let change = request.change.ok_or(OperationError::Missing("a change"))?;
    let change = edit(cluster, &partitions, change)?;
    let mut changed = Vec::new();
    commit::change(metadata, |rules: &mut PartitionRules| {
        changed.clear();
        for partition in &partitions {
            let rule = rules.partitions.entry(*partition).or_default();
            let before = rule.clone();
            change(rule);
            if *rule != before {
                changed.push(partition.0.into());
            }
        }
        rules.partitions.retain(|_, rule| !rule.is_empty());
        Ok(!changed.is_empty())
    })
    .await?;
    Ok(ChangeRulesReply { changed })
}

/// A change that applies to the rule of each partition.
type Edit = Box<dyn Fn(&mut PartitionRule) + Send + Sync>;

fn edit(cluster: &ClusterSnapshot, partitions: &[PartitionId], change: Change) -> Result<Edit, OperationError> {
    Ok(match change {
        Change::Pin(node) => {
            let node = active(cluster, &node)?;
            for partition in partitions {
                let entry = placement(cluster, *partition)?;
                if !target_replicas(entry).contains(&node) {
                    let partition = *partition;
                    return Err(OperationError::NoReplica { node, partition });
                }
            }
            Box::new(move |rule| rule.pinned = Some(node))
        }
        Change::Unpin(_) => Box::new(|rule| rule.pinned = None),
        Change::FreezeLeadership(reason) => Box::new(move |rule| rule.leadership_frozen = Some(reason.clone())),
        Change::UnfreezeLeadership(_) => Box::new(|rule| rule.leadership_frozen = None),
        Change::FreezePlacement(reason) => Box::new(move |rule| rule.placement_frozen = Some(reason.clone())),
        Change::UnfreezePlacement(_) => Box::new(|rule| rule.placement_frozen = None),
    })
}

/// Starts a new epoch for each partition, with the requested leader and replicas.
pub(crate) async fn reassign(
    cluster: &ClusterSnapshot,
    metadata: &Metadata,
    request: &Reassign,
) -> Result<ReassignReply, OperationError> {
    let plan = |cluster: &ClusterSnapshot| {
        let (reply, after) = plan_reassignment(cluster, request)?;
        let warnings = Effects::of(cluster, &after).check()?;
        check_confirmed(&warnings, request.confirmed.as_ref())?;
        let after = Some(after);
        Ok(Planned { reply, after })
    };
    commit::apply(cluster, metadata, plan).await
}

/// Checks a reassignment without making it. The plan has a line for each tolerance that it would lower.
pub(crate) fn warnings(cluster: &ClusterSnapshot, request: &Reassign) -> Result<Plan, OperationError> {
    let (_, after) = plan_reassignment(cluster, request)?;
    Ok(Plan { lines: Effects::of(cluster, &after).check()?, nothing_to_do: false })
}

/// The reply, and the snapshot with the new epochs.
fn plan_reassignment(
    cluster: &ClusterSnapshot,
    request: &Reassign,
) -> Result<(ReassignReply, ClusterSnapshot), OperationError> {
    let partitions = cluster.partitions(&request.partitions)?;
    let leader = match request.leader.as_str() {
        "" => None,
        text => Some(active(cluster, text)?),
    };
    let replicas =
        request.replicas.iter().map(|text| replica_node(cluster, text)).collect::<Result<BTreeSet<NodeId>, _>>()?;
    let quorum = usize::from(cluster.document.replication.write_quorum).max(1);
    if !replicas.is_empty() && replicas.len() < quorum {
        return Err(OperationError::Invalid {
            field: "number of replicas",
            value: u32::try_from(replicas.len()).unwrap_or(u32::MAX),
            rule: format!("the write quorum is {quorum}"),
        });
    }
    for partition in &partitions {
        check(cluster, *partition, leader)?;
    }
    let placement = PlacementRequest {
        leader: leader.and_then(|node| incarnation(cluster, node)),
        replicas: replicas.into_iter().collect(),
    };
    let mut after = cluster.clone();
    let changed = placement.apply_to_all(&partitions, Arc::make_mut(&mut after.table))?;
    // In the same transaction, because the controller could move the partition again before the freeze.
    if !request.freeze.is_empty() {
        let rules = &mut Arc::make_mut(&mut after.rules).partitions;
        for partition in &partitions {
            rules.entry(*partition).or_default().placement_frozen = Some(request.freeze.clone());
        }
    }
    let partitions = changed.into_iter().map(reassigned).collect();
    Ok((ReassignReply { partitions }, after))
}

/// The requested placement, which applies to each partition of the request.
struct PlacementRequest {
    leader: Option<NodeIncarnation>,
    /// Empty if the replicas do not change.
    replicas: Vec<NodeId>,
}

impl PlacementRequest {
    /// Starts the next epoch of each partition.
    fn apply_to_all(
        &self,
        partitions: &[PartitionId],
        table: &mut PartitionTable,
    ) -> Result<BTreeMap<PartitionId, PartitionEntry>, OperationError> {
        let mut changed = BTreeMap::new();
        for partition in partitions.iter().copied() {
            let entry = table
                .partitions
                .get_mut(&partition)
                .filter(|entry| entry.leader.is_some())
                .ok_or(OperationError::NotPlaced { partition })?;
            self.apply(partition, entry)?;
            changed.insert(partition, entry.clone());
        }
        Ok(changed)
    }

    /// Starts the next epoch of one partition.
    fn apply(&self, partition: PartitionId, entry: &mut PartitionEntry) -> Result<(), OperationError> {
        if !self.replicas.is_empty() {
            entry.begin_move(&self.replicas);
        }
        if let Some(leader) = self.leader {
            if !target_replicas(entry).contains(&leader.node) {
                let node = leader.node;
                return Err(OperationError::NoReplica { node, partition });
            }
            entry.leader = Some(leader);
        }
        entry.epoch = entry.epoch.next();
        Ok(())
    }
}

/// Checks that the partition can get this leader.
fn check(cluster: &ClusterSnapshot, partition: PartitionId, leader: Option<NodeId>) -> Result<(), OperationError> {
    let entry = placement(cluster, partition)?;
    let Some(node) = leader else {
        return Ok(());
    };
    if !entry.replicas.contains(&node) {
        return Err(OperationError::NoReplica { node, partition });
    }
    let pinned = cluster.rules.partitions.get(&partition);
    if let Some(other) = pinned.and_then(|rule| rule.pinned)
        && other != node
    {
        let node = other;
        return Err(OperationError::Pinned { partition, node });
    }
    let Some(Ok(status)) = cluster.statuses.get(&node) else {
        return Err(OperationError::Unreachable { node });
    };
    let of_partition = |replica: &&ReplicaStatus| replica.partition == u32::from(partition.0);
    let detail = match status.replicas.iter().find(of_partition) {
        None => "it has not started its replica".to_owned(),
        Some(replica) if !replica.state().is_current() => {
            format!("it is {}", replica.state)
        }
        Some(replica) => {
            let lag = replica.tail.saturating_sub(replica.applied + 1);
            if lag <= MAX_SETTLED_LAG_RECORDS {
                return Ok(());
            }
            format!("it is {lag} records behind")
        }
    };
    Err(OperationError::NotCaughtUp { node, partition, detail })
}

fn placement(cluster: &ClusterSnapshot, partition: PartitionId) -> Result<&PartitionEntry, OperationError> {
    let entry = cluster.table.partitions.get(&partition);
    entry.ok_or(OperationError::NotPlaced { partition })
}

/// The replicas after a running move.
fn target_replicas(entry: &PartitionEntry) -> &[NodeId] {
    if entry.next.is_empty() { &entry.replicas } else { &entry.next }
}

/// Finds a node that is active and reachable.
fn active(cluster: &ClusterSnapshot, text: &str) -> Result<NodeId, OperationError> {
    let (node, entry) = cluster.node(text)?;
    if entry.state != NodeState::Active {
        let state = state_name(entry.state);
        return Err(OperationError::NotActive { node, state });
    }
    if !cluster.is_alive(node) {
        return Err(OperationError::Unreachable { node });
    }
    Ok(node)
}

/// Finds a node that can get replicas.
fn replica_node(cluster: &ClusterSnapshot, text: &str) -> Result<NodeId, OperationError> {
    let node = active(cluster, text)?;
    let entry = cluster.nodes.get(node);
    if entry.is_some_and(can_hold_replicas) { Ok(node) } else { Err(OperationError::MissingRoles { node }) }
}

fn incarnation(cluster: &ClusterSnapshot, node: NodeId) -> Option<NodeIncarnation> {
    let entry = cluster.nodes.get(node)?;
    Some(entry.incarnation(node))
}

fn reassigned((partition, entry): (PartitionId, PartitionEntry)) -> Reassigned {
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    Reassigned {
        partition: partition.0.into(),
        epoch: entry.epoch.0,
        leader: entry.leader.map_or(0, |leader| leader.node.0),
        replicas: numbers(&entry.replicas),
        next: numbers(&entry.next),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_types::{Epoch, Generation};

    use super::*;
    use crate::samples::{cluster, kill, place, set_replication};

    fn nodes(nodes: &[u32]) -> Vec<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    fn placed(leader: Option<u32>, replicas: &[u32]) -> Result<PartitionEntry, OperationError> {
        let incarnation = |node: u32| NodeIncarnation { node: NodeId(node), generation: Generation(1) };
        let mut entry = PartitionEntry {
            epoch: Epoch(4),
            leader: Some(incarnation(1)),
            replicas: nodes(&[1, 2, 3]),
            ..PartitionEntry::default()
        };
        let placement = PlacementRequest { leader: leader.map(incarnation), replicas: nodes(replicas) };
        placement.apply(PartitionId(0), &mut entry).map(|()| entry)
    }

    #[test]
    fn old_replicas_stay_until_the_new_ones_have_caught_up() {
        let entry = placed(None, &[2, 3, 4]).unwrap();
        assert_eq!(entry.epoch, Epoch(5));
        assert_eq!(entry.replicas, nodes(&[1, 2, 3]));
        assert_eq!(entry.next, nodes(&[2, 3, 4]));
        let grown = placed(None, &[1, 2, 3, 4, 5]).unwrap();
        assert_eq!(grown.replicas, nodes(&[1, 2, 3]));
        assert_eq!(grown.next, nodes(&[1, 2, 3, 4, 5]));
    }

    #[test]
    fn a_new_epoch_is_refused_while_no_takeover_could_succeed() {
        let mut cluster = cluster(3);
        set_replication(&mut cluster, 2, 1);
        place(&mut cluster, &[1, 2], &[(1, &[1, 2])]);
        let seal = Reassign::default();
        assert_eq!(warnings(&cluster, &seal).unwrap().lines, [""; 0]);
        kill(&mut cluster, 2);
        let refused = warnings(&cluster, &seal);
        assert!(matches!(refused, Err(OperationError::WouldStop { .. })));
    }

    #[test]
    fn a_frozen_placement_on_fewer_nodes_warns() {
        let request = Reassign {
            replicas: vec!["N1".to_owned(), "N4".to_owned()],
            freeze: "audit".to_owned(),
            ..Reassign::default()
        };
        assert_eq!(
            warnings(&cluster(4), &request).unwrap().lines,
            ["Warning: partition 0 will survive the failure of 0 nodes instead of 1."]
        );
    }

    #[test]
    fn a_placement_needs_room() {
        let request = Reassign { replicas: ["1", "2", "4"].map(String::from).into(), ..Reassign::default() };
        assert!(warnings(&crate::samples::with_room(100), &request).is_ok());
        assert!(matches!(warnings(&crate::samples::with_room(99), &request), Err(OperationError::NoRoom(_))));
    }

    #[test]
    fn a_leader_must_be_among_the_new_replicas() {
        let entry = placed(Some(2), &[]).unwrap();
        assert_eq!(entry.leader.unwrap().node, NodeId(2));
        assert_eq!(entry.write_quorum, 0);
        assert!(matches!(placed(Some(1), &[2, 3, 4]), Err(OperationError::NoReplica { .. })));
    }
}
