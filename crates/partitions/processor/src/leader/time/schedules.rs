//! Computes the next step of a schedule when its timer is due.
//!
//! The result is a command that takes effect only if the schedule is still as it was read. A deposed leader therefore
//! cannot start a run a second time. The *nominal* time of a run is the time that the schedule's calendar gives for it.
//! Start at [`step`].

use abide_calendar::{Calendar, text_of};
use abide_partition_client::millis;
use abide_partition_client::schedules::{Run, RunError};
use abide_probe::{self as probe, Probe};
use abide_schema::Schema;
use abide_state_machine::proto::{
    self as state, BackfillStep, Overlap, Schedule, ScheduledRun, StepSchedule, command::Kind,
};
use abide_state_machine::{Store, StoreError, keys};
use abide_types::{InvocationId, ServiceKeys, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use crate::node::context::{CLOCK_SKEW_MAX, Context};

/// The pause before a run that cannot start is tried again.
const RETRY_AFTER_MS: u64 = 5_000;

/// Computes the command for the next step of a schedule. Returns `None` if the schedule does not exist, or if this node
/// cannot interpret its times.
pub(crate) fn step(context: &Context, store: &dyn Store, id: &InvocationId) -> Result<Option<Kind>, StoreError> {
    let Some(row) = store.get(&keys::schedule(id))? else {
        return Ok(None);
    };
    let schedule = Schedule::decode(row).map_err(|source| StoreError {
        what: "decode schedule",
        place: id.to_string(),
        source: Some(Box::new(source)),
    })?;
    let definition = schedule.definition.clone().unwrap_or_default();
    let times = definition.times.clone().unwrap_or_default();
    let calendar = match Calendar::new(&schedule.name, &times) {
        Ok(calendar) => calendar,
        Err(error) => {
            // The node that accepted the definition has another version. The next leader may understand it.
            tracing::error!(schedule = schedule.name, %error, "cannot compute the times of a schedule");
            return Ok(None);
        }
    };
    let now = context.now();
    let restored_at = context.view().cluster.as_ref().map(|cluster| cluster.restored_at);
    let restored_at = restored_at.filter(|at| *at > 0).map(Timestamp);
    let mut step = plan(&schedule, &definition, &calendar, now, restored_at);
    let service_keys = context.views.borrow().service_keys();
    let schema = context.schema.borrow();
    if let Err(error) = resolve(&mut step, &schema, service_keys, &schedule.name, &definition) {
        let next = if step.nominal > 0 { step.nominal } else { step.next };
        step = postpone(&schedule, next, now, error.to_string());
    }
    Ok(Some(Kind::StepSchedule(Box::new(step))))
}

/// Adds the invocations of the runs that the step starts.
fn resolve(
    step: &mut StepSchedule,
    schema: &Schema,
    keys: ServiceKeys,
    name: &str,
    definition: &state::ScheduleDefinition,
) -> Result<(), RunError> {
    if let Some(found) = &mut step.run {
        *found = run(schema, keys, name, definition, step.nominal)?;
    }
    if let Some(backfill) = &mut step.backfill
        && backfill.nominal > 0
    {
        backfill.run = Some(run(schema, keys, name, definition, backfill.nominal)?);
    }
    Ok(())
}

/// Decides what a schedule does at `now`: start a run, skip missed times, rewind, or continue a backfill. The runs in
/// the result are placeholders, which [`resolve`] fills in.
fn plan(
    schedule: &Schedule,
    definition: &state::ScheduleDefinition,
    calendar: &Calendar,
    now: Timestamp,
    restored_at: Option<Timestamp>,
) -> StepSchedule {
    let mut step = StepSchedule {
        id: Bytes::from(abide_state_machine::schedule_id(&schedule.name)),
        position: schedule.position,
        done_until: schedule.done_until,
        ..Default::default()
    };
    if is_in_future(schedule.done_until, now) {
        step.rewinds = true;
        step.done_until = now.0;
    }
    let is_running = schedule.last_run().is_some_and(|last| last.running);
    let next = calendar.next(Timestamp(step.done_until));
    if schedule.queued > 0 && !is_running && !step.rewinds {
        step.nominal = schedule.queued;
        step.run = Some(ScheduledRun::default());
    } else if let Some(next) = next.filter(|next| calendar.due(*next) <= now) {
        step.nominal = next.0;
        if let Some(resumption) = resumption(definition, calendar, next, now, restored_at) {
            probe::reached(Probe::ScheduleMissedTimes);
            // Skip all times that are too late to catch up in one step, however long the outage was.
            step.done_until = next.0.max(resumption.0.saturating_sub(1));
        } else {
            step.done_until = next.0;
            step.run = Some(ScheduledRun::default());
        }
    }
    if let Some(next) = calendar.next(Timestamp(step.done_until)) {
        step.next = next.0;
        step.due = calendar.due(next).0;
    }
    step.backfill = schedule.backfill.as_ref().filter(|backfill| backfill.running == 0).map(|backfill| {
        let next = calendar.next(Timestamp(backfill.done_until));
        let next = next.filter(|next| next.0 <= backfill.until);
        BackfillStep { nominal: next.map_or(0, |next| next.0), run: None }
    });
    step
}

/// The time from which the schedule continues, if the due time `next` is missed. `None` if `next` runs.
fn resumption(
    definition: &state::ScheduleDefinition,
    calendar: &Calendar,
    next: Timestamp,
    now: Timestamp,
    restored_at: Option<Timestamp>,
) -> Option<Timestamp> {
    let window_start = Timestamp(now.0.saturating_sub(definition.catch_up_ms));
    let is_in_window = calendar.due(next) >= window_start;
    if !definition.catch_up_latest {
        return (!is_in_window).then_some(window_start);
    }
    if let Some(restored_at) = restored_at.filter(|restored_at| next < *restored_at) {
        // The original cluster may have run these times after its backup.
        return Some(restored_at.min(now));
    }
    // A jitter can delay a time beyond the following ones, which does not make it a missed time.
    let jitter_ms = definition.times.as_ref().map_or(0, |times| times.jitter_ms);
    let latest = calendar.last_until(next, Timestamp(now.0.saturating_sub(jitter_ms)))?;
    match definition.overlap() {
        Overlap::Allow => (!is_in_window).then_some(latest.min(window_start)),
        // The run of an earlier time would be in the way of the latest one.
        Overlap::Skip | Overlap::QueueOne | Overlap::CancelPrevious => Some(latest),
    }
}

/// Whether a wrong clock has left times in a schedule that keep it from running.
pub(super) fn is_ahead(schedule: &Schedule, now: Timestamp) -> bool {
    // After a change or a problem, the timer is set for now or shortly after, and not for the next nominal time. Such a
    // timer should never be far in the future.
    let is_due_soon = schedule.next == 0 || !schedule.problem.is_empty() || schedule.due < schedule.next;
    let waits = is_due_soon && is_in_future(schedule.due, now);
    !schedule.paused && (waits || is_in_future(schedule.done_until, now))
}

/// Whether a time that should have passed is further in the future than clock skew can explain.
pub(super) fn is_in_future(at: u64, now: Timestamp) -> bool {
    Timestamp(at).since(now) > CLOCK_SKEW_MAX
}

/// The invocation of a run.
fn run(
    schema: &Schema,
    keys: ServiceKeys,
    name: &str,
    definition: &state::ScheduleDefinition,
    nominal: u64,
) -> Result<ScheduledRun, RunError> {
    let time = text_of(Timestamp(nominal));
    let run = Run::new(schema, keys, name, definition, &time)?;
    Ok(ScheduledRun {
        time,
        id: Bytes::from(run.id),
        target: Some(state::Target::from(&run.target)),
        idempotency_key: run.idempotency_key,
        completion_retention_ms: millis(run.retention.completion),
        journal_retention_ms: millis(run.retention.journal),
        failure_retention_ms: millis(run.retention.failure),
    })
}

/// Returns a step that leaves the nominal time due and tries again later, because the service may be registered soon.
fn postpone(schedule: &Schedule, nominal: u64, now: Timestamp, problem: String) -> StepSchedule {
    StepSchedule {
        id: Bytes::from(abide_state_machine::schedule_id(&schedule.name)),
        position: schedule.position,
        done_until: schedule.done_until,
        next: nominal,
        due: now.0.saturating_add(RETRY_AFTER_MS),
        problem,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests;
