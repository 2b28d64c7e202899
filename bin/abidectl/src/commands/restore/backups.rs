//! Makes sure that the operator decides about the backups of a restored cluster. Start at [`arrange`].

use std::num::NonZeroU32;
use std::time::Duration;

use abide_input::{address, duration};
use abide_rpc::proto::cluster::Restored;
use abide_terminal::{can_ask, note, prompt};

use crate::cli::BackupSchedule;
use crate::client::Node;
use crate::commands::backup_schedule;

/// The problem of a restored cluster whose backups are neither scheduled nor turned off.
const UNDECIDED: &str = "backups-off";
/// The interval if the original had no schedule.
const EVERY: Duration = Duration::from_secs(60 * 60);

/// Asks where the backups go. Without an answer, prints the advice that the status keeps showing.
///
/// Never fails, because the cluster already runs.
pub(super) async fn arrange(node: &Node, yes: bool) {
    let Ok(cluster) = node.describe().await else {
        note!("cannot check the schedule of backups; run `abidectl status`");
        return;
    };
    let Some(restored) = cluster.restored.filter(|restored| restored.lacks_schedule) else {
        return;
    };
    if !yes && can_ask() && ask(node, &restored).await {
        return;
    }
    for problem in cluster.problems.iter().filter(|problem| problem.code == UNDECIDED) {
        note!("{}; {}", problem.message, problem.advice);
    }
}

/// Returns whether the operator has decided. No answer is the default, because a test must not write to the
/// destination of production.
async fn ask(node: &Node, restored: &Restored) -> bool {
    let Suggestion { url, every, .. } = Suggestion::of(restored);
    note!("Where should the backups of this cluster go? It would create one every {}.", duration::format(every));
    note!("  same: to {url}, if this cluster replaces the original");
    note!("  off:  nowhere");
    loop {
        let Some(answer) = prompt("Type same, off, or another destination:").filter(|answer| !answer.is_empty()) else {
            return false;
        };
        let outcome = match schedule_for(&answer, restored) {
            Ok(wanted) => backup_schedule::run(node, &wanted, false).await.map_err(|failure| failure.to_string()),
            Err(reason) => Err(reason),
        };
        match outcome {
            Ok(text) => {
                note!("{}", text.trim_end());
                return true;
            }
            Err(reason) => note!("cannot set the schedule: {reason}"),
        }
    }
}

fn schedule_for(answer: &str, restored: &Restored) -> Result<BackupSchedule, String> {
    let Suggestion { url, every, keep } = Suggestion::of(restored);
    let to = match answer {
        "off" => return Ok(BackupSchedule { every: None, keep: None, to: None, off: true }),
        "same" => url.to_owned(),
        other => address::store(other).map_err(|error| error.to_string())?,
    };
    Ok(BackupSchedule { every: Some(every), keep, to: Some(to), off: false })
}

/// The schedule of the original, or else a usual one.
struct Suggestion<'a> {
    url: &'a str,
    every: Duration,
    keep: Option<NonZeroU32>,
}

impl<'a> Suggestion<'a> {
    fn of(restored: &'a Restored) -> Self {
        match &restored.former_schedule {
            Some(former) => Self {
                url: &former.url,
                every: Duration::from_millis(former.every_ms),
                keep: NonZeroU32::new(former.keep),
            },
            None => Self { url: &restored.url, every: EVERY, keep: None },
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_rpc::proto::cluster::FormerSchedule;

    use super::*;

    #[test]
    fn an_answer_chooses_the_destination_and_keeps_the_rest_of_the_former_schedule() {
        let former = FormerSchedule { url: "s3://vault/shop".to_owned(), every_ms: 300_000, keep: 7 };
        let restored = Restored { former_schedule: Some(former), ..Restored::default() };
        for (answer, to) in [("same", "s3://vault/shop"), ("s3://vault/test", "s3://vault/test")] {
            let wanted = schedule_for(answer, &restored).unwrap();
            assert_eq!(wanted.to.as_deref(), Some(to));
            assert_eq!(wanted.every, Some(Duration::from_secs(300)));
            assert_eq!(wanted.keep, NonZeroU32::new(7));
        }
        assert!(schedule_for("off", &restored).unwrap().off);
        assert!(schedule_for("yes", &restored).is_err());
    }
}
