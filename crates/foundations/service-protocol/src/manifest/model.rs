//! The contents of a manifest. Start at [`Manifest`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_types::{HandlerKind, ServiceKind};

use crate::version::ProtocolVersion;

/// The direction of invocation streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ProtocolMode {
    /// Request and response are streamed at the same time.
    BidiStream,
    /// The response starts after the request has ended.
    RequestResponse,
}

/// The services and capabilities of an endpoint.
#[derive(Debug, Clone, PartialEq)]
pub struct Manifest {
    /// The direction of invocation streams.
    pub protocol_mode: ProtocolMode,
    /// The lowest supported version of the service protocol.
    pub protocol_min: u32,
    /// The highest supported version of the service protocol.
    pub protocol_max: u32,
    /// The services. Names are unique.
    pub services: Vec<ServiceManifest>,
}

impl Manifest {
    /// The protocol version for new invocations.
    pub fn protocol(&self) -> ProtocolVersion {
        ProtocolVersion::choose(self.protocol_min, self.protocol_max).expect("checked when the manifest was read")
    }
}

/// A service of an endpoint.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceManifest {
    /// The name.
    pub name: String,
    /// The kind, which determines how keys are locked.
    pub kind: ServiceKind,
    /// The handlers. Names are unique.
    pub handlers: Vec<HandlerManifest>,
    /// A description for users.
    pub documentation: Option<String>,
    /// Shown by the admin API.
    pub metadata: BTreeMap<String, String>,
    /// The defaults for its handlers.
    pub settings: Settings,
}

/// A handler of a service.
#[derive(Debug, Clone, PartialEq)]
pub struct HandlerManifest {
    /// The name.
    pub name: String,
    /// The kind, which determines what can run concurrently for the same key.
    pub kind: HandlerKind,
    /// A description for users.
    pub documentation: Option<String>,
    /// Shown by the admin API.
    pub metadata: BTreeMap<String, String>,
    /// The accepted input. `None` accepts any content type, or no body.
    pub input: Option<InputManifest>,
    /// The output.
    pub output: Option<OutputManifest>,
    /// How long the result of a workflow's run is retained.
    pub workflow_completion_retention: Option<Duration>,
    /// Settings that override those of the service.
    pub settings: Settings,
}

/// The input of a handler.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct InputManifest {
    /// Whether a body with a content type is required. The body can be empty.
    pub required: bool,
    /// The content type, possibly with wildcards.
    pub content_type: Option<String>,
    /// The JSON Schema of the input.
    pub json_schema: Option<serde_json::Value>,
}

/// The output of a handler.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct OutputManifest {
    /// The content type of the response.
    pub content_type: Option<String>,
    /// Whether an empty response has a content type, too.
    pub set_content_type_if_empty: bool,
    /// The JSON Schema of the output.
    pub json_schema: Option<serde_json::Value>,
}

/// Settings of a service or a handler.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Settings {
    /// Closes the request after this time without a frame, so that the handler suspends.
    pub inactivity_timeout: Option<Duration>,
    /// Aborts the attempt after this additional time without a frame.
    pub abort_timeout: Option<Duration>,
    /// How long the journal is retained.
    pub journal_retention: Option<Duration>,
    /// How long the result of an idempotent call is retained.
    pub idempotency_retention: Option<Duration>,
    /// Whether Start contains no state.
    pub enable_lazy_state: Option<bool>,
    /// With lazy state, the keys that Start contains nevertheless.
    pub eager_state_keys: Option<Vec<String>>,
    /// Whether clients cannot call it through the ingress.
    pub ingress_private: Option<bool>,
    /// Whether invocations that only wait can be suspended early, to make room for others.
    pub preemptable: Option<bool>,
    /// The delay before the first retry.
    pub retry_initial_interval: Option<Duration>,
    /// The maximum delay between retries.
    pub retry_max_interval: Option<Duration>,
    /// The maximum number of attempts, including the first. At least 1.
    pub retry_max_attempts: Option<u64>,
    /// The factor by which each delay exceeds the previous one.
    pub retry_exponentiation_factor: Option<f64>,
    /// What happens after the last attempt.
    pub retry_on_max_attempts: Option<OnMaxAttempts>,
}

/// What happens after the last attempt has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum OnMaxAttempts {
    /// Pause the invocation until an operator resumes it.
    Pause,
    /// Complete the invocation with the failure.
    Kill,
}
