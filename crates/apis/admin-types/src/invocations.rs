//! Lists of invocations, and the results of operations on them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::ErrorCode;
use crate::names::names;
use crate::time::Time;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct InvocationSummary {
    pub counts: Vec<InvocationCount>,
    /// The newest first.
    pub latest: Vec<SummarizedInvocation>,
    /// False while leaders are still counting after a failover, if a partition has no leader, or if the grants of the
    /// client cover only a part of a service.
    pub complete: bool,
    /// The parameter `before` of the next page; null if there is none.
    #[schema(required = true)]
    pub next: Option<String>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct InvocationCount {
    pub service: String,
    pub status: String,
    #[schema(minimum = 1)]
    pub count: u64,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SummarizedInvocation {
    pub id: String,
    pub target: String,
    pub service: String,
    #[schema(required = true)]
    pub key: Option<String>,
    pub handler: String,
    /// Absent if the invocation has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub scope: Option<String>,
    pub status: String,
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    #[schema(value_type = String, format = DateTime)]
    pub modified_at: Time,
    #[schema(required = true)]
    pub deployment: Option<String>,
    pub retry_count: u32,
    #[schema(value_type = Option<String>, required = true, format = DateTime)]
    pub next_retry_at: Option<Time>,
    #[schema(required = true)]
    pub last_failure: Option<String>,
    #[schema(required = true)]
    pub last_failure_error_code: Option<String>,
    #[schema(inline, required = true)]
    pub completion_result: Option<CompletionResult>,
    #[schema(required = true)]
    pub completion_failure: Option<String>,
    /// The id of its last restart. Absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarted_as: Option<String>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct InvocationSearch {
    pub invocations: Vec<FoundInvocation>,
    /// The number of all matches. Null with the order `id`, and if they were not counted.
    #[schema(required = true)]
    pub count: Option<u64>,
    /// Always true: a search that cannot read all partitions fails.
    pub complete: bool,
    /// The parameter `after` of the next page; null if there is none.
    #[schema(required = true)]
    pub next: Option<String>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FoundInvocation {
    #[serde(flatten)]
    #[schema(inline)]
    pub invocation: SummarizedInvocation,
    #[schema(required = true)]
    pub idempotency_key: Option<String>,
    /// The invocation that has called or sent it.
    #[schema(required = true)]
    pub invoked_by_id: Option<String>,
    pub labels: BTreeMap<String, String>,
    /// 0 if the journal is no longer retained.
    pub journal_size: u32,
    /// The incident to which it belongs, if it is stuck or has failed.
    #[schema(required = true)]
    pub incident: Option<String>,
    /// Whether another invocation restarts it. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restarted: bool,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RestartAsNewInvocationResponse {
    pub new_invocation_id: String,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct BatchOperationResult {
    /// Ids; for restart-as-new, pairs of old and new ids.
    #[schema(inline)]
    pub succeeded: Vec<Succeeded>,
    pub failed: Vec<FailedInvocationOperation>,
    /// For cancel: the ids of the invocations that continue, because they are part of a compensation. Absent if there
    /// are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spared: Vec<String>,
}

/// An id; for restart-as-new, the old and the new id.
#[derive(Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub enum Succeeded {
    Id(String),
    Restarted { old_invocation_id: String, new_invocation_id: String },
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FailedInvocationOperation {
    pub invocation_id: String,
    pub error: String,
    #[serde(default)]
    pub code: ErrorCode,
}

names! {
    /// How an invocation ended.
    CompletionResult { Success = "success", Failure = "failure" }
}
