//! What is open in a journal, without its payloads, so that a journal of any size can be read whole.

use std::collections::{BTreeMap, BTreeSet};

use abide_service_protocol::awaiting::IsFailure;
use abide_service_protocol::{Command, Notification, NotificationId, NotificationResult, RawEntry};
use abide_state_machine::{VERSION, attach_target_id};
use abide_types::{InvocationId, ServiceKeys, Timestamp};

/// The open steps and the results of a journal.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outline {
    /// The commands without a result, by their completions.
    pub(crate) open: BTreeMap<u32, OpenStep>,
    /// The notifications that arrive only once.
    pub(crate) results: BTreeMap<NotificationId, IsFailure>,
    /// The awakeables that were completed after the last command.
    pub(crate) late_awakeables: BTreeSet<u32>,
    /// The completion of the last entry, if that is a command with one.
    pub(crate) last: Option<u32>,
    /// The completions of calls, by the completions that bring the ids of their callees.
    unnamed_calls: BTreeMap<u32, u32>,
}

/// A command without a result.
#[derive(Debug, Clone)]
pub(crate) enum OpenStep {
    /// A run with its name.
    Run(String),
    Sleep(Timestamp),
    Promise(String),
    /// A call or an attachment. The id of a callee is in the entry after its call.
    Call {
        callee: Option<InvocationId>,
        is_keyed: bool,
    },
    /// Another command, with its name.
    Other(String),
}

impl Outline {
    /// Adds the next entry of a journal in a cluster with `keys`.
    pub(crate) fn add(&mut self, entry: &RawEntry, keys: ServiceKeys) {
        self.last = None;
        if entry.is_command() {
            self.late_awakeables.clear();
            if let Some((completion, step)) = self.step_of(entry, keys) {
                self.last = Some(completion);
                self.open.insert(completion, step);
            }
        } else if let Ok(notification) = Notification::decode(entry) {
            self.add_result(notification);
        }
    }

    fn step_of(&mut self, entry: &RawEntry, keys: ServiceKeys) -> Option<(u32, OpenStep)> {
        Some(match Command::decode(entry).ok()? {
            Command::Run { completion } => (completion, OpenStep::Run(entry.command_name())),
            Command::Sleep { wake_up_at, completion } => (completion, OpenStep::Sleep(wake_up_at)),
            Command::GetPromise { key, completion } => (completion, OpenStep::Promise(key)),
            Command::AttachInvocation { target, completion } => {
                let (callee, is_keyed) = (Some(attach_target_id(&target, VERSION, keys)), true);
                (completion, OpenStep::Call { callee, is_keyed })
            }
            Command::Call(call) => {
                self.unnamed_calls.insert(call.invocation_id_completion, call.completion);
                let (callee, is_keyed) = (None, !call.key.is_empty());
                (call.completion, OpenStep::Call { callee, is_keyed })
            }
            _ => {
                let (completion, kind) = (entry.result_completion()?, entry.message_type()?);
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
        self.late_awakeables.extend(notification.id.awakeable());
        if !notification.id.can_repeat() {
            let is_failure = IsFailure(notification.is_failure());
            self.results.entry(notification.id).or_insert(is_failure);
        }
    }
}
