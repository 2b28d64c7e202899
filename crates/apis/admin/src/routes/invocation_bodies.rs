//! The JSON of invocations.

use abide_partition_client::api::{InvocationInfo, Outcome};
use abide_types::{CodeVersion, ServiceKind};
use serde::Serialize;
use utoipa::ToSchema;

use super::bodies::time;

/// An invocation. The fields have the names of the columns of `sys_invocation`.
#[derive(Serialize, ToSchema)]
#[schema(as = InvocationResponse)]
pub(super) struct InvocationBody {
    id: String,
    partition: u16,
    target: String,
    target_service_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    target_service_key: Option<String>,
    target_handler_name: String,
    target_service_ty: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    scope: Option<String>,
    status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    idempotency_key: Option<String>,
    invoked_by: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    invoked_by_id: Option<String>,
    #[schema(format = DateTime)]
    created_at: String,
    #[schema(format = DateTime)]
    modified_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, format = DateTime)]
    scheduled_start_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pinned_deployment_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    code_version: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    restarted_as: Option<String>,
    journal_size: u32,
    retry_count: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    last_failure: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    last_failure_error_code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    completion_result: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    completion_failure: Option<String>,
}

impl From<InvocationInfo> for InvocationBody {
    fn from(info: InvocationInfo) -> Self {
        let (last_failure, last_failure_error_code) = match info.last_failure {
            Some((code, message, documented)) => (Some(format!("[{code}] {message}")), documented),
            None => (None, None),
        };
        Self {
            id: info.id.to_string(),
            partition: info.partition.0,
            target: info.target.to_string(),
            target_service_ty: match info.target.service_kind {
                ServiceKind::Service => "service",
                ServiceKind::VirtualObject => "virtual_object",
                ServiceKind::Workflow => "workflow",
            },
            target_service_name: info.target.service,
            target_service_key: info.target.key,
            target_handler_name: info.target.handler,
            scope: info.scope,
            status: info.status.name(),
            idempotency_key: info.idempotency_key,
            invoked_by: if info.invoked_by.is_some() { "service" } else { "ingress" },
            invoked_by_id: info.invoked_by.map(|id| id.to_string()),
            created_at: time(info.created_at),
            modified_at: time(info.modified_at),
            scheduled_start_at: info.execute_at.map(time),
            pinned_deployment_id: info.deployment.map(|id| id.to_string()),
            code_version: info.code_version.map(CodeVersion::get),
            restarted_as: info.restarted_as.map(|id| id.to_string()),
            journal_size: info.journal_length,
            retry_count: info.retry_count,
            last_failure,
            last_failure_error_code,
            completion_result: info.outcome.as_ref().map(|outcome| match outcome {
                Outcome::Value(_) => "success",
                Outcome::Failure(_) => "failure",
            }),
            completion_failure: match info.outcome {
                Some(Outcome::Failure(failure)) => Some(failure.to_string()),
                _ => None,
            },
        }
    }
}
