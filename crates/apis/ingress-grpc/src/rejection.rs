//! Errors that end a stream.

use abide_access::Denied;
use abide_schema::ResolveError;
use abide_types::{LimitKeyError, NameError, call_limits};

use crate::proto;

/// Why a stream ends early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rejection {
    /// The client has to send its records to another node.
    #[error("the node is shutting down")]
    ShuttingDown,
    #[error("protocol violation: {0}")]
    Protocol(String),
    #[error("invalid defaults: {0}")]
    Defaults(NameError),
    #[error("invalid invocation at offset {offset}: {reason}")]
    Record { offset: u64, reason: RecordError },
}

/// Why a record cannot become an invocation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error("`{0}` is missing")]
    Missing(&'static str),
    #[error("a service has no `key`")]
    KeyOfService,
    #[error(transparent)]
    TooLong(#[from] call_limits::TooLong),
    #[error("the service is not public")]
    NotPublic,
    #[error("the deployment of the service only supports removed protocol versions")]
    Deprecated,
    #[error("invalid scope: {0}")]
    Scope(#[from] NameError),
    #[error("invalid limit key: {0}")]
    LimitKey(#[from] LimitKeyError),
    #[error("a `limit_key` requires a `scope`")]
    LimitKeyWithoutScope,
    #[error(transparent)]
    Denied(#[from] Denied),
}

impl From<&Rejection> for proto::Error {
    fn from(rejection: &Rejection) -> Self {
        let (kind, invocation_offset) = match rejection {
            Rejection::ShuttingDown => (proto::ErrorKind::ShuttingDown, None),
            Rejection::Protocol(_) => (proto::ErrorKind::GoAway, None),
            Rejection::Defaults(_) => (proto::ErrorKind::BadRequest, None),
            Rejection::Record { offset, reason } => {
                let kind = match reason {
                    RecordError::Resolve(_) => proto::ErrorKind::NotFound,
                    _ => proto::ErrorKind::BadRequest,
                };
                (kind, Some(*offset))
            }
        };
        Self { invocation_offset, kind: kind.into(), message: rejection.to_string() }
    }
}
