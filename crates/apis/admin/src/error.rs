//! All errors of the API, and the code and body that a client gets for each.
//!
//! Clients compare many of these texts, so they are part of the interface: see `docs/reference/admin-api.md`,
//! "Errors".

use abide_access::Denied;
use abide_admin_types::error::{ErrorCode as Code, ErrorDescriptionResponse};
use abide_input::ByteCount;
use abide_inspection::inspect::NoRecording;
use abide_inspection::plan::NoPlan;
use abide_invoker::{DiscoverError, SerdesError};
use abide_journal_check::Escape;
use abide_metadata::DOCUMENT_BYTES_MAX;
use abide_partition_client::api::RouteError;
use abide_partition_client::scan::ScanError;
use abide_schema::{
    KafkaClusterError, PreconditionFailed, RegisterError, SubscriptionError, TrafficError, UpdateDeploymentError,
    UpdateServiceError,
};
use abide_service_protocol::ErrorCode;
use abide_service_protocol::manifest::ManifestError;
use abide_types::credentials::masked_text;
use abide_types::{AwakeableId, DeploymentId, IdError, InvocationId, SubscriptionId};
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::StatusCode;

use crate::engine::StoreError;
use crate::error_codes::{respond, status_of};
use abide_admin_ports::OperatorError;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AdminError {
    #[error("The request field '{field}' is invalid. Reason: {reason}")]
    Field { field: &'static str, reason: String },
    #[error("The query parameter '{parameter}' is invalid. Reason: {reason}")]
    Parameter { parameter: &'static str, reason: String },
    #[error("the rule was not stored: {0}")]
    UnknownSubject(String),
    #[error("Invalid request body: {0}")]
    Body(String),
    #[error("the request body is longer than {}", ByteCount(*.0 as u64))]
    BodyTooLong(usize),
    #[error("timed out waiting for the request body")]
    BodyStalled,
    /// A parameter of the path is malformed. The response is plain text, as for malformed JSON.
    #[error("Invalid URL: Cannot parse `{name}` with value `{value}`: {source}")]
    Path { name: &'static str, value: String, source: IdError },
    #[error("Conflict: deployment {0} already exists")]
    DeploymentExists(DeploymentId),
    #[error("The requested deployment '{0}' does not exist")]
    DeploymentNotFound(DeploymentId),
    #[error("not found in the schema registry: deployment with id '{0}'")]
    NoDeploymentToDelete(DeploymentId),
    #[error("Graceful deployment deletion (force=false) is not yet supported")]
    NeedsForce,
    #[error("The requested service '{0}' does not exist")]
    ServiceNotFound(String),
    #[error("The requested handler '{handler}' on service '{service}' does not exist")]
    HandlerNotFound { service: String, handler: String },
    #[error(transparent)]
    Discover(#[from] DiscoverError),
    #[error("Internal server error: {0}")]
    Serdes(#[from] SerdesError),
    #[error(transparent)]
    Register(#[from] RegisterError),
    #[error(transparent)]
    UpdateDeployment(#[from] UpdateDeploymentError),
    #[error(transparent)]
    UpdateService(#[from] UpdateServiceError),
    #[error("The requested Kafka cluster '{0}' does not exist")]
    KafkaClusterNotFound(String),
    #[error("The requested subscription '{0}' does not exist")]
    SubscriptionNotFound(SubscriptionId),
    #[error(transparent)]
    KafkaCluster(#[from] KafkaClusterError),
    #[error(transparent)]
    Subscription(#[from] SubscriptionError),
    #[error("invalid {end} URI '{uri}': must have a scheme segment, with supported schemes: [{scheme}].")]
    SubscriptionScheme { end: &'static str, uri: http::Uri, scheme: &'static str },
    #[error("The requested invocation '{0}' does not exist")]
    InvocationNotFound(InvocationId),
    #[error("The requested payload '{0}' does not exist")]
    PayloadNotFound(String),
    #[error("The invocation '{0}' was already completed.")]
    AlreadyCompleted(InvocationId),
    #[error("The invocation '{0}' is not yet completed.")]
    NotCompleted(InvocationId),
    #[error("The invocation '{0}' is not running, cannot be paused.")]
    NotRunning(InvocationId),
    #[error("The invocation '{0}' is completed, cannot be resumed.")]
    CompletedCannotResume(InvocationId),
    #[error("The invocation '{0}' is either inboxed or scheduled, cannot be resumed.")]
    NotStarted(InvocationId),
    #[error(
        "The invocation '{0}' is still running or the deployment id is not pinned yet, deployment id cannot be changed."
    )]
    CannotMove(InvocationId),
    #[error("The given deployment was not found when trying to resume the invocation '{0}'.")]
    NoDeploymentToResume(InvocationId),
    #[error("The given deployment was not found when trying to restart as new the invocation '{0}'.")]
    NoDeploymentToRestart(InvocationId),
    #[error(
        "The invocation '{id}' is running on protocol version '{bound}', \
         while the chosen deployment '{deployment}' supports the range {min}..={max}."
    )]
    ProtocolOutside { id: InvocationId, bound: u32, deployment: DeploymentId, min: u32, max: u32 },
    #[error("The invocation '{0}' is still running.")]
    StillRunning(InvocationId),
    #[error("The invocation '{0}' cannot be restarted because it's not running yet.")]
    RestartTooEarly(InvocationId),
    #[error(
        "The invocation '{0}' cannot be restarted because the input is not available. \
         This indicates that the journal was already purged, or not retained at all."
    )]
    NoInput(InvocationId),
    #[error(
        "Restarting the invocation '{0}' is not supported. Restarting workflows is not supported, \
         and restarting invocations created using the old service protocol."
    )]
    CannotRestart(InvocationId),
    #[error(
        "The prefix of the journal '{0}' up to 'from' (included) contains some Commands without respective Completions."
    )]
    IncompletePrefix(InvocationId),
    #[error("cannot restart: {0}")]
    Obstacle(String),
    /// Why an invocation was not dismissed, or not resumed after a check.
    #[error("{0}")]
    Unchanged(String),
    #[error(
        "cannot restart invocation {0} from this step: the awakeable {1} was answered later, and the journal does \
         not show whether a copied step has asked for that answer. Restart from a step after the answer to keep it, \
         or use `force` to wait for a new one"
    )]
    UnclearAnswer(InvocationId, AwakeableId),
    #[error("Cannot modify state for service type {0}")]
    NoState(&'static str),
    #[error(transparent)]
    Rules(#[from] PreconditionFailed),
    #[error("imports need a newer version: upgrade all nodes of the cluster, then run `abidectl upgrade finalize`")]
    ImportsUnsupported,
    #[error("cannot register the endpoint: {0}")]
    UnexpectedCodeVersion(String),
    #[error("cannot store the change: the {content} would exceed their limit of {} MiB; {advice}", DOCUMENT_BYTES_MAX >> 20)]
    LimitReached { content: &'static str, advice: &'static str },
    #[error("the admin API has no such path; to call a handler, use the ingress at {0}")]
    UnknownRoute(String),
    #[error("the stream '{0}' does not exist")]
    StreamNotFound(String),
    #[error("cannot change the entry '{0}': it has changed since it was read")]
    EntryChanged(String),
    #[error(transparent)]
    Schedule(#[from] ScheduleError),
    #[error(transparent)]
    Traffic(#[from] TrafficError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
    #[error("Batch size {0} exceeds maximum allowed size of {BATCH_MAX}")]
    BatchTooLarge(usize),
    #[error("Error when routing the request internally. Reason: {0}")]
    Routing(#[from] RouteError),
    /// The leader of a partition cannot read its rows.
    #[error("{0}")]
    UnreadableRows(String),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0} is not available on this node")]
    Unavailable(&'static str),
    #[error("cannot get the status of the cluster: {0}")]
    UnknownStatus(String),
    #[error(transparent)]
    Operator(#[from] OperatorError),
    #[error("invalid log filter: {0}")]
    InvalidLogFilter(String),
    #[error("PUT deployment is deprecated, use PATCH instead")]
    PutIsGone,
    #[error("browsers cannot change the cluster from another website")]
    CrossSite,
    #[error("unknown host '{0}': to use it in a browser, add it to `admin.allowed-hosts`")]
    UnknownHost(String),
    #[error(transparent)]
    Denied(Denied),
    #[error("a client certificate is required; `abidectl access ca issue NAME` creates one")]
    NoCertificate,
    #[error("too many requests, the admin API is overloaded. Retry later.")]
    TooManyRequests,
}

/// Why a schedule was not changed or run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScheduleError {
    #[error("invalid schedule '{name}': {reason}")]
    Invalid { name: String, reason: String },
    #[error("The requested schedule '{0}' does not exist")]
    NotFound(String),
    #[error("schedule '{name}' has version {actual}, not {expected}")]
    Conflict { name: String, expected: u64, actual: u64 },
    #[error("schedule '{0}' cannot queue another backfill: try again when the earlier ones have ended")]
    Busy(String),
}

/// Why a deployment was not checked or removed, or an invocation not repaired.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReleaseError {
    #[error("cannot delete deployment {0} during its ramp: promote it or roll it back first")]
    IsCandidate(DeploymentId),
    #[error(
        "cannot delete deployment {0}: it receives the new invocations of service '{1}'; promote another one, \
         or use `force`"
    )]
    HasTraffic(DeploymentId, String),
    #[error(
        "cannot delete deployment {0}: unfinished invocations need it ({1}); move them, wait for them, or use `force`"
    )]
    HasInvocations(DeploymentId, u64),
    #[error(
        "cannot delete deployment {0}: {2} will run on it, because the current deployment lacks the handler {1}; \
         {3}, or use `force`"
    )]
    HasHandler(DeploymentId, String, String, String),
    #[error("cannot ramp {0}: {1}")]
    Unanswered(DeploymentId, String),
    #[error("cannot replay journals at deployment {0}: checks are untested with its SDK '{1}'; use at least {2}")]
    UntestedSdk(DeploymentId, String, String),
    #[error(transparent)]
    Escaped(Escape),
    #[error("cannot start the check: this node runs too many checks; retry later")]
    Busy,
    #[error("cannot export invocation {0}: {1}")]
    NoRecording(InvocationId, NoRecording),
    #[error("cannot wake invocation {0}: it neither sleeps nor waits for its start")]
    NotSleeping(InvocationId),
    #[error("awakeable {0} is completed already")]
    AwakeableCompleted(AwakeableId),
}

/// Maximum number of invocations or deployments in one batch.
pub(crate) const BATCH_MAX: usize = 1000;

impl AdminError {
    /// The stable code of the error, which decides its status.
    #[expect(clippy::too_many_lines, reason = "a flat match")]
    pub(crate) fn code(&self) -> Code {
        match self {
            Self::Discover(error) => code_of_discovery(error),
            Self::Register(error) | Self::UpdateDeployment(UpdateDeploymentError::Register(error)) => match error {
                RegisterError::KindChanged(_) => Code::ServiceTypeChanged,
                RegisterError::HasTraffic(_) => Code::DeploymentHasTraffic,
                RegisterError::CodeVersion { .. }
                | RegisterError::VersionOfHandler { .. }
                | RegisterError::ContentType { .. }
                | RegisterError::JsonSchema { .. } => Code::InvalidService,
            },
            Self::UnexpectedCodeVersion(_) => Code::UnexpectedCodeVersion,
            Self::Release(error) => error.code(),
            Self::UnknownSubject(_) => Code::UnknownSubject,
            Self::Body(_) | Self::Path { .. } => Code::MalformedRequest,
            Self::Field { .. }
            | Self::Parameter { .. }
            | Self::BatchTooLarge(_)
            | Self::NoState(_)
            | Self::InvalidLogFilter(_)
            | Self::Operator(OperatorError::Invalid(_))
            | Self::KafkaCluster(KafkaClusterError::NoBrokers(_) | KafkaClusterError::Unsupported { .. })
            | Self::UpdateService(UpdateServiceError::NotAWorkflow(_) | UpdateServiceError::NotAnObject(_))
            | Self::Traffic(TrafficError::Steps) => Code::InvalidArgument,
            Self::Schedule(ScheduleError::Invalid { .. }) => Code::InvalidSchedule,
            Self::SubscriptionScheme { .. }
            | Self::Subscription(
                SubscriptionError::ClusterNotFound { .. }
                | SubscriptionError::GroupNotChosen(_)
                | SubscriptionError::HandlerNotFound(_)
                | SubscriptionError::NotPublic(_)
                | SubscriptionError::Unsupported(_),
            ) => Code::InvalidSubscription,
            Self::NoDeploymentToResume(_)
            | Self::NoDeploymentToRestart(_)
            | Self::ProtocolOutside { .. }
            | Self::UpdateDeployment(UpdateDeploymentError::ProtocolRange { .. }) => Code::UnsuitableDeployment,
            Self::IncompletePrefix(_) => Code::IncompleteSteps,
            Self::Obstacle(_) => Code::RestartRefused,
            Self::UnclearAnswer(..) => Code::UnclearAnswer,
            Self::Denied(Denied::MissingGrant { .. }) => Code::MissingGrant,
            Self::NoCertificate | Self::Denied(_) => Code::Unauthenticated,
            Self::CrossSite => Code::CrossSite,
            Self::UnknownHost(_) => Code::UnknownHost,
            Self::UnknownRoute(_) => Code::UnknownRoute,
            Self::DeploymentNotFound(_)
            | Self::NoDeploymentToDelete(_)
            | Self::UpdateDeployment(UpdateDeploymentError::NotFound(_))
            | Self::Traffic(TrafficError::NotFound(_)) => Code::DeploymentNotFound,
            Self::ServiceNotFound(_) | Self::UpdateService(UpdateServiceError::NotFound(_)) => Code::ServiceNotFound,
            Self::HandlerNotFound { .. } => Code::HandlerNotFound,
            Self::InvocationNotFound(_) => Code::InvocationNotFound,
            Self::PayloadNotFound(_) => Code::PayloadNotFound,
            Self::StreamNotFound(_) => Code::StreamNotFound,
            Self::Schedule(ScheduleError::NotFound(_)) => Code::ScheduleNotFound,
            Self::KafkaClusterNotFound(_)
            | Self::KafkaCluster(KafkaClusterError::NotFound(_) | KafkaClusterError::NothingToRemove(_)) => {
                Code::KafkaClusterNotFound
            }
            Self::SubscriptionNotFound(_) | Self::Subscription(SubscriptionError::NothingToRemove(_)) => {
                Code::SubscriptionNotFound
            }
            Self::Operator(OperatorError::NotFound(_)) => Code::NotFound,
            Self::PutIsGone => Code::MethodNotAllowed,
            Self::BodyStalled => Code::BodyTimedOut,
            Self::DeploymentExists(_)
            | Self::KafkaCluster(KafkaClusterError::Exists(_))
            | Self::Subscription(
                SubscriptionError::Exists(_) | SubscriptionError::Second { .. } | SubscriptionError::GroupInUse(_),
            ) => Code::AlreadyExists,
            Self::Rules(_) | Self::EntryChanged(_) | Self::Schedule(ScheduleError::Conflict { .. }) => {
                Code::VersionConflict
            }
            Self::AlreadyCompleted(_) | Self::CompletedCannotResume(_) => Code::AlreadyCompleted,
            Self::NotCompleted(_) | Self::StillRunning(_) => Code::NotCompleted,
            Self::NotRunning(_) | Self::CannotMove(_) => Code::WrongStatus,
            Self::KafkaCluster(
                KafkaClusterError::Hidden(_) | KafkaClusterError::Configured(_) | KafkaClusterError::InUse { .. },
            )
            | Self::Schedule(ScheduleError::Busy(_))
            | Self::Operator(OperatorError::Conflict(_))
            | Self::Traffic(_)
            | Self::Unchanged(_) => Code::Conflict,
            Self::NoInput(_) => Code::JournalDeleted,
            Self::BodyTooLong(_) => Code::BodyTooLarge,
            Self::CannotRestart(_) => Code::RestartUnsupported,
            Self::NotStarted(_) | Self::RestartTooEarly(_) => Code::NotStarted,
            Self::TooManyRequests => Code::Overloaded,
            Self::LimitReached { .. } => Code::LimitReached,
            Self::Serdes(_) => Code::EndpointFailed,
            Self::Store(StoreError::Broken(_)) | Self::UnreadableRows(_) => Code::Internal,
            Self::ImportsUnsupported => Code::UpgradeNeeded,
            Self::Unavailable(_) | Self::NeedsForce => Code::NotImplemented,
            Self::Store(StoreError::Unavailable(_) | StoreError::TooManyConflicts(_))
            | Self::Routing(_)
            | Self::Operator(OperatorError::Unavailable(_))
            | Self::UnknownStatus(_) => Code::Unavailable,
        }
    }

    /// The code that Restate documents for the error, if it has one.
    fn restate_code(&self) -> Option<&'static str> {
        let code = match self {
            Self::Discover(error) => error.code(),
            Self::Register(error) => error.code(),
            Self::UpdateDeployment(error) => error.code(),
            Self::Subscription(error) => error.code(),
            Self::SubscriptionScheme { .. } => Some(ErrorCode::Meta0009),
            _ => None,
        };
        code.map(|code| code.as_str())
    }

    /// The text for one failed invocation of a batch. It is shorter than that of a single operation.
    pub(crate) fn in_batch(&self) -> String {
        match self {
            Self::InvocationNotFound(id) => format!("Invocation '{id}' not found"),
            Self::CannotMove(id) => format!("Cannot change deployment ID for invocation '{id}'"),
            Self::NoDeploymentToResume(id) => {
                format!("Deployment not found when resuming invocation '{id}'")
            }
            Self::NoDeploymentToRestart(id) => {
                format!("Deployment not found when restarting invocation '{id}'")
            }
            Self::NoInput(id) => {
                format!("Invocation '{id}' cannot be restarted because the input is not available")
            }
            Self::CannotRestart(id) => format!("Restarting invocation '{id}' is not supported"),
            error => {
                let text = error.to_string();
                let text = text.strip_suffix('.').unwrap_or(&text);
                match text.strip_prefix("The invocation ") {
                    Some(rest) => format!("Invocation {rest}"),
                    None => text.to_owned(),
                }
            }
        }
    }

    /// The message with the documented code in front. A failed discovery repeats the code, except for a reserved name.
    fn message(&self) -> String {
        let message = match (self, self.restate_code()) {
            (Self::Discover(DiscoverError::Manifest(ManifestError::ReservedName(_))), Some(code)) => {
                format!("[{code}] {self}")
            }
            (Self::Discover(_), Some(code)) => format!("[{code}] [{code}] {self}"),
            (_, Some(code)) => format!("[{code}] {self}"),
            (_, None) => self.to_string(),
        };
        masked_text(&message).into_owned()
    }
}

impl ReleaseError {
    fn code(&self) -> Code {
        match self {
            Self::IsCandidate(_) => Code::DeploymentInRamp,
            Self::HasTraffic(..) => Code::DeploymentHasTraffic,
            Self::HasInvocations(..) => Code::DeploymentHasInvocations,
            Self::HasHandler(..) => Code::DeploymentHasHandler,
            Self::UntestedSdk(..) | Self::Escaped(..) => Code::UnsafeReplay,
            Self::Busy => Code::Unavailable,
            Self::NoRecording(_, NoRecording::Purged) => Code::JournalDeleted,
            Self::NoRecording(..) | Self::Unanswered(..) => Code::Conflict,
            Self::NotSleeping(_) => Code::WrongStatus,
            Self::AwakeableCompleted(_) => Code::AlreadyCompleted,
        }
    }
}

fn code_of_discovery(error: &DiscoverError) -> Code {
    match error {
        DiscoverError::Address(_) => Code::InvalidArgument,
        DiscoverError::Manifest(ManifestError::ReservedName(_) | ManifestError::Setting { .. }) => Code::InvalidService,
        DiscoverError::Unreachable { .. } | DiscoverError::NoInstance(_) => Code::EndpointUnreachable,
        DiscoverError::Http11Only { .. } => Code::EndpointHttp1Only,
        DiscoverError::Status { status: StatusCode::NOT_FOUND, .. } => Code::EndpointPathUnknown,
        DiscoverError::Status { .. }
        | DiscoverError::Redirected { .. }
        | DiscoverError::TooLong { .. }
        | DiscoverError::Manifest(_) => Code::EndpointFailed,
    }
}

impl From<NoPlan> for AdminError {
    fn from(error: NoPlan) -> Self {
        match error {
            NoPlan::Obstacle(obstacle) => Self::Obstacle(obstacle.message),
            NoPlan::Scan(error) => error.into(),
        }
    }
}

impl From<ScanError> for AdminError {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Route(error) => Self::Routing(error),
            error @ ScanError::Unreadable { .. } => Self::UnreadableRows(error.to_string()),
        }
    }
}

impl IntoResponse for AdminError {
    fn into_response(self) -> Response {
        let code = self.code();
        if status_of(&code).is_server_error() {
            tracing::warn!(error = %self, "admin request failed");
        }
        if let Self::Path { .. } = self {
            return respond(&code, self.to_string());
        }
        let restate_code = self.restate_code().map(str::to_owned);
        respond(&code, Json(ErrorDescriptionResponse { message: self.message(), restate_code, code: code.clone() }))
    }
}
