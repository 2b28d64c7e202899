//! Recognizes stored failures that have no code of their own.
//!
//! Released versions have written these texts into rows, so the texts cannot change. Give a new kind of failure a code
//! or a field instead of adding it here.

use crate::codes::ErrorCode;

/// The beginning of the message of an attempt that the abort timeout has ended. Stored failures contain it.
pub const ABORT_MESSAGE: &str = "the endpoint was inactive for";

/// Whether the abort timeout has caused a failure. A lack of memory has the same documented code.
pub fn is_abort_timeout(documented_code: &str, message: &str) -> bool {
    documented_code == ErrorCode::Rt0001.as_str() && message.contains(ABORT_MESSAGE)
}

/// The message of an attempt whose connection was closed, because the service answered no ping.
pub const MISSED_PING_MESSAGE: &str = "the service has answered no ping: it is unreachable, or a step blocks its event loop; \
    for such steps, raise `worker.invoker.http2-keep-alive-timeout`, or use a runner (`abide run --connect`)";

/// Whether a stored failure is that of [`MISSED_PING_MESSAGE`].
pub fn is_missed_ping(documented_code: &str, message: &str) -> bool {
    documented_code == ErrorCode::Rt0010.as_str() && message.contains("the service has answered no ping")
}

/// The beginning of the message in the event that keeps the failure of a workflow after its restart.
pub const RESTART_PREFIX: &str = "before the restart: ";

/// The message with which a workflow failed before its restart. `None` for the message of any other event.
pub fn failure_before_restart(message: &str) -> Option<&str> {
    message.strip_prefix(RESTART_PREFIX)
}

/// The code and message with which the state machine ends a killed invocation.
pub const KILLED: (u32, &str) = (409, "killed");
/// The code and message with which the state machine ends an invocation that is cancelled before its start.
pub const CANCELED: (u32, &str) = (409, "canceled");

/// Whether a message is that of a kill or a cancellation. SDKs spell the latter in several ways.
pub fn is_interruption_message(message: &str) -> bool {
    ["killed", "canceled", "cancelled"].into_iter().any(|word| message.eq_ignore_ascii_case(word))
}
