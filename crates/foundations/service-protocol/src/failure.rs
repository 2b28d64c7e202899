//! Outcomes of handlers, runs and promises.

use bytes::Bytes;

use crate::proto;

/// A terminal failure. It is passed unchanged from the handler that raised it to everything that
/// waits for the result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// An HTTP status or one of [`crate::invocation_code`].
    pub code: u16,
    /// A description for users.
    pub message: String,
    /// Ordered pairs. Since version 6.
    pub metadata: Vec<(String, String)>,
    /// The stack trace, if this is the last error of an invocation that has used up its attempts.
    /// Sent to waiting clients, but not to endpoints.
    pub stacktrace: Option<String>,
}

impl Failure {
    /// A failure without metadata.
    pub fn new(code: u16, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), metadata: Vec::new(), stacktrace: None }
    }
}

/// Converts a code from the wire. Codes that are out of range become 500.
pub(crate) fn code_from_wire(code: u32) -> u16 {
    u16::try_from(code).unwrap_or(crate::invocation_code::INTERNAL)
}

impl From<proto::Failure> for Failure {
    fn from(failure: proto::Failure) -> Self {
        Self {
            code: code_from_wire(failure.code),
            message: failure.message,
            metadata: failure.metadata.into_iter().map(|pair| (pair.key, pair.value)).collect(),
            stacktrace: None,
        }
    }
}

impl From<Failure> for proto::Failure {
    fn from(failure: Failure) -> Self {
        Self {
            code: failure.code.into(),
            message: failure.message,
            metadata: failure.metadata.into_iter().map(|(key, value)| proto::FailureMetadata { key, value }).collect(),
        }
    }
}

/// A value or a terminal failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Success.
    Value(Bytes),
    /// Failure, which is final.
    Failure(Failure),
}

impl Outcome {
    /// Whether it is a failure.
    pub const fn is_failure(&self) -> bool {
        matches!(self, Self::Failure(_))
    }
}

impl From<Failure> for Outcome {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "[{}] {}", self.code, self.message)
    }
}
