//! Decides what a recovery does with each partition. The functions are pure. Start at [`plan`].

use abide_metadata::NodeEntry;
use abide_rpc::proto::recovery::partition_copy::Kind;
use abide_rpc::proto::recovery::partition_plan::Step;
use abide_rpc::proto::recovery::{PartitionCopy, PartitionPlan};
use abide_rpc::{ReplicaRole, ReplicaState};
use abide_types::{Lsn, Role};

use super::copies::{Choice, holder};
use super::facts::{Facts, PartitionFacts};
use super::remains::Remains;
use super::successors::{Successors, has_roles, running_voters, write_quorum};

/// The plans of all partitions that are not [intact](is_intact), each with its facts.
pub(super) fn plan(facts: &Facts, accepts_unproven: bool) -> Vec<(&PartitionFacts, PartitionPlan)> {
    let mut successors = Successors::among(facts);
    let affected = facts.partitions.iter().filter(|partition| !is_intact(facts, partition));
    let plans = affected.map(|partition| {
        let planner = Planner { facts, partition, remains: Remains::of(facts, partition) };
        (partition, planner.plan(&mut successors, accepts_unproven))
    });
    plans.collect()
}

/// Whether a partition serves, and another leader could take it over.
pub(super) fn is_intact(facts: &Facts, partition: &PartitionFacts) -> bool {
    let leader = partition.entry.leader.and_then(|leader| facts.replica(leader.node, partition.id));
    let leads = leader.is_some_and(|leader| {
        leader.role() == ReplicaRole::Leader
            && leader.state() == ReplicaState::Active
            && leader.epoch == partition.entry.epoch.0
    });
    leads && can_commit(facts, partition) && Remains::of(facts, partition).has_quorum()
}

fn can_commit(facts: &Facts, partition: &PartitionFacts) -> bool {
    running_voters(facts, partition).len() >= partition.entry.quorum(facts.replication)
}

struct Planner<'a> {
    facts: &'a Facts,
    partition: &'a PartitionFacts,
    remains: Remains,
}

impl Planner<'_> {
    fn plan(&self, successors: &mut Successors<'_>, accepts_unproven: bool) -> PartitionPlan {
        let Self { facts, partition, remains } = self;
        let Choice { best, offered } = Choice::of(facts, partition, remains, accepts_unproven);
        let kept = best.as_ref().map_or(Lsn::FIRST.0, |best| best.reach);
        let known = kept.max(remains.tail).max(remains.committed);
        let write_quorum = write_quorum(facts, partition);
        let mut plan = PartitionPlan {
            partition: partition.id.0.into(),
            written_at: best.as_ref().map_or(0, |best| best.created_at),
            best,
            offered,
            kept,
            known,
            is_lossless: remains.has_quorum() && kept == known,
            lost_voters: remains.lost_voters(),
            write_quorum: u32::try_from(write_quorum).unwrap_or(u32::MAX),
            ignored: partition.snapshots.ignored.clone(),
            ..PartitionPlan::default()
        };
        if let Some(reason) = self.unknown_copy() {
            plan.waits_for = reason;
        } else if self.heals(&plan) {
            plan.waits_for = self.activity();
        } else {
            let source = plan.best.as_ref().and_then(holder);
            plan.replicas = successors.choose(partition, remains, source).iter().map(|node| node.0).collect();
            plan.set_step(if plan.replicas.len() < write_quorum { Step::AddNodes } else { Step::Continue });
        }
        plan
    }

    /// Why a running node may have a better copy than it has reported.
    fn unknown_copy(&self) -> Option<String> {
        let facts = self.facts;
        let id = self.partition.id;
        let stores_data =
            |member: &NodeEntry| member.roles.contains(&Role::Worker) || member.roles.contains(&Role::LogServer);
        if let Some(member) =
            facts.processes.starting.iter().filter_map(|node| facts.nodes.get(*node)).find(|member| stores_data(member))
        {
            return Some(format!("{} is starting, and may have a copy", member.name));
        }
        let mut voters = facts.running().filter(|(node, _)| self.partition.entry.replicas.contains(node));
        if let Some((_, member)) = voters.find(|(_, member)| !has_roles(member)) {
            return Some(format!("restart {} with the roles worker and log-server, or stop it", member.name));
        }
        running_voters(facts, self.partition).into_iter().find_map(|node| match facts.replica(node, id) {
            None if facts.former_store(node, id).is_none() => Some(format!("{} opens its store", facts.name(node))),
            Some(replica) if replica.store.is_some_and(|store| store.is_loading) => {
                Some(format!("{} loads a copy ({} MiB so far)", facts.name(node), replica.copied_bytes >> 20))
            }
            _ => None,
        })
    }

    /// Whether the partition will serve with all its records if it is left alone.
    fn heals(&self, plan: &PartitionPlan) -> bool {
        let Self { facts, partition, remains } = self;
        let mut voters = running_voters(facts, partition).into_iter();
        plan.is_lossless
            && !partition.is_chain_lost
            && remains.committed <= remains.tail
            && can_commit(facts, partition)
            && voters.any(|node| facts.undecided_store(node, partition.id).is_none())
            && plan.best.as_ref().is_none_or(|best| self.is_found_by_replicas(best))
            && !self.waits_for_lost_records(plan.kept)
    }

    /// Whether the replicas continue from `copy` without an operator.
    fn is_found_by_replicas(&self, copy: &PartitionCopy) -> bool {
        // The nodes report at different moments, so a replica that runs can seem to be ahead of its log.
        let replica = holder(copy).and_then(|node| self.facts.replica(node, self.partition.id));
        let follows = replica.is_some_and(|replica| replica.state() != ReplicaState::Stopped);
        copy.is_proven && (copy.reach == self.remains.tail || follows || copy.kind() == Kind::Backup)
    }

    /// Whether a replica that is behind would wait for a missing node, instead of loading a copy.
    fn waits_for_lost_records(&self, kept: u64) -> bool {
        let first = Lsn(self.remains.first_before(kept));
        let mut earlier =
            self.partition.chain.segments().iter().filter(|segment| segment.end().is_some_and(|end| end <= first));
        earlier.any(|segment| self.facts.missing().any(|(missing, _)| segment.nodes().any(|node| node == missing)))
    }

    /// What the leader of a partition that heals is doing.
    fn activity(&self) -> String {
        let leader = self.partition.entry.leader.map(|leader| leader.node);
        let Some((node, replica)) = leader.and_then(|node| Some((node, self.facts.replica(node, self.partition.id)?)))
        else {
            return "the cluster chooses a leader".to_owned();
        };
        let name = self.facts.name(node);
        match replica.state() {
            ReplicaState::Stopped => format!("it has stopped on {name}: {}; see `abidectl status`", replica.problem),
            ReplicaState::Rebuilding if !replica.restore_failure.is_empty() => {
                format!("{name} cannot load a copy: {}", replica.restore_failure)
            }
            ReplicaState::Rebuilding => {
                format!("{name} fetches a copy ({} min so far)", replica.epoch_age_ms.unwrap_or(0) / 60_000)
            }
            _ => format!("{name} takes the log over"),
        }
    }
}
