//! The plan and the result of a recovery as JSON.

use abide_recovery::{Advice, Comparison, Recovered, moved_nodes};
use abide_rpc::proto::recovery::{BackupsSurvey, PartitionCopy, PartitionPlan, RecoveryPlan};
use serde_json::{Value, json};

use super::metadata::metadata_object;
use super::plan::needs_decision;
use super::sentences::metadata_source;
use crate::output::{known_node, node_names, unless_empty};

pub(super) fn plan(plan: &RecoveryPlan, backups: &BackupsSurvey) -> Value {
    let errors = plan.missing.iter().map(|node| (node.name.clone(), json!(unless_empty(&node.error))));
    let expected = plan.expected.iter().map(|found| json!({ "partition": found.partition, "running": found.running }));
    let advice = match Advice::of(plan, backups) {
        Advice::Restore(_) => "restore",
        Advice::AcceptUnproven { .. } => "accept-unproven",
        Advice::Confirm => "confirm",
    };
    json!({
        "type": "plan",
        "missing": missing(plan),
        "moved": Vec::from_iter(moved_nodes(plan).map(|node| &node.name)),
        "errors": serde_json::Map::from_iter(errors),
        "metadata": metadata_source(plan).map(|(server, _)| metadata_object(server)),
        "unexamined": unless_empty(&plan.unexamined),
        "partitions": Vec::from_iter(plan.partitions.iter().map(partition)),
        "expected": Vec::from_iter(expected),
        "backup": backup(plan, backups),
        "backup_problems": backups.problems,
        "recommended": needs_decision(plan).then_some(advice),
    })
}

/// The latest backup that exists. If no destination could be listed, it is the recorded one, without a URL.
fn backup(plan: &RecoveryPlan, backups: &BackupsSurvey) -> Option<Value> {
    let Some(backup) = &backups.latest else {
        let recorded = plan.backup.as_ref().filter(|_| backups.urls.is_empty() || !backups.problems.is_empty())?;
        return Some(json!({ "id": recorded.id, "created_at": time(recorded.created_at) }));
    };
    let Comparison { ahead, behind, .. } = Comparison::of(plan, backup);
    Some(json!({
        "id": backup.id,
        "created_at": time(backup.created_at),
        "url": backup.url,
        "ahead": ahead,
        "behind": behind,
    }))
}

pub(super) fn result(recovered: &Recovered) -> Value {
    let lost_calls = recovered.lost_calls.iter();
    let lost_calls =
        lost_calls.map(|call| json!({ "caller": call.caller, "target": call.target, "callee": call.callee }));
    let stranded = recovered.stranded.iter();
    let stranded =
        stranded.map(|found| json!({ "id": found.id, "target": found.target, "deployment": found.deployment }));
    json!({
        "type": "result",
        "missing": missing(&recovered.last),
        "metadata_from": recovered.metadata_from,
        "partitions": Vec::from_iter(recovered.partitions.iter().map(partition)),
        "lost_calls": Vec::from_iter(lost_calls),
        "stranded": Vec::from_iter(stranded),
    })
}

fn missing(plan: &RecoveryPlan) -> Vec<&str> {
    plan.missing.iter().map(|node| node.name.as_str()).collect()
}

fn partition(plan: &PartitionPlan) -> Value {
    json!({
        "partition": plan.partition,
        "step": name(plan.step().as_str_name()),
        "waits_for": unless_empty(&plan.waits_for),
        "best": plan.best.as_ref().map(copy),
        "offered": plan.offered.as_ref().map(copy),
        "ignored": plan.ignored,
        "written_at": time(plan.written_at),
        "kept": plan.kept,
        "known": plan.known,
        "lossless": plan.is_lossless,
        "replicas": node_names(&plan.replicas),
        "write_quorum": plan.write_quorum,
    })
}

fn copy(copy: &PartitionCopy) -> Value {
    json!({
        "kind": name(copy.kind().as_str_name()),
        "node": known_node(copy.node),
        "name": unless_empty(&copy.name),
        "applied": copy.applied,
        "reach": copy.reach,
        "proven": copy.is_proven,
    })
}

/// `former-store` for `FORMER_STORE`.
fn name(constant: &str) -> String {
    constant.to_lowercase().replace('_', "-")
}

/// `None` for 0, which stands for an unknown time.
fn time(millis: u64) -> Option<String> {
    let millis = i64::try_from(millis).ok().filter(|millis| *millis > 0)?;
    Some(jiff::Timestamp::from_millisecond(millis).ok()?.to_string())
}
