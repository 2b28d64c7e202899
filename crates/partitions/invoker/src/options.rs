//! Options of the invoker.

use std::sync::Arc;
use std::time::Duration;

use abide_encryption::SecretHeaders;
use abide_rpc::Dialer;
use abide_rpc::Proxy;
use abide_service_protocol::{ErrorCode, awaiting, frame};
use abide_telemetry::Tracer;

use crate::auth::id_tokens::IdTokens;
use crate::auth::identity::Identity;
use crate::connection::error::ConnectError;
use crate::failure::AttemptError;
use crate::lambda::Lambda;

/// Limits and timeouts of requests to deployments.
#[derive(Debug, Clone)]
pub struct InvokerOptions {
    /// Maximum number of concurrent attempts on this node. More invocations wait.
    pub concurrency_max: usize,
    /// Memory limit for all attempts. About one half is for journals and states that are sent to
    /// endpoints: further attempts wait. The other half is for large messages of endpoints: an
    /// attempt that exceeds it fails and is retried.
    pub memory_bytes_max: usize,
    /// Maximum size of a message of an endpoint.
    pub message_bytes_max: usize,
    /// Messages of at least this size are logged.
    pub message_bytes_warn: usize,
    /// Maximum size of a message or a state entry of one attempt. An invocation that exceeds it is paused.
    pub attempt_memory_bytes_max: usize,
    /// Maximum nesting of the futures that a handler awaits. An invocation that exceeds it is
    /// paused.
    pub await_depth_max: usize,
    /// Whether handlers can use scopes and limit keys in calls.
    pub scopes: bool,
    /// Maximum number of queued messages from the leader to one attempt. If the queue is full, the
    /// handler is asked to suspend.
    pub messages_max: usize,
    /// How long a connection may take to open.
    pub connect_timeout: Duration,
    /// Maximum number of streams per connection. The endpoint can set a lower limit.
    pub streams_per_connection_max: usize,
    /// Maximum number of connections per deployment with attempts. More attempts wait for a free
    /// stream or connection.
    pub connections_max: usize,
    /// Maximum number of connections to all deployments together. More attempts share a connection or wait.
    pub sockets_max: usize,
    /// How long a connection without streams stays open.
    pub idle_timeout: Duration,
    /// The interval of pings on connections with streams.
    pub keep_alive_interval: Duration,
    /// How long the response to a ping may take.
    pub keep_alive_timeout: Duration,
    /// How long to wait for the end of the response after an attempt.
    pub drain_timeout: Duration,
    /// How long one request of a discovery may take.
    pub discovery_timeout: Duration,
    /// Maximum size of the response to a discovery.
    pub discovery_bytes_max: usize,
    /// The access to the services that dial in. Without it, deployments with the scheme `connect` cannot run.
    pub runners: Option<Arc<abide_dial_in::Router>>,
    /// Headers of every discovery and invocation, such as the name of the cluster.
    pub headers: Vec<(String, String)>,
    /// Signs every discovery and invocation.
    pub identity: Option<Identity>,
    /// The proxy for connections to deployments.
    pub proxy: Option<Arc<Proxy>>,
    /// Opens the HTTP/2 connections of attempts instead of the operating system. For simulations.
    pub dialer: Option<Arc<dyn Dialer>>,
    /// Calls AWS Lambda functions.
    pub lambda: Arc<Lambda>,
    /// Creates Google ID tokens.
    pub id_tokens: Arc<IdTokens>,
    /// Receives the spans of attempts.
    pub tracer: Tracer,
    /// Headers that are encrypted in journals.
    pub secret_headers: SecretHeaders,
}

impl InvokerOptions {
    /// The right to send a request that executes no step to a runner of `name`.
    pub(crate) async fn control_slot(&self, name: &str) -> Result<abide_dial_in::Slot, ConnectError> {
        let router = self.runners.as_ref().ok_or(ConnectError::Aborted)?;
        router.control(name).await.map_err(ConnectError::NoRunner)
    }

    /// The part of `memory_bytes_max` that is for messages of endpoints. It is one half, or more if a single attempt
    /// could otherwise not reach its own limit.
    pub(crate) fn message_memory_bytes(&self) -> usize {
        (self.memory_bytes_max / 2).max(self.attempt_memory_bytes_max).min(self.memory_bytes_max)
    }

    /// The maximum length of the payload of a message or a state entry. It allows 1/128 more than
    /// `attempt_memory_bytes_max` for the fields around a value, but never more than `message_bytes_max`.
    pub(crate) fn payload_bytes_max(&self) -> usize {
        let value = self.attempt_memory_bytes_max;
        value.saturating_add(value / 128).min(self.message_bytes_max)
    }

    /// The error for a payload that exceeds the memory limit of one attempt. Another attempt would fail too, so the
    /// invocation is paused.
    pub(crate) fn exceeds_memory(&self, what: &str) -> AttemptError {
        let max = self.attempt_memory_bytes_max;
        let message = format!("{what}, `worker.invoker.per-invocation-memory-limit` is {max}");
        AttemptError::coded(ErrorCode::Rt0003, message).pausing()
    }
}

impl Default for InvokerOptions {
    fn default() -> Self {
        Self {
            concurrency_max: 24_000,
            memory_bytes_max: 256 * 1024 * 1024,
            message_bytes_max: frame::DEFAULT_PAYLOAD_LENGTH_MAX,
            message_bytes_warn: 10 * 1024 * 1024,
            attempt_memory_bytes_max: 32 * 1024 * 1024,
            await_depth_max: awaiting::DEFAULT_DEPTH_MAX,
            scopes: false,
            messages_max: 1024,
            connect_timeout: Duration::from_secs(10),
            streams_per_connection_max: 128,
            connections_max: usize::MAX,
            sockets_max: usize::MAX,
            idle_timeout: Duration::from_secs(300),
            keep_alive_interval: Duration::from_secs(40),
            keep_alive_timeout: Duration::from_secs(20),
            drain_timeout: Duration::from_secs(5),
            discovery_timeout: Duration::from_secs(10),
            discovery_bytes_max: 32 * 1024 * 1024,
            runners: None,
            headers: Vec::new(),
            identity: None,
            proxy: None,
            dialer: None,
            lambda: Arc::default(),
            id_tokens: Arc::default(),
            tracer: Tracer::off(),
            secret_headers: SecretHeaders::default(),
        }
    }
}
