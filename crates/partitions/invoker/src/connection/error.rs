//! Errors of connections to deployments and of HTTP exchanges over them.

use std::time::Duration;

use crate::auth::id_tokens::IdTokenError;
use crate::lambda::LambdaError;

/// Why a connection could not be opened.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("connecting timed out after {0:?}")]
    TimedOut(Duration),
    #[error("cannot connect to {authority}: {reason}")]
    Connect { authority: String, reason: String },
    #[error("the HTTP/2 handshake with {authority} failed: {reason}")]
    Handshake { authority: String, reason: String },
    #[error("{0}")]
    Tls(String),
    #[error("{0}")]
    NoRunner(String),
    #[error("connecting was aborted")]
    Aborted,
}

/// Why an exchange failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ExchangeError {
    #[error("{0}")]
    Connect(#[from] ConnectError),
    #[error("connection failed: {0}")]
    Broken(String),
    /// The endpoint has not processed the request, so that it can be sent again.
    #[error("the endpoint refused the request: {0}")]
    Refused(String),
    /// A reused connection failed before a response. The endpoint may have closed it while it was
    /// idle.
    #[error("the endpoint closed an idle connection: {0}")]
    Stale(String),
    #[error("{0}")]
    Function(#[from] LambdaError),
    #[error("{0}")]
    IdToken(#[from] IdTokenError),
}

impl From<h2::Error> for ExchangeError {
    fn from(error: h2::Error) -> Self {
        Self::Broken(error.to_string())
    }
}

impl From<hyper::Error> for ExchangeError {
    fn from(error: hyper::Error) -> Self {
        Self::Broken(error.to_string())
    }
}
