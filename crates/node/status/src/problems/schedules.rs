//! Reports the schedules whose runs cannot start, are stuck, or are taken by another schedule. [`skipped`] reports the
//! times that they have skipped.
//!
//! These are notices, because the cluster works, and only a change of the application solves them.

mod skipped;

use std::time::Duration;

use abide_partition_client::schedules::obstacle_of;
use abide_processor::PartitionManager;
use abide_rpc::proto::cluster::Problem;
use abide_types::Timestamp;

use super::report::{Report, Severity};

const CODE: &str = "schedule-blocked";
/// How long a status waits for the schedules. It omits them if a partition does not answer.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The most schedules with a notice of their own. One release can stop the schedules of all customers.
const NAMED_MAX: usize = 20;

/// Reads the schedules of all partitions.
pub(crate) async fn problems(processors: &PartitionManager) -> Vec<Problem> {
    let read = abide_clock::timeout(READ_TIMEOUT, processors.router().schedules()).await;
    let schedules = read.ok().and_then(Result::ok).unwrap_or_default();
    let schema = processors.schema();
    let mut blocked = schedules.iter().filter(|schedule| !schedule.paused).filter_map(|schedule| {
        let cause = obstacle_of(&schema, schedule).map_or_else(|| schedule.problem.clone(), |error| error.to_string());
        (!cause.is_empty()).then_some((&schedule.name, cause))
    });
    let mut report = Report::default();
    for (name, cause) in blocked.by_ref().take(NAMED_MAX) {
        let subject = format!("schedule '{name}'");
        let message = format!("the {subject} has a problem: {cause}");
        let advice = "run `abide schedules` for the details; remove the cause, or pause or delete the schedule";
        report.add(Severity::Notice, CODE, vec![subject], message, advice).with("cause", &cause);
    }
    let more: Vec<_> = blocked.map(|(name, _)| format!("schedule '{name}'")).collect();
    if !more.is_empty() {
        let message = format!("further schedules have problems: {}", more.len());
        report.add(Severity::Notice, CODE, more, message, "run `abide schedules` to list them");
    }
    skipped::report(&mut report, &schedules, Timestamp::from_system(abide_clock::time_of_day()), NAMED_MAX);
    report.into_problems()
}
