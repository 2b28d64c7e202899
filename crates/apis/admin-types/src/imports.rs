//! Delayed calls, results and promises that move here from another server.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::time::Time;

/// The most calls, results and promises in one request together.
pub const IMPORTS_MAX: usize = 1000;

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ImportRequest {
    #[serde(default)]
    pub calls: Vec<ImportedCall>,
    #[serde(default)]
    pub results: Vec<ImportedResult>,
    #[serde(default)]
    pub promises: Vec<ImportedPromise>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ImportedInvocation {
    /// The ID at the other server.
    pub id: String,
    pub service: String,
    pub key: Option<String>,
    pub handler: String,
    pub scope: Option<String>,
    pub limit_key: Option<String>,
    pub idempotency_key: Option<String>,
}

/// A call that has not started.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ImportedCall {
    pub invocation: ImportedInvocation,
    #[schema(value_type = String, format = DateTime)]
    pub start_at: Time,
    pub headers: Vec<ImportedPair>,
    pub input_base64: String,
}

/// The result of a workflow, or of a call with an idempotency key.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ImportedResult {
    pub invocation: ImportedInvocation,
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    #[schema(value_type = String, format = DateTime)]
    pub completed_at: Time,
    /// Counted from `completed_at`.
    pub retention_ms: u64,
    pub outcome: ImportedOutcome,
}

/// A completed promise of a workflow.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ImportedPromise {
    pub service: String,
    pub key: String,
    pub scope: Option<String>,
    pub name: String,
    pub outcome: ImportedOutcome,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImportedOutcome {
    ValueBase64(String),
    Failure(ImportedFailure),
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ImportedFailure {
    pub code: u16,
    pub message: String,
    #[serde(default)]
    pub metadata: Vec<ImportedPair>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ImportedPair {
    pub name: String,
    pub value: String,
}

/// The IDs in this cluster, in the order of the request. One differs from that of the other server only if this cluster
/// computes another one from the idempotency key.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ImportResponse {
    pub calls: Vec<String>,
    pub results: Vec<String>,
}
