//! The end of a plan: the backups, what is lost, and what Abide recommends. Start at [`verdict`].

use abide_input::text::shell_word;
use abide_recovery::{Advice, Comparison, changes};
use abide_rpc::proto::recovery::partition_plan::Step;
use abide_rpc::proto::recovery::{BackupsSurvey, FoundBackup, PartitionPlan, RecoveryPlan};

use super::metadata::metadata_loss;
use super::partitions::{begins_empty, numbers};
use super::sentences::metadata_source;
use crate::output::{count, time};

const RESTORE: &str = "Recommended: restore the backup instead of confirming.";

pub(super) fn verdict(plan: &RecoveryPlan, backups: &BackupsSurvey) -> Vec<String> {
    let mut lines = found_backups(plan, backups);
    lines.push("What is lost:".to_owned());
    lines.extend(losses(plan, backups).iter().map(|line| format!("  {line}")));
    lines.push("What to do:".to_owned());
    lines.extend(recommendation(plan, backups).iter().map(|line| format!("  {line}")));
    lines
}

fn found_backups(plan: &RecoveryPlan, backups: &BackupsSurvey) -> Vec<String> {
    let mut lines: Vec<String> = backups.problems.iter().map(|problem| format!("Warning: {problem}")).collect();
    if let Some(backup) = &backups.latest {
        lines.push(format!("The latest backup is {}, from {}, at {}", backup.id, time(backup.created_at), backup.url));
        return lines;
    }
    if backups.problems.is_empty() && backups.urls.is_empty() {
        lines.push("The cluster knows no destination of backups. To name one, add `--backups URL`.".to_owned());
    } else if backups.problems.is_empty() {
        lines.push(format!("No backup of this cluster was found at {}", backups.urls.join(", ")));
    }
    if let Some(recorded) = &plan.backup {
        lines.push(format!("The cluster has recorded the backup {}, from {}.", recorded.id, time(recorded.created_at)));
    }
    lines
}

fn losses(plan: &RecoveryPlan, backups: &BackupsSurvey) -> Vec<String> {
    let mut lines = Vec::from_iter(metadata_source(plan).map(|(best, _)| metadata_loss(best)));
    if !plan.unexamined.is_empty() {
        lines.push("What the partitions lose is known only after this step.".to_owned());
        return lines;
    }
    let (empty, cut): (Vec<&PartitionPlan>, Vec<&PartitionPlan>) =
        changes(plan).filter(|partition| !partition.is_lossless).partition(|partition| begins_empty(partition));
    let named = |plans: &[&PartitionPlan]| numbers(plans.iter().map(|plan| plan.partition));
    if !cut.is_empty() {
        let amount = match cut.iter().map(|partition| records_known_lost(partition, backups)).sum() {
            0 => "if any".to_owned(),
            known => format!("at least {known}"),
        };
        lines.push(format!("Later records of {}, {amount}, even of acknowledged calls.", named(&cut)));
    }
    if !empty.is_empty() {
        lines.push(format!("ALL state and invocations of {}.", named(&empty)));
    }
    if lines.is_empty() {
        lines.push("Nothing.".to_owned());
    }
    lines
}

/// The lost records of which a log server or the backup knows.
fn records_known_lost(plan: &PartitionPlan, backups: &BackupsSurvey) -> u64 {
    let backed_up = backups.latest.as_ref().and_then(|backup| backup.ends.get(plan.partition as usize));
    plan.known.max(backed_up.copied().unwrap_or(0)).saturating_sub(plan.kept)
}

fn recommendation(plan: &RecoveryPlan, backups: &BackupsSurvey) -> Vec<String> {
    let mut lines = Vec::new();
    if !plan.missing.is_empty() {
        lines.push("If the missing nodes have their disks, start them instead: that loses no call.".to_owned());
        lines.push("Never recover while they run behind a network partition.".to_owned());
    }
    match Advice::of(plan, backups) {
        Advice::Restore(backup) => lines.extend(restore(plan, backup, RESTORE)),
        Advice::AcceptUnproven { otherwise } => lines.extend(accept_unproven(plan, otherwise)),
        Advice::Confirm => lines.extend(confirm(plan, backups)),
    }
    lines
}

fn accept_unproven(plan: &RecoveryPlan, otherwise: Option<&FoundBackup>) -> Vec<String> {
    let mut lines = vec![
        "Recommended: do not confirm. Add `--accept-unproven` to use the newer copies.".to_owned(),
        "They are valid unless data directories were put back since they were written.".to_owned(),
    ];
    match otherwise {
        Some(backup) => lines.extend(restore(plan, backup, "If they are not valid, restore the backup.")),
        None => lines.push("If they are not valid, confirm this plan.".to_owned()),
    }
    lines
}

/// What a restore gains and loses, and its steps. The first line begins with `advice`.
fn restore(plan: &RecoveryPlan, backup: &FoundBackup, advice: &str) -> Vec<String> {
    let Comparison { ahead, records_ahead, behind, records_behind } = Comparison::of(plan, backup);
    let records = |number: u64| count(usize::try_from(number).unwrap_or(usize::MAX), "record");
    let price = if behind.is_empty() {
        "A restore loses no record that this plan keeps.".to_owned()
    } else {
        let partitions = numbers(behind);
        let time = time(backup.created_at);
        format!("A restore takes {partitions} back to {time}, and loses {}.", records(records_behind))
    };
    vec![
        format!("{advice} It has {} of {} that this plan loses.", records(records_ahead), numbers(ahead)),
        price,
        "Without `backup-key-file`, it loses all tokens and secret headers.".to_owned(),
        "Stop all nodes, and move their data directories away, also of nodes that return later.".to_owned(),
        "Start them with `auto-provision = false`, and a new destination if they take snapshots. Run:".to_owned(),
        format!("  abidectl backup restore {} --from {} --resume", backup.id, shell_word(&backup.url)),
    ]
}

fn confirm(plan: &RecoveryPlan, backups: &BackupsSurvey) -> Vec<String> {
    let loses_records = changes(plan).any(|partition| !partition.is_lossless);
    let recommended = match (&backups.latest, plan.unexamined.is_empty()) {
        (Some(_), false) => "confirm. The next plan compares each partition with the backup.",
        (None, false) => "confirm. The command asks again before a partition loses records.",
        _ if loses_records && !backups.problems.is_empty() => {
            "first remove the cause of the warning, if you can. A backup may have the lost records."
        }
        (None, true) if loses_records && (!backups.urls.is_empty() || plan.backup.is_some()) => {
            "first find the backups, and name them with `--backups URL`. Confirm if there are none."
        }
        (None, true) if loses_records => "confirm, unless you have backups.",
        (Some(_), true) if loses_records => "confirm, unless later backups are elsewhere; add `--backups URL` then.",
        _ => "confirm.",
    };
    let mut lines = vec![format!("Recommended: {recommended}")];
    if let Some(short) = changes(plan).find(|partition| partition.step() == Step::AddNodes) {
        let more = count((short.write_quorum as usize).saturating_sub(short.replicas.len()), "more node");
        lines.push(format!("Then {more} must run. An empty disk and the name of a lost node will do."));
    }
    lines
}
