//! The stored form of failed attempts.

use abide_invoker::api::AttemptFailure;
use abide_state_machine::proto as state;
use bytes::Bytes;

/// Longer error messages and stack traces are truncated before they are stored. Readers need their beginning.
const STORED_MESSAGE_BYTES_MAX: usize = 8 << 10;
const STORED_STACKTRACE_BYTES_MAX: usize = 16 << 10;

/// Truncates the message, the stack trace and the command name of a failure before it is stored. Must not be applied to
/// the copy that becomes the invocation's result.
pub(super) fn shorten_failure(failure: &mut AttemptFailure) {
    shorten(&mut failure.failure.message, STORED_MESSAGE_BYTES_MAX);
    if let Some(stacktrace) = &mut failure.failure.stacktrace {
        shorten(stacktrace, STORED_STACKTRACE_BYTES_MAX);
    }
    if let Some(name) = &mut failure.related.name {
        shorten(name, STORED_MESSAGE_BYTES_MAX);
    }
}

/// The stored form of a failure.
pub(super) fn stored_failure(failure: &AttemptFailure) -> state::AttemptFailure {
    let related = &failure.related;
    let has_related = related.index.is_some() || related.name.is_some() || related.ty.is_some();
    state::AttemptFailure {
        failure: Some(failure.failure.clone().into()),
        documented_code: failure.code.unwrap_or_default().to_owned(),
        related_command: has_related.then(|| state::RelatedCommand {
            index: related.index,
            name: related.name.clone().unwrap_or_default(),
            ty: related.ty.map(Into::into),
        }),
        deployment: failure.deployment.map(Bytes::from).unwrap_or_default(),
    }
}

fn shorten(text: &mut String, bytes_max: usize) {
    if bytes_max < text.len() {
        text.truncate(text.floor_char_boundary(bytes_max));
        text.shrink_to_fit();
    }
}
