//! What a journal says about the failure of its invocation. Start at [`Steps::add`].

use std::collections::BTreeMap;

use abide_service_protocol::proto::GetEagerStateCommand;
use abide_service_protocol::{Command, Notification, NotificationId, NotificationResult, RawEntry};
use abide_state_machine::{VERSION, attach_target_id};
use abide_types::{InvocationId, ServiceKeys};
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

/// The most names of finished steps in one journal. Further ones are counted together.
const NAMES_MAX: usize = 20;
/// Names are cut to this length.
const CHARS_MAX: usize = 200;

/// The summary of a journal. It keeps no payloads, and of finished steps only their number.
#[derive(Debug, Default)]
pub(super) struct Steps {
    /// The steps that have failed or have no result, by their completion ids.
    pub(super) unfinished: BTreeMap<u32, Step>,
    pub(super) callees: BTreeMap<InvocationId, Call>,
    /// The last command before the output.
    pub(super) last_command: u32,
    /// How many runs and calls of each name have succeeded.
    pub(super) finished: BTreeMap<String, u64>,
    /// The name of the last step or signal that has failed, and the index of that failure.
    pub(super) last_failure: Option<(String, u32)>,
    /// The last time that a command other than the output has followed a failure.
    pub(super) reaction: Option<Reaction>,
    pub(super) has_rejected_signal: bool,
    pub(super) has_read_state: bool,
    /// The hashes of the names of state that were read, each with the first write that has followed.
    reads: BTreeMap<u64, Option<u32>>,
    /// The last run or call that has succeeded, or write of state. A restart from there would repeat it.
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
    last_result: u32,
    /// The last result of a step that began after `last_turn`.
    last_result_of_turn: u32,
    /// The last command that is not an unfinished run.
    last_kept: u32,
    pub(super) output: Option<u32>,
    length: u32,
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
    /// Whether it writes state that the handler had read and changed before the failure, such as a debited balance.
    pub(super) rewrites_update: bool,
    /// Its part of [`Steps::finished`].
    pub(super) finished: BTreeMap<String, u64>,
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) index: u32,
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

    /// Whether the handler has changed state that it had read, and has not written it again after its failure. If it
    /// started over, a flag such as `paid` could make it skip a step that it has undone.
    pub(super) fn leaves_update(&self) -> bool {
        let reaction = self.reaction.as_ref();
        let is_early = |write: &u32| reaction.is_none_or(|reaction| *write < reaction.index);
        self.reads.values().flatten().any(is_early) && !reaction.is_some_and(|reaction| reaction.rewrites_update)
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
        let mut is_sent = false;
        let mut written = None;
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
                name = format!("{}/{}", call.service, call.handler);
                self.unnamed_calls.insert(call.invocation_id_completion, Call { index, completion });
            }
            Ok(Command::OneWayCall(call)) => {
                name = format!("{}/{}", call.service, call.handler);
                completion = None;
                self.unnamed_calls.insert(call.invocation_id_completion, Call { index, completion });
                is_sent = true;
            }
            Ok(Command::AttachInvocation { target, .. }) => {
                let id = attach_target_id(&target, VERSION, keys);
                kind = Kind::Call(id);
                self.callees.insert(id, Call { index, completion });
            }
            Ok(Command::SetState { key, .. }) => {
                name = beginning(&format!("set {}", String::from_utf8_lossy(&key)));
                written = Some(key);
            }
            Ok(Command::ClearState { key }) => written = Some(key),
            Ok(Command::ClearAllState) => self.last_effect = index,
            Ok(Command::GetPromise { key, .. }) => name = beginning(&key),
            Ok(Command::PeekPromise { .. } | Command::GetInvocationOutput { .. }) => self.has_peeked = true,
            Ok(Command::GetEagerState) => {
                self.note_read(&GetEagerStateCommand::decode(entry.payload.clone()).unwrap_or_default().key);
            }
            Ok(Command::GetLazyState { key, .. }) => self.note_read(&key),
            Ok(Command::GetEagerStateKeys | Command::GetLazyStateKeys { .. }) => self.has_read_state = true,
            _ => {}
        }
        self.ends_unnamed = kind == Kind::Run && name.is_empty();
        if name.is_empty() {
            name = format!("step {index}");
        }
        if kind != Kind::Run {
            self.last_kept = index;
        }
        self.note_reaction(&name);
        if let Some(key) = written {
            self.note_write(&key);
        }
        if is_sent {
            self.finish(index, name.clone());
        }
        self.last_turn = self.last_result;
        self.last_command = index;
        if let Some(completion) = completion {
            self.unfinished.insert(completion, Step { index, name, kind, failure: None });
        }
    }

    fn note_read(&mut self, key: &[u8]) {
        self.has_read_state = true;
        self.reads.entry(xxh3_64(key)).or_default();
    }

    fn note_write(&mut self, key: &[u8]) {
        self.last_effect = self.length;
        let Some(first_write) = self.reads.get_mut(&xxh3_64(key)) else {
            return;
        };
        let first_write = *first_write.get_or_insert(self.length);
        if let Some(reaction) = &mut self.reaction {
            reaction.rewrites_update |= first_write < reaction.index;
        }
    }

    fn note_reaction(&mut self, name: &str) {
        let previous = self.last_command;
        if let Some((cause, _)) = self.last_failure.as_ref().filter(|(_, index)| previous < *index) {
            self.reaction = Some(Reaction {
                cause: cause.clone(),
                previous,
                index: self.length,
                names: Vec::new(),
                length: 0,
                rewrites_update: false,
                finished: BTreeMap::new(),
            });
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
            self.finish(step.index, step.name);
        } else {
            self.last_event = index;
        }
    }

    fn finish(&mut self, index: u32, name: String) {
        self.last_effect = self.last_effect.max(index);
        let has_room = self.finished.len() < NAMES_MAX || self.finished.contains_key(&name);
        let name = if has_room { name } else { "further steps".to_owned() };
        if let Some(reaction) = self.reaction.as_mut().filter(|reaction| index >= reaction.index) {
            *reaction.finished.entry(name.clone()).or_default() += 1;
        }
        *self.finished.entry(name).or_default() += 1;
    }
}
