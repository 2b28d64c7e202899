//! Warns of the runs that a schedule will not start, although the request has succeeded.

use std::time::Duration;

use abide_calendar::{Calendar, text_of};
use abide_partition_client::api::Outcome;
use abide_partition_client::schedules::{Run, Schedule, handler_of, obstacle_of};
use abide_schema::Schema;
use abide_types::{HandlerKind, Timestamp};

use crate::context::Context;
use crate::request::Warnings;

/// How long a response waits for the facts of a warning.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The most schedules or runs that get a warning of their own.
const NAMED_MAX: usize = 5;

/// A schedule that has ended can be replaced or resumed, but nothing runs then.
pub(super) fn warn_if_ended(warnings: &Warnings, schedule: &Schedule, now: Timestamp) {
    let Schedule { name, runs, definition: Some(definition), .. } = schedule else {
        return;
    };
    let calendar = Calendar::new(name, &definition.times.clone().unwrap_or_default());
    let remedy = if (1..=*runs).contains(&definition.runs_max) {
        format!("earlier runs count, so set `max_runs` (`--max-runs`) to {} for one more", runs + 1)
    } else if calendar.is_ok_and(|calendar| calendar.next(now).is_none()) {
        "its last time has passed, so set later times".to_owned()
    } else {
        return;
    };
    warnings.add(&format!("no run is left: {remedy}, or start one now with `abide schedules trigger {name}`"));
}

/// A workflow runs once for each key and time, so two schedules with one key take each other's runs.
pub(super) async fn warn_of_shared_key(context: &Context, warnings: &Warnings, schedule: &Schedule) {
    let schema = context.schema();
    let Some(own) = workflow_of(&schema, schedule) else {
        return;
    };
    let all = all_schedules(context).await;
    let others = all.iter().filter(|other| other.name != schedule.name && workflow_of(&schema, other) == Some(own));
    for other in others.take(NAMED_MAX) {
        warnings.add(&format!(
            "the schedule '{}' starts this workflow with the same key: at a time that both have, only one of them \
             runs; give each its own `key`",
            other.name
        ));
    }
}

/// The name of the workflow that a schedule starts, and the key to which each run appends its time.
fn workflow_of<'a>(schema: &Schema, schedule: &'a Schedule) -> Option<(&'a str, &'a str)> {
    let definition = schedule.definition.as_ref()?;
    let is_workflow = handler_of(schema, definition).ok()?.handler_kind == HandlerKind::Workflow;
    is_workflow.then(|| (&*definition.service, definition.key.as_deref().unwrap_or(&schedule.name)))
}

/// A backfill skips the `times` whose runs are retained, also those that have failed.
pub(super) async fn warn_of_retained_runs(
    context: &Context,
    warnings: &Warnings,
    schedule: &Schedule,
    times: &[Timestamp],
) {
    let Some(definition) = &schedule.definition else {
        return;
    };
    let schema = context.schema();
    let keys = context.engine.service_keys();
    let runs = times.iter().filter_map(|at| Run::new(&schema, keys, &schedule.name, definition, &text_of(*at)).ok());
    let ids: Vec<_> = runs.map(|run| run.id).collect();
    let known = context.engine.partitions().describe(&ids, READ_TIMEOUT).await;
    let retained: Vec<_> = ids.iter().filter_map(|id| known.get(id)?.as_ref()).collect();
    if retained.is_empty() {
        return;
    }
    warnings.add(&format!("times that already have a run do not run again: {} of {}", retained.len(), times.len()));
    let mut failed = retained
        .iter()
        .filter(|run| matches!(run.outcome, Some(Outcome::Failure(_))) && run.restarted_as.is_none())
        .map(|run| run.id);
    for id in failed.by_ref().take(NAMED_MAX) {
        warnings.add(&format!("a run has failed; to continue it, run `abide invocations restart {id} --repair`"));
    }
    let more = failed.count();
    if more > 0 {
        let service = &definition.service;
        warnings.add(&format!("{more} more have failed; to repair all, run `abide incidents --service {service}`"));
    }
}

/// Says which schedules can no longer start their runs after a change of the deployments. Each text continues a
/// sentence that begins with "this change".
pub(super) async fn stopped_schedules(context: &Context, before: &Schema, after: &Schema) -> Vec<String> {
    let all = all_schedules(context).await;
    let working = all.iter().filter(|schedule| obstacle_of(before, schedule).is_none());
    let mut stopped = working.filter_map(|schedule| Some((&schedule.name, obstacle_of(after, schedule)?)));
    let named = stopped.by_ref().take(NAMED_MAX);
    let mut texts: Vec<_> = named.map(|(name, cause)| format!("stops the schedule '{name}': {cause}")).collect();
    let more = stopped.count();
    if more > 0 {
        texts.push(format!("stops {more} more schedules, which `abidectl status` reports"));
    }
    texts
}

/// The change has succeeded, so a partition that does not answer must neither fail nor hold up the response.
async fn all_schedules(context: &Context) -> Vec<Schedule> {
    let read = tokio::time::timeout(READ_TIMEOUT, context.engine.schedules()).await;
    read.ok().and_then(Result::ok).unwrap_or_default()
}
