//! The schedule of the cluster that a backup was taken from. A restored cluster only offers to set it again.

use abide_metadata::{Document as _, View, keys};
use abide_rpc::proto::cluster::FormerSchedule;
use abide_rpc::proto::snapshots::{Document, PlanRestoreReply};

use super::{Schedule, Settings};

/// Suggested where the backup does not say what its schedule was.
const EVERY_MS: u64 = 60 * 60 * 1000;
const KEEP: u32 = 48;

/// Completes the former schedule in the plan for a restore from `url`.
///
/// If the schedule has created the backup, `url` is where its destination is now: the backups can have been copied
/// from a site that is lost. A backup of version 0.8.0 shows only in this way that its cluster had a schedule.
pub fn locate_former(plan: &mut PlanRestoreReply, url: &str) {
    if !plan.backup.as_ref().is_some_and(|backup| backup.scheduled) {
        return;
    }
    let stored = plan.documents.iter().find(|document| document.key == keys::FORMER_BACKUPS);
    let url = url.to_owned();
    let settings = match stored.and_then(|stored| settings_in(&stored.value)) {
        Some(settings) => Settings { url, ..settings },
        None => Settings { url, every_ms: EVERY_MS, keep: KEEP },
    };
    let schedule = Schedule { settings: Some(settings), ..Schedule::default() };
    plan.documents.retain(|document| document.key != keys::FORMER_BACKUPS);
    plan.documents.push(Document { key: keys::FORMER_BACKUPS.to_owned(), value: schedule.to_bytes() });
}

/// The schedule of the original of a restored cluster, if it had one.
pub(crate) fn former_of(view: &View) -> Option<FormerSchedule> {
    let Settings { url, every_ms, keep } = settings_in(&view.raw(keys::FORMER_BACKUPS)?.value)?;
    Some(FormerSchedule { url, every_ms, keep })
}

fn settings_in(document: &[u8]) -> Option<Settings> {
    serde_json::from_slice::<Schedule>(document).ok()?.settings
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::snapshots::Backup;

    use super::*;

    fn settings(url: &str, every_ms: u64, keep: u32) -> Option<Settings> {
        Some(Settings { url: url.to_owned(), every_ms, keep })
    }

    #[test]
    fn a_scheduled_backup_shows_where_the_destination_is_now() {
        for (scheduled, stored, expected) in [
            (true, settings("s3://lost", 5000, 7), settings("s3://copy", 5000, 7)),
            (true, None, settings("s3://copy", EVERY_MS, KEEP)),
            (false, settings("s3://other", 5000, 7), settings("s3://other", 5000, 7)),
            (false, None, None),
        ] {
            let value = Schedule { settings: stored, ..Schedule::default() }.to_bytes();
            let mut plan = PlanRestoreReply {
                backup: Some(Backup { scheduled, ..Backup::default() }),
                documents: vec![Document { key: keys::FORMER_BACKUPS.to_owned(), value }],
                ..PlanRestoreReply::default()
            };
            locate_former(&mut plan, "s3://copy");
            let found: Vec<_> = plan.documents.iter().map(|document| settings_in(&document.value)).collect();
            assert_eq!(found, [expected]);
        }
    }
}
