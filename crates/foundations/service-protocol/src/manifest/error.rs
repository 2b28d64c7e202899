//! Why a discovery response is rejected.

use crate::codes::ErrorCode;
use crate::version::ProtocolVersion;

/// Why a discovery response was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The content type was not offered in the request.
    #[error(
        "bad discovery response: {}",
        content_type.as_ref().map_or_else(
            || "the content-type header is missing".to_owned(),
            |content_type| format!("unexpected content-type '{content_type}'"),
        )
    )]
    ContentType {
        /// The content type of the response.
        content_type: Option<String>,
    },
    /// The body is not a valid manifest.
    #[error("cannot decode the discovery response: {reason}. Response body: {body}")]
    Undecodable {
        /// The cause, which names the field.
        reason: String,
        /// The beginning of the body.
        body: String,
    },
    /// The body is inconsistent or incomplete.
    #[error("bad discovery response: {0}")]
    BadResponse(String),
    /// The endpoint and the engine have no protocol version in common.
    #[error(
        "the endpoint supports service protocol versions {min} to {max}, this server {} to {}",
        ProtocolVersion::MIN.number(),
        ProtocolVersion::MAX.number()
    )]
    Versions {
        /// The lowest version of the endpoint.
        min: u32,
        /// The highest version of the endpoint.
        max: u32,
    },
    /// The name of a service is reserved.
    #[error("service name '{0}' is reserved: names must not start with 'restate' nor be 'openapi'")]
    ReservedName(String),
    /// A setting is not allowed for the kind of the handler or service.
    #[error("{service}/{handler}: {reason}")]
    Setting {
        /// The service.
        service: String,
        /// The handler.
        handler: String,
        /// The cause.
        reason: &'static str,
    },
}

impl ManifestError {
    /// The documented error code, if there is one.
    pub const fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::ContentType { .. } | Self::BadResponse(_) => Some(ErrorCode::Meta0013),
            Self::Versions { .. } => Some(ErrorCode::Meta0012),
            Self::ReservedName(_) => Some(ErrorCode::Meta0005),
            Self::Undecodable { .. } | Self::Setting { .. } => None,
        }
    }
}
