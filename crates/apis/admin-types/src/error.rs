//! The body and the code of an error.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::names::names;

/// The header with the [`ErrorCode`] of a response. Errors in plain text have it too.
pub const CODE_HEADER: &str = "abide-error-code";

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ErrorDescriptionResponse {
    /// Description of the error.
    pub message: String,
    /// The documented code of the error, such as META0003.
    pub restate_code: Option<String>,
    #[serde(default)]
    #[schema(required = true)]
    pub code: ErrorCode,
}

names! {
    /// The kind of an error. A code never changes its meaning, but later versions can add codes.
    ErrorCode {
        MalformedRequest = "malformed-request",
        InvalidArgument = "invalid-argument",
        InvalidQuery = "invalid-query",
        InvalidSchedule = "invalid-schedule",
        InvalidSubscription = "invalid-subscription",
        InvalidService = "invalid-service",
        UnsuitableDeployment = "unsuitable-deployment",
        IncompleteSteps = "incomplete-steps",
        RestartRefused = "restart-refused",
        UnclearAnswer = "unclear-answer",
        Unauthenticated = "unauthenticated",
        MissingGrant = "missing-grant",
        CrossSite = "cross-site",
        UnknownHost = "unknown-host",
        UnknownRoute = "unknown-route",
        DeploymentNotFound = "deployment-not-found",
        ServiceNotFound = "service-not-found",
        HandlerNotFound = "handler-not-found",
        InvocationNotFound = "invocation-not-found",
        PayloadNotFound = "payload-not-found",
        StreamNotFound = "stream-not-found",
        ScheduleNotFound = "schedule-not-found",
        KafkaClusterNotFound = "kafka-cluster-not-found",
        SubscriptionNotFound = "subscription-not-found",
        NotFound = "not-found",
        MethodNotAllowed = "method-not-allowed",
        BodyTimedOut = "body-timed-out",
        AlreadyExists = "already-exists",
        UnknownSubject = "unknown-subject",
        VersionConflict = "version-conflict",
        AlreadyCompleted = "already-completed",
        NotCompleted = "not-completed",
        WrongStatus = "wrong-status",
        ServiceTypeChanged = "service-type-changed",
        UnexpectedCodeVersion = "unexpected-code-version",
        DeploymentHasTraffic = "deployment-has-traffic",
        DeploymentHasInvocations = "deployment-has-invocations",
        DeploymentHasHandler = "deployment-has-handler",
        DeploymentInRamp = "deployment-in-ramp",
        UnsafeReplay = "unsafe-replay",
        LimitReached = "limit-reached",
        Conflict = "conflict",
        JournalDeleted = "journal-deleted",
        BodyTooLarge = "body-too-large",
        UnsupportedMediaType = "unsupported-media-type",
        InvalidBody = "invalid-body",
        RestartUnsupported = "restart-unsupported",
        NotStarted = "not-started",
        Overloaded = "overloaded",
        EndpointUnreachable = "endpoint-unreachable",
        EndpointHttp1Only = "endpoint-http1-only",
        EndpointPathUnknown = "endpoint-path-unknown",
        EndpointFailed = "endpoint-failed",
        QueryFailed = "query-failed",
        Internal = "internal",
        UpgradeNeeded = "upgrade-needed",
        NotImplemented = "not-implemented",
        NotProvisioned = "not-provisioned",
        Unavailable = "unavailable",
    }
}
