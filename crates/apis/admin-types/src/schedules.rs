//! The state and the runs of schedules. Their definitions are requests too, which the server parses.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa::openapi::{ArrayBuilder, KnownFormat, ObjectBuilder, SchemaFormat, Type};

use crate::names::names;
use crate::time::Time;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleState {
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    #[schema(value_type = String, format = DateTime)]
    pub modified_at: Time,
    pub paused: bool,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// The number of started runs.
    pub runs: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, nullable = false, format = DateTime)]
    pub next_run_at: Option<Time>,
    /// The time of its last run, if it has an `end`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, nullable = false, format = DateTime)]
    pub final_run_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub last_run: Option<Run>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub last_skipped: Option<Run>,
    /// Past times that run at present.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub backfill: Option<ScheduleBackfill>,
    /// Past times that run afterwards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queued_backfills: Vec<ScheduleBackfill>,
    /// The last 20 runs and skipped times, the latest first. Not in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Run>,
    /// Why a run that is due cannot start yet, or which run is paused or waits for a retry.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub problem: String,
}

/// A run, or times that were skipped.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = ScheduleRun)]
pub struct Run {
    #[schema(value_type = String, format = DateTime)]
    pub scheduled_at: Time,
    #[schema(inline)]
    pub status: RunStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, nullable = false, format = DateTime)]
    pub started_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub invocation_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub failure: Option<String>,
    /// Whether a backfill has started it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub backfill: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline, nullable = false)]
    pub reason: Option<Skip>,
    /// The last of the skipped times.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, nullable = false, format = DateTime)]
    pub until: Option<Time>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleBackfill {
    #[schema(value_type = String, format = DateTime)]
    pub done_until: Time,
    #[schema(value_type = String, format = DateTime)]
    pub until: Time,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TriggerScheduleResponse {
    pub invocation_id: String,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleTimesResponse {
    #[schema(schema_with = times_schema)]
    pub times: Vec<Time>,
}

fn times_schema() -> ArrayBuilder {
    let format = SchemaFormat::KnownFormat(KnownFormat::DateTime);
    ArrayBuilder::new().items(ObjectBuilder::new().schema_type(Type::String).format(Some(format)))
}

names! {
    /// The state of a run.
    RunStatus {
        Running = "running",
        Succeeded = "succeeded",
        Failed = "failed",
        Skipped = "skipped",
    }

    /// Why times were skipped. `taken` means that another schedule has started the workflow with the same key.
    Skip { Missed = "missed", StillRunning = "still-running", Taken = "taken" }
}
