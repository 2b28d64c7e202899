//! The plan, the progress and the result of a recovery as text. Start at [`plan`].

use abide_recovery::{Progress, Recovered, best_server, changes};
use abide_rpc::proto::recovery::partition_copy::Kind;
use abide_rpc::proto::recovery::partition_plan::Step;
use abide_rpc::proto::recovery::{
    LostCall, MetadataHolding, MetadataSurvey, PartitionCopy, PartitionPlan, RecoveryPlan,
};
use abide_terminal::inline;

use super::metadata::metadata_plan;
use crate::output::{count, duration, known_node, nodes};

/// The server from which `plan` recovers the metadata, if it has to.
pub(super) fn metadata_source(plan: &RecoveryPlan) -> Option<(&MetadataHolding, &MetadataSurvey)> {
    let survey = plan.metadata.as_ref().filter(|survey| !survey.quorum)?;
    Some((best_server(survey)?, survey))
}

/// The lines that the operator confirms.
pub(super) fn plan(plan: &RecoveryPlan) -> Vec<String> {
    let metadata = metadata_source(plan);
    if metadata.is_none() && plan.partitions.is_empty() && plan.unexamined.is_empty() {
        return [vec![NOTHING.to_owned()], replacements(plan)].concat();
    }
    let mut lines = Vec::new();
    if !plan.missing.is_empty() {
        let names: Vec<&str> = plan.missing.iter().map(|node| node.name.as_str()).collect();
        lines.push(format!("Missing nodes: {}", names.join(", ")));
        lines.push("If their disks still exist, start them instead: that loses nothing.".to_owned());
        lines.push("Never recover while they run behind a network partition.".to_owned());
        lines.push(String::new());
    }
    if let Some((best, survey)) = metadata {
        lines.push("Metadata:".to_owned());
        lines.extend(metadata_plan(best, survey).iter().map(|line| format!("  {line}")));
        lines.push(
            "  The command then plans again, and asks before it loses anything that is not shown here.".to_owned(),
        );
    }
    if !plan.unexamined.is_empty() {
        lines.push("The partitions can be examined only when the nodes have joined the cluster.".to_owned());
        return lines;
    }
    lines.extend(plan.partitions.iter().flat_map(partition));
    lines.push(String::new());
    lines.extend(consequences(plan));
    lines
}

const NOTHING: &str = "Nothing to recover: the metadata has a majority, and all partitions serve.";

fn partition(plan: &PartitionPlan) -> Vec<String> {
    let number = plan.partition;
    if plan.step() == Step::Wait {
        return vec![format!("Partition {number} does not serve yet: {}.", plan.waits_for)];
    }
    let age = match plan.written_at {
        _ if plan.best.is_none() => String::new(),
        0 => "Its age is unknown. ".to_owned(),
        written_at => format!("It is at most {} old. ", age(written_at)),
    };
    let mut lines = vec![format!("Partition {number} {}.", source(plan)), format!("  {age}{}", loss(plan))];
    if plan.best.as_ref().is_some_and(|best| !best.is_proven) {
        lines.push(format!("  Warning: the history of this copy is not proven. {UNPROVEN}"));
    }
    if let Some(offered) = &plan.offered {
        lines.push(format!("  Not used, because its history is not proven: {}. {UNPROVEN}", copy(offered)));
        lines.push("  To use it, run `abidectl recover --accept-unproven` instead.".to_owned());
    }
    lines.extend(plan.ignored.iter().map(|reason| format!("  Not used: {reason}.")));
    lines
}

const UNPROVEN: &str = "It is valid unless data directories were put back since it was written.";

/// From which copy and on which nodes a partition continues, after the subject of the sentence.
pub(super) fn source(plan: &PartitionPlan) -> String {
    let place = if plan.step() == Step::Continue { format!(" on {}", nodes(&plan.replicas)) } else { String::new() };
    match &plan.best {
        Some(best) => format!("continues{place} from {}", copy(best)),
        None => format!("begins EMPTY{place}, because no copy is left"),
    }
}

fn copy(copy: &PartitionCopy) -> String {
    let name = known_node(copy.node).map_or_else(|| copy.name.clone(), |node| format!("{} ({node})", copy.name));
    let last = copy.reach.saturating_sub(1);
    let state = match copy.kind() {
        Kind::Log => return format!("the log, up to record {last}"),
        Kind::Store => format!("the store of {name}"),
        Kind::DamagedStore => format!("the damaged store of {name}"),
        Kind::FormerStore => format!("the former store of {name}"),
        Kind::Snapshot => format!("the snapshot {name}"),
        Kind::Backup => format!("the restored backup {name}"),
    };
    let log = if last > copy.applied { " and the log" } else { "" };
    format!("{state}{log}, up to record {last}")
}

fn loss(plan: &PartitionPlan) -> String {
    if plan.is_lossless {
        "No record is lost.".to_owned()
    } else if plan.best.is_none() {
        "All its state and invocations are lost.".to_owned()
    } else if plan.known > plan.kept {
        format!("Records {} to {} are lost, and any later ones.", plan.kept, plan.known - 1)
    } else {
        "Later records are lost, if the lost disks had any.".to_owned()
    }
}

fn consequences(plan: &RecoveryPlan) -> Vec<String> {
    let mut lines = Vec::new();
    if changes(plan).any(|partition| !partition.is_lossless) {
        lines.push("Lost records can include calls, results and steps that were acknowledged.".to_owned());
        if !plan.outdated.is_empty() {
            let names = plan.outdated.join(", ");
            lines.push(format!(
                "Warning: upgrade {names} first. Their version deletes copies that have the lost records."
            ));
        }
    }
    if let Some(short) = changes(plan).find(|partition| partition.step() == Step::AddNodes) {
        lines.push(format!("After your confirmation, {}.", add_nodes(short.replicas.len(), short.write_quorum)));
    }
    lines.push(match &plan.backup {
        Some(backup) => format!(
            "The latest backup is {}, and is {} old. Restoring it instead takes all partitions back to that time.",
            backup.id,
            age(backup.created_at)
        ),
        None => "The cluster knows of no backup.".to_owned(),
    });
    lines
}

fn add_nodes(running: usize, needed: u32) -> String {
    let more = count((needed as usize).saturating_sub(running), "more node");
    let start =
        format!("start {more} for the write quorum of {needed}; an empty disk and the name of a lost node will do");
    match running {
        0 => start,
        _ => format!("{start}. Or accept fewer copies with `abidectl config set --replication {running}`"),
    }
}

fn age(millis: u64) -> String {
    duration(jiff::Timestamp::now().as_millisecond().unsigned_abs().saturating_sub(millis))
}

pub(super) fn progress(progress: &Progress) -> String {
    match progress {
        Progress::Returned(names) => {
            format!("the plan was not carried out, because nodes have returned: {}", names.join(", "))
        }
        Progress::PlanChanged => "the plan has changed, and needs another confirmation".to_owned(),
        Progress::Restarting(names) => format!(
            "waiting for the restart of {}; start each node when it has exited, unless a supervisor does so. \
             If this command is interrupted, run it again",
            names.join(", ")
        ),
        Progress::Preparing => "preparing the recovery of the partitions".to_owned(),
        Progress::NeedsNodes { running, needed } => format!("waiting for nodes: {}", add_nodes(*running, *needed)),
        Progress::Partitions { count: number, example, waits_for } => {
            format!("waiting for {}; partition {example}: {waits_for}", count(*number, "partition"))
        }
        Progress::Searching { percent } => format!("looking for invocations that wait for lost results: {percent} %"),
        Progress::Retrying(reason) => format!("trying again: {reason}"),
    }
}

/// What was done, and what is left for the operator.
pub(super) fn result(recovered: &Recovered) -> Vec<String> {
    let mut lines =
        Vec::from_iter(recovered.metadata_from.iter().map(|name| format!("Recovered the metadata from {name}.")));
    if !recovered.partitions.is_empty() {
        lines.push(format!("Recovered {}.", count(recovered.partitions.len(), "partition")));
    }
    let serves = "All partitions serve. `abidectl status` shows when they have all their copies again.";
    lines.push(if lines.is_empty() { NOTHING } else { serves }.to_owned());
    lines.extend(replacements(&recovered.last));
    lines.extend(lost_calls(&recovered.lost_calls));
    lines
}

/// How to bring the missing nodes back.
fn replacements(plan: &RecoveryPlan) -> Vec<String> {
    let advice = plan.missing.iter().map(|node| {
        let name = &node.name;
        if node.is_name_taken {
            format!(
                "Start {name} again. If its disk is lost, first run `abidectl nodes remove {name} --force --replace`."
            )
        } else {
            format!("Start {name} again, with an empty disk if its own is lost.")
        }
    });
    advice.collect()
}

pub(super) fn lost_calls(calls: &[LostCall]) -> Vec<String> {
    if calls.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![
        "These invocations wait for a call or a result that is lost. Their callees may have had effects. \
         To end them, run:"
            .to_owned(),
    ];
    let commands =
        calls.iter().map(|call| format!("  abide invocations cancel {}  # {}", call.caller, inline(&call.target)));
    lines.extend(commands);
    lines
}
