//! Converts the metadata, the connections and the reports of nodes to the [`Cluster`] that the planner reads. Also
//! converts the resulting plan to a new partition table. Start at [`cluster`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_metadata::{NodeState, PartitionEntry, PartitionRule, PartitionTable, View};
use abide_rpc::Fabric;
use abide_rpc::proto::cluster::Heard;
use abide_types::{NodeId, NodeIncarnation, PartitionId, Role};

use crate::cluster::{Cluster, ClusterNode, Health, Placement, Rule, Spread};
use crate::liveness::Contact;
use crate::space::ReplicaReport;

/// Reports received from the nodes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reports {
    /// Nodes that are about to stop.
    pub(crate) leaving: BTreeSet<NodeIncarnation>,
    /// The latest report of each node about its replicas.
    pub(crate) replicas: BTreeMap<NodeIncarnation, ReplicaReport>,
    /// The latest report of each node about its connections and its clock, with the time of its arrival.
    pub(crate) heard: BTreeMap<NodeIncarnation, (Instant, Heard)>,
}

impl Reports {
    /// Removes the reports that came from other generations of the node `of`.
    pub(crate) fn forget_others(&mut self, of: NodeIncarnation) {
        self.leaving.retain(|other| other.node != of.node || *other == of);
        self.replicas.retain(|other, _| other.node != of.node || *other == of);
        self.heard.retain(|other, _| other.node != of.node || *other == of);
    }

    /// The nodes that have reported within `validity` that they receive data from `node`.
    fn heard_by(&self, node: NodeId, now: Instant, validity: Duration) -> BTreeSet<NodeId> {
        let reports = self.heard_within(validity, now);
        let heard = reports.filter(|(_, report)| report.nodes.contains(&node.0));
        heard.map(|(witness, _)| witness).collect()
    }

    /// The reports about connections that are not older than `validity`.
    pub(crate) fn heard_within(&self, validity: Duration, now: Instant) -> impl Iterator<Item = (NodeId, &Heard)> {
        let reports = self.heard.iter();
        let recent = reports.filter(move |(_, (at, _))| now < *at + validity);
        recent.map(|(witness, (_, report))| (witness.node, report))
    }
}

/// For this many failure timeouts, a report that one node hears from another counts as evidence that the other is
/// alive.
const WITNESS_VALIDITY: u32 = 3;

/// The state of the connections to all members.
pub(crate) fn contacts(
    own: &Fabric,
    now: Instant,
    view: &View,
    reports: &Reports,
    failure_timeout: Duration,
) -> BTreeMap<NodeId, Contact> {
    let states = Arc::clone(&own.peers().borrow());
    let of = |node: NodeId, entry: &abide_metadata::NodeEntry| {
        let is_own = node == own.identity().node;
        let peer = states.get(&node);
        Contact {
            generation: entry.generation,
            connected: is_own || peer.is_some_and(|peer| peer.connected),
            refused: !is_own && peer.is_some_and(|peer| peer.refused),
            last_heard: if is_own { Some(now) } else { own.last_heard(node).map(Instant::from_std) },
            heard_by: reports.heard_by(node, now, failure_timeout * WITNESS_VALIDITY),
        }
    };
    view.nodes.members().map(|(node, entry)| (node, of(node, entry))).collect()
}

/// The input of the planner; `None` before the cluster is provisioned.
pub(crate) fn cluster(view: &View, health: &BTreeMap<NodeId, Health>, reports: &Reports) -> Option<Cluster> {
    let document = view.cluster.as_ref()?;
    let mut nodes = BTreeMap::new();
    for (node, entry) in view.nodes.members() {
        let incarnation = entry.incarnation(node);
        let hosts = [Role::Worker, Role::LogServer].iter().all(|role| entry.roles.contains(role));
        nodes.insert(
            node,
            ClusterNode {
                generation: entry.generation,
                location: entry.location.clone(),
                eligible: hosts && entry.state == NodeState::Active,
                lacks_roles: !hosts && entry.state == NodeState::Active,
                leaving: reports.leaving.contains(&incarnation),
                health: if entry.roles.contains(&Role::LogServer) {
                    health.get(&node).copied().unwrap_or(Health::Suspect)
                } else {
                    Health::Lost
                },
            },
        );
    }
    nodes.extend(being_replaced(view));
    let table = view.partition_table.partitions.iter();
    let replication = document.replication;
    let configured = |count: u8| (count > 0).then_some(usize::from(count));
    let rules = view.partition_rules.partitions.iter();
    let mut cluster = Cluster {
        replicas: configured(replication.replicas),
        write_quorum: configured(replication.write_quorum),
        spread: Spread { zones: replication.zones.into(), regions: replication.regions.into() },
        rules: rules.map(|(partition, wanted)| (*partition, rule(wanted))).collect(),
        partitions: document.partitions,
        nodes,
        table: table.map(|(partition, entry)| (*partition, placement(entry))).collect(),
        ..Cluster::default()
    };
    for (node, entry) in view.nodes.members() {
        if let Some(report) = reports.replicas.get(&entry.incarnation(node)) {
            let of = |partition: &PartitionId| (*partition, node);
            cluster.behind.extend(report.behind.iter().map(of));
            cluster.caught_up.extend(report.caught_up.iter().map(of));
            cluster.complete.extend(report.complete.iter().map(of));
            cluster.add_space(node, report);
        }
    }
    Some(cluster)
}

/// The removed nodes whose replacements are about to join. They count as lost members while they have replicas, so that
/// the replacement of a volume does not lower a write quorum.
fn being_replaced(view: &View) -> impl Iterator<Item = (NodeId, ClusterNode)> {
    let waiting = view.nodes.nodes.iter().filter(|(node, entry)| {
        entry.is_replaced
            && view.partition_table.partitions.values().any(|placed| placed.holds(**node))
            && view.nodes.members().all(|(_, member)| member.name != entry.name)
    });
    waiting.map(|(node, entry)| {
        let member = ClusterNode {
            generation: entry.generation,
            location: entry.location.clone(),
            eligible: true,
            lacks_roles: false,
            leaving: false,
            health: Health::Lost,
        };
        (*node, member)
    })
}

fn placement(entry: &PartitionEntry) -> Placement {
    Placement {
        epoch: entry.epoch,
        leader: entry.leader,
        replicas: entry.replicas.clone(),
        next: entry.next.clone(),
        write_quorum: entry.write_quorum.into(),
    }
}

fn rule(wanted: &PartitionRule) -> Rule {
    Rule {
        pinned: wanted.pinned,
        leadership_frozen: wanted.leadership_frozen.is_some(),
        placement_frozen: wanted.placement_frozen.is_some(),
    }
}

/// Returns `table` with the `changes` applied. The result keeps the version of `table`, which the compare-and-set
/// expects.
pub(crate) fn changed(table: &PartitionTable, changes: &BTreeMap<PartitionId, Placement>) -> PartitionTable {
    let mut table = table.clone();
    for (partition, placement) in changes {
        table.partitions.insert(
            *partition,
            PartitionEntry {
                epoch: placement.epoch,
                leader: placement.leader,
                replicas: placement.replicas.clone(),
                next: placement.next.clone(),
                write_quorum: u8::try_from(placement.write_quorum).unwrap_or(u8::MAX),
            },
        );
    }
    table
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_metadata::{ClusterDocument, NodeEntry};
    use abide_types::Generation;

    use super::*;

    /// The lowest write quorum of a partition on N1 and N2, after the removal of N2.
    fn floor_after_removal(is_replaced: bool) -> usize {
        let entry = |name: &str, state, is_replaced| NodeEntry {
            name: name.to_owned(),
            generation: Generation(1),
            address: String::new(),
            ingress_address: None,
            admin_address: None,
            roles: vec![Role::Worker, Role::LogServer],
            location: String::new(),
            state,
            directory: 0,
            never_votes: false,
            is_replaced,
            supports: Default::default(),
        };
        let mut view = View::default();
        view.cluster = Some(Arc::new(ClusterDocument::default()));
        let nodes = &mut Arc::make_mut(&mut view.nodes).nodes;
        nodes.insert(NodeId(1), entry("pod-0", NodeState::Active, false));
        nodes.insert(NodeId(2), entry("pod-1", NodeState::Removed, is_replaced));
        let placed = PartitionEntry { replicas: vec![NodeId(1), NodeId(2)], write_quorum: 2, ..Default::default() };
        Arc::make_mut(&mut view.partition_table).partitions.insert(PartitionId(0), placed);
        cluster(&view, &BTreeMap::new(), &Reports::default()).unwrap().quorum_floor(PartitionId(0))
    }

    #[test]
    fn a_removal_lowers_the_write_quorum_unless_it_replaces_a_volume() {
        assert_eq!(floor_after_removal(false), 1);
        assert_eq!(floor_after_removal(true), 2);
    }
}
