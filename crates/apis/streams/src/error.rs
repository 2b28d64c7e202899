//! Why a request to a stream has failed.

use abide_partition_client::api::RouteError;
use abide_partition_client::scan::ScanError;
use abide_partition_client::streams::{PathError, StreamStatus, not_enabled};
use http::StatusCode;

/// Why a request to a stream has failed.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// The path names no stream.
    #[error(transparent)]
    Path(#[from] PathError),
    /// A header, a parameter or the body is malformed.
    #[error("{0}")]
    Invalid(String),
    /// A link is forged, has expired, or is used for a write.
    #[error("invalid link: it has expired, belongs to another stream, or is used for a write")]
    InvalidLink,
    /// The settings of this service do not allow streams.
    #[error("{}", not_enabled(.0))]
    NotEnabled(String),
    /// The protocol has no such method.
    #[error("invalid method for a stream: use PUT, POST, GET, HEAD or DELETE")]
    Method,
    /// The body exceeds the limit of an append.
    #[error("cannot append: the body is larger than 4 MiB")]
    TooLarge,
    /// Readers would get the compressed bytes.
    #[error("cannot store a body with a Content-Encoding: send it uncompressed")]
    Compressed,
    /// The request uses an optional part of the protocol.
    #[error("forks and subscriptions of streams are not supported")]
    Unsupported,
    /// The partition has rejected the request.
    #[error("{}", .0.error().unwrap_or_default().1)]
    Rejected(StreamStatus),
    /// Too many commands wait for the stream.
    #[error("too many appends wait for this stream: retry later")]
    Flooded,
    /// The node or the partition cannot serve it at the moment.
    #[error("cannot use the stream now: {0}")]
    Unavailable(String),
    /// The partition has not answered, but can have received the change.
    #[error("cannot confirm the request, which may still take effect: {0}")]
    Unconfirmed(String),
}

impl StreamError {
    /// The HTTP status.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Path(_) | Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::InvalidLink => StatusCode::FORBIDDEN,
            Self::NotEnabled(_) => StatusCode::NOT_FOUND,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Compressed => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::Flooded => StatusCode::TOO_MANY_REQUESTS,
            Self::Unsupported => StatusCode::NOT_IMPLEMENTED,
            Self::Unavailable(_) | Self::Unconfirmed(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Rejected(status) => status
                .error()
                .and_then(|(code, _)| StatusCode::from_u16(code).ok())
                .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        }
    }

    /// Whether the same request can succeed later.
    pub fn is_temporary(&self) -> bool {
        matches!(self.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)
    }
}

impl From<RouteError> for StreamError {
    fn from(error: RouteError) -> Self {
        match error {
            RouteError::Refused(_) => Self::Flooded,
            error => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<ScanError> for StreamError {
    fn from(error: ScanError) -> Self {
        Self::Unavailable(error.to_string())
    }
}
