//! Checks that scheduled backups succeed, and that a restored cluster is not forgotten in its pause.

use abide_rpc::proto::cluster::ClusterStatus;

use super::report::{Report, Severity, duration};

/// A backup is overdue after two intervals and this time. The alert `AbideBackupTooOld` has the same limit.
const SLACK_MS: u64 = 10 * 60 * 1000;

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    let mut warn = |code, message, advice: &str| {
        report.add(
            Severity::Warning,
            code,
            vec!["cluster".to_owned()],
            message,
            advice,
        );
    };
    if cluster.paused {
        let message = "the cluster was restored with `--paused`, and calls no service".to_owned();
        warn("cluster-paused", message, "run `abidectl backup resume`");
    }
    let Some(backups) = &cluster.backups else {
        return;
    };
    let last = match backups.last_id.as_str() {
        "" => "no backup has succeeded yet".to_owned(),
        _ => format!("the last good backup is {} old", duration(backups.age_ms)),
    };
    if !backups.failure.is_empty() {
        let message = format!(
            "a scheduled backup has failed, and {last}: {}",
            backups.failure
        );
        let advice = format!(
            "check that all nodes reach {} and that it has room; the cluster tries again",
            backups.url
        );
        warn("backup-failed", message, &advice);
    } else if backups.every_ms.saturating_mul(2).saturating_add(SLACK_MS) < backups.age_ms {
        let advice = "check that the metadata leader runs the current version, and read its log";
        warn(
            "backup-overdue",
            format!("a scheduled backup is overdue: {last}"),
            advice,
        );
    }
}
