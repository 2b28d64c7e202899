//! What a journal says about the failure of its invocation. Start at [`Steps::add`].

use std::collections::BTreeMap;

use abide_service_protocol::{Command, Notification, NotificationId, NotificationResult, RawEntry};
use abide_state_machine::{VERSION, attach_target_id};
use abide_types::{InvocationId, ServiceKeys};

/// The most names of finished steps in one journal. Further ones are counted together.
const NAMES_MAX: usize = 20;
/// Names and failures are cut to this length.
const CHARS_MAX: usize = 200;

/// The summary of a journal. It keeps no payloads, and of finished steps only their number.
#[derive(Debug, Default)]
pub(super) struct Steps {
    /// The steps that have failed or have no result, by their completion ids.
    pub(super) unfinished: BTreeMap<u32, Step>,
    /// The ids of all callees, each with the index of its call.
    pub(super) callees: BTreeMap<InvocationId, u32>,
    /// The last command before the output.
    pub(super) last_command: u32,
    /// How many runs and calls of each name have succeeded.
    pub(super) finished: BTreeMap<String, u64>,
    /// The name of the first step or signal that has failed.
    pub(super) first_failure: Option<String>,
    /// Whether a command other than the output follows a failure.
    pub(super) went_on: bool,
    pub(super) has_rejected_signal: bool,
    pub(super) reads_state: bool,
    /// Whether a sleep has ended between a failure and the output. Without that failure, it could win as a timeout.
    pub(super) has_late_timer: bool,
    /// Whether the last command is a run without a name, which a replay cannot tell from any other.
    pub(super) ends_unnamed: bool,
    /// The last timer, promise or signal, and the last result that a command follows. At either, the handler may have
    /// given up on the steps that were open.
    last_event: u32,
    last_turn: u32,
    last_result: u32,
    /// The last command that is not an unfinished run.
    last_kept: u32,
    pub(super) output: Option<u32>,
    length: u32,
    /// From the completion with the id of a callee to that with its result.
    unnamed_calls: BTreeMap<u32, u32>,
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) index: u32,
    pub(super) name: String,
    pub(super) kind: Kind,
    /// The beginning of its failure's message.
    pub(super) failure: Option<String>,
    failed_at: Option<u32>,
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

impl Step {
    pub(super) fn has_effect(&self) -> bool {
        matches!(self.kind, Kind::Run | Kind::Call(_))
    }
}

/// The part of a name or a message that is kept.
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

    /// Whether the handler may have stopped waiting for a step, as after a timeout. `failure` is that of the handler.
    pub(super) fn may_have_given_up(&self, step: &Step, failure: &str) -> bool {
        let has_passed_it_on = step.failure.as_ref().is_some_and(|it| !it.is_empty() && failure.contains(it));
        let has_ended_with_it = step.failed_at == Some(self.last_result);
        !has_passed_it_on && (step.index < self.last_event || step.index < self.last_turn && !has_ended_with_it)
    }

    fn add_command(&mut self, entry: &RawEntry, keys: ServiceKeys) {
        let (index, mut name, mut kind) = (self.length, beginning(&entry.command_name()), Kind::Other);
        let mut completion = entry.result_completion();
        match Command::decode(entry) {
            Ok(Command::Output(_)) => return self.output = self.output.or(Some(index)),
            Ok(Command::Run { .. }) => kind = Kind::Run,
            Ok(Command::Sleep { completion: id, .. }) => (kind, completion) = (Kind::Sleep, Some(id)),
            Ok(Command::Call(call)) => {
                self.unnamed_calls.insert(call.invocation_id_completion, call.completion);
                name = format!("{}/{}", call.service, call.handler);
            }
            Ok(Command::OneWayCall(call)) => {
                self.finish(format!("{}/{}", call.service, call.handler));
                completion = None;
            }
            Ok(Command::AttachInvocation { target, .. }) => kind = Kind::Call(attach_target_id(&target, VERSION, keys)),
            Ok(Command::GetPromise { key, .. }) => name = beginning(&key),
            Ok(
                Command::GetEagerState
                | Command::GetEagerStateKeys
                | Command::GetLazyState { .. }
                | Command::GetLazyStateKeys { .. },
            ) => {
                self.reads_state = true;
            }
            _ => {}
        }
        self.ends_unnamed = kind == Kind::Run && name.is_empty();
        if name.is_empty() {
            name = format!("step {index}");
        }
        if kind != Kind::Run {
            self.last_kept = index;
        }
        self.went_on |= self.first_failure.is_some();
        (self.last_turn, self.last_command) = (self.last_result, index);
        self.unfinished.extend(completion.map(|id| (id, Step { index, name, kind, failure: None, failed_at: None })));
    }

    fn add_result(&mut self, notification: Notification) {
        let NotificationId::Completion(completion) = notification.id else {
            if self.output.is_none() {
                (self.last_result, self.last_event) = (self.length, self.length);
                self.has_rejected_signal |= notification.is_failure();
                self.first_failure =
                    self.first_failure.take().or(self.has_rejected_signal.then(|| "a signal".to_owned()));
            }
            return;
        };
        if let NotificationResult::InvocationId(id) = &notification.result {
            self.callees.extend(id.parse().ok().map(|id| (id, self.last_command)));
        }
        let step = self.unnamed_calls.remove(&completion).unwrap_or(completion);
        let Some(step) = self.unfinished.get_mut(&step) else {
            return;
        };
        match notification.result {
            NotificationResult::InvocationId(id) => return step.kind = id.parse().map_or(Kind::Other, Kind::Call),
            NotificationResult::Failure(failure) => {
                step.failure = Some(beginning(&failure.message));
                step.failed_at = self.output.is_none().then_some(self.length);
                self.first_failure.get_or_insert_with(|| step.name.clone());
            }
            _ => {
                self.last_kept = self.last_kept.max(step.index);
                self.has_late_timer |= step.kind == Kind::Sleep && self.first_failure.is_some();
                match self.unfinished.remove(&completion).filter(Step::has_effect) {
                    Some(step) => self.finish(step.name),
                    None => self.last_event = self.length,
                }
            }
        }
        self.last_result = self.length;
    }

    fn finish(&mut self, name: String) {
        let has_room = self.finished.len() < NAMES_MAX || self.finished.contains_key(&name);
        *self.finished.entry(if has_room { name } else { "further steps".to_owned() }).or_default() += 1;
    }
}
