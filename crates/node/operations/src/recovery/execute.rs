//! Carries out the part of a plan that an operator has confirmed. Start at [`carry_out`].
//!
//! One transaction of the metadata recovers a partition. It cuts the chain to the kept records, adds an empty segment on
//! the new replicas, and grants the next epoch. All that follows is ordinary: a leader takes that segment over, and
//! replicas that are behind load a copy. An interruption therefore leaves each partition either as it was, or recovered.

use abide_log::{FenceRequest, LogChain, Segment, SegmentReplica, StorageId};
use abide_metadata::{Nodes, PartitionEntry, PartitionTable, Txn, View, keys};
use abide_node_status::state::Member;
use abide_processor::own_snapshots;
use abide_recovery::is_covered;
use abide_rpc::Service;
use abide_rpc::proto::partition::{Request, request};
use abide_rpc::proto::recovery::partition_copy::Kind;
use abide_rpc::proto::recovery::partition_plan::Step;
use abide_rpc::proto::recovery::{MissingNode, PartitionPlan};
use abide_types::{Epoch, Lsn, NodeId, error_chain};
use futures::future::try_join_all;
use prost::Message as _;
use tonic::Status;

use super::copies::holder;
use super::facts::{Facts, PartitionFacts, is_name_taken};
use super::overview::repository_problem;
use super::plan::plan;
use super::remains::Remains;
use super::survey::{ANSWER_WITHIN, Survey};
use crate::commit;

/// The number of partitions that one request recovers, which bounds the size of its transaction.
const PARTITIONS_MAX: usize = 128;

/// Recovers those of the `confirmed` partitions that are ready for it, and returns their plans. Lets empty nodes take
/// the names of the `missing` ones.
pub(crate) async fn carry_out(
    survey: &Survey<'_>,
    confirmed: &[PartitionPlan],
    missing: &[MissingNode],
) -> Result<Vec<PartitionPlan>, Status> {
    let member = survey.member;
    let before = survey.facts().await?;
    let fenced = due(survey, &before, confirmed)?;
    try_join_all(fenced.iter().map(|recovery| recovery.fence(member))).await?;

    // A leader may have committed further records until the fence.
    let facts = survey.facts().await?;
    let mut due = due(survey, &facts, confirmed)?;
    due.retain(|recovery| fenced.iter().any(|other| other.has_same_chain(recovery)));
    for recovery in &due {
        recovery.decide_on_former_stores(member).await?;
    }
    if !due.is_empty() {
        commit_all(member, &due).await?;
    }
    release_names(member, &facts, missing).await?;
    Ok(due.into_iter().map(|recovery| recovery.plan).collect())
}

/// The confirmed recoveries that can be committed now. Fails if one of them is no longer what was confirmed.
fn due<'a>(survey: &Survey<'_>, facts: &'a Facts, confirmed: &[PartitionPlan]) -> Result<Vec<Recovery<'a>>, Status> {
    let mut due = Vec::new();
    for (partition, plan) in plan(facts, survey.options.accepts_unproven) {
        if plan.step() != Step::Continue || confirmed.iter().all(|other| other.partition != plan.partition) {
            continue;
        }
        if let Some(problem) = repository_problem(partition, &plan) {
            return Err(Status::aborted(problem));
        }
        if !is_covered(&plan, confirmed) {
            return Err(Status::aborted(format!("partition {} has changed since the plan was shown", plan.partition)));
        }
        due.push(Recovery { facts, partition, plan });
    }
    due.truncate(PARTITIONS_MAX);
    Ok(due)
}

/// Commits the recoveries together. Leaders that cannot take over keep requesting epochs, so a change of the partition
/// table only causes another attempt. A change of a chain means that a takeover has succeeded, and fails all attempts.
async fn commit_all(member: &Member, due: &[Recovery<'_>]) -> Result<(), Status> {
    for _ in 0..commit::MAX_ATTEMPTS {
        let mut table: PartitionTable = commit::load(&member.metadata).await?;
        let view = member.metadata.view();
        let mut txn = Txn::new();
        for recovery in due {
            let entry = table.partitions.entry(recovery.partition.id).or_default();
            txn = recovery.add_to(txn, entry, &view)?;
        }
        if commit::commit(&member.metadata, txn.replace(&table)).await? {
            for Recovery { plan, .. } in due {
                tracing::warn!(
                    partition = plan.partition,
                    kept = plan.kept,
                    known = plan.known,
                    "an operator has recovered the log"
                );
            }
            return Ok(());
        }
    }
    Err(Status::aborted("the partitions have changed since the plan was shown"))
}

/// Records that the operator considers the disks of these nodes lost, unless they have returned.
async fn release_names(member: &Member, facts: &Facts, missing: &[MissingNode]) -> Result<(), Status> {
    let change = |nodes: &mut Nodes| {
        let mut has_changed = false;
        for (node, surveyed) in facts.missing() {
            if let Some(entry) = nodes.nodes.get_mut(&node)
                && entry.generation == surveyed.generation
                && is_name_taken(entry)
                && missing.iter().any(|confirmed| confirmed.name == entry.name)
            {
                entry.is_replaced = true;
                has_changed = true;
            }
        }
        Ok(has_changed)
    };
    Ok(commit::change(&member.metadata, change).await?)
}

/// The recovery of one partition.
pub(super) struct Recovery<'a> {
    pub(super) facts: &'a Facts,
    pub(super) partition: &'a PartitionFacts,
    pub(super) plan: PartitionPlan,
}

impl Recovery<'_> {
    /// Closes the open segment on its remaining log servers, as any takeover would.
    async fn fence(&self, member: &Member) -> Result<(), Status> {
        let PartitionFacts { id, chain, .. } = self.partition;
        let segment = chain.epoch();
        let request = FenceRequest {
            partition: *id,
            epoch: segment.next(),
            segment,
            recovery: chain.recoveries().last().copied(),
        };
        for replica in chain.last().map(Segment::members).unwrap_or_default() {
            if self.facts.log(replica.node, *id).is_some() {
                // A refusal means that a later epoch has fenced it.
                let reply = member.log.fence(replica.node, request, ANSWER_WITHIN).await;
                reply.map_err(|error| Status::unavailable(error_chain(&error)))?;
            }
        }
        Ok(())
    }

    fn has_same_chain(&self, other: &Recovery<'_>) -> bool {
        self.partition.id == other.partition.id && self.partition.chain.same_end(&other.partition.chain)
    }

    /// Lets the replicas copy the best store if its node has no proof, and makes room for the leader's replica.
    async fn decide_on_former_stores(&self, member: &Member) -> Result<(), Status> {
        let source = self.plan.best.as_ref().and_then(holder);
        let leader = self.plan.replicas.first().copied().map(NodeId).filter(|leader| Some(*leader) != source);
        if let Some(source) = source {
            self.decide(member, source, request::Kind::AcceptFormerStore).await?;
        }
        if let Some(leader) = leader {
            self.decide(member, leader, request::Kind::RejectFormerStore).await?;
        }
        Ok(())
    }

    async fn decide(&self, member: &Member, node: NodeId, decision: fn(u64) -> request::Kind) -> Result<(), Status> {
        let Some(store) = self.facts.undecided_store(node, self.partition.id) else {
            return Ok(());
        };
        let request = Request { partition: store.partition, kind: Some(decision(store.applied)) };
        let answer = member.fabric.call(node, Service::Partition, request.encode_to_vec().into(), ANSWER_WITHIN).await;
        let name = self.facts.name(node);
        answer
            .map(drop)
            .map_err(|error| Status::unavailable(format!("cannot reach the former store of {name}: {error}")))
    }

    /// Adds the new chain to `txn`, and changes the partition's `entry`.
    fn add_to(&self, mut txn: Txn, entry: &mut PartitionEntry, view: &View) -> Result<Txn, Status> {
        let id = self.partition.id;
        let logs = self.facts.running().filter_map(|(node, _)| self.facts.log(node, id));
        let used = logs.map(|log| Epoch(log.promised)).fold(entry.epoch.max(self.partition.chain.epoch()), Epoch::max);
        let chain = self.chain(used.next())?;
        let mut replicas: Vec<NodeId> = self.plan.replicas.iter().copied().map(NodeId).collect();
        let leader = replicas.first().and_then(|node| Some(view.nodes.get(*node)?.incarnation(*node)));
        replicas.sort_unstable();
        let write_quorum = u8::try_from(self.plan.write_quorum).unwrap_or(u8::MAX);
        *entry = PartitionEntry { epoch: chain.epoch().next(), leader, replicas, next: Vec::new(), write_quorum };

        if let Some(accepted) = self.plan.best.as_ref().filter(|best| best.kind() == Kind::Snapshot && !best.is_proven)
        {
            let key = keys::snapshots(id);
            let mut own = own_snapshots(view, id);
            own.ids.push(accepted.name.clone());
            let document = serde_json::to_vec(&own).expect("strings always serialize to JSON");
            txn = txn.expect(&key, view.raw(&key).map_or(0, |stored| stored.version)).put(&key, document);
        }
        let key = keys::log(id);
        Ok(txn.expect(&key, self.partition.version).put(&key, chain.to_json()))
    }

    /// The chain that has only readable records, and ends with an empty segment of `epoch`.
    pub(super) fn chain(&self, epoch: Epoch) -> Result<LogChain, Status> {
        let Self { facts, partition, plan } = self;
        let member = |node: &u32| {
            let node = NodeId(*node);
            SegmentReplica { node, storage: facts.log(node, partition.id).map(|log| StorageId(log.storage)) }
        };
        let members = plan.replicas.iter().map(member).collect();
        let segment = Segment::open(epoch, Lsn(plan.kept), members, plan.write_quorum as usize);
        let segment = segment.map_err(|error| Status::internal(error_chain(&error)))?;
        let first = Remains::of(facts, partition).first_before(plan.kept);
        Ok(partition.chain.continued(Lsn(first), segment))
    }
}
