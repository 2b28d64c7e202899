//! `abidectl backup schedule`: shows and changes when the cluster creates backups.

use std::time::Duration;

use abide_input::duration;
use abide_rpc::proto::cluster::BackupSchedule;
use abide_rpc::proto::snapshots::SetBackupScheduleRequest;
use serde_json::json;

use crate::cli;
use crate::client::Node;
use crate::failure::Failure;
use crate::output::json_lines;

pub(crate) async fn run(
    node: &Node,
    wanted: &cli::BackupSchedule,
    json: bool,
) -> Result<String, Failure> {
    if wanted.off || wanted.to.is_some() {
        let request = SetBackupScheduleRequest {
            url: wanted.to.clone().unwrap_or_default(),
            every_ms: u64::try_from(wanted.every.unwrap_or_default().as_millis())
                .unwrap_or(u64::MAX),
            keep: wanted.keep.get(),
        };
        node.reply(node.snapshots().set_backup_schedule(request).await)?;
    }
    Ok(match (node.describe().await?.backups, json) {
        (Some(schedule), true) => json_lines([object(&schedule)]),
        (Some(schedule), false) => text(&schedule),
        (None, true) => String::new(),
        (None, false) => "no backups are scheduled\n".to_owned(),
    })
}

fn object(schedule: &BackupSchedule) -> serde_json::Value {
    let has_last = !schedule.last_id.is_empty();
    let damaged = schedule
        .damaged
        .iter()
        .map(|it| json!({ "id": it.id, "problem": it.problem }));
    json!({
        "to": schedule.url,
        "every_ms": schedule.every_ms,
        "keep": schedule.keep,
        "last_backup": has_last.then_some(&schedule.last_id),
        "last_backup_age_ms": has_last.then_some(schedule.age_ms),
        "failure": Some(&schedule.failure).filter(|failure| !failure.is_empty()),
        "damaged": damaged.collect::<Vec<_>>(),
        "damaged_count": schedule.damaged_count,
    })
}

fn text(schedule: &BackupSchedule) -> String {
    let BackupSchedule {
        url,
        keep,
        last_id,
        failure,
        ..
    } = schedule;
    let every = duration::format(Duration::from_millis(schedule.every_ms));
    let age = duration::format(Duration::from_secs(schedule.age_ms / 1000));
    let mut text = format!("a backup every {every} to {url}, keeping {keep}\n");
    text += &match last_id.as_str() {
        "" => "last backup: none yet\n".to_owned(),
        id => format!("last backup: {id}, {age} ago\n"),
    };
    if !failure.is_empty() {
        text += &format!("the last run has failed: {failure}\n");
    }
    for damaged in &schedule.damaged {
        text += &format!(
            "backup {} cannot be restored: {}\n",
            damaged.id, damaged.problem
        );
    }
    let more = schedule
        .damaged_count
        .saturating_sub(schedule.damaged.len() as u64);
    if 0 < more {
        text += &format!("and {more} more\n");
    }
    text
}
