//! Reads the messages of servers where no code or field has the same fact. No other module decides by such a text.
//!
//! Servers before version 0.6 send no codes. The other texts here are stored, or are those that Restate sends too.

use abide_admin_types::error::ErrorCode;
use abide_admin_types::replays::{MoveObstacle, ReplayResult};
use abide_service_protocol::invocation_code::JOURNAL_MISMATCH;

/// The code that a current server would send with this error, as far as commands depend on it.
pub(crate) fn code_of(status: u16, message: &str) -> Option<ErrorCode> {
    match status {
        404 if message.starts_with("The requested invocation") => Some(ErrorCode::InvocationNotFound),
        409 if message.contains("lacks the handler") => Some(ErrorCode::DeploymentHasHandler),
        500 if message.contains("META0014") => Some(ErrorCode::EndpointHttp1Only),
        500 if message.contains("cannot be reached") => Some(ErrorCode::EndpointUnreachable),
        500 if message.contains("404 Not Found") => Some(ErrorCode::EndpointPathUnknown),
        _ => None,
    }
}

/// Whether a compatible invocation was not moved because it may wait for an awakeable or a signal.
pub(crate) fn awaits_signal(result: &ReplayResult) -> bool {
    match &result.obstacle {
        Some(obstacle) => *obstacle == MoveObstacle::AwaitsSignal,
        None => result.reason.as_ref().is_some_and(|reason| reason.contains("awakeable")),
    }
}

/// Whether the verdict `unknown` is due to an error of the handler, and not to its connection or a timeout.
pub(crate) fn has_handler_failed(result: &ReplayResult) -> bool {
    result.reason.as_deref().is_some_and(|reason| reason.starts_with("the handler failed: "))
}

/// Whether the ingress has rejected an idempotency key because the handler is the run of a workflow.
pub(crate) fn rejects_key_of_workflow(message: &str) -> bool {
    message.contains("idempotency key with workflow")
}

/// Whether an error is about a field that the server does not know.
pub(crate) fn is_unknown_field(message: &str, field: &str) -> bool {
    message.contains(&format!("unknown field `{field}`"))
}

/// Whether an error is about the status `held`, by which servers before version 0.7 cannot select invocations.
pub(crate) fn lacks_status_held(message: &str) -> bool {
    message.contains("invalid status 'held'")
}

/// The field of a request that an error is about: the one that it quotes, or else the first of `fields` in its text.
pub(crate) fn field_in<'a>(message: &'a str, fields: &[&'a str]) -> Option<&'a str> {
    match message.split_once("field `") {
        Some((_, path)) => path.split(['`', '.', '[', ']']).find(|part| part.contains(char::is_alphabetic)),
        None => fields.iter().copied().find(|field| message.contains(&field.replace('_', " "))),
    }
}

/// Whether a failure such as `[570] …` is a journal mismatch.
pub(crate) fn is_mismatch(failure: &str) -> bool {
    failure.starts_with(&format!("[{JOURNAL_MISMATCH}]"))
}

/// How an invocation with a failure such as `[409] killed` has ended.
pub(crate) fn ending_of(failure: &str) -> &'static str {
    // A handler can choose the same status, but hardly with the same message.
    let message = failure.split_once("] ").map_or(failure, |(_, message)| message);
    match message.to_lowercase().as_str() {
        "killed" => "killed",
        "cancelled" | "canceled" => "cancelled",
        _ => "failed",
    }
}

/// Removes the repetition from messages such as `[META0003] [META0003] …`.
pub(crate) fn plain(message: &str) -> &str {
    let code = message.split_inclusive("] ").next().unwrap_or_default();
    match message.strip_prefix(code) {
        Some(rest) if code.starts_with('[') && rest.starts_with(code) => rest,
        _ => message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_codes_are_removed() {
        assert_eq!(plain("[META0003] [META0003] x"), "[META0003] x");
        assert_eq!(plain("[META0003] x"), "[META0003] x");
        assert_eq!(plain("x"), "x");
        assert_eq!(plain(""), "");
    }

    #[test]
    fn the_errors_of_released_servers_get_their_codes() {
        for (status, message, code) in [
            (500, "[META0003] the endpoint http://a/ cannot be reached: refused", Some(ErrorCode::EndpointUnreachable)),
            (500, "[META0014] the endpoint http://a/ does not support HTTP/2", Some(ErrorCode::EndpointHttp1Only)),
            (409, "the current deployment lacks the handler Shop/pay", Some(ErrorCode::DeploymentHasHandler)),
            (404, "The requested service 'META0014' does not exist", None),
        ] {
            assert_eq!(code_of(status, message), code, "{message}");
        }
    }

    #[test]
    fn an_error_names_the_outermost_field() {
        assert_eq!(field_in("field `[0].pattern`: invalid subject", &[]), Some("pattern"));
        assert_eq!(field_in("field `headers.x`: invalid type", &["type"]), Some("headers"));
        assert_eq!(field_in("unknown time zone", &["cron", "time_zone"]), Some("time_zone"));
    }
}
