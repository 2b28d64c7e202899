//! Predicts where the cluster ends up if no further node fails or returns. Start at [`Forecast::of`].
//!
//! The real planner of the controller and the real selection of metadata voters run until they change nothing. Each
//! step is judged, because a step can stop a partition although the final placement would serve.

use std::collections::{BTreeMap, BTreeSet};

use abide_controller::{Cluster, Health, Placement, Shortfalls, Space, plan, shortfalls};
use abide_metadata::{Nodes, PartitionRules, VoterSelection};
use abide_probe::flaw::{self, Flaw};
use abide_rpc::proto::cluster::ClusterStatus;
use abide_types::{NodeId, PartitionId};

use super::layout::{Layout, Quorum};
use super::observed::Chains;
use super::verdict::Outage;
use crate::moves::planner_input;

/// Replacing a replica or a voter takes at most two steps, so this is enough for the largest sets.
const STEPS_MAX: usize = 40;

/// The cluster from which a forecast starts. A command passes it with its change applied.
#[derive(Debug, Clone, Copy)]
pub struct ForecastInput<'a> {
    /// The nodes, the partition table and the replication.
    pub status: &'a ClusterStatus,
    /// The chains of the logs.
    pub chains: &'a Chains,
    /// The document from which the voters are selected.
    pub nodes: &'a Nodes,
    /// The rules of operators.
    pub rules: &'a PartitionRules,
    /// The health of the nodes. The controller replaces the replicas of those that are lost.
    pub health: &'a BTreeMap<NodeId, Health>,
    /// The maximum number of metadata voters.
    pub voters_max: usize,
}

/// The result of all moves that the cluster makes by itself.
#[derive(Debug, Clone)]
pub struct Forecast {
    /// The layout after the last move.
    pub layout: Layout,
    /// The parts that do not serve at the beginning or after some step.
    pub outage: Outage,
    /// What the moves copy, and what they cannot achieve.
    pub shortfalls: Shortfalls,
    /// The disks before the first move.
    pub space: Space,
}

impl Forecast {
    /// Moves the votes and the replicas.
    pub fn of(input: ForecastInput<'_>) -> Self {
        let mut forecast = Self::of_voters(input);
        forecast.move_replicas(input);
        forecast
    }

    /// Moves only the metadata votes, which takes much less time in a large cluster.
    pub fn of_voters(input: ForecastInput<'_>) -> Self {
        let mut layout = Layout::of(input.status, input.chains);
        let mut outage = layout.survival().outage();
        let members = input.nodes.members().map(|(node, _)| node);
        let caught_up: BTreeSet<NodeId> = members.filter(|node| layout.answers(*node)).collect();
        let selection = VoterSelection {
            nodes: input.nodes,
            caught_up: &caught_up,
            // The forecast is about the end of each drain.
            still_serving: &BTreeSet::new(),
            leader: NodeId(input.status.metadata_leader),
            voters_max: input.voters_max,
        };
        for _ in 0..STEPS_MAX {
            let Some(last) = layout.voter_sets.last() else {
                break;
            };
            let next = vec![Quorum::majority(selection.next(&last.nodes))];
            if next == layout.voter_sets {
                break;
            }
            if flaw::is_planted(Flaw::VotersWithoutMajority) {
                break;
            }
            outage.metadata |= !Quorum::all_met(&next, |node| layout.answers(node));
            layout.voter_sets = next;
        }
        Self { layout, outage, shortfalls: Shortfalls::default(), space: Space::default() }
    }

    /// Like [`Self::of_voters`], with the shortfalls of the present partition table.
    pub fn without_moves(input: ForecastInput<'_>) -> Self {
        Self { shortfalls: shortfalls(&planner_input(input.status, input.rules)), ..Self::of_voters(input) }
    }

    fn move_replicas(&mut self, input: ForecastInput<'_>) {
        let mut cluster = planner_input(input.status, input.rules);
        // A move for balance keeps the number of replicas, and never makes their spread worse.
        cluster.balances = false;
        for (node, member) in &mut cluster.nodes {
            if input.health.get(node) == Some(&Health::Lost) {
                member.health = Health::Lost;
            }
        }
        for _ in 0..STEPS_MAX {
            self.finish_step(&mut cluster);
            let changes = plan(&cluster);
            if changes.is_empty() {
                break;
            }
            for (id, placement) in changes {
                if cluster.table.get(&id).map(|placement| placement.epoch) != Some(placement.epoch) {
                    self.begin_epoch(id, &placement.replicas, placement.write_quorum);
                }
                cluster.table.insert(id, placement);
            }
        }
        self.shortfalls = shortfalls(&cluster);
        self.space = cluster.space.clone();
        // A move that waits for a dead node ends like this when the node returns or is replaced.
        for (id, Placement { next, .. }) in &cluster.table {
            if !next.is_empty() && !self.outage.partitions.contains(id) {
                let partition = self.layout.partitions.entry(*id).or_default();
                partition.begin_epoch(next, cluster.quorum_of(next.len()));
                partition.catch_up();
            }
        }
    }

    fn begin_epoch(&mut self, id: PartitionId, voters: &[NodeId], write_quorum: usize) {
        let partition = self.layout.partitions.entry(id).or_default();
        partition.begin_epoch(voters, write_quorum);
    }

    /// Notes what the last step has stopped. All other partitions end their takeovers and their copies.
    fn finish_step(&mut self, cluster: &mut Cluster) {
        let outage = self.layout.survival().outage();
        cluster.caught_up.clear();
        for (id, partition) in &mut self.layout.partitions {
            let placement = cluster.table.get(id);
            if let Some(placement) = placement.filter(|_| !outage.partitions.contains(id)) {
                partition.catch_up();
                partition.leader = placement.leader.map(|leader| leader.node);
                let holders = placement.replicas.iter().chain(&placement.next);
                cluster.caught_up.extend(holders.map(|node| (*id, *node)));
            }
        }
        self.outage.add(outage);
    }
}
