//! An *outline* of a journal: its open commands and the results that have arrived. An outline keeps no payloads, so it
//! can cover a journal of any size.

use std::collections::BTreeMap;

use abide_service_protocol::awaiting::IsFailure;
use abide_service_protocol::{Command, Notification, NotificationId, NotificationResult, RawEntry};
use abide_state_machine::{VERSION, attach_target_id};
use abide_types::{InvocationId, ServiceKeys, Timestamp};

/// The open steps and the results of a journal.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outline {
    /// The commands without a result, by their completion ids.
    pub(crate) open: BTreeMap<u32, OpenStep>,
    /// The notifications that have arrived, and whether each is a failure. Those that can arrive repeatedly are left
    /// out.
    pub(crate) results: BTreeMap<NotificationId, IsFailure>,
    /// Whether the result of an awakeable or a named signal has arrived after the last command.
    pub(crate) has_late_signal: bool,
    /// Whether a cancellation has arrived after the last command.
    pub(crate) has_late_cancellation: bool,
    /// The completion id of the last entry, if that entry is a command that expects a result.
    pub(crate) last: Option<u32>,
    /// The calls whose callee is not known yet. A call has two completions: one for the id of the callee, and one for
    /// its result. This maps the first to the second.
    unnamed_calls: BTreeMap<u32, u32>,
}

/// A command without a result.
#[derive(Debug, Clone)]
pub(crate) enum OpenStep {
    /// A run with its name.
    Run(String),
    Sleep(Timestamp),
    Promise(String),
    /// A call or an attachment. For a call, `callee` is `None` until the entry with the callee's id has been read,
    /// which follows the call.
    Call {
        callee: Option<InvocationId>,
        is_keyed: bool,
    },
    /// Another command, with its name.
    Other(String),
}

impl Outline {
    /// Adds the next entry of the journal. The cluster's `keys` are needed to compute the id of an invocation to which
    /// the handler attaches.
    pub(crate) fn add(&mut self, entry: &RawEntry, keys: ServiceKeys) {
        self.last = None;
        if entry.is_command() {
            self.has_late_signal = false;
            self.has_late_cancellation = false;
            if let Some((completion, step)) = self.step_of(entry, keys) {
                self.last = Some(completion);
                self.open.insert(completion, step);
            }
        } else if let Ok(notification) = Notification::decode(entry) {
            self.has_late_cancellation |= notification.id == NotificationId::CANCEL;
            self.add_result(notification);
        }
    }

    fn step_of(&mut self, entry: &RawEntry, keys: ServiceKeys) -> Option<(u32, OpenStep)> {
        Some(match Command::decode(entry).ok()? {
            Command::Run { completion } => (completion, OpenStep::Run(entry.command_name())),
            Command::Sleep { wake_up_at, completion } => (completion, OpenStep::Sleep(wake_up_at)),
            Command::GetPromise { key, completion } => (completion, OpenStep::Promise(key)),
            Command::AttachInvocation { target, completion } => {
                let callee = Some(attach_target_id(&target, VERSION, keys));
                let is_keyed = true;
                (completion, OpenStep::Call { callee, is_keyed })
            }
            Command::Call(call) => {
                self.unnamed_calls.insert(call.invocation_id_completion, call.completion);
                let callee = None;
                let is_keyed = !call.key.is_empty();
                (call.completion, OpenStep::Call { callee, is_keyed })
            }
            _ => {
                let completion = entry.result_completion()?;
                let kind = entry.message_type()?;
                let name = Some(entry.command_name()).filter(|name| !name.is_empty());
                (completion, OpenStep::Other(name.unwrap_or_else(|| kind.name().to_owned())))
            }
        })
    }

    fn add_result(&mut self, notification: Notification) {
        if let NotificationId::Completion(completion) = notification.id {
            self.open.remove(&completion);
            if let NotificationResult::InvocationId(id) = &notification.result
                && let Some(call) = self.unnamed_calls.remove(&completion)
                && let Some(OpenStep::Call { callee, .. }) = self.open.get_mut(&call)
            {
                *callee = id.parse().ok();
            }
        }
        self.has_late_signal |=
            notification.id.awakeable().is_some() || matches!(notification.id, NotificationId::NamedSignal(_));
        if !notification.id.can_repeat() {
            let is_failure = IsFailure(notification.is_failure());
            self.results.entry(notification.id).or_insert(is_failure);
        }
    }
}
