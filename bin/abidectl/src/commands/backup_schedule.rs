//! `abidectl backup schedule`: shows and changes when the cluster creates backups.

use std::num::NonZeroU32;
use std::time::Duration;

use abide_input::duration;
use abide_rpc::proto::cluster::BackupSchedule;
use abide_rpc::proto::snapshots::{SetBackupScheduleReply, SetBackupScheduleRequest};
use serde_json::json;

use crate::cli;
use crate::client::Node;
use crate::failure::Failure;
use crate::output::{count, json_lines};

/// The number of backups that the first schedule of a cluster keeps, unless the operator names one.
const DEFAULT_KEEP: u32 = 48;

pub(crate) async fn run(node: &Node, wanted: &cli::BackupSchedule, json: bool) -> Result<String, Failure> {
    let mut change = None;
    if wanted.off || wanted.to.is_some() {
        change = Some(set(node, wanted).await?);
    }
    Ok(match (node.describe().await?.backups, json) {
        (Some(schedule), true) => {
            let mut object = object(&schedule);
            if let Some(change) = change {
                object["existing_backups"] = change.existing.into();
                object["surplus_backups"] = change.surplus.into();
            }
            json_lines([object])
        }
        (Some(schedule), false) => text(&schedule) + &change.map(deletions).unwrap_or_default(),
        (None, true) => String::new(),
        (None, false) => "no backups are scheduled\n".to_owned(),
    })
}

async fn set(node: &Node, wanted: &cli::BackupSchedule) -> Result<SetBackupScheduleReply, Failure> {
    let request = SetBackupScheduleRequest {
        url: wanted.to.clone().unwrap_or_default(),
        every_ms: u64::try_from(wanted.every.unwrap_or_default().as_millis()).unwrap_or(u64::MAX),
        keep: wanted.keep.map_or(DEFAULT_KEEP, NonZeroU32::get),
        is_keep_omitted: wanted.keep.is_none(),
    };
    node.reply(node.snapshots().set_backup_schedule(request).await)
}

/// What a change does to the existing backups.
fn deletions(SetBackupScheduleReply { existing, surplus }: SetBackupScheduleReply) -> String {
    let all = count(existing as usize, "scheduled backup");
    match (existing, surplus) {
        (0, _) => String::new(),
        (_, 0) => format!("this change deletes none of {all}\n"),
        _ => format!("this change deletes {surplus} of {all}\n"),
    }
}

fn object(schedule: &BackupSchedule) -> serde_json::Value {
    let has_last = !schedule.last_id.is_empty();
    let damaged = schedule.damaged.iter().map(|backup| json!({ "id": backup.id, "problem": backup.problem }));
    json!({
        "to": schedule.url,
        "every_ms": schedule.every_ms,
        "keep": schedule.keep,
        "last_backup": has_last.then_some(&schedule.last_id),
        "last_backup_age_ms": has_last.then_some(schedule.age_ms),
        "failure": Some(&schedule.failure).filter(|failure| !failure.is_empty()),
        "damaged": damaged.collect::<Vec<_>>(),
        "damaged_count": schedule.damaged_count,
        "forked_backup": Some(&schedule.forked_id).filter(|id| !id.is_empty()),
        "forked_count": schedule.forked_count,
    })
}

fn text(schedule: &BackupSchedule) -> String {
    let BackupSchedule { url, keep, last_id, failure, .. } = schedule;
    let every = duration::format(Duration::from_millis(schedule.every_ms));
    let age = duration::format(Duration::from_secs(schedule.age_ms / 1000));
    let mut text = format!("a backup every {every} to {url}, keeping {keep}\n");
    text += &match last_id.as_str() {
        "" => "last backup: none yet since the schedule was set\n".to_owned(),
        id => format!("last backup: {id}, {age} ago\n"),
    };
    if !failure.is_empty() {
        text += &format!("the last run has failed: {failure}\n");
    }
    for damaged in &schedule.damaged {
        text += &format!("backup {} cannot be restored: {}\n", damaged.id, damaged.problem);
    }
    let more = schedule.damaged_count.saturating_sub(schedule.damaged.len() as u64);
    if more > 0 {
        text += &format!("and {more} more\n");
    }
    if !schedule.forked_id.is_empty() {
        let forked = count(schedule.forked_count as usize, "backup");
        text += &format!("another history has {forked} here, the latest is {}\n", schedule.forked_id);
    }
    text
}
