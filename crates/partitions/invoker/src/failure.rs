//! Errors of attempts, with their documented codes and retry behaviour.

use std::time::Duration;

use abide_service_protocol::{ErrorCode, Failure, invocation_code};

use crate::api::{AttemptFailure, RelatedCommand, Retry};
use crate::connection::error::ExchangeError;

/// Why an attempt failed. The deployment is added by
/// [`into_attempt_failure`](Self::into_attempt_failure). Boxed to keep results small on the path of
/// every frame.
#[derive(Debug, Clone)]
pub(crate) struct AttemptError(Box<Details>);

/// The details of a failure.
#[derive(Debug, Clone)]
pub(crate) struct Details {
    pub(crate) code: Option<ErrorCode>,
    pub(crate) failure: Failure,
    pub(crate) related: RelatedCommand,
    pub(crate) retry: Retry,
    pub(crate) bumps_retry_count: bool,
    pub(crate) is_unreached: bool,
}

impl AttemptError {
    pub(crate) fn new(details: Details) -> Self {
        Self(Box::new(details))
    }

    fn of(code: Option<ErrorCode>, message: impl Into<String>) -> Self {
        Self::new(Details {
            code,
            failure: Failure::new(invocation_code::INTERNAL, message),
            related: RelatedCommand::default(),
            retry: Retry::Policy,
            bumps_retry_count: true,
            is_unreached: false,
        })
    }

    /// A failure with a documented code, to be retried according to the policy.
    pub(crate) fn coded(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::of(Some(code), message)
    }

    /// The endpoint violated the protocol.
    pub(crate) fn protocol(message: impl Into<String>) -> Self {
        Self::coded(ErrorCode::Rt0012, message)
    }

    /// The stream ended without a terminal message.
    pub(crate) fn incomplete() -> Self {
        Self::of(None, "the endpoint closed the stream without an End, Suspension or Error message")
    }

    /// An error without a documented code.
    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::of(None, message)
    }

    pub(crate) fn with_invocation_code(mut self, code: u16) -> Self {
        self.0.failure.code = code;
        self
    }

    /// Appends a likely cause to the message.
    pub(crate) fn with_hint(mut self, hint: &str) -> Self {
        self.0.failure.message = format!("{}; {hint}", self.failure.message);
        self
    }

    pub(crate) fn after(mut self, delay: Duration) -> Self {
        self.0.retry = Retry::After(delay);
        self
    }

    /// Marks an attempt whose handler has not run, so that it does not count; see [`Retry::NotStarted`].
    pub(crate) fn not_started(mut self) -> Self {
        self.0.retry = Retry::NotStarted;
        self.not_counted()
    }

    /// Marks a failure of the stream alone, after which the request is sent again; see [`Retry::Resend`].
    pub(crate) fn resending(mut self) -> Self {
        self.0.retry = Retry::Resend;
        self.not_counted()
    }

    /// Marks an attempt whose request has not reached the deployment.
    pub(crate) fn unreached(mut self) -> Self {
        self.0.is_unreached = true;
        self
    }

    pub(crate) fn pausing(mut self) -> Self {
        self.0.retry = Retry::Pause;
        self
    }

    pub(crate) fn not_counted(mut self) -> Self {
        self.0.bumps_retry_count = false;
        self
    }

    pub(crate) fn related_to(mut self, related: RelatedCommand) -> Self {
        self.0.related = related;
        self
    }

    pub(crate) fn into_attempt_failure(self, deployment: Option<abide_types::DeploymentId>) -> AttemptFailure {
        let details = *self.0;
        AttemptFailure {
            failure: details.failure,
            code: details.code.map(ErrorCode::as_str),
            related: details.related,
            deployment,
            retry: details.retry,
            bumps_retry_count: details.bumps_retry_count,
            is_unreached: details.is_unreached,
        }
    }
}

impl From<&ExchangeError> for AttemptError {
    fn from(error: &ExchangeError) -> Self {
        let failure = Self::coded(ErrorCode::Rt0010, error.to_string());
        match error {
            ExchangeError::Refused(_) => failure.resending().unreached(),
            ExchangeError::Stale(_) => failure.resending(),
            ExchangeError::Connect(_) | ExchangeError::IdToken(_) => failure.not_started().unreached(),
            ExchangeError::Function(error) if !error.can_have_run() => failure.not_started().unreached(),
            ExchangeError::Broken(_) | ExchangeError::Function(_) => failure,
        }
    }
}

impl std::ops::Deref for AttemptError {
    type Target = Details;

    fn deref(&self) -> &Details {
        &self.0
    }
}
