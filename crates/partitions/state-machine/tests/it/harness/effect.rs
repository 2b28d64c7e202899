//! The effects that an attempt can have.

use abide_service_protocol::{Failure, MessageType, Notification, Outcome, proto as wire};
use abide_state_machine::proto::{self as state, attempt_effect};
use abide_types::{AwakeableId, InvocationId};
use bytes::Bytes;
use prost::Message as _;

use super::target;

fn entry(ty: MessageType, message: &impl prost::Message) -> state::Entry {
    state::Entry { ty: ty.code().into(), payload: message.encode_to_vec().into() }
}

pub fn command(ty: MessageType, message: &impl prost::Message) -> state::AttemptEffect {
    state::AttemptEffect { kind: Some(attempt_effect::Kind::Command(entry(ty, message))), ..Default::default() }
}

fn value(text: &str) -> Option<wire::Value> {
    Some(wire::Value { content: Bytes::copy_from_slice(text.as_bytes()) })
}

pub fn set(key: &str, text: &str) -> state::AttemptEffect {
    let message =
        wire::SetStateCommand { key: Bytes::copy_from_slice(key.as_bytes()), value: value(text), ..Default::default() };
    command(MessageType::SetState, &message)
}

pub fn clear(key: &str) -> state::AttemptEffect {
    let message = wire::ClearStateCommand { key: Bytes::copy_from_slice(key.as_bytes()), ..Default::default() };
    command(MessageType::ClearState, &message)
}

pub fn get(key: &str, completion: u32) -> state::AttemptEffect {
    let message = wire::GetLazyStateCommand {
        key: Bytes::copy_from_slice(key.as_bytes()),
        result_completion_id: completion,
        ..Default::default()
    };
    command(MessageType::GetLazyState, &message)
}

/// A read of state that came with the start.
pub fn got(key: &str, text: &str) -> state::AttemptEffect {
    let message = wire::GetEagerStateCommand {
        key: Bytes::copy_from_slice(key.as_bytes()),
        result: value(text).map(wire::get_eager_state_command::Result::Value),
        ..Default::default()
    };
    command(MessageType::GetEagerState, &message)
}

pub fn run(name: &str, completion: u32) -> state::AttemptEffect {
    let message = wire::RunCommand { result_completion_id: completion, name: name.to_owned() };
    command(MessageType::Run, &message)
}

pub fn pin(protocol: u32) -> state::AttemptEffect {
    state::AttemptEffect {
        kind: Some(attempt_effect::Kind::Pinned(state::Pinned {
            deployment: Bytes::from_static(&[7; 16]),
            protocol,
            code_version: 0,
        })),
        ..Default::default()
    }
}

pub fn sleep(until: u64, completion: u32) -> state::AttemptEffect {
    let message = wire::SleepCommand { wake_up_time: until, result_completion_id: completion, ..Default::default() };
    command(MessageType::Sleep, &message)
}

pub fn call(service: &str, key: Option<&str>, handler: &str, completion: u32) -> state::AttemptEffect {
    let message = wire::CallCommand {
        service_name: service.to_owned(),
        handler_name: handler.to_owned(),
        key: key.unwrap_or_default().to_owned(),
        invocation_id_notification_idx: completion,
        result_completion_id: completion + 1,
        ..Default::default()
    };
    state::AttemptEffect {
        callee: Some(state::Callee {
            target: Some(state::Target::from(&target(service, key, handler))),
            completion_retention_ms: 1000,
            journal_retention_ms: 1000,
            ..Default::default()
        }),
        ..command(MessageType::Call, &message)
    }
}

pub fn call_once(service: &str, handler: &str, idempotency_key: &str) -> state::AttemptEffect {
    let message = wire::CallCommand {
        service_name: service.to_owned(),
        handler_name: handler.to_owned(),
        idempotency_key: Some(idempotency_key.to_owned()),
        invocation_id_notification_idx: 1,
        result_completion_id: 2,
        ..Default::default()
    };
    state::AttemptEffect { callee: call(service, None, handler, 1).callee, ..command(MessageType::Call, &message) }
}

pub fn send(service: &str, key: Option<&str>, handler: &str, at: u64, completion: u32) -> state::AttemptEffect {
    let message = wire::OneWayCallCommand {
        service_name: service.to_owned(),
        handler_name: handler.to_owned(),
        key: key.unwrap_or_default().to_owned(),
        invoke_time: at,
        invocation_id_notification_idx: completion,
        ..Default::default()
    };
    state::AttemptEffect {
        callee: Some(state::Callee {
            target: Some(state::Target::from(&target(service, key, handler))),
            completion_retention_ms: 1000,
            journal_retention_ms: 1000,
            ..Default::default()
        }),
        ..command(MessageType::OneWayCall, &message)
    }
}

pub fn attach(id: &InvocationId, completion: u32) -> state::AttemptEffect {
    let message = wire::AttachInvocationCommand {
        target: Some(wire::attach_invocation_command::Target::InvocationId(id.to_string())),
        result_completion_id: completion,
        ..Default::default()
    };
    command(MessageType::AttachInvocation, &message)
}

pub fn get_promise(name: &str, completion: u32) -> state::AttemptEffect {
    let message =
        wire::GetPromiseCommand { key: name.to_owned(), result_completion_id: completion, ..Default::default() };
    command(MessageType::GetPromise, &message)
}

pub fn complete_promise(name: &str, text: &str, completion: u32) -> state::AttemptEffect {
    let message = wire::CompletePromiseCommand {
        key: name.to_owned(),
        result_completion_id: completion,
        completion: Some(wire::complete_promise_command::Completion::CompletionValue(value(text).unwrap_or_default())),
        ..Default::default()
    };
    command(MessageType::CompletePromise, &message)
}

/// Cancels another invocation, as the SDK of a cancelled handler does with its callees.
pub fn cancel(id: &InvocationId) -> state::AttemptEffect {
    let message = wire::SendSignalCommand {
        target_invocation_id: id.to_string(),
        signal_id: Some(wire::send_signal_command::SignalId::Idx(1)),
        result: Some(wire::send_signal_command::Result::Void(wire::Void {})),
        ..Default::default()
    };
    command(MessageType::SendSignal, &message)
}

pub fn resolve(awakeable: AwakeableId, text: &'static str) -> state::AttemptEffect {
    let message = wire::CompleteAwakeableCommand {
        awakeable_id: awakeable.to_string(),
        result: Some(wire::complete_awakeable_command::Result::Value(wire::Value { content: Bytes::from(text) })),
        ..Default::default()
    };
    command(MessageType::CompleteAwakeable, &message)
}

pub fn ran(completion: u32, text: &str) -> state::AttemptEffect {
    let value = Bytes::copy_from_slice(text.as_bytes());
    proposal(completion, Outcome::Value(value))
}

pub fn run_failed(completion: u32) -> state::AttemptEffect {
    proposal(completion, Failure::new(500, "failed").into())
}

fn proposal(completion: u32, outcome: Outcome) -> state::AttemptEffect {
    let entry = Notification::run(completion, outcome).into_entry();
    state::AttemptEffect {
        kind: Some(attempt_effect::Kind::RunProposal(state::Entry { ty: entry.ty.into(), payload: entry.payload })),
        ..Default::default()
    }
}

pub fn output(text: &str) -> state::AttemptEffect {
    let message = wire::OutputCommand {
        result: Some(wire::output_command::Result::Value(value(text).unwrap_or_default())),
        ..Default::default()
    };
    command(MessageType::Output, &message)
}

/// The output of a handler that throws a terminal error.
pub fn failure() -> state::AttemptEffect {
    let failure = wire::Failure { code: 409, message: "failed".to_owned(), ..Default::default() };
    let message =
        wire::OutputCommand { result: Some(wire::output_command::Result::Failure(failure)), ..Default::default() };
    command(MessageType::Output, &message)
}

pub fn suspend(completions: &[u32]) -> state::AttemptEffect {
    let ids = completions
        .iter()
        .map(|id| abide_service_protocol::NotificationId::Completion(*id))
        .chain([abide_service_protocol::NotificationId::CANCEL]);
    let awaiting = abide_service_protocol::Await::any_of(ids).map(|awaiting| awaiting.into_bytes());
    state::AttemptEffect {
        kind: Some(attempt_effect::Kind::Suspended(awaiting.unwrap_or_default())),
        ..Default::default()
    }
}

/// Suspends until all completions or a cancellation have arrived.
pub fn suspend_all(completions: &[u32]) -> state::AttemptEffect {
    let all = wire::Future { waiting_completions: completions.to_vec(), combinator_type: 2, ..Default::default() };
    let first = wire::Future {
        waiting_signals: vec![1],
        nested_futures: vec![all.encode_to_vec().into()],
        combinator_type: 1,
        ..Default::default()
    };
    let awaiting = first.encode_to_vec().into();
    state::AttemptEffect { kind: Some(attempt_effect::Kind::Suspended(awaiting)), ..Default::default() }
}

pub fn end() -> state::AttemptEffect {
    state::AttemptEffect { kind: Some(attempt_effect::Kind::End(state::Empty {})), ..Default::default() }
}
