//! Writes journals, frames and effects as words.
//!
//! `pay:1` is the step `pay` with the completion 1. `=1` is its result, and `!1` its failure.

use abide_invoker::api::{AttemptFailure, Effect, RelatedCommand, Retry};
use abide_service_protocol::frame::put_entry;
use abide_service_protocol::{
    Failure, MessageType, Notification, NotificationId, NotificationResult, Outcome, RawEntry, proto,
};
use bytes::{Bytes, BytesMut};
use prost::Message;

pub fn encode(ty: MessageType, message: &impl Message) -> RawEntry {
    RawEntry { ty: ty.code(), payload: message.encode_to_vec().into() }
}

pub fn output(content: Bytes) -> RawEntry {
    let result = Some(proto::output_command::Result::Value(proto::Value { content }));
    encode(MessageType::Output, &proto::OutputCommand { result, ..Default::default() })
}

/// A word as a journal stores it, or as a leader sends it.
pub fn entry(word: &str) -> RawEntry {
    let (name, number) = word.split_at(word.find(char::is_numeric).unwrap_or(word.len()));
    let id = number.parse().unwrap_or(0);
    match name {
        "=" => Notification::run(id, Outcome::Value("paid".into())).into_entry(),
        "!" => Notification::run(id, Outcome::Failure(Failure::new(402, "declined"))).into_entry(),
        "input" => RawEntry::input(Vec::new(), Bytes::new()),
        "output" => output("done".into()),
        "cancel" => Notification::cancel().into_entry(),
        "sleep:" => encode(MessageType::Sleep, &proto::SleepCommand { result_completion_id: id, ..Default::default() }),
        "slept:" => Notification::slept(id).into_entry(),
        "ack:" => encode(MessageType::CommandAck, &proto::CommandAck { command_index: id }),
        "awaits" => encode(MessageType::AwaitingOn, &()),
        "read" => encode(MessageType::GetStateEphemeral, &()),
        "suspend" => encode(MessageType::Suspension, &()),
        "end" => encode(MessageType::End, &()),
        step => {
            let name = step.strip_suffix(':').unwrap().into();
            encode(MessageType::Run, &proto::RunCommand { result_completion_id: id, name })
        }
    }
}

pub fn frame(entry: &RawEntry) -> Bytes {
    let mut frame = BytesMut::new();
    put_entry(entry, &mut frame);
    frame.freeze()
}

/// Words as a handler sends them.
pub fn frames(words: &str) -> Bytes {
    crate::support::join(words.split_whitespace().map(|word| match word.strip_prefix('=') {
        Some(id) => crate::support::proposal(id.parse().unwrap(), "paid"),
        None => frame(&entry(word)),
    }))
}

/// Words as an attempt reports them. `error` is a failure of the handler, and `broken` one of its connection.
pub fn effects(words: &str) -> Vec<Effect> {
    let effect = |word| match word {
        "end" => Effect::End,
        "suspend" => Effect::Suspended { awaiting: Bytes::new() },
        "error" => failed("RT0007", Retry::Policy),
        "broken" => failed("RT0010", Retry::Policy),
        word => stored(entry(word)),
    };
    words.split_whitespace().map(effect).collect()
}

/// The effect that stores an entry.
pub fn stored(entry: RawEntry) -> Effect {
    if entry.is_command() { Effect::Command { entry, callee: None, ack: false } } else { Effect::RunProposal { entry } }
}

pub fn failed(code: &'static str, retry: Retry) -> Effect {
    Effect::Failed(AttemptFailure {
        failure: Failure::new(500, "failed"),
        code: Some(code),
        related: RelatedCommand::default(),
        deployment: None,
        retry,
        bumps_retry_count: true,
        is_unreached: false,
    })
}

/// `None` for an effect that neither changes the journal nor ends its attempt.
pub fn word(effect: &Effect) -> Option<String> {
    Some(match effect {
        Effect::Pinned(_) => "pin".to_owned(),
        Effect::Command { entry, .. } if entry.ty == MessageType::Run.code() => {
            let step = proto::RunCommand::decode(entry.payload.clone()).unwrap();
            format!("{}:{}", step.name, step.result_completion_id)
        }
        Effect::Command { entry, .. } => format!("{:?}", entry.message_type().unwrap()).to_lowercase(),
        Effect::RunProposal { entry } => {
            let result = Notification::decode(entry).unwrap();
            let NotificationId::Completion(id) = result.id else { panic!("a step ends with a completion") };
            let sign = if matches!(result.result, NotificationResult::Failure(_)) { '!' } else { '=' };
            format!("{sign}{id}")
        }
        Effect::Failed(failure) => format!("failed({:?})", failure.retry),
        Effect::Suspended { .. } => "suspend".to_owned(),
        Effect::End => "end".to_owned(),
        Effect::Released => "released".to_owned(),
        _ => return None,
    })
}
