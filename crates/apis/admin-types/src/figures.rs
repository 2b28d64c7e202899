//! Completions, failures, durations and bytes of services.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::time::Time;
use crate::traffic::Release;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceFigures {
    #[schema(value_type = String, format = DateTime)]
    pub from: Time,
    #[schema(value_type = String, format = DateTime)]
    pub to: Time,
    /// The length of each period: a minute for up to an hour, otherwise ten minutes.
    pub period_ms: u64,
    /// False if a node has not answered, so that its part is missing.
    pub complete: bool,
    /// The sums for each handler and deployment.
    pub totals: Vec<HandlerFigures>,
    /// The history of each deployment.
    pub deployments: Vec<DeploymentFigures>,
    pub releases: Vec<Release>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct OverallFigures {
    #[schema(value_type = String, format = DateTime)]
    pub from: Time,
    #[schema(value_type = String, format = DateTime)]
    pub to: Time,
    /// The length of each period: a minute for up to an hour, otherwise ten minutes.
    pub period_ms: u64,
    /// False if a node has not answered, so that its part is missing.
    pub complete: bool,
    /// True if a grant covers only a scope or a handler. Its figures then come from its retained invocations, and lack
    /// attempts and bytes.
    pub retained_only: bool,
    /// The sums of all services.
    pub total: Counts,
    /// The sums for each service.
    pub services: Vec<ServiceTotal>,
    /// The history of all services, the oldest period first. Those in which nothing happened are left out.
    pub periods: Vec<PeriodFigures>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceTotal {
    pub service: String,
    #[serde(flatten)]
    #[schema(inline)]
    pub counts: Counts,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HandlerFigures {
    pub handler: String,
    /// Null for invocations that ended before an attempt.
    #[schema(required = true)]
    pub deployment: Option<String>,
    #[serde(flatten)]
    #[schema(inline)]
    pub counts: Counts,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentFigures {
    #[schema(required = true)]
    pub deployment: Option<String>,
    /// The oldest first. Those in which nothing happened are left out.
    pub periods: Vec<PeriodFigures>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PeriodFigures {
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    #[serde(flatten)]
    #[schema(inline)]
    pub counts: Counts,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Counts {
    pub succeeded: u64,
    pub failed: u64,
    /// The invocations among `failed` that were cancelled or killed.
    pub cancelled: u64,
    pub failed_attempts: u64,
    /// Attempts that have reached the service. Each counts when it fails, suspends or completes.
    pub attempts: u64,
    /// Those of them whose journal had more than the input.
    pub replays: u64,
    /// All bytes that they have sent to the service.
    pub sent_bytes: u64,
    /// The state among these bytes that was sent with the start of an attempt.
    pub state_bytes: u64,
    /// The journals of the replays among these bytes.
    pub replayed_bytes: u64,
    pub largest_journal_bytes: u64,
    /// The median time from when an invocation was due until it completed, estimated from buckets.
    #[schema(required = true)]
    pub p50_ms: Option<f64>,
    #[schema(required = true)]
    pub p99_ms: Option<f64>,
}
