//! Errors of calls to AWS Lambda functions.

use http::StatusCode;

/// Why a function did not respond.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum LambdaError {
    /// The node has no valid credentials.
    #[error("cannot get AWS credentials: {0}")]
    Credentials(String),
    /// The role was not assumed.
    #[error("cannot assume the role {role}: {reason}")]
    Role {
        /// The ARN of the role.
        role: String,
        /// The cause.
        reason: String,
    },
    /// No connection to AWS was opened.
    #[error("cannot reach AWS Lambda: {0}")]
    Connect(String),
    /// AWS did not respond.
    #[error("cannot reach AWS Lambda: {0}")]
    Unreachable(String),
    /// AWS has rejected the request, for example because the function does not exist.
    #[error("AWS Lambda answered {status}: {message}")]
    Rejected {
        /// The status.
        status: StatusCode,
        /// The explanation.
        message: String,
        /// Whether AWS has named the type of the error, which a proxy does not.
        has_type: bool,
    },
    /// The function has failed or timed out.
    #[error("the function failed: {0}")]
    Function(String),
    /// The result of the function is not a response. The function may not contain an endpoint.
    #[error("the function returned an invalid response: {0}")]
    Response(String),
}

impl LambdaError {
    /// Whether the request can have reached the function.
    pub(crate) fn can_have_run(&self) -> bool {
        match self {
            Self::Credentials(_) | Self::Role { .. } | Self::Connect(_) => false,
            // With 502, AWS says that it cannot start the function, for example while it reactivates an idle one.
            Self::Rejected { status: StatusCode::BAD_GATEWAY, has_type, .. } => !has_type,
            Self::Rejected { status, .. } => !status.is_client_error() && *status != StatusCode::SERVICE_UNAVAILABLE,
            Self::Unreachable(_) | Self::Function(_) | Self::Response(_) => true,
        }
    }
}
