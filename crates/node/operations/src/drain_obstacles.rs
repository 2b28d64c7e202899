//! Finds what a drain waits for, partition by partition.
//!
//! A replica leaves the node when its replacement has caught up. Then the old segments of the log leave, when all other
//! replicas have flushed the effects of their records.

use std::collections::BTreeSet;

use abide_node_status::peer_calls::NodeStatuses;
use abide_node_status::replicas::MAX_SETTLED_LAG_RECORDS;
use abide_node_status::survival::Forecast;
use abide_rpc::proto::cluster::ReplicaStatus;
use abide_rpc::proto::operations::Obstacle;
use abide_types::{NodeId, PartitionId};

use super::cluster_snapshot::ClusterSnapshot;

/// The number of obstacles in a reply. Operators follow a drain by the number of partitions that are left.
const MAX_OBSTACLES: usize = 64;

/// The obstacles for `partitions`, which have a replica or a segment of their log on `node`.
pub(super) fn find(
    cluster: &ClusterSnapshot,
    statuses: &NodeStatuses,
    node: NodeId,
    partitions: &BTreeSet<PartitionId>,
) -> Vec<Obstacle> {
    let without_room = cluster.forecast(Forecast::without_moves).shortfalls.without_room;
    let drain = Drain { cluster, statuses, node, without_room };
    let obstacles = partitions.iter().flat_map(|partition| drain.obstacles(*partition));
    obstacles.take(MAX_OBSTACLES).collect()
}

struct Drain<'a> {
    cluster: &'a ClusterSnapshot,
    statuses: &'a NodeStatuses,
    /// The node that is drained.
    node: NodeId,
    without_room: Vec<PartitionId>,
}

impl Drain<'_> {
    fn obstacles(&self, partition: PartitionId) -> Vec<Obstacle> {
        let obstacle = |what: &str| vec![obstacle(partition, what.to_owned())];
        let Some(entry) = self.cluster.table.partitions.get(&partition) else {
            return obstacle("the partition is not placed on any node yet");
        };
        if !entry.replicas.contains(&self.node) && !entry.next.contains(&self.node) {
            return self.segment_obstacles(partition, &entry.replicas);
        }
        let rule = self.cluster.rules.partitions.get(&partition);
        if let Some(reason) = rule.and_then(|rule| rule.placement_frozen.as_deref()) {
            return obstacle(&format!("its placement is frozen: {reason}"));
        }
        if self.without_room.contains(&partition) {
            return obstacle("no other node has the disk space for the replica; free some, or start another node");
        }
        if entry.next.is_empty() || entry.next.contains(&self.node) {
            return obstacle("the controller has not started to move the replica");
        }
        let next = entry.next.iter();
        let obstacles: Vec<Obstacle> = next.filter_map(|node| self.replica_obstacle(partition, *node)).collect();
        if obstacles.is_empty() {
            obstacle("all other replicas have caught up; the replica is about to leave")
        } else {
            obstacles
        }
    }

    /// Why the replica on another node cannot replace the one on the drained node yet.
    fn replica_obstacle(&self, partition: PartitionId, node: NodeId) -> Option<Obstacle> {
        let obstacle = |behind: u64, what: String| Some(Obstacle { node: node.0, behind, ..obstacle(partition, what) });
        let status = match self.statuses.get(&node) {
            Some(Ok(_)) => self.replica(node, partition),
            Some(Err(error)) => return obstacle(0, format!("{node} does not answer: {error}")),
            None => return obstacle(0, format!("{node} does not answer")),
        };
        let Some(status) = status else {
            return obstacle(0, format!("{node} has not started its replica"));
        };
        let behind = self.lag(partition, status);
        if !status.state().has_usable_store() {
            let what = format!("the replica on {node} is {}: {}", status.state, status.problem);
            return obstacle(behind, what);
        }
        if behind > MAX_SETTLED_LAG_RECORDS {
            return obstacle(behind, format!("{node} is {behind} records behind"));
        }
        let open = self.cluster.chains.get(&partition)?.last()?;
        let votes = self.cluster.table.partitions.get(&partition)?.replicas.contains(&node);
        if !votes && status.stalled_ms.is_some() {
            return obstacle(behind, format!("{node} is still copying the partition"));
        }
        if votes && open.storage(node).is_none() {
            let what = format!("the log server of {node} does not store the open segment yet");
            return obstacle(0, what);
        }
        None
    }

    /// Why segments of the log are still on the drained node after its replica has left.
    fn segment_obstacles(&self, partition: PartitionId, replicas: &[NodeId]) -> Vec<Obstacle> {
        let segments = self.cluster.chains.get(&partition);
        let segments = segments.iter().flat_map(|chain| chain.segments());
        let held = segments.filter(|segment| segment.nodes().any(|at| at == self.node));
        let ends: Option<Vec<_>> = held.map(|segment| segment.end()).collect();
        let Some(ends) = ends else {
            let what = "the node stores the open segment of the log; the leader is about to start a new one";
            return vec![obstacle(partition, what.to_owned())];
        };
        let Some(end) = ends.into_iter().max() else {
            return Vec::new();
        };
        let last = end.previous().0;
        let behind = replicas.iter().filter_map(|node| {
            let (behind, what) = match self.replica(*node, partition) {
                None => {
                    (0, format!("{node} has not reported which records it has flushed; the old segments end at {last}"))
                }
                Some(status) if status.durable < last => (
                    last - status.durable,
                    format!("{node} has flushed records up to {}, but the old segments end at {last}", status.durable),
                ),
                Some(_) => return None,
            };
            Some(Obstacle { node: node.0, behind, ..obstacle(partition, what) })
        });
        let behind: Vec<Obstacle> = behind.collect();
        if behind.is_empty() {
            let what = "the old segments of the log are about to be trimmed";
            return vec![obstacle(partition, what.to_owned())];
        }
        behind
    }

    fn replica(&self, node: NodeId, partition: PartitionId) -> Option<&ReplicaStatus> {
        let status = self.statuses.get(&node)?.as_ref().ok()?;
        let mut replicas = status.replicas.iter();
        replicas.find(|replica| replica.partition == u32::from(partition.0))
    }

    /// The records that a replica has left to apply, compared with the highest tail that any replica reports.
    fn lag(&self, partition: PartitionId, status: &ReplicaStatus) -> u64 {
        let tails = self.statuses.keys().filter_map(|node| {
            let replica = self.replica(*node, partition)?;
            Some(replica.tail)
        });
        let tail = tails.max().unwrap_or(status.tail);
        tail.saturating_sub(status.applied.saturating_add(1))
    }
}

/// An obstacle that no particular node causes.
fn obstacle(partition: PartitionId, what: String) -> Obstacle {
    Obstacle { partition: partition.0.into(), what, ..Obstacle::default() }
}
