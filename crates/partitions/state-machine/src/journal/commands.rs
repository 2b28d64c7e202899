//! The effects of each command of a handler: see `docs/reference/service-protocol.md`, "Effects of
//! commands".

use std::ops::ControlFlow;

use abide_service_protocol::{
    AttachTarget, Call, Command, MessageType, Notification, NotificationId, NotificationResult, OneWayCall, Outcome,
    RawEntry, SignalId, SignalResult,
};
use abide_types::{
    AwakeableId, Feature, HandlerKind, InvocationId, InvocationTarget, RunTag, ServiceKeys, ServiceKind, Timestamp,
    parse_limit_key,
};
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use crate::action::Action;
use crate::apply::Transaction;
use crate::convert::{outcome_to_stored, tag_to_stored};
use crate::invocations::cancellation::calls_compensation;
use crate::journal::reads::StoredEntry;
use crate::keys::{self, TimerKey, TimerKind};
use crate::legacy;
use crate::proto::{self, Interruption, Invocation, SinkKind, Status, attempt_effect};
use crate::state::rows::StateValue;
use crate::store::StoreError;
use crate::term::Term;
use crate::values::outcomes::StoredOutcome;

/// A call of a plain service stays in the caller's partition if its journal index is below this number. That avoids the
/// outbox and a commit in another partition. Later calls are distributed over the cluster.
const LOCAL_CALLS_MAX: u32 = 64;

/// A command that was just added to a journal.
struct Appended {
    index: u32,
    /// The reference to the value of the command, if that is large.
    shared: Option<Box<proto::SharedValue>>,
}

impl Transaction<'_> {
    /// Applies the effects of one attempt, in order. Loads and saves the invocation once.
    pub(crate) fn attempt_effects(&mut self, effects: proto::AttemptEffects) -> Result<(), StoreError> {
        let Some((id, mut invocation)) = self.invoked(&effects.id, effects.incarnation, effects.start)? else {
            return Ok(());
        };
        self.undefer(&id, &mut invocation)?;
        self.span = effects.span;
        self.state_limits = effects.state_limits.unwrap_or_default();
        for effect in effects.effects {
            use attempt_effect::Kind;
            match effect.kind {
                Some(Kind::Pinned(pinned)) => {
                    let deployment = Bytes::copy_from_slice(&pinned.deployment);
                    invocation.pinned.get_or_insert(proto::Pinned { deployment, ..pinned });
                }
                Some(Kind::Command(entry)) => {
                    self.note_progress(&mut invocation);
                    match effect.sharing {
                        None => self.command_entry(&id, &mut invocation, entry, effect.callee)?,
                        Some(sharing) if self.can_share(&sharing)? => {
                            self.shared_entry(&id, &mut invocation, entry, *sharing)?;
                        }
                        // A piece of the value is missing, which a correct leader never proposes. Start the invocation
                        // again, which discards the later effects as a crash would.
                        Some(_) => {
                            self.stop(&id, &mut invocation, Status::Paused)?;
                            self.start(&id, &mut invocation);
                            break;
                        }
                    }
                    if effect.ack {
                        let command_index = invocation.command_count;
                        self.actions.push(Action::CommandAck { id, command_index });
                    }
                    invocation.command_count += 1;
                    if let Some(failure) = self.take_state_excess(&invocation) {
                        return self.complete(&id, *invocation, failure);
                    }
                }
                Some(Kind::RunProposal(entry)) => {
                    self.note_progress(&mut invocation);
                    let entry = raw_entry(entry);
                    if let Ok(notification) = Notification::decode(&entry) {
                        self.notify_entry(&id, &mut invocation, entry, notification.id)?;
                    }
                }
                Some(Kind::Suspended(awaiting)) => {
                    self.suspend(&id, &mut invocation, awaiting, effects.replayed)?;
                    break;
                }
                Some(Kind::End(_)) => {
                    self.record_state_use(&invocation)?;
                    return self.complete_with_output(&id, *invocation);
                }
                Some(Kind::ExpireState(used_before)) => {
                    self.expire_state_of(&id, &invocation, used_before)?;
                }
                Some(Kind::AwaitsAwakeable(index)) => {
                    invocation.last_awakeable = invocation.last_awakeable.max(index);
                }
                None => {}
            }
        }
        self.save_running(&id, invocation);
        Ok(())
    }

    fn complete_with_output(&mut self, id: &InvocationId, mut invocation: Invocation) -> Result<(), StoreError> {
        match self.outcome_for_waiter(&mut invocation, |_, _| Ok(()))? {
            Some(output) => self.complete_with(id, invocation, output),
            // The invoker rejects an End without an Output.
            None => {
                let failure = proto::Outcome::failed(500, "the handler ended without output");
                self.complete(id, invocation, failure)
            }
        }
    }

    fn command_entry(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        entry: proto::Entry,
        callee: Option<proto::Callee>,
    ) -> Result<(), StoreError> {
        let entry = raw_entry(entry);
        let (index, stored) = self.append(id, invocation, entry.clone())?;
        let shared = stored.shared;
        // The invoker decoded it before it was proposed. An entry that fails to decode is stored
        // without effect.
        if let Ok(command) = Command::decode(&entry) {
            self.journal_command(id, invocation, Appended { index, shared }, command, callee)?;
        }
        Ok(())
    }

    fn can_share(&self, sharing: &proto::Sharing) -> Result<bool, StoreError> {
        sharing.value.as_ref().map_or(Ok(false), |value| self.is_available(value, &sharing.pieces))
    }

    /// Like [`Self::command_entry`], for an entry whose large value the leader has cut out. Its payload cannot be
    /// decoded.
    fn shared_entry(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        entry: proto::Entry,
        sharing: proto::Sharing,
    ) -> Result<(), StoreError> {
        let value = sharing.value.unwrap_or_default();
        let entry = StoredEntry { rest: raw_entry(entry), shared: Some(Box::new(value.clone())) };
        self.note_seen(sharing.seen);
        self.append_shared(id, invocation, &entry, &sharing.pieces)?;
        match entry.rest.message_type() {
            Some(MessageType::SetState) => self.set_state(invocation, &sharing.name, Some(StateValue::Shared(value))),
            Some(MessageType::Output) => {
                let output = StoredOutcome {
                    inline: outcome_to_stored(Outcome::Value(Bytes::new())),
                    shared: Some(Box::new(proto::SharedValue { offset: 0, ..value })),
                };
                self.refer_to_outcome(invocation, output)
            }
            _ => Ok(()),
        }
    }

    fn journal_command(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        entry: Appended,
        command: Command,
        callee: Option<proto::Callee>,
    ) -> Result<(), StoreError> {
        match command {
            // These commands need no effect. Their results are in the entry, or arrive later as a `RunProposal`.
            Command::Input { .. } | Command::GetEagerState | Command::GetEagerStateKeys | Command::Run { .. } => Ok(()),
            // The last output takes effect.
            Command::Output(outcome) => self.set_outcome(invocation, outcome_to_stored(outcome)).map(drop),
            Command::GetLazyState { key, completion } => {
                let value = match self.open_object(invocation)? {
                    Some(object) => self.share_state(&object, &key)?,
                    None => None,
                };
                self.notify_state(id, invocation, completion, value)
            }
            Command::GetLazyStateKeys { completion } => {
                let names = self.state_names(invocation)?;
                self.notify(id, invocation, Notification::state_keys(completion, names))
            }
            Command::SetState { key, value } => self.set_state(invocation, &key, Some(StateValue::Inline(value))),
            Command::ClearState { key } => self.set_state(invocation, &key, None),
            Command::ClearAllState => self.clear_state(invocation),
            Command::GetPromise { key, completion } => self.get_promise(id, invocation, &key, completion),
            Command::PeekPromise { key, completion } => self.peek_promise(id, invocation, &key, completion),
            Command::CompletePromise { key, outcome, completion } => {
                self.complete_promise(id, invocation, &key, outcome, completion)
            }
            Command::Sleep { wake_up_at, completion } => {
                let timer =
                    TimerKey { due: wake_up_at, kind: TimerKind::Sleep, invocation: *id, completion_id: completion };
                self.arm_timer(timer, invocation);
                Ok(())
            }
            Command::Call(call) => match callee {
                Some(callee) => self.call(id, invocation, entry, call.into(), callee),
                None => Ok(()),
            },
            Command::OneWayCall(call) => match callee {
                Some(callee) => self.call(id, invocation, entry, call.into(), callee),
                None => Ok(()),
            },
            Command::SendSignal { target, signal, result } => {
                self.send_signal((id, invocation), &target, RunTag::NONE, signal.into(), result);
                Ok(())
            }
            Command::AttachInvocation { target, completion } => {
                self.send_attach(id, invocation, &target, completion, SinkKind::Attach);
                Ok(())
            }
            Command::GetInvocationOutput { target, completion } => {
                self.send_attach(id, invocation, &target, completion, SinkKind::Output);
                Ok(())
            }
            Command::CompleteAwakeable { id: awakeable, .. } if !self.accepts_id(&awakeable) => Ok(()),
            Command::CompleteAwakeable { id: awakeable, outcome } => {
                self.send_signal(
                    (id, invocation),
                    &awakeable.invocation,
                    awakeable.run,
                    NotificationId::Signal(awakeable.signal),
                    SignalResult::from(outcome),
                );
                Ok(())
            }
        }
    }

    /// Whether a handler's answer to this id is sent. Handlers pass on the ids that their clients give them.
    fn accepts_id(&self, awakeable: &AwakeableId) -> bool {
        if self.has(Feature::SecretAwakeables) {
            // The lower indexes include the cancellation, which needs no secret.
            NotificationId::Signal(awakeable.signal).awakeable().is_some()
        } else {
            // The programs of these versions cannot decode a secret.
            !awakeable.run.is_secret()
        }
    }

    fn state_names(&mut self, invocation: &Invocation) -> Result<Vec<Bytes>, StoreError> {
        let mut names = Vec::new();
        if let Some(object) = self.open_object(invocation)? {
            let prefix = keys::state_of(&object.name.service, &object.name.key);
            self.store.scan(&prefix, &keys::prefix_end(&prefix), &mut |key, _| {
                names.push(Bytes::copy_from_slice(&key[prefix.len()..]));
                ControlFlow::Continue(())
            })?;
        }
        Ok(names)
    }

    /// Sends the invocation to the callee and notifies the caller of its id.
    fn call(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        entry: Appended,
        request: Request,
        callee: proto::Callee,
    ) -> Result<(), StoreError> {
        let concurrency_scope = concurrency_scope(request.scope, request.limit_key);
        let callee_id = callee_id(
            id,
            invocation,
            entry.index,
            &callee,
            concurrency_scope.as_deref(),
            request.idempotency_key.as_deref(),
            self.term,
        );
        self.notify(id, invocation, Notification::call_invocation_id(request.invocation_id_completion, &callee_id))?;
        if let Some(call) = callee.stream {
            let sink = match request.reply {
                Reply::Under(completion) => Some(self.sink(id, invocation, completion, SinkKind::Call)),
                Reply::None { .. } => None,
            };
            return self.call_stream((id, invocation), *call, request.parameter, sink);
        }
        let (execute_at, sink, trace) = match request.reply {
            Reply::Under(completion) => {
                let sink = self.sink(id, invocation, completion, SinkKind::Call);
                (0, Some(sink), self.trace_of_call(invocation))
            }
            Reply::None { at } => (at.0, None, self.trace_of_send(invocation, &callee_id)),
        };
        let is_compensation = calls_compensation(invocation, callee.target.as_ref());
        // The callee refers to the large parameter that the caller's journal has stored.
        let shared = entry.shared.filter(|shared| shared.size == request.parameter.len() as u64);
        let input = match &shared {
            Some(value) => RawEntry::input_head(request.headers, value.size).payload,
            None => RawEntry::input(request.headers, request.parameter).payload,
        };
        let offset = input.len() as u32;
        let shared = shared.map(|value| Box::new(proto::SharedValue { offset, ..*value }));
        let inherits = concurrency_scope.is_none();
        let tenant = invocation.concurrency_scope.as_ref().map_or(&invocation.tenant, |scoped| &scoped.scope);
        let invoke = proto::Invoke {
            id: Bytes::from(callee_id),
            target: callee.target,
            input,
            idempotency_key: request.idempotency_key,
            execute_at,
            completion_retention_ms: callee.completion_retention_ms,
            journal_retention_ms: callee.journal_retention_ms,
            failure_retention_ms: self.failure_retention(callee.failure_retention_ms),
            sink,
            invoked_by: Bytes::from(id),
            invoked_by_target: invocation.target.clone().map(Box::new),
            concurrency_scope,
            trace,
            is_compensation,
            standby: callee.standby,
            tenant: if inherits { tenant.clone() } else { String::new() },
            ..Default::default()
        };
        self.send_call(&callee_id, invoke, shared)
    }

    fn send_signal(
        &mut self,
        (sender_id, sender): (&InvocationId, &Invocation),
        target: &InvocationId,
        run: RunTag,
        signal: NotificationId,
        result: SignalResult,
    ) {
        use proto::signal::Signal;
        let is_inherited = signal == NotificationId::CANCEL && sender.cancelled;
        let bulk_sender = if is_inherited && sender.interruption() == Interruption::InBulk {
            Bytes::from(sender_id)
        } else {
            Bytes::new()
        };
        let signal = match signal {
            NotificationId::Signal(index) => Signal::Index(index),
            NotificationId::NamedSignal(name) => Signal::Name(name),
            // Signals are not identified by completions; see `SignalId`.
            NotificationId::Completion(_) => return,
        };
        let outcome = match NotificationResult::from(result) {
            NotificationResult::Value(value) => Some(outcome_to_stored(Outcome::Value(value))),
            NotificationResult::Failure(failure) => Some(outcome_to_stored(Outcome::Failure(failure))),
            _ => None,
        };
        let (run, secret) = tag_to_stored(run);
        self.send(
            target,
            proto::message::Kind::Signal(proto::Signal {
                id: Bytes::from(target),
                signal: Some(signal),
                outcome,
                run,
                secret,
                is_inherited,
                bulk_sender,
                ..Default::default()
            }),
        );
    }

    pub(crate) fn send_attach(
        &mut self,
        id: &InvocationId,
        invocation: &Invocation,
        target: &AttachTarget,
        completion: u32,
        kind: SinkKind,
    ) {
        let target = attach_target_id(target, self.term.version, self.term.service_keys);
        self.send(
            &target,
            proto::message::Kind::Attach(proto::Attach {
                id: Bytes::from(target),
                sink: Some(self.sink(id, invocation, completion, kind)),
            }),
        );
    }
}

fn raw_entry(entry: proto::Entry) -> RawEntry {
    RawEntry {
        // An invalid type code becomes one that does not decode.
        ty: u16::try_from(entry.ty).unwrap_or(u16::MAX),
        payload: entry.payload,
    }
}

/// The common part of calls and one-way calls.
struct Request {
    parameter: Bytes,
    headers: Vec<(String, String)>,
    idempotency_key: Option<String>,
    scope: Option<String>,
    limit_key: Option<String>,
    invocation_id_completion: u32,
    reply: Reply,
}

/// Whether the caller waits for the result of the callee.
enum Reply {
    /// The caller waits for the result under this completion id.
    Under(u32),
    /// The caller does not wait. The callee starts at this time.
    None { at: Timestamp },
}

impl From<Call> for Request {
    fn from(call: Call) -> Self {
        Self {
            parameter: call.parameter,
            headers: call.headers,
            idempotency_key: call.idempotency_key,
            scope: call.scope,
            limit_key: call.limit_key,
            invocation_id_completion: call.invocation_id_completion,
            reply: Reply::Under(call.completion),
        }
    }
}

impl From<OneWayCall> for Request {
    fn from(call: OneWayCall) -> Self {
        Self {
            parameter: call.parameter,
            headers: call.headers,
            idempotency_key: call.idempotency_key,
            scope: call.scope,
            limit_key: call.limit_key,
            invocation_id_completion: call.invocation_id_completion,
            reply: Reply::None { at: call.invoke_at },
        }
    }
}

/// The concurrency scope of a callee. The invoker has validated both parts.
fn concurrency_scope(scope: Option<String>, limit_key: Option<String>) -> Option<Box<proto::ConcurrencyScope>> {
    let limit_key = limit_key.as_deref().unwrap_or_default();
    let limit_key = parse_limit_key(limit_key).ok().flatten();
    scope.map(|scope| Box::new(proto::ConcurrencyScope { scope, limit_key: limit_key.map(str::to_owned) }))
}

/// The id of a callee: deterministic, so that replicas and replays agree.
fn callee_id(
    id: &InvocationId,
    invocation: &Invocation,
    index: u32,
    callee: &proto::Callee,
    concurrency_scope: Option<&proto::ConcurrencyScope>,
    idempotency_key: Option<&str>,
    term: Term,
) -> InvocationId {
    let mut seed = [0; InvocationId::LENGTH + 12];
    seed[..24].copy_from_slice(&id.to_bytes());
    seed[24..32].copy_from_slice(&invocation.incarnation.to_be_bytes());
    seed[32..].copy_from_slice(&index.to_be_bytes());
    let random = xxh3_128(&seed);
    let target = InvocationTarget::from(callee.target.as_ref().unwrap_or(&proto::Target::default()));
    let is_plain = target.service_kind == ServiceKind::Service && idempotency_key.is_none();
    if is_plain && concurrency_scope.is_none() && index < LOCAL_CALLS_MAX {
        return InvocationId::new(id.partition_key(), random.to_be_bytes());
    }
    let scope = concurrency_scope.map(|scoped| scoped.scope.as_str());
    // Without an idempotency key, the id is never derived again, so the callee can have any of the many partition keys.
    let keys = idempotency_key.map_or(ServiceKeys::Many, |_| term.service_keys);
    id_in((term.version, keys), &target, scope, idempotency_key, random)
}

/// Derives the id of an invocation by the rules of `version`, so that all replicas compute the same id.
fn id_in(
    (version, keys): (u32, ServiceKeys),
    target: &InvocationTarget,
    scope: Option<&str>,
    idempotency_key: Option<&str>,
    random: u128,
) -> InvocationId {
    if !Feature::Spread.is_in(version) {
        return legacy::ids::id_of(version, target, scope, idempotency_key, random);
    }
    target.id(keys, scope, idempotency_key, random)
}

/// Returns the id of the invocation that `target` describes, by the rules of this `version` of the state machine. The
/// invocation need not exist.
pub fn attach_target_id(target: &AttachTarget, version: u32, keys: ServiceKeys) -> InvocationId {
    match target {
        AttachTarget::Invocation(id) => *id,
        AttachTarget::Idempotent { service, key, handler, idempotency_key, scope } => {
            let target = InvocationTarget {
                service: service.clone(),
                key: key.clone(),
                handler: handler.clone(),
                service_kind: if key.is_some() { ServiceKind::VirtualObject } else { ServiceKind::Service },
                handler_kind: HandlerKind::Shared,
            };
            id_in((version, keys), &target, scope.as_deref(), Some(idempotency_key), 0)
        }
        AttachTarget::Workflow { workflow, key, scope } => InvocationTarget {
            service: workflow.clone(),
            key: Some(key.clone()),
            handler: "run".to_owned(),
            service_kind: ServiceKind::Workflow,
            handler_kind: HandlerKind::Workflow,
        }
        .scoped_id(scope.as_deref(), None, 0),
    }
}

impl From<SignalId> for proto::signal::Signal {
    fn from(signal: SignalId) -> Self {
        match signal {
            SignalId::Index(index) => Self::Index(index),
            SignalId::Name(name) => Self::Name(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_types::{PartitionKey, partition_of};

    use super::*;

    #[test]
    fn the_calls_of_one_handler_spread_over_thirty_nodes() {
        let caller = InvocationId::new(PartitionKey(1), [2; 16]);
        let row = Invocation::default();
        let term = Term { version: crate::VERSION, ..Term::default() };
        for service in ["S", "greeter", "Checkout"] {
            let target = InvocationTarget {
                service: service.to_owned(),
                key: None,
                handler: "run".to_owned(),
                service_kind: ServiceKind::Service,
                handler_kind: HandlerKind::Plain,
            };
            let callee = proto::Callee { target: Some((&target).into()), ..Default::default() };
            let mut nodes = [0; 30];
            for index in 0..60_000 {
                let id = callee_id(&caller, &row, index, &callee, None, None, term);
                nodes[usize::from(partition_of(id.partition_key(), 240).0) % 30] += 1;
            }
            assert!(nodes.iter().all(|calls| *calls <= 2300), "{nodes:?}");
        }
    }
}
