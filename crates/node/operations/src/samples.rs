//! Constructed clusters for the tests of commands. Start at [`cluster`].

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_controller::Health;
use abide_log::{LogChain, Segment, SegmentReplica, StorageId};
use abide_metadata::{ClusterDocument, NodeEntry, NodeState, PartitionEntry, Replication, Supports};
use abide_rpc::proto::cluster::{LogStatus, MetadataServerStatus, NodeStatus, ReplicaStatus, SegmentStatus, VoterSet};
use abide_types::{Epoch, Generation, Lsn, NodeId, NodeIncarnation, PartitionId, Role};

use crate::cluster_snapshot::ClusterSnapshot;

/// The LSN after the last record of each log.
const TAIL: u64 = 1000;
const STORAGE: u64 = 1;

/// Active and living nodes, of which up to five vote. Partition 0 is on the first three, with a write quorum of two.
pub(crate) fn cluster(nodes: u32) -> ClusterSnapshot {
    let mut cluster = ClusterSnapshot {
        document: Arc::new(ClusterDocument {
            partitions: 1,
            features: ["learners".to_owned()].into(),
            ..ClusterDocument::default()
        }),
        voters_max: 5,
        ..ClusterSnapshot::default()
    };
    for node in (1..=nodes).map(NodeId) {
        let entry = NodeEntry {
            name: format!("node{}", node.0),
            generation: Generation(1),
            address: String::new(),
            ingress_address: None,
            admin_address: None,
            roles: Role::ALL.to_vec(),
            location: String::new(),
            state: NodeState::Active,
            directory: 0,
            never_votes: false,
            is_replaced: false,
            supports: Supports::default(),
        };
        Arc::make_mut(&mut cluster.nodes).nodes.insert(node, entry);
        cluster.health.insert(node, Health::Stable);
        Arc::make_mut(&mut cluster.statuses).insert(node, Ok(NodeStatus::default()));
    }
    set_replication(&mut cluster, 3, 2);
    set_voters(&mut cluster, &Vec::from_iter(1..=nodes.min(5)));
    let replicas = Vec::from_iter(1..=nodes.min(3));
    place(&mut cluster, &replicas, &[(1, &replicas)]);
    cluster
}

/// Places partition 0 on `replicas`, of which the first leads, and its log on the nodes of `segments`.
///
/// The segment of epoch `e` begins at LSN `10 * e`. All nodes have flushed all records that they should have.
pub(crate) fn place(cluster: &mut ClusterSnapshot, replicas: &[u32], segments: &[(u64, &[u32])]) {
    let replication = cluster.document.replication;
    let mut chain = LogChain::default();
    for (epoch, nodes) in segments {
        let member = |node: &u32| SegmentReplica { node: NodeId(*node), storage: Some(StorageId(STORAGE)) };
        let members = nodes.iter().map(member);
        let quorum = replication.quorum_of(nodes.len());
        let segment = Segment::open(Epoch(*epoch), Lsn(*epoch * 10), members.collect(), quorum);
        chain = chain.extended(segment.unwrap());
    }
    let entry = PartitionEntry {
        epoch: chain.epoch(),
        leader: Some(NodeIncarnation { node: NodeId(replicas[0]), generation: Generation(1) }),
        replicas: replicas.iter().copied().map(NodeId).collect(),
        ..PartitionEntry::default()
    };
    Arc::make_mut(&mut cluster.table).partitions = BTreeMap::from([(PartitionId(0), entry)]);
    for (node, status) in Arc::make_mut(&mut cluster.statuses) {
        let status = status.as_mut().unwrap();
        let replica = ReplicaStatus {
            role: if node.0 == replicas[0] { "leader" } else { "follower" }.to_owned(),
            state: "active".to_owned(),
            applied: TAIL - 1,
            durable: TAIL - 1,
            tail: TAIL,
            ..ReplicaStatus::default()
        };
        status.replicas = Vec::from_iter(replicas.contains(&node.0).then_some(replica));
        status.logs = vec![log(&chain, *node)];
    }
    cluster.chains = Arc::new(BTreeMap::from([(PartitionId(0), chain)]));
}

fn log(chain: &LogChain, node: NodeId) -> LogStatus {
    let stored = chain.segments().iter().filter(|segment| segment.storage(node).is_some());
    let stored = stored.map(|segment| SegmentStatus {
        epoch: segment.epoch().0,
        base: segment.base().0,
        tail: segment.end().map_or(TAIL, |end| end.0),
        ..SegmentStatus::default()
    });
    LogStatus { storage: STORAGE, segments: stored.collect(), ..LogStatus::default() }
}

pub(crate) fn set_replication(cluster: &mut ClusterSnapshot, replicas: u8, write_quorum: u8) {
    Arc::make_mut(&mut cluster.document).replication = Replication { replicas, write_quorum, ..Replication::default() };
}

pub(crate) fn set_voters(cluster: &mut ClusterSnapshot, voters: &[u32]) {
    for status in Arc::make_mut(&mut cluster.statuses).values_mut().flatten() {
        status.metadata_server = Some(MetadataServerStatus {
            leader: voters[0],
            voters: voters.to_vec(),
            voter_sets: vec![VoterSet { voters: voters.to_vec() }],
            ..MetadataServerStatus::default()
        });
    }
}

/// Four nodes. The partition has 100 MiB, and the fourth node has no replica and this room.
pub(crate) fn with_room(mib: u64) -> ClusterSnapshot {
    let mut cluster = cluster(4);
    status(&mut cluster, 1).replicas[0].store_bytes = 100 << 20;
    status(&mut cluster, 4).disk.get_or_insert_default().free_bytes = Some(mib << 20);
    cluster
}

/// The entry of a node in the metadata.
pub(crate) fn entry(cluster: &mut ClusterSnapshot, node: u32) -> &mut NodeEntry {
    let nodes = Arc::make_mut(&mut cluster.nodes);
    nodes.nodes.get_mut(&NodeId(node)).unwrap()
}

/// What a node reports.
pub(crate) fn status(cluster: &mut ClusterSnapshot, node: u32) -> &mut NodeStatus {
    let status = Arc::make_mut(&mut cluster.statuses).get_mut(&NodeId(node));
    status.unwrap().as_mut().unwrap()
}

/// Sets the last record that the replica on `node` has applied, and the last that it has flushed.
pub(crate) fn set_progress(cluster: &mut ClusterSnapshot, node: u32, applied: u64, durable: u64) {
    let replica = &mut status(cluster, node).replicas[0];
    replica.applied = applied;
    replica.durable = durable;
}

/// The node does not answer, and the failure detector has noticed it.
pub(crate) fn kill(cluster: &mut ClusterSnapshot, node: u32) {
    Arc::make_mut(&mut cluster.statuses).remove(&NodeId(node));
    cluster.health.insert(NodeId(node), Health::Dead);
}
