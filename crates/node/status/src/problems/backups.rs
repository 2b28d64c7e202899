//! Checks that scheduled backups succeed and have one history, and that a restored cluster is left neither paused nor
//! without backups.

use std::time::Duration;

use abide_input::text::shell_word;
use abide_rpc::proto::cluster::{BackupSchedule, ClusterStatus, FormerSchedule, Restored};

use super::report::{Report, Severity, duration};
use crate::backup_schedule::FORKED;

/// A backup is overdue after two intervals and this time. The alert `AbideBackupTooOld` has the same limit.
const SLACK_MS: u64 = 10 * 60 * 1000;

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    let mut add = |severity, code: &str, message, advice: &str, cause: &str| {
        report.add(severity, code, vec!["cluster".to_owned()], message, advice).with("cause", cause);
    };
    if cluster.paused {
        let message = "the cluster was restored with `--paused`, and calls no service".to_owned();
        let advice = "run `abidectl backup resume`; if the original still runs, first follow \"Make a staging cluster\" \
                      in docs/operate/backup.md";
        add(Severity::Warning, "cluster-paused", message, advice, "");
    }
    if let Some(restored) = cluster.restored.as_ref().filter(|restored| restored.lacks_schedule) {
        let (severity, message) = match restored.former_schedule {
            Some(_) => (Severity::Warning, "the schedule of backups was not set again after the restore"),
            None => (Severity::Notice, "no backups are scheduled since the cluster was restored"),
        };
        let advice = format!(
            "run `{}` if this cluster replaces the original, \
             or `abidectl backup schedule --off` if it needs no backups",
            schedule_command(restored)
        );
        add(severity, "backups-off", message.to_owned(), &advice, "");
    }
    // The schedule does not run while the cluster is paused.
    if let Some(backups) = cluster.backups.as_ref().filter(|_| !cluster.paused) {
        check_schedule(backups, |code, message, advice, cause| add(Severity::Warning, code, message, advice, cause));
    }
}

/// The command that sets the schedule of the original again, or else a usual one.
fn schedule_command(restored: &Restored) -> String {
    let Some(FormerSchedule { url, every_ms, keep }) = &restored.former_schedule else {
        return format!("abidectl backup schedule --every 1h --to {}", shell_word(&restored.url));
    };
    let every = shell_word(&abide_input::duration::format(Duration::from_millis(*every_ms)));
    format!("abidectl backup schedule --every {every} --keep {keep} --to {}", shell_word(url))
}

fn check_schedule(backups: &BackupSchedule, mut warn: impl FnMut(&str, String, &str, &str)) {
    if let Some(damaged) = backups.damaged.first() {
        let id = &damaged.id;
        let problem = &damaged.problem;
        let message = match backups.damaged_count {
            0 | 1 => format!("backup {id} cannot be restored: {problem}"),
            count => format!("{count} backups cannot be restored, the latest is {id}: {problem}"),
        };
        let advice = format!(
            "put an intact copy of the file back, or run `abidectl backup delete {id} --at {}`",
            shell_word(&backups.url)
        );
        warn("backup-damaged", message, &advice, problem);
    }
    if !backups.forked_id.is_empty() {
        let id = &backups.forked_id;
        let url = shell_word(&backups.url);
        let message = match backups.forked_count {
            0 | 1 => format!("backup {id} belongs to another history of this cluster"),
            count => format!("{count} backups belong to another history of this cluster, the latest is {id}"),
        };
        let advice = format!(
            "if a copy still runs, stop it or turn its schedule off; then, if this cluster serves your clients, run \
             `abidectl backup delete {id} --at {url}` and repeat that for each such backup; to keep them, give this \
             schedule a new destination instead"
        );
        warn(FORKED, message, &advice, "");
    }
    let last = match backups.last_id.as_str() {
        "" => "no backup has succeeded yet".to_owned(),
        _ => format!("the last good backup is {} old", duration(backups.age_ms)),
    };
    if !backups.failure.is_empty() {
        let message = format!("a run of the backup schedule has failed, and {last}: {}", backups.failure);
        let advice =
            format!("check that all nodes reach {} and that it has room; the cluster tries again", backups.url);
        warn("backup-failed", message, &advice, &backups.failure);
    } else if backups.every_ms.saturating_mul(2).saturating_add(SLACK_MS) < backups.age_ms {
        let advice = "check that the metadata leader runs the current version, and read its log";
        warn("backup-overdue", format!("a scheduled backup is overdue: {last}"), advice, "");
    }
}
