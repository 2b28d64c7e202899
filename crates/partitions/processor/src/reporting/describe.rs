//! Describes the records of a log as JSON, for operators who inspect it. Start at [`batch`].
//!
//! Payloads of users are shown only by their length, because operators need not see their content.

use abide_partition_client::deployment_of;
use abide_service_protocol::MessageType;
use abide_state_machine::proto::{
    AttemptEffects, Command, Invoke, Message, Target, attempt_effect, change_schedule::Change, command::Kind, message,
    signal,
};
use abide_state_machine::{ApplyError, StateMachine, proto};
use abide_types::{InvocationId, Lsn, Timestamp};
use bytes::Bytes;
use serde_json::{Value, json};

/// The description of one record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Described {
    /// When the record was proposed, by the clock of its leader.
    pub at: Timestamp,
    /// One JSON object for each command. Its field `kind` is the name of the command.
    pub commands: Vec<Value>,
}

/// Decodes the payload of a record and describes its commands.
///
/// # Errors
/// The payload is damaged, or a later version has written it.
pub fn batch(lsn: Lsn, payload: Bytes) -> Result<Described, ApplyError> {
    let batch = StateMachine::decode(lsn, payload)?;
    Ok(Described { at: Timestamp(batch.at), commands: batch.commands.iter().map(command).collect() })
}

#[expect(clippy::too_many_lines, reason = "a flat match")]
fn command(command: &Command) -> Value {
    match &command.kind {
        Some(Kind::AnnounceLeader(announce)) => json!({
            "kind": "announce-leader",
            "epoch": announce.epoch,
            "node": format!("N{}", announce.node),
            "generation": announce.generation,
            "state_machine": announce.state_machine_version,
        }),
        Some(Kind::Invoke(invoke)) => of_invoke(invoke),
        Some(Kind::AttemptEffects(effects)) => of_effects(effects),
        Some(Kind::FireTimer(timer)) => {
            json!({ "kind": "fire-timer", "key_bytes": timer.key.len() })
        }
        Some(Kind::Signal(signal)) => of_signal(signal),
        Some(Kind::Operate(operate)) => json!({
            "kind": "operate",
            "invocation": invocation(&operate.id),
            "operation": operation(operate.operation()),
        }),
        Some(Kind::Move(moved)) => json!({
            "kind": "move",
            "invocation": invocation(&moved.id),
            "journal_length": moved.journal_length,
        }),
        Some(Kind::Delivery(delivery)) => json!({
            "kind": "delivery",
            "from_partition": delivery.from_partition,
            "position": delivery.position.map(position),
            "message": delivery.message.as_ref().map(of_message),
        }),
        Some(Kind::OutboxAcked(acked)) => json!({
            "kind": "outbox-acked",
            "to_partition": acked.to_partition,
            "messages": acked.positions.len(),
        }),
        Some(Kind::Pause(pause)) => json!({
            "kind": "pause",
            "invocation": invocation(&pause.id),
            "code": pause.failure.as_ref().map(|failure| failure.code),
        }),
        Some(Kind::Fail(fail)) => json!({
            "kind": "fail",
            "invocation": invocation(&fail.id),
            "code": fail.failure.as_ref().map(|failure| failure.code),
        }),
        Some(Kind::Defer(defer)) => json!({
            "kind": "defer",
            "invocation": invocation(&defer.id),
            "retries": defer.lane.as_ref().map(|lane| lane.retries),
        }),
        Some(Kind::Cleanup(cleanup)) => json!({ "kind": "purge", "expired": cleanup.expired.len() }),
        Some(Kind::ExpireState(expire)) => {
            json!({ "kind": "expire-state", "objects": expire.objects.len() })
        }
        Some(Kind::PauseQueue(pause)) => {
            json!({ "kind": "pause-queue", "paused": pause.paused })
        }
        Some(Kind::MutateState(mutate)) => json!({
            "kind": "mutate-state",
            "service": mutate.service,
            "key": mutate.key,
            "scope": mutate.scope,
            "entries": mutate.entries.len(),
        }),
        Some(Kind::MutateEntry(change)) => json!({
            "kind": "mutate-entry",
            "service": change.service,
            "key": change.key,
            "name": change.name,
        }),
        Some(Kind::Import(import)) => match &import.kind {
            Some(proto::import::Kind::Promise(promise)) => {
                json!({ "kind": "import-promise", "service": promise.service, "key": promise.key, "name": promise.name })
            }
            Some(proto::import::Kind::Result(result)) => {
                json!({ "kind": "import-result", "invocation": invocation(&result.id) })
            }
            None => json!({ "kind": "import" }),
        },
        Some(Kind::RestartAsNew(restart)) => json!({
            "kind": "restart-as-new",
            "invocation": invocation(&restart.id),
            "new": invocation(&restart.new_id),
            "from": restart.from,
        }),
        Some(Kind::RecordEvent(event)) => json!({
            "kind": "record-event",
            "invocation": invocation(&event.id),
        }),
        Some(Kind::ChangeSchedule(change)) => json!({
            "kind": "change-schedule",
            "name": change.name,
            "change": match &change.change {
                Some(Change::Put(_)) => "put",
                Some(Change::Delete(_)) => "delete",
                Some(Change::Pause(_)) => "pause",
                Some(Change::Resume(_)) => "resume",
                Some(Change::Backfill(_)) => "backfill",
                None => "unknown",
            },
        }),
        Some(Kind::StepSchedule(step)) => json!({
            "kind": "step-schedule",
            "nominal": step.nominal,
            "invocation": step.run.as_ref().map(|run| invocation(&run.id)),
            "next": step.next,
            "backfill": step.backfill.as_ref().map(|backfill| backfill.nominal),
        }),
        Some(Kind::ChangeInstances(change)) => json!({
            "kind": "change-instances",
            "service": change.service,
            "registered": change.register.as_ref().map(|instance| &instance.id),
            "removed": change.remove.len(),
        }),
        Some(Kind::ChangeStream(change)) => of_stream(change),
        None => json!({ "kind": "unknown" }),
    }
}

fn of_stream(change: &proto::ChangeStream) -> Value {
    json!({
        "kind": "change-stream",
        "operation": change.operation().as_str_name().to_lowercase(),
        "stream": invocation(&change.id),
        "path": change.path.as_ref().map(ToString::to_string),
        "messages": change.messages,
        "bytes": change.data.len(),
        "closes": change.closes,
    })
}

fn of_invoke(invoke: &Invoke) -> Value {
    json!({
        "kind": "invoke",
        "invocation": invocation(&invoke.id),
        "target": invoke.target.as_ref().map(target),
        "input_bytes": invoke.input.len(),
        "idempotency_key": invoke.idempotency_key,
        "execute_at": (invoke.execute_at > 0).then_some(invoke.execute_at),
        "invoked_by": (!invoke.invoked_by.is_empty()).then(|| invocation(&invoke.invoked_by)),
        "scope": invoke.concurrency_scope.as_ref().map(|scoped| &scoped.scope),
        "subscription": invoke.producer.as_ref().map(|producer| &producer.subscription),
    })
}

fn of_effects(effects: &AttemptEffects) -> Value {
    use attempt_effect::Kind as Effect;
    let entry = |what: &str, entry: &proto::Entry| {
        let name = u16::try_from(entry.ty).ok().and_then(MessageType::from_code).map_or("unknown", MessageType::name);
        json!({ "effect": what, "entry": name, "bytes": entry.payload.len() })
    };
    let told = effects.effects.iter().map(|effect| match &effect.kind {
        Some(Effect::Pinned(pinned)) => json!({
            "effect": "pinned",
            "deployment": deployment_of(pinned).map(|id| id.to_string()),
            "protocol": pinned.protocol,
            "code_version": (pinned.code_version > 0).then_some(pinned.code_version),
        }),
        Some(Effect::Command(command)) => {
            let mut told = entry("command", command);
            if let Some(sharing) = &effect.sharing {
                let size = sharing.value.as_ref().map_or(0, |value| value.size);
                let sent: usize = sharing.pieces.iter().map(|piece| piece.content.len()).sum();
                told["bytes"] = json!(command.payload.len() as u64 + size);
                told["bytes_in_log"] = json!(command.payload.len() + sent);
            }
            told
        }
        Some(Effect::RunProposal(run)) => entry("run-proposal", run),
        Some(Effect::Suspended(_)) => json!({ "effect": "suspended" }),
        Some(Effect::End(_)) => json!({ "effect": "end" }),
        Some(Effect::AwaitsAwakeable(index)) => {
            json!({ "effect": "awaits-awakeable", "index": index })
        }
        Some(Effect::ExpireState(_)) => json!({ "effect": "expire-state" }),
        None => json!({ "effect": "unknown" }),
    });
    json!({
        "kind": "attempt-effects",
        "invocation": invocation(&effects.id),
        "effects": told.collect::<Vec<_>>(),
    })
}

fn of_signal(signal: &proto::Signal) -> Value {
    json!({
        "kind": "signal",
        "invocation": invocation(&signal.id),
        "signal": match &signal.signal {
            Some(signal::Signal::Index(index)) => json!(index),
            Some(signal::Signal::Name(name)) => json!(name),
            None => Value::Null,
        },
    })
}

fn of_message(message: &Message) -> Value {
    use message::Kind as Sent;
    match &message.kind {
        Some(Sent::Invoke(invoke)) => of_invoke(invoke),
        Some(Sent::Signal(signal)) => of_signal(signal),
        Some(Sent::ChangeStream(change)) => of_stream(change),
        Some(Sent::Response(response)) => json!({
            "kind": "response",
            "invocation": response.sink.as_ref().map(|sink| invocation(&sink.invocation)),
            "completion": response.sink.as_ref().map(|sink| sink.completion_id),
        }),
        Some(Sent::Attach(attach)) => {
            json!({ "kind": "attach", "invocation": invocation(&attach.id) })
        }
        Some(Sent::Operate(operate)) => json!({
            "kind": "operate",
            "invocation": invocation(&operate.id),
            "operation": operation(operate.operation()),
        }),
        None => json!({ "kind": "unknown" }),
    }
}

fn invocation(id: &[u8]) -> Option<String> {
    InvocationId::from_bytes(id).map(|id| id.to_string())
}

fn position(position: proto::OutboxPosition) -> String {
    match position.term {
        0 => format!("{}.{}", position.lsn, position.index),
        term => format!("{term}.{}.{}", position.lsn, position.index),
    }
}

fn target(target: &Target) -> String {
    match &target.key {
        Some(key) => format!("{}/{key}/{}", target.service, target.handler),
        None => format!("{}/{}", target.service, target.handler),
    }
}

const fn operation(operation: proto::Operation) -> &'static str {
    match operation {
        proto::Operation::Cancel => "cancel",
        proto::Operation::Kill => "kill",
        proto::Operation::Resume => "resume",
        proto::Operation::Pause => "pause",
        proto::Operation::Dismiss => "dismiss",
        proto::Operation::Purge => "purge",
        proto::Operation::PurgeJournal => "purge-journal",
        proto::Operation::EndCancelled => "end-cancelled",
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_types::PartitionKey;
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_record_tells_its_commands_and_no_payloads() {
        let id = InvocationId::new(PartitionKey(7), [1; 16]);
        let id = Bytes::from(id);
        let invoke = Invoke {
            id: id.clone(),
            target: Some(Target {
                service: "Counter".to_owned(),
                key: Some("k".to_owned()),
                handler: "add".to_owned(),
                ..Target::default()
            }),
            input: Bytes::from_static(b"secret"),
            ..Invoke::default()
        };
        let effects = AttemptEffects {
            id,
            effects: vec![proto::AttemptEffect {
                kind: Some(attempt_effect::Kind::Command(proto::Entry {
                    ty: MessageType::Output.code().into(),
                    payload: Bytes::from_static(b"secret"),
                })),
                ..proto::AttemptEffect::default()
            }],
            ..AttemptEffects::default()
        };
        let record = proto::Batch {
            at: 5,
            expiry: None,
            latest: None,
            is_traced: false,
            commands: [Kind::Invoke(invoke), Kind::AttemptEffects(effects)]
                .map(|kind| Command { kind: Some(kind) })
                .to_vec(),
        };
        let told = batch(Lsn(1), record.encode_to_vec().into()).unwrap();
        assert_eq!(told.at, Timestamp(5));
        let [invoke, effects] = &told.commands[..] else { panic!("{told:?}") };
        assert_eq!(invoke["kind"], "invoke");
        assert_eq!(invoke["target"], "Counter/k/add");
        assert_eq!(invoke["input_bytes"], 6);
        assert!(invoke["invocation"].as_str().unwrap().starts_with("inv_"));
        assert_eq!(effects["effects"][0]["effect"], "command");
        assert_eq!(effects["effects"][0]["bytes"], 6);
        assert!(!format!("{told:?}").contains("secret"));
        assert!(batch(Lsn(1), Bytes::from_static(b"\xff\xff")).is_err());
    }
}
