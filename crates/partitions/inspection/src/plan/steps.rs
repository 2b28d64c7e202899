//! What a journal says about the failure of its invocation. Start at [`Steps::add`].

use std::collections::{BTreeMap, BTreeSet};

use abide_service_protocol::proto::GetEagerStateCommand;
use abide_service_protocol::{
    Command, MessageType, Notification, NotificationId, NotificationResult, RawEntry, SignalId,
};
use abide_state_machine::{VERSION, attach_target_id};
use abide_types::{InvocationId, ServiceKeys};
use prost::Message as _;

use super::finished::{Effect, Finished};
use super::shape::Shape;

/// The index of the signal that cancels an invocation.
const CANCEL: SignalId = SignalId::Index(1);
/// The most commands after a failure that are named.
const NAMES_MAX: usize = 20;
/// Names are cut to this length.
const CHARS_MAX: usize = 200;

/// The summary of a journal. It keeps no payloads, and of finished steps only their names and positions.
#[derive(Debug, Default)]
pub(super) struct Steps {
    /// The steps that have failed or have no result, by their completion ids.
    pub(super) unfinished: BTreeMap<u32, Step>,
    pub(super) callees: BTreeMap<InvocationId, Call>,
    /// The last command before the output.
    pub(super) last_command: u32,
    pub(super) finished: Finished,
    /// The last call of each handler, by its service and name.
    pub(super) last_calls: BTreeMap<(String, String), LastCall>,
    /// The invocations that the handler has cancelled.
    pub(super) cancelled: BTreeSet<InvocationId>,
    /// The name of the last step or signal that has failed, and the index of that failure.
    pub(super) last_failure: Option<(String, u32)>,
    /// The last time that a command other than the output has followed a failure.
    pub(super) reaction: Option<Reaction>,
    pub(super) has_rejected_signal: bool,
    pub(super) has_read_state: bool,
    /// The last of the finished steps. A restart from there would repeat it.
    pub(super) last_effect: u32,
    /// Whether the handler has asked for a promise or an output without waiting for it.
    pub(super) has_peeked: bool,
    /// Whether a sleep has ended after a failure. Without that failure, it could win as a timeout.
    pub(super) has_late_timer: bool,
    /// The last end of a sleep before the output.
    pub(super) last_wake: u32,
    /// Whether the last command is a run without a name, which a replay cannot tell from any other.
    pub(super) ends_unnamed: bool,
    /// The last timer, promise or signal, and the last result that a command follows. At either, the handler may have
    /// given up on the steps that were open.
    last_event: u32,
    last_turn: u32,
    /// The last of those events that a command follows.
    last_answered_event: u32,
    last_result: u32,
    /// The last result of a step that began after `last_turn`.
    last_result_of_turn: u32,
    /// The last command that is not an unfinished run.
    last_kept: u32,
    pub(super) output: Option<u32>,
    length: u32,
    /// The number of commands, and the hash of their names.
    commands: u32,
    commands_shape: Shape,
    /// The calls whose callees are not known yet, by the completions that bring their ids.
    unnamed_calls: BTreeMap<u32, Call>,
}

/// A call, a one-way call or an attachment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub(super) index: u32,
    /// The completion with the result. A one-way call has none.
    pub(super) completion: Option<u32>,
}

/// Where a journal has last called a handler.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct LastCall {
    pub(super) index: u32,
    /// The same among the calls with an idempotency key.
    pub(super) with_key: Option<u32>,
}

/// The commands that follow a failure.
#[derive(Debug)]
pub(super) struct Reaction {
    /// The name of the step that has failed.
    pub(super) cause: String,
    /// The last command before the failure, and the first one after it.
    pub(super) previous: u32,
    pub(super) index: u32,
    /// The names of the first commands.
    pub(super) names: Vec<String>,
    /// The number of all commands.
    pub(super) length: usize,
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) index: u32,
    /// Its position among the commands. Unlike `index`, it does not depend on when results have arrived.
    number: u32,
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) failure: Option<Failed>,
}

/// The failure of a step. Its message is left out, so that no decision can depend on it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Failed {
    pub(super) index: u32,
    pub(super) code: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Run,
    /// A call or an attachment, with the id of the callee.
    Call(InvocationId),
    Sleep,
    /// A promise, or another step without an effect outside.
    Other,
}

impl Reaction {
    /// Whether it has another step like the one that has failed, such as `mail 3` after `mail 2`.
    pub(super) fn repeats_cause(&self) -> bool {
        let without_numbers = |name: &str| name.replace(|character: char| character.is_ascii_digit(), "");
        self.names.iter().any(|name| without_numbers(name) == without_numbers(&self.cause))
    }
}

impl Step {
    pub(super) fn has_effect(&self) -> bool {
        matches!(self.kind, Kind::Run | Kind::Call(_))
    }
}

/// The part of a name that is kept.
pub(super) fn beginning(text: &str) -> String {
    text.chars().take(CHARS_MAX).collect()
}

impl Steps {
    /// Adds the next entry.
    pub(super) fn add(&mut self, entry: &RawEntry, keys: ServiceKeys) {
        if entry.is_command() {
            self.add_command(entry, keys);
        } else if let Ok(notification) = Notification::decode(entry) {
            self.add_result(notification);
        }
        self.length += 1;
    }

    /// The last entry that a repair copies. It drops the unfinished runs at the end, so that a fix can change them.
    pub(super) fn last_copied(&self) -> u32 {
        let dropped = self.unfinished.values().map(|step| step.index).filter(|index| self.last_kept < *index);
        dropped.min().or(self.output).unwrap_or(self.length).saturating_sub(1)
    }

    /// The step from which a person would usually restart: the first without a value, or else the last one.
    pub(super) fn first_unfinished(&self) -> u32 {
        self.unfinished.values().map(|step| step.index).min().unwrap_or(self.last_command)
    }

    /// The names and outcomes of all steps in order, and where the handler has reacted to a failure.
    pub(super) fn shape(&self) -> Shape {
        let reaction = self.reaction.as_ref().map_or(0, |reaction| reaction.length as u64);
        let add = |shape: Shape, step: &Step| shape.and_number(step.number).and_number(step.failure.is_some());
        self.unfinished.values().fold(self.commands_shape.and_number(reaction), add)
    }

    /// Whether a failure, a timer, a promise or a signal has followed the entry `index`, and then another command.
    pub(super) fn has_turned_since(&self, index: u32) -> bool {
        let has_reacted = self.reaction.as_ref().is_some_and(|reaction| index < reaction.index);
        has_reacted || index < self.last_answered_event
    }

    /// Whether the handler may have stopped waiting for a step, as after a timeout.
    pub(super) fn may_have_given_up(&self, step: &Step) -> bool {
        let end = self.last_result_of_turn..self.output.unwrap_or(self.length);
        let has_ended_with_it = step.failure.is_some_and(|failure| end.contains(&failure.index));
        step.index < self.last_event || step.index < self.last_turn && !has_ended_with_it
    }

    fn add_command(&mut self, entry: &RawEntry, keys: ServiceKeys) {
        let index = self.length;
        let mut name = beginning(&entry.command_name());
        let mut kind = Kind::Other;
        let mut effect = None;
        let mut completion = entry.result_completion();
        match Command::decode(entry) {
            Ok(Command::Output(_)) => {
                self.output.get_or_insert(index);
                return;
            }
            Ok(Command::Run { .. }) => kind = Kind::Run,
            Ok(Command::Sleep { completion: id, .. }) => {
                kind = Kind::Sleep;
                completion = Some(id);
            }
            Ok(Command::Call(call)) => {
                name = self.note_call(call.service, call.handler, call.idempotency_key.is_some());
                self.unnamed_calls.insert(call.invocation_id_completion, Call { index, completion });
            }
            Ok(Command::OneWayCall(call)) => {
                name = self.note_call(call.service, call.handler, call.idempotency_key.is_some());
                completion = None;
                self.unnamed_calls.insert(call.invocation_id_completion, Call { index, completion });
                effect = Some(Effect::Outside);
            }
            Ok(Command::AttachInvocation { target, .. }) => {
                let id = attach_target_id(&target, VERSION, keys);
                name = self.name_of_callee(id).map_or(name, |callee| format!("attach to {callee}"));
                kind = Kind::Call(id);
                self.callees.insert(id, Call { index, completion });
            }
            Ok(Command::SendSignal { target, signal, .. }) => {
                let verb = if signal == CANCEL { "cancel" } else { "signal" };
                name = format!("{verb} {}", self.name_of_callee(target).unwrap_or("another invocation"));
                self.cancelled.extend((signal == CANCEL).then_some(target));
                effect = Some(Effect::Outside);
            }
            Ok(Command::CompleteAwakeable { .. }) => {
                "complete an awakeable".clone_into(&mut name);
                effect = Some(Effect::Outside);
            }
            Ok(Command::GetPromise { key, .. }) => name = beginning(&key),
            Ok(Command::PeekPromise { .. } | Command::GetInvocationOutput { .. }) => self.has_peeked = true,
            Ok(other) => {
                if let Some(write) = name_of_write(&other) {
                    name = write;
                    effect = Some(Effect::State);
                } else if let Some(read) = name_of_read(&other, entry) {
                    name = read;
                    self.has_read_state = true;
                }
            }
            Err(_) => {}
        }
        self.ends_unnamed = kind == Kind::Run && name.is_empty();
        if name.is_empty() {
            name = format!("step {index}");
        }
        if kind != Kind::Run {
            self.last_kept = index;
        }
        self.note_reaction(&name);
        self.note_command(entry, &name);
        if let Some(effect) = effect {
            self.finish(index, &name, effect);
        }
        self.last_turn = self.last_result;
        self.last_answered_event = self.last_event;
        self.last_command = index;
        if let Some(completion) = completion {
            self.unfinished.insert(completion, Step { index, number: self.commands, name, kind, failure: None });
        }
    }

    /// The handler that a call or a one-way call of this journal has started.
    pub(super) fn name_of_callee(&self, id: InvocationId) -> Option<&str> {
        let call = self.callees.get(&id)?;
        let open = call.completion.and_then(|completion| self.unfinished.get(&completion));
        open.map(|step| &*step.name).or_else(|| self.finished.name_at(call.index))
    }

    /// Returns the name of the step.
    fn note_call(&mut self, service: String, handler: String, has_key: bool) -> String {
        let name = format!("{service}/{handler}");
        let last = self.last_calls.entry((service, handler)).or_default();
        last.index = self.length;
        last.with_key = has_key.then_some(self.length).or(last.with_key);
        self.commands_shape = self.commands_shape.and_number(has_key);
        name
    }

    /// The names of called handlers are not masked, because `Bank1/pay` and `Bank2/pay` are different code.
    fn note_command(&mut self, entry: &RawEntry, name: &str) {
        self.commands += 1;
        let is_call = [MessageType::Call, MessageType::OneWayCall].iter().any(|call| call.code() == entry.ty);
        let shape = self.commands_shape.and_number(is_call);
        self.commands_shape = if is_call { shape.and(name) } else { shape.and_masked(name) };
    }

    fn note_reaction(&mut self, name: &str) {
        let previous = self.last_command;
        if let Some((cause, _)) = self.last_failure.as_ref().filter(|(_, index)| previous < *index) {
            self.reaction =
                Some(Reaction { cause: cause.clone(), previous, index: self.length, names: Vec::new(), length: 0 });
        }
        if let Some(reaction) = &mut self.reaction {
            reaction.length += 1;
            if reaction.names.len() < NAMES_MAX {
                reaction.names.push(name.to_owned());
            }
        }
    }

    fn add_signal(&mut self, signal: &Notification) {
        if self.output.is_some() {
            return;
        }
        self.last_result = self.length;
        self.last_event = self.length;
        if signal.is_failure() {
            self.has_rejected_signal = true;
            self.last_failure = Some(("a signal".to_owned(), self.length));
        }
    }

    fn add_callee(&mut self, call: Call, id: InvocationId) {
        self.callees.insert(id, call);
        if let Some(step) = call.completion.and_then(|id| self.unfinished.get_mut(&id)) {
            step.kind = Kind::Call(id);
        }
    }

    fn add_result(&mut self, notification: Notification) {
        let NotificationId::Completion(completion) = notification.id else {
            return self.add_signal(&notification);
        };
        if let NotificationResult::InvocationId(id) = &notification.result {
            if let Some((call, id)) = self.unnamed_calls.remove(&completion).zip(id.parse().ok()) {
                self.add_callee(call, id);
            }
            return;
        }
        let Some(mut step) = self.unfinished.remove(&completion) else {
            return;
        };
        let index = self.length;
        let is_received = self.output.is_none();
        self.last_result = index;
        if is_received && self.last_turn < step.index {
            self.last_result_of_turn = index;
        }
        if let NotificationResult::Failure(failure) = notification.result {
            step.failure = Some(Failed { index, code: failure.code.into() });
            self.last_failure = Some((step.name.clone(), index));
            self.unfinished.insert(completion, step);
            return;
        }
        self.last_kept = self.last_kept.max(step.index);
        if step.kind == Kind::Sleep {
            self.has_late_timer |= self.last_failure.is_some();
            if is_received {
                self.last_wake = index;
            }
        }
        if step.has_effect() {
            self.finish(step.index, &step.name, Effect::Outside);
        } else {
            self.last_event = index;
        }
    }

    fn finish(&mut self, index: u32, name: &str, effect: Effect) {
        self.last_effect = self.last_effect.max(index);
        self.finished.add(index, name, effect);
    }
}

/// Such as `set balance`. `None` if the command writes no state.
fn name_of_write(command: &Command) -> Option<String> {
    match command {
        Command::SetState { key, .. } => Some(of_state("set", key)),
        Command::ClearState { key } => Some(of_state("clear", key)),
        Command::ClearAllState => Some("clear all state".to_owned()),
        _ => None,
    }
}

/// Such as `get balance`. `None` if the command reads no state.
fn name_of_read(command: &Command, entry: &RawEntry) -> Option<String> {
    match command {
        Command::GetEagerState => {
            Some(of_state("get", &GetEagerStateCommand::decode(entry.payload.clone()).unwrap_or_default().key))
        }
        Command::GetLazyState { key, .. } => Some(of_state("get", key)),
        Command::GetEagerStateKeys | Command::GetLazyStateKeys { .. } => Some("list the state".to_owned()),
        _ => None,
    }
}

fn of_state(verb: &str, key: &[u8]) -> String {
    beginning(&format!("{verb} {}", String::from_utf8_lossy(key)))
}
