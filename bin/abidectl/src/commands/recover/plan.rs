//! The plan of a recovery as text. Start at [`plan`].
//!
//! It is read under stress, so it fits on a screen, calls nodes by their names, and ends with the [verdict].

use abide_recovery::{changes, moved_nodes};
use abide_rpc::proto::recovery::{BackupsSurvey, RecoveryPlan};
use abide_terminal::inline;

use super::metadata::metadata_steps;
use super::partitions;
use super::sentences::{NOTHING, metadata_source, replacements};
use super::verdict::verdict;
use crate::output::time;

/// The number of missing nodes whose errors are shown.
const ERRORS_MAX: usize = 3;

/// Whether `plan` asks the operator for a decision.
pub(super) fn needs_decision(plan: &RecoveryPlan) -> bool {
    metadata_source(plan).is_some() || changes(plan).next().is_some() || moved_nodes(plan).next().is_some()
}

/// The lines that the operator confirms.
pub(super) fn plan(plan: &RecoveryPlan, backups: &BackupsSurvey) -> Vec<String> {
    let metadata = metadata_source(plan);
    let moves = moves(plan);
    if metadata.is_none() && !moves.is_empty() {
        return moves;
    }
    if metadata.is_none() && !plan.unexamined.is_empty() {
        return vec![format!("The partitions cannot be examined, because {}.", plan.unexamined)];
    }
    if metadata.is_none() && plan.partitions.is_empty() {
        return [vec![NOTHING.to_owned()], replacements(plan)].concat();
    }
    let mut lines = missing_nodes(plan);
    lines.extend(moves);
    if let Some((best, survey)) = metadata {
        lines.extend(metadata_steps(best, survey));
        if !plan.unexamined.is_empty() {
            let since = match best.last_run_at {
                0 => String::new(),
                at => format!(", which last served at {}", time(at)),
            };
            lines.push("No disk can be examined before that.".to_owned());
            lines.push(format!("According to {}{since}:", best.name));
            lines.extend(partitions::describe_expected(&plan.expected).iter().map(|line| format!("  {line}")));
        }
    }
    lines.extend(partitions::describe(&plan.partitions));
    if needs_decision(plan) {
        lines.extend(verdict(plan, backups));
    }
    lines
}

fn moves(plan: &RecoveryPlan) -> Vec<String> {
    let mut lines: Vec<String> = moved_nodes(plan)
        .map(|node| {
            format!("{} has last run at {}, and continues at {}.", node.name, node.former_address, node.address)
        })
        .collect();
    if !lines.is_empty() {
        lines.push("Confirm only if that is a move. A copy would repeat the calls of its original.".to_owned());
    }
    lines
}

fn missing_nodes(plan: &RecoveryPlan) -> Vec<String> {
    if plan.missing.is_empty() {
        return Vec::new();
    }
    let names: Vec<&str> = plan.missing.iter().map(|node| node.name.as_str()).collect();
    let explained = plan.missing.iter().filter(|node| !node.error.is_empty());
    let mut lines = vec![format!("Missing nodes: {}", names.join(", "))];
    for node in explained.clone().take(ERRORS_MAX) {
        // The library's own layer of the error says nothing.
        lines.push(format!("  {}: {}", node.name, inline(&node.error.replace("transport error: ", ""))));
    }
    if explained.count() > ERRORS_MAX {
        lines.push("  `--json` has the errors of the others.".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests;
