//! Schedules, which invoke handlers at given times. `schedule_bodies` has their JSON.

use std::num::NonZeroU64;
use std::sync::Arc;

use abide_access::{Handler, Visible};
use abide_admin_types::Time;
use abide_admin_types::schedules::{ScheduleTimesResponse, TriggerScheduleResponse};
use abide_calendar::{Calendar, HORIZON_YEARS, has_time_soon, text_of};
use abide_encryption::{is_hidden, shown};
use abide_partition_client::api::{NewInvocation, ScheduleOutcome};
use abide_partition_client::schedules::{
    BACKFILL_MAX, Backfill, Change, Empty, Pair, Run, Schedule, ScheduleDefinition, handler_of,
};
use abide_types::{Feature, Timestamp, call_limits, check_name};
use axum::extract::{Extension, Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::bodies::time_of;
use super::schedule_bodies::{BackfillRequest, DefinitionBody, ScheduleBody};
use super::schedule_warnings::{warn_if_ended, warn_of_retained_runs, warn_of_shared_key};
use super::table::RouteTable;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::{AdminError, ScheduleError};
use crate::openapi::responses::{BadRequest, Conflict, InvalidJson, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Query, Warnings};

/// Times of one response.
const TIMES_DEFAULT: usize = 10;
const TIMES_MAX: usize = 100;
/// A run is at least as late as its leader is busy.
const CATCH_UP_MIN_MS: u64 = 10_000;
/// The prefix of headers that only the server sets for handlers.
const RESERVED_PREFIX: &str = "x-restate-";

#[derive(OpenApi)]
#[openapi(paths(list, show, write, delete, pause, resume, trigger, backfill, times))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/schedules", Policy::Operate(Subject::Listed), get(list))
        .route("/schedules/{name}", Policy::Operate(Subject::Listed), get(show).put(write).delete(delete))
        .route("/schedules/{name}/pause", Policy::Operate(Subject::Listed), post(pause))
        .route("/schedules/{name}/resume", Policy::Operate(Subject::Listed), post(resume))
        .route("/schedules/{name}/trigger", Policy::Operate(Subject::Listed), post(trigger))
        .route("/schedules/{name}/backfill", Policy::Operate(Subject::Listed), post(backfill))
        .route("/schedules/{name}/times", Policy::Operate(Subject::Listed), get(times))
}

fn now() -> Timestamp {
    Timestamp::from_system(abide_clock::time_of_day())
}

/// The next nominal times after `from`.
fn upcoming(schedule: &Schedule, from: Timestamp, count: usize) -> Vec<Time> {
    let Some(definition) = &schedule.definition else {
        return Vec::new();
    };
    let times = definition.times.as_ref();
    let Some(Ok(calendar)) = times.map(|times| Calendar::new(&schedule.name, times)) else {
        return Vec::new();
    };
    let left = NonZeroU64::new(definition.runs_max)
        .map(|max| usize::try_from(max.get().saturating_sub(schedule.runs)).unwrap_or(count));
    let next = |at: &Timestamp| calendar.next(*at);
    let all = std::iter::successors(next(&from), next);
    all.take(left.unwrap_or(count).min(count)).map(time_of).collect()
}

fn body(schedule: Schedule) -> ScheduleBody {
    let next = if schedule.paused { None } else { upcoming(&schedule, now(), 1).pop() };
    ScheduleBody::new(schedule, next)
}

fn is_visible(schedule: &Schedule, visible: &Visible) -> bool {
    let definition = schedule.definition.as_ref();
    !visible.is_limited()
        || definition.is_some_and(|definition| {
            visible.covers(Handler { service: &definition.service, handler: Some(&definition.handler), scope: None })
        })
}

#[derive(Serialize, ToSchema)]
struct ListSchedulesResponse {
    schedules: Vec<ScheduleBody>,
}

/// List all schedules
#[utoipa::path(
    get, path = "/schedules", operation_id = "list_schedules", tag = "schedule",
    responses(
        (
            status = 200,
            description = "The schedules, ordered by name, without their payloads.",
            body = ListSchedulesResponse,
        ),
        ServerError,
    ),
)]
async fn list(State(context): State<Arc<Context>>, Readable(visible): Readable) -> Result<Response, AdminError> {
    let schedules = context.engine.schedules().await?;
    let schedules = schedules
        .into_iter()
        .filter(|schedule| is_visible(schedule, &visible))
        .map(|schedule| body(schedule).without_history())
        .collect();
    Ok(Json(ListSchedulesResponse { schedules }).into_response())
}

impl Context {
    async fn schedule(&self, name: &str) -> Result<Schedule, AdminError> {
        let found = self.engine.schedule(name).await?;
        found.ok_or_else(|| ScheduleError::NotFound(name.to_owned()).into())
    }

    /// The schedule, if the sender may read it.
    async fn readable_schedule(&self, name: &str, visible: &Visible) -> Result<Schedule, AdminError> {
        let schedule = self.schedule(name).await?;
        if is_visible(&schedule, visible) { Ok(schedule) } else { Err(ScheduleError::NotFound(name.to_owned()).into()) }
    }

    async fn change_schedule(
        &self,
        name: &str,
        expected_version: Option<u64>,
        change: Change,
    ) -> Result<(), AdminError> {
        let changed = self.engine.change_schedule(name, expected_version, change);
        let name = || name.to_owned();
        Err(match changed.await? {
            ScheduleOutcome::Done => return Ok(()),
            ScheduleOutcome::NotFound => ScheduleError::NotFound(name()),
            ScheduleOutcome::Conflict(actual) => {
                ScheduleError::Conflict { name: name(), expected: expected_version.unwrap_or_default(), actual }
            }
            ScheduleOutcome::Busy => ScheduleError::Busy(name()),
        }
        .into())
    }
}

/// Get a schedule
#[utoipa::path(
    get, path = "/schedules/{name}", operation_id = "get_schedule", tag = "schedule",
    params(("name" = String, Path, description = "Name of the schedule.")),
    responses((status = 200, description = "The schedule.", body = ScheduleBody), NotFound, ServerError),
)]
async fn show(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Path(name): Path<String>,
) -> Result<Json<ScheduleBody>, AdminError> {
    let schedule = context.readable_schedule(&name, &visible).await?;
    Ok(Json(body(schedule)))
}

/// Create or replace a schedule
///
/// A replaced schedule keeps its number of runs and remains paused if it was.
#[utoipa::path(
    put, path = "/schedules/{name}", operation_id = "put_schedule", tag = "schedule",
    params(("name" = String, Path, description = "Name of the schedule.")),
    request_body = DefinitionBody,
    responses(
        (status = 200, description = "The schedule.", body = ScheduleBody),
        BadRequest, NotFound, Conflict, InvalidJson, ServerError,
    ),
)]
async fn write(
    State(context): State<Arc<Context>>,
    Path(name): Path<String>,
    Extension(warnings): Extension<Warnings>,
    Json(wanted): Json<DefinitionBody>,
) -> Result<Json<ScheduleBody>, AdminError> {
    check_name(&name).map_err(|error| AdminError::Field { field: "name", reason: error.to_string() })?;
    let expected_version = wanted.expected_version;
    let is_dry = wanted.dry_run;
    let existing = context.engine.schedule(&name).await?;
    let is_paused = existing.as_ref().is_some_and(|schedule| schedule.paused);
    if wanted.paused.is_some_and(|paused| paused != is_paused) {
        let action = if is_paused { "resume" } else { "pause" };
        let reason = format!("omit it, and then send `POST /schedules/{name}/{action}`");
        return Err(AdminError::Field { field: "paused", reason });
    }
    let invalid = |reason| ScheduleError::Invalid { name: name.clone(), reason };
    let has_late_runs = context.engine.has(Feature::LateRuns);
    let mut definition = wanted.definition(existing.as_ref(), has_late_runs).map_err(invalid)?;
    check(&context, &name, &definition, existing.as_ref()).map_err(invalid)?;
    for header in &mut definition.headers {
        if is_hidden(&header.value) {
            header.value = kept_secret(header, &definition.service, existing.as_ref()).map_err(invalid)?;
        } else {
            context.secret_headers.encrypt_for_schedule(&header.key, &mut header.value);
        }
    }
    if is_dry {
        let schedule = existing.unwrap_or_else(|| Schedule { name, ..Default::default() });
        let schedule = Schedule { definition: Some(definition), ..schedule };
        warn_of_shared_key(&context, &warnings, &schedule).await;
        return Ok(Json(body(schedule)));
    }
    let change = Change::Put(definition);
    context.change_schedule(&name, expected_version, change).await?;
    let schedule = context.schedule(&name).await?;
    warn_if_ended(&warnings, &schedule, now());
    warn_of_shared_key(&context, &warnings, &schedule).await;
    Ok(Json(body(schedule)))
}

/// The stored value of a header that a client has sent back as it was shown. The error is the reason why there is none.
///
/// Another service does not get it, because anyone who may change the schedule could otherwise read the secret.
fn kept_secret(header: &Pair, service: &str, existing: Option<&Schedule>) -> Result<String, String> {
    let former = existing.and_then(|schedule| schedule.definition.as_ref());
    let mut stored = former.into_iter().filter(|former| former.service == service).flat_map(|former| &former.headers);
    match stored.find(|stored| stored.key == header.key && shown(&stored.value) == header.value) {
        Some(stored) => Ok(stored.value.clone()),
        None => Err(format!("the server does not show the header '{}': enter its value again", header.key)),
    }
}

/// Checks what a run would fail at. The error is the reason.
fn check(
    context: &Context,
    name: &str,
    definition: &ScheduleDefinition,
    existing: Option<&Schedule>,
) -> Result<(), String> {
    let times = definition.times.clone().unwrap_or_default();
    let calendar = Calendar::new(name, &times).map_err(|error| error.to_string())?;
    // A schedule that has ended can be declared again.
    let former = existing.and_then(|schedule| schedule.definition.as_ref()?.times.as_ref());
    let from = now().max(Timestamp(times.start));
    let mut added =
        times.cron.iter().filter(|expression| former.is_none_or(|former| !former.cron.contains(expression)));
    if let Some(expression) = added.find(|expression| !has_time_soon(expression, &times.time_zone, from)) {
        return Err(format!("'{expression}' has no time in the future, or none within {HORIZON_YEARS} years"));
    }
    if former != Some(&times) && calendar.next(now()).is_none() {
        return Err("it has no time in the future".to_owned());
    }
    if definition.catch_up_ms < CATCH_UP_MIN_MS {
        return Err("`catch_up_window` must be at least 10s".to_owned());
    }
    let mut content_type = None;
    for header in &definition.headers {
        match header.key.as_str() {
            "content-type" => content_type = Some(header.value.as_str()),
            name if name.starts_with(RESERVED_PREFIX) => {
                return Err(format!("only the server sets the header '{name}'"));
            }
            _ => {}
        }
    }
    let headers = definition.headers.iter().map(|header| (&header.key, &header.value));
    call_limits::check_headers(None, headers).map_err(|error| error.to_string())?;
    call_limits::check_key(definition.key.as_deref().unwrap_or_default()).map_err(|error| error.to_string())?;
    let schema = context.schema();
    let handler = handler_of(&schema, definition).map_err(|error| error.to_string())?;
    let input = handler.input.check(content_type, &definition.payload);
    input.map_err(|error| error.to_string())
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct DeleteQuery {
    /// Delete only this version.
    expected_version: Option<u64>,
}

/// Delete a schedule
#[utoipa::path(
    delete, path = "/schedules/{name}", operation_id = "delete_schedule", tag = "schedule",
    params(("name" = String, Path, description = "Name of the schedule."), DeleteQuery),
    responses(
        (status = 204, description = "Deleted. Its invocations continue."),
        BadRequest, NotFound, Conflict, ServerError,
    ),
)]
async fn delete(
    State(context): State<Arc<Context>>,
    Path(name): Path<String>,
    Query(query): Query<DeleteQuery>,
) -> Result<StatusCode, AdminError> {
    let change = Change::Delete(Empty {});
    context.change_schedule(&name, query.expected_version, change).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = PauseScheduleRequest)]
struct PauseBody {
    /// The reason, for other operators.
    #[serde(default)]
    note: String,
}

/// Pause a schedule
#[utoipa::path(
    post, path = "/schedules/{name}/pause", operation_id = "pause_schedule", tag = "schedule",
    params(("name" = String, Path, description = "Name of the schedule.")),
    request_body = Option<PauseBody>,
    responses(
        (status = 200, description = "The schedule.", body = ScheduleBody),
        BadRequest, NotFound, InvalidJson, ServerError,
    ),
)]
async fn pause(
    State(context): State<Arc<Context>>,
    Path(name): Path<String>,
    pause: Option<Json<PauseBody>>,
) -> Result<Json<ScheduleBody>, AdminError> {
    let Json(pause) = pause.unwrap_or_default();
    let change = Change::Pause(pause.note);
    context.change_schedule(&name, None, change).await?;
    Ok(Json(body(context.schedule(&name).await?)))
}

/// Resume a schedule
///
/// Times that passed during the pause do not run.
#[utoipa::path(
    post, path = "/schedules/{name}/resume", operation_id = "resume_schedule", tag = "schedule",
    params(("name" = String, Path, description = "Name of the schedule.")),
    responses(
        (status = 200, description = "The schedule.", body = ScheduleBody),
        NotFound, ServerError,
    ),
)]
async fn resume(
    State(context): State<Arc<Context>>,
    Extension(warnings): Extension<Warnings>,
    Path(name): Path<String>,
) -> Result<Json<ScheduleBody>, AdminError> {
    let change = Change::Resume(Empty {});
    context.change_schedule(&name, None, change).await?;
    let schedule = context.schedule(&name).await?;
    warn_if_ended(&warnings, &schedule, now());
    Ok(Json(body(schedule)))
}

/// Start an additional run now
///
/// Starts even if the schedule is paused or another run has not ended.
#[utoipa::path(
    post, path = "/schedules/{name}/trigger", operation_id = "trigger_schedule", tag = "schedule",
    params(("name" = String, Path, description = "Name of the schedule.")),
    responses(
        (status = 202, description = "The run is durably accepted.", body = TriggerScheduleResponse),
        BadRequest, NotFound, ServerError,
    ),
)]
async fn trigger(State(context): State<Arc<Context>>, Path(name): Path<String>) -> Result<Response, AdminError> {
    let definition = context.schedule(&name).await?.definition.unwrap_or_default();
    let time = text_of(now());
    let unique = ulid::Ulid::generate();
    let run =
        Run::new(&context.schema(), context.engine.service_keys(), &name, &definition, &format!("{time}-{unique}"));
    let run = run.map_err(|error| ScheduleError::Invalid { name: name.clone(), reason: error.to_string() })?;
    let invocation = NewInvocation {
        id: run.id,
        target: run.target,
        concurrency_scope: None,
        headers: definition.headers_of_run(Some(time)),
        input: definition.payload,
        idempotency_key: run.idempotency_key,
        execute_at: None,
        retention: run.retention,
        trace: None,
        client: None,
    };
    context.engine.send(invocation).await?;
    let body = Json(TriggerScheduleResponse { invocation_id: run.id.to_string() });
    Ok((StatusCode::ACCEPTED, body).into_response())
}

/// Run past times
///
/// The times of a range run one after the other, beside the regular runs and after earlier backfills. Times whose
/// invocation is retained do not run again, and a warning names the repair of those that have failed.
#[utoipa::path(
    post, path = "/schedules/{name}/backfill", operation_id = "backfill_schedule", tag = "schedule",
    params(("name" = String, Path, description = "Name of the schedule.")),
    request_body = BackfillRequest,
    responses(
        (status = 200, description = "The schedule.", body = ScheduleBody),
        BadRequest, NotFound, Conflict, InvalidJson, ServerError,
    ),
)]
async fn backfill(
    State(context): State<Arc<Context>>,
    Path(name): Path<String>,
    Extension(warnings): Extension<Warnings>,
    Json(wanted): Json<BackfillRequest>,
) -> Result<Json<ScheduleBody>, AdminError> {
    let schedule = context.schedule(&name).await?;
    let invalid = |reason: String| AdminError::Field { field: "until", reason };
    let times = schedule.definition.clone().unwrap_or_default().times.unwrap_or_default();
    let (from, until) = wanted.range(&times, now()).map_err(invalid)?;
    if now() < until {
        return Err(invalid("it must not be in the future".to_owned()));
    }
    let done_until = Timestamp(from.0.saturating_sub(1));
    let calendar = Calendar::new(&name, &times);
    let calendar = calendar.map_err(|error| invalid(error.to_string()))?;
    let next = |at: &Timestamp| calendar.next(*at).filter(|next| *next <= until);
    let past: Vec<_> = std::iter::successors(next(&done_until), next).take(BACKFILL_MAX + 1).collect();
    if past.is_empty() {
        let reason = "the schedule has no time in this range";
        return Err(invalid(reason.to_owned()));
    }
    if past.len() > BACKFILL_MAX {
        let reason = format!("the range has more than {BACKFILL_MAX} times: use several requests");
        return Err(invalid(reason));
    }
    let change = Change::Backfill(Backfill { done_until: done_until.0, until: until.0, running: 0 });
    warn_of_retained_runs(&context, &warnings, &schedule, &past).await;
    context.change_schedule(&name, None, change).await?;
    Ok(Json(body(context.schedule(&name).await?)))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct TimesQuery {
    /// The number of times, at most 100.
    #[param(default = 10)]
    count: Option<usize>,
}

/// List the next times of a schedule
#[utoipa::path(
    get, path = "/schedules/{name}/times", operation_id = "get_schedule_times", tag = "schedule",
    params(("name" = String, Path, description = "Name of the schedule."), TimesQuery),
    responses(
        (status = 200, description = "The times, without jitter.", body = ScheduleTimesResponse),
        BadRequest, NotFound, ServerError,
    ),
)]
async fn times(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    Path(name): Path<String>,
    Query(query): Query<TimesQuery>,
) -> Result<Json<ScheduleTimesResponse>, AdminError> {
    let count = query.count.unwrap_or(TIMES_DEFAULT).min(TIMES_MAX);
    let schedule = context.readable_schedule(&name, &visible).await?;
    let times = upcoming(&schedule, now(), count);
    Ok(Json(ScheduleTimesResponse { times }))
}
