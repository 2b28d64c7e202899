//! Errors of the ingress itself. See `docs/reference/ingress-http.md`, "Errors".

use std::str::Utf8Error;
use std::time::Duration;

use abide_access::Denied;
use abide_input::duration::DurationError;
use abide_listener::BodyError;
use abide_partition_client::Refusal;
use abide_partition_client::api::RouteError;
use abide_schema::{InputError, ResolveError};
use abide_streams::StreamError;
use abide_types::{DeploymentId, IdError, LimitKeyError, NameError};
use http::StatusCode;

/// What a failed request attempted. Determines the advice about retries in the error message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempted {
    Invoke,
    Read,
    Awakeable,
}

impl Attempted {
    const fn advice(self) -> &'static str {
        match self {
            Self::Invoke => {
                "If the request has an 'idempotency-key', it can be safely retried, \
                 otherwise submitting it again may result in executing the invocation twice."
            }
            Self::Read => "You may safely retry the request.",
            Self::Awakeable => "Submitting the request again may result in executing the operation twice.",
        }
    }
}

/// Why the ingress rejected or failed a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IngressError {
    /// A path of the admin port, which is not that of a handler either.
    #[error("{}; this is the ingress, and the web UI and the admin API are at port {port}", error.to_string().trim_end_matches('.'))]
    AdminPath { error: Box<IngressError>, port: u16 },
    #[error("bad path: {0}")]
    BadPath(String),
    #[error("bad path, expected either /:service-name/:handler or /:object-name/:object-key/:handler")]
    ExpectedOldPath,
    #[error(
        "bad path, expected /restate/call/:service/:handler, /restate/send/:service/:handler, \
         /restate/scope/:scope/call/:service/:handler, /restate/attach/:invocation_id, \
         /restate/output/:invocation_id, or /restate/lookup"
    )]
    ExpectedNewPath,
    #[error(
        "bad path, expected either /restate/invocation/:invocation_id/output or \
         /restate/invocation/:invocation_id/attach or /restate/invocation/:invocation_target/:idempotency_key/output \
         or /restate/invocation/:invocation_target/:idempotency_key/attach"
    )]
    ExpectedInvocationPath,
    #[error(
        "bad path, expected either /restate/workflow/:workflow_name/:workflow_key/output or \
         /restate/workflow/:workflow_name/:workflow_key/attach"
    )]
    ExpectedWorkflowPath,
    #[error("bad path, expected either /restate/awakeables/:id/resolve or /restate/awakeables/:id/reject")]
    ExpectedAwakeablePath,
    #[error("bad path, cannot decode key: {0}")]
    BadKey(Utf8Error),
    #[error("not found")]
    NotFound,
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error("the invoked service is not public")]
    NotPublic,
    #[error(
        "the service {service} is exposed by the deprecated deployment {deployment}. Upgrade the SDK used by {service}."
    )]
    Deprecated { service: String, deployment: DeploymentId },
    #[error(
        "cannot use the idempotency key with workflow handlers. \
         The handler invocation will already be idempotent by the workflow key itself."
    )]
    IdempotencyKeyOnWorkflow,
    #[error("bad scope value: {0}")]
    BadScope(NameError),
    #[error("invalid limit-key: {0}")]
    BadLimitKey(LimitKeyError),
    #[error("limit-key requires a scope to be set")]
    LimitKeyWithoutScope,
    #[error("method not allowed")]
    MethodNotAllowed,
    #[error(transparent)]
    BadLabel(abide_service_protocol::labels::LabelError),
    #[error("input validation error: {0}")]
    Input(#[from] InputError),
    #[error("bad delay query parameter: {0}")]
    BadDelay(DurationError),
    #[error("cannot use the delay query parameter with calls. The delay is supported only with sends")]
    DelayOnCall,
    #[error("bad invocation id '{id}': {source}")]
    BadInvocationId { id: String, source: IdError },
    #[error("bad awakeable id '{id}': {source}")]
    BadAwakeableId { id: String, source: IdError },
    #[error("cannot read body: LengthLimitError")]
    BodyTooLong,
    #[error("cannot read body: timed out waiting for more data")]
    BodyStalled,
    #[error("cannot read body: {0}")]
    BodyBroken(String),
    #[error("invalid request body: {0}")]
    BadJson(serde_json::Error),
    #[error("too many requests, the ingress is overloaded. Retry later.")]
    TooManyRequests,
    #[error("too many connections, the ingress is overloaded. Retry later.")]
    TooManyConnections,
    #[error("too many requests in a short time. Retry later.")]
    RateLimited { retry_after: Duration },
    #[error(transparent)]
    Denied(Denied),
    #[error("the invocation exists but has not completed yet")]
    NotReady,
    #[error("invocation not found")]
    InvocationNotFound,
    #[error("invalid instance: {0}")]
    BadInstance(&'static str),
    #[error("the instance is not registered, or its lease has ended: register it again")]
    UnknownInstance,
    #[error("this path is for WebSockets only")]
    NotWebSocket,
    #[error(
        "pages of '{0}' cannot use the ingress: serve the page from localhost, or add its origin to `ingress.allowed-origins` \
         and restart the node"
    )]
    ForbiddenOrigin(String),
    #[error(
        "a page that hides its origin cannot use the ingress: send the request with CORS, or add 'null' to \
         `ingress.allowed-origins` and restart the node"
    )]
    HiddenOrigin,
    #[error(
        "unknown host '{0}': let your proxy send the header 'X-Forwarded-For', or without a proxy, add the host to \
         `admin.allowed-hosts`"
    )]
    UnknownHost(String),
    #[error("this node belongs to a second cluster: use another node, and see `abidectl status`")]
    SecondCluster,
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error("cannot read the instances: {0}")]
    NoInstances(String),
    #[error("cannot read the cluster's status: {0}")]
    NoStats(String),
    #[error("the cluster has not accepted the request, because {0}: retry later")]
    Overloaded(Refusal),
    #[error("internal routing error: {cause}. {}", .attempted.advice())]
    Routing { attempted: Attempted, cause: RouteError },
}

impl From<BodyError> for IngressError {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::TooLong => Self::BodyTooLong,
            BodyError::Stalled => Self::BodyStalled,
            BodyError::Broken(reason) => Self::BodyBroken(reason),
            BodyError::NoMemory(_) => Self::TooManyRequests,
        }
    }
}

/// The status for an invocation that has not completed. Not a registered HTTP status.
const NOT_READY: u16 = 470;

impl IngressError {
    /// The HTTP status; the `code` of the body is the same.
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::AdminPath { error, .. } => error.status(),
            Self::BadPath(_)
            | Self::ExpectedOldPath
            | Self::ExpectedNewPath
            | Self::ExpectedInvocationPath
            | Self::ExpectedWorkflowPath
            | Self::ExpectedAwakeablePath
            | Self::BadKey(_)
            | Self::NotPublic
            | Self::Deprecated { .. }
            | Self::IdempotencyKeyOnWorkflow
            | Self::BadScope(_)
            | Self::BadLimitKey(_)
            | Self::LimitKeyWithoutScope
            | Self::BadLabel(_)
            | Self::Input(_)
            | Self::BadDelay(_)
            | Self::DelayOnCall
            | Self::BadInvocationId { .. }
            | Self::BadAwakeableId { .. }
            | Self::BadInstance(_)
            | Self::NotWebSocket
            | Self::BadJson(_) => StatusCode::BAD_REQUEST,
            Self::NotFound | Self::Resolve(_) | Self::InvocationNotFound | Self::UnknownInstance => {
                StatusCode::NOT_FOUND
            }
            Self::Stream(error) => error.status(),
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::Denied(Denied::MissingGrant { .. })
            | Self::ForbiddenOrigin(_)
            | Self::HiddenOrigin
            | Self::UnknownHost(_) => StatusCode::FORBIDDEN,
            Self::Denied(_) => StatusCode::UNAUTHORIZED,
            Self::BodyStalled => StatusCode::REQUEST_TIMEOUT,
            Self::BodyTooLong => StatusCode::PAYLOAD_TOO_LARGE,
            Self::TooManyRequests | Self::Overloaded(_) | Self::RateLimited { .. } => StatusCode::TOO_MANY_REQUESTS,
            Self::NotReady => StatusCode::from_u16(NOT_READY).expect("470 is in range"),
            Self::BodyBroken(_) => StatusCode::INTERNAL_SERVER_ERROR,
            Self::TooManyConnections
            | Self::SecondCluster
            | Self::NoStats(_)
            | Self::NoInstances(_)
            | Self::Routing { .. } => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// Why the call was refused, if it was because of an overload.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Overloaded(refusal) => Some(*refusal),
            _ => None,
        }
    }

    /// Whether a party of the request holds too much of the ingress.
    pub(crate) fn is_lack_of_room(&self) -> bool {
        matches!(self, Self::TooManyConnections | Self::Overloaded(Refusal::Room))
    }

    /// The value of `retry-after` in seconds, if a retry can succeed.
    pub(crate) fn retry_after(&self) -> Option<u32> {
        match self {
            Self::TooManyRequests | Self::Overloaded(_) | Self::TooManyConnections => Some(1),
            Self::Stream(error) => error.is_temporary().then_some(1),
            // The header has whole seconds. A retry must not be early.
            Self::RateLimited { retry_after } => {
                let seconds = retry_after.as_millis().div_ceil(1_000).max(1);
                Some(u32::try_from(seconds).unwrap_or(u32::MAX))
            }
            Self::Routing { cause, .. } => match cause {
                RouteError::NoLeader { .. }
                | RouteError::Overloaded { .. }
                | RouteError::Refused(_)
                | RouteError::ShuttingDown => Some(1),
                // Needs an operator.
                RouteError::Stopped { .. } => Some(30),
            },
            _ => None,
        }
    }
}
