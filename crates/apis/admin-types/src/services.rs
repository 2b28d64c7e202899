//! Services and their handlers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::names::names;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ListServicesResponse {
    pub services: Vec<ServiceMetadata>,
}

/// A service with its handlers and effective settings.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceMetadata {
    pub name: String,
    #[schema(inline)]
    pub ty: ServiceType,
    pub handlers: Vec<HandlerMetadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub documentation: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    #[schema(value_type = DeploymentId)]
    pub deployment_id: String,
    pub revision: u32,
    /// The version of the code, which new invocations get.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub code_version: Option<u32>,
    /// Whether clients can call the service through the ingress.
    pub public: bool,
    /// Retention of the result of an idempotent call.
    pub idempotency_retention: String,
    /// Retention of the result of a workflow.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub workflow_completion_retention: Option<String>,
    /// Retention of journals.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub journal_retention: Option<String>,
    /// Idle time after which the handler is asked to suspend.
    pub inactivity_timeout: String,
    /// Further idle time after which the attempt is aborted.
    pub abort_timeout: String,
    /// Time after the last use at which the state of an object is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub state_retention: Option<String>,
    /// Maximum size of an object's state in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, minimum = 1)]
    pub state_size_limit: Option<u64>,
    /// Whether the service has streams.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub streams: bool,
    /// With streams: time after the last use at which one without an expiry of its own is deleted. `0s`: never.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub stream_retention: Option<String>,
    /// With streams: the maximum size of one in bytes. `0`: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub stream_size_limit: Option<u64>,
    pub enable_lazy_state: bool,
    #[serde(default)]
    #[schema(required = true)]
    pub state_preload_policy: StatePreloadPolicy,
    pub retry_policy: ServiceRetryPolicyMetadata,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub info: Vec<SchemaInfo>,
}

/// A handler with the settings that it overrides.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HandlerMetadata {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline, nullable = false)]
    pub ty: Option<HandlerType>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub documentation: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub idempotency_retention: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub journal_retention: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub inactivity_timeout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub abort_timeout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub enable_lazy_state: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub state_preload_policy: Option<StatePreloadPolicy>,
    pub public: bool,
    pub input_description: String,
    pub output_description: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input_json_schema: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_json_schema: Option<Value>,
    pub retry_policy: HandlerRetryPolicyMetadata,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub info: Vec<SchemaInfo>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceRetryPolicyMetadata {
    pub initial_interval: String,
    pub exponentiation_factor: f64,
    /// Maximum number of attempts; null means no limit.
    #[schema(required = true)]
    pub max_attempts: Option<u32>,
    pub max_interval: String,
    #[schema(inline)]
    pub on_max_attempts: AfterLastAttempt,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HandlerRetryPolicyMetadata {
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub initial_interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub exponentiation_factor: Option<f64>,
    // Always present, because clients require it.
    #[schema(required = true)]
    pub max_attempts: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub max_interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline, nullable = false)]
    pub on_max_attempts: Option<AfterLastAttempt>,
}

/// The state that is sent with an invocation. An empty list means none.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub enum StatePreloadPolicy {
    #[default]
    All,
    Partial(BTreeSet<String>),
    #[serde(untagged, skip_serializing)]
    Other(Value),
}

/// A remark on a deployment, service or handler, such as a setting that the server limits.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SchemaInfo {
    /// A documented code, such as RT0021.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub code: Option<String>,
    pub message: String,
}

/// The id of a deployment.
#[derive(ToSchema)]
pub struct DeploymentId(pub String);

names! {
    /// The kind of a service.
    ServiceType { Service = "Service", VirtualObject = "VirtualObject", Workflow = "Workflow" }

    /// The kind of a handler of a virtual object or workflow.
    HandlerType { Exclusive = "Exclusive", Shared = "Shared", Workflow = "Workflow" }

    /// What happens to an invocation after its last attempt.
    AfterLastAttempt { Pause = "Pause", Kill = "Kill" }
}
