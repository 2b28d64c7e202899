//! Describes a recovery to the operator: the [whole plan](whole_plan), or [its first step](metadata_plan).

use std::time::Duration;

use abide_log::{ReadOutcome, ReadRequest, Segment};
use abide_metadata::{MetadataServer, View};
use abide_node_status::backup_schedule::Schedule;
use abide_node_status::node_order::NodeOrder;
use abide_node_status::state::{Member, NodeState};
use abide_processor::{RestoreSource, describe};
use abide_rpc::proto::recovery::partition_plan::Step;
use abide_rpc::proto::recovery::{
    ExpectedReplicas, LatestBackup, MetadataSurvey, MissingNode, PartitionPlan, RecoveryPlan,
};
use abide_types::{Lsn, PartitionId};
use tonic::Status;

use super::facts::{Facts, PartitionFacts, is_name_taken};
use super::plan::plan;
use super::processes;
use super::remains::Remains;
use super::survey::{ANSWER_WITHIN, Survey};

/// The plan of a node that has joined the cluster.
pub(crate) async fn whole_plan(survey: &Survey<'_>) -> Result<RecoveryPlan, Status> {
    let facts = survey.facts().await?;
    let mut whole = RecoveryPlan {
        metadata: survey.servers.cloned(),
        running: facts.running().map(|(_, member)| member.name.clone()).collect(),
        starting: starting_nodes(&facts),
        missing: missing_nodes(&facts),
        backup: recorded_backup(&survey.member.metadata.view()),
        partition_count: survey.member.partition_count().into(),
        ..RecoveryPlan::default()
    };
    for (partition, mut plan) in plan(&facts, survey.options.accepts_unproven) {
        if let Some(problem) = repository_problem(partition, &plan) {
            whole.repository_problem = problem;
        }
        if plan.step() != Step::Wait {
            let written_at = time_of_last_record(survey.member, &facts, partition, plan.kept).await;
            plan.written_at = plan.written_at.max(written_at.unwrap_or(0));
        }
        whole.partitions.push(plan);
    }
    whole.ends = (0..whole.partition_count).map(|number| end(&facts, &whole.partitions, number)).collect();
    Ok(whole)
}

/// The plan of a node that cannot examine the partitions, for this `reason`. It has what the node's metadata says.
pub(crate) async fn metadata_plan(state: &NodeState, servers: MetadataSurvey, reason: String) -> RecoveryPlan {
    let view = state.server.get().map(MetadataServer::view).unwrap_or_default();
    let mut facts = Facts { nodes: view.nodes.clone(), ..Facts::default() };
    facts.processes = processes::find(state, &facts, &servers).await;
    let placed = view.partition_table.partitions.iter().filter(|(_, entry)| !entry.replicas.is_empty());
    let expected = placed.map(|(partition, entry)| {
        let running = entry.replicas.iter().filter(|node| facts.processes.starting.contains(node));
        ExpectedReplicas { partition: partition.0.into(), running: running.map(|node| facts.name(*node)).collect() }
    });
    RecoveryPlan {
        missing: missing_nodes(&facts),
        starting: starting_nodes(&facts),
        backup: recorded_backup(&view),
        expected: expected.collect(),
        metadata: Some(servers),
        unexamined: reason,
        ..RecoveryPlan::default()
    }
}

fn recorded_backup(view: &View) -> Option<LatestBackup> {
    let restored = RestoreSource::of(view, PartitionId(0)).map(|origin| (origin.backup, origin.snapshot.created_at));
    let (id, created_at) = Schedule::of(view).and_then(|schedule| schedule.last_backup()).or(restored)?;
    Some(LatestBackup { id, created_at })
}

/// The first record that a partition lacks after the recovery.
fn end(facts: &Facts, plans: &[PartitionPlan], number: u32) -> u64 {
    if let Some(plan) = plans.iter().find(|plan| plan.partition == number) {
        return plan.kept;
    }
    let intact = facts.partitions.iter().find(|partition| u32::from(partition.id.0) == number);
    intact.map_or(Lsn::FIRST.0, |partition| Remains::of(facts, partition).tail)
}

/// Why a snapshot may have records that `plan` would lose.
pub(super) fn repository_problem(partition: &PartitionFacts, plan: &PartitionPlan) -> Option<String> {
    let problem = &partition.snapshots.problem;
    let is_safe = plan.is_lossless && plan.best.as_ref().is_none_or(|best| best.is_proven);
    let matters = plan.step() != Step::Wait && !is_safe && !problem.is_empty();
    matters.then(|| format!("cannot read the snapshots of partition {}: {problem}", partition.id))
}

fn starting_nodes(facts: &Facts) -> Vec<String> {
    let members = facts.processes.starting.iter().map(|node| facts.name(*node));
    members.chain(facts.processes.unknown.iter().cloned()).collect()
}

fn missing_nodes(facts: &Facts) -> Vec<MissingNode> {
    let members = facts.missing().map(|(node, member)| MissingNode {
        name: member.name.clone(),
        is_name_taken: is_name_taken(member),
        error: facts.processes.errors.get(&node).cloned().unwrap_or_default(),
    });
    // Recovered metadata can lack the nodes that joined last. Only the chains from the log servers name them.
    let voters = facts.partitions.iter().filter_map(|partition| partition.chain.last()).flat_map(Segment::nodes);
    let unknown = voters.filter(|node| !facts.nodes.nodes.contains_key(node)).map(|node| MissingNode {
        name: format!("the node that had joined as {node}"),
        is_name_taken: false,
        error: "the metadata has neither its name nor its address".to_owned(),
    });
    let mut missing: Vec<MissingNode> = members.chain(unknown).collect();
    missing.sort_by_cached_key(|node| NodeOrder::of(&node.name));
    missing.dedup();
    missing
}

/// When the last readable record below `kept` was written, in milliseconds since 1970.
async fn time_of_last_record(member: &Member, facts: &Facts, partition: &PartitionFacts, kept: u64) -> Option<u64> {
    let held = Remains::of(facts, partition).held.into_iter();
    let last = held.filter(|held| held.records.end <= kept).max_by_key(|held| held.records.end)?;
    let end = Lsn(last.records.end);
    let request =
        ReadRequest { partition: partition.id, epoch: last.epoch, from: end.previous(), end: Some(end), bytes_max: 1 };
    let reply = member.log.read(last.node, request, Duration::ZERO, ANSWER_WITHIN).await.ok()?;
    let ReadOutcome::Records { mut records, .. } = reply.outcome else {
        return None;
    };
    let described = describe::batch(request.from, records.pop()?.into_payload()).ok()?;
    Some(described.at.0)
}
