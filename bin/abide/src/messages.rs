//! Reads the messages of servers where no code or field has the same fact. No other module decides by such a text.
//!
//! Most of these texts are stored, or are those that Restate sends too.

use abide_admin_types::replays::ReplayResult;
use abide_service_protocol::invocation_code::JOURNAL_MISMATCH;

/// Whether the verdict `unknown` is due to an error of the handler, and not to its connection or a timeout.
pub(crate) fn has_handler_failed(result: &ReplayResult) -> bool {
    result.reason.as_deref().is_some_and(|reason| reason.starts_with("the handler failed: "))
}

/// Whether the ingress has rejected an idempotency key because the handler is the run of a workflow.
pub(crate) fn rejects_key_of_workflow(message: &str) -> bool {
    message.contains("idempotency key with workflow")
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
    fn an_error_names_the_outermost_field() {
        assert_eq!(field_in("field `[0].pattern`: invalid subject", &[]), Some("pattern"));
        assert_eq!(field_in("field `headers.x`: invalid type", &["type"]), Some("headers"));
        assert_eq!(field_in("unknown time zone", &["cron", "time_zone"]), Some("time_zone"));
    }
}
