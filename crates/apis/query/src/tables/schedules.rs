//! The table `sys_schedules`.

use std::sync::Arc;

use abide_access::{Handler, Visible};
use abide_state_machine::proto::{Overlap, Schedule, ScheduleDefinition, ScheduleTimes, SkipReason};
use abide_types::{InvocationId, PartitionKey};

use crate::column::{Column, Ty, at};
use crate::guard::Guard;
use crate::local::LocalTable;
use crate::provider::Tables;
use crate::source::Sources;
use crate::tables::cluster::rows;
use crate::tables::invocations::failure_text;

/// A schedule with a definition that has times.
struct Row {
    schedule: Schedule,
    definition: ScheduleDefinition,
    times: ScheduleTimes,
}

pub(super) fn add(tables: &mut Tables, sources: &Sources) {
    let schedules = rows(|sources| async move {
        let schedules = sources.partitions.schedules().await.map_err(|error| error.to_string())?;
        Ok(schedules.into_iter().map(read).collect())
    });
    let table = LocalTable::new(columns(), schedules, sources.clone()).guarded_by(Guard::Row(is_visible));
    tables.insert("sys_schedules", Arc::new(table));
}

fn is_visible(row: &mut Row, visible: &Visible) -> bool {
    visible.covers(Handler { service: &row.definition.service, handler: Some(&row.definition.handler), scope: None })
}

fn read(mut schedule: Schedule) -> Row {
    let mut definition = schedule.definition.take().unwrap_or_default();
    let times = definition.times.take().unwrap_or_default();
    Row { schedule, definition, times }
}

fn columns() -> Vec<Column<Row>> {
    vec![
        Column::new("partition_key", Ty::U64, |row| PartitionKey::of_key(&row.schedule.name).0.into()),
        Column::new("name", Ty::Text, |row| (&row.schedule.name).into()),
        Column::new("version", Ty::U64, |row| row.schedule.version.into()),
        Column::new("service_name", Ty::Text, |row| (&row.definition.service).into()),
        Column::new("service_key", Ty::Text, |row| row.definition.key.as_ref().into()),
        Column::new("handler_name", Ty::Text, |row| (&row.definition.handler).into()),
        Column::new("cron", Ty::Texts, |row| row.times.cron.clone().into()),
        Column::new("time_zone", Ty::Text, |row| {
            let zone = Some(&row.times.time_zone);
            zone.filter(|zone| !zone.is_empty()).into()
        }),
        Column::new("interval", Ty::Duration, |row| at(row.times.interval_ms)),
        Column::new("overlap", Ty::Text, |row| {
            match row.definition.overlap() {
                Overlap::Skip => "skip",
                Overlap::QueueOne => "queue-one",
                Overlap::CancelPrevious => "cancel-previous",
                Overlap::Allow => "allow",
            }
            .into()
        }),
        Column::new("paused", Ty::Bool, |row| row.schedule.paused.into()),
        Column::new("note", Ty::Text, |row| {
            let note = Some(&row.schedule.note);
            note.filter(|note| !note.is_empty()).into()
        }),
        Column::new("runs", Ty::U64, |row| row.schedule.runs.into()),
        Column::new("next_run_at", Ty::Time, |row| at(row.schedule.next)),
        Column::new("last_run_at", Ty::Time, |row| {
            let last = row.schedule.last_run();
            last.map(|last| last.nominal).into()
        }),
        Column::new("last_invocation_id", Ty::Text, |row| {
            let last = row.schedule.last_run();
            let id = last.and_then(|last| InvocationId::from_bytes(&last.invocation));
            id.map(|id| id.to_string()).into()
        }),
        Column::new("last_run_status", Ty::Text, |row| {
            let last = row.schedule.last_run();
            let status = last.map(|last| match (last.running, &last.failure) {
                (true, _) => "running",
                (false, None) => "succeeded",
                (false, Some(_)) => "failed",
            });
            status.into()
        }),
        Column::new("last_run_failure", Ty::Text, |row| {
            let last = row.schedule.last_run();
            let failure = last.and_then(|last| last.failure.as_ref());
            failure.map(failure_text).into()
        }),
        Column::new("last_skipped_at", Ty::Time, |row| {
            let last = row.schedule.last_skipped();
            last.map(|last| last.skipped_until).into()
        }),
        Column::new("last_skip_reason", Ty::Text, |row| {
            let last = row.schedule.last_skipped();
            let reason = last.map(|last| match last.skip_reason() {
                SkipReason::Missed => "missed",
                SkipReason::StillRunning => "still-running",
                SkipReason::Taken => "taken",
            });
            reason.into()
        }),
        Column::new("problem", Ty::Text, |row| {
            let problem = Some(&row.schedule.problem);
            problem.filter(|problem| !problem.is_empty()).into()
        }),
        Column::new("created_at", Ty::Time, |row| row.schedule.created_at.into()),
        Column::new("modified_at", Ty::Time, |row| row.schedule.modified_at.into()),
    ]
}
