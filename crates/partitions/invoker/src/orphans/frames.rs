//! Turns effects back into the frames that a handler has sent, so that a node's tail reads like that of a runner.

use abide_service_protocol::frame::{put_entry, put_message};
use abide_service_protocol::{
    ErrorCode, MessageType, Notification, NotificationId, NotificationResult, RawEntry, proto,
};
use bytes::{Bytes, BytesMut};

use crate::api::{AttemptFailure, Effect, Retry};

/// Appends the frame of an effect, if the next leader has a use for it.
pub(super) fn put_effect(effect: Effect, out: &mut BytesMut) {
    let empty = |ty: MessageType| RawEntry { ty: ty.code(), payload: Bytes::new() };
    match effect {
        Effect::Command { entry, .. } => put_entry(&entry, out),
        Effect::RunProposal { entry } => {
            let proposal = proposal_of(&entry).expect("the session has encoded this result");
            put_message(MessageType::ProposeRunCompletion, &proposal, out);
        }
        Effect::Suspended { .. } => put_entry(&empty(MessageType::Suspension), out),
        Effect::End => put_entry(&empty(MessageType::End), out),
        // An error of the handler, or its abort timeout. Other failures can be due to this node.
        Effect::Failed(failure)
            if [ErrorCode::Rt0007, ErrorCode::Rt0001].iter().any(|code| failure.code == Some(code.as_str())) =>
        {
            put_message(MessageType::Error, &error_of(failure), out);
        }
        Effect::Failed(_)
        | Effect::Pinned(_)
        | Effect::ReadState { .. }
        | Effect::Awaiting(_)
        | Effect::Unreachable(_)
        | Effect::Idle(_)
        | Effect::AwaitsConnection(_)
        | Effect::Held
        | Effect::Released => {}
    }
}

fn proposal_of(entry: &RawEntry) -> Option<proto::ProposeRunCompletion> {
    use proto::propose_run_completion::Result;
    let Notification { id: NotificationId::Completion(id), result, .. } = Notification::decode(entry).ok()? else {
        return None;
    };
    let result = match result {
        NotificationResult::Value(value) => Result::Value(value),
        NotificationResult::Failure(failure) => Result::Failure(failure.into()),
        _ => return None,
    };
    Some(proto::ProposeRunCompletion { result_completion_id: id, result: Some(result) })
}

fn error_of(AttemptFailure { failure, related, retry, .. }: AttemptFailure) -> proto::Error {
    let (behavior, delay) = match retry {
        Retry::Pause => (proto::ErrorBehavior::Pause, None),
        Retry::Fail => (proto::ErrorBehavior::Fail, None),
        Retry::After(delay) => (proto::ErrorBehavior::Retry, Some(delay)),
        Retry::Policy | Retry::NotStarted | Retry::Resend => (proto::ErrorBehavior::Retry, None),
    };
    proto::Error {
        code: failure.code.into(),
        message: failure.message,
        stacktrace: failure.stacktrace.unwrap_or_default(),
        related_command_index: related.index,
        related_command_name: related.name,
        related_command_type: related.ty.map(u32::from),
        next_retry_delay: delay.map(|delay| delay.as_millis() as u64),
        behavior: behavior.into(),
    }
}
