//! The parts of a [restart](crate::invocations::restart) that continue work instead of repeating it.
//!
//! A kept step can be *reopened*: it waits for a new result. A reopened call attaches to a callee that the planner
//! names, so nothing is called twice. For example, an order keeps its call of a payment that has failed, and receives the
//! result of that payment's restart.
//!
//! The id of a workflow's run follows from its key, so its restart replaces it. The restart is a new incarnation. Timers
//! and responses for the old one therefore miss it, and its new calls get other ids.

use std::collections::BTreeMap;

use abide_service_protocol::legacy::RESTART_PREFIX;
use abide_service_protocol::proto::SleepCommand;
use abide_service_protocol::{AttachTarget, Command, MessageType, Notification, NotificationId};
use abide_types::InvocationId;
use prost::Message as _;

use crate::apply::Transaction;
use crate::invocations::repeats::remember_request;
use crate::journal::reads::StoredEntry;
use crate::keys::{TimerKey, TimerKind};
use crate::proto::{self, AttemptFailure, Invocation, SinkKind, journal_event, outcome::Outcome};
use crate::store::StoreError;

/// The reopened steps of a restart by their completion ids, with the callees of those that have one.
pub(super) struct Reopened(BTreeMap<u32, Option<InvocationId>>);

/// The command of a reopened step, and its callee.
pub(super) type Wait = (Command, Option<InvocationId>);

impl Reopened {
    pub(super) fn of(restart: &proto::RestartAsNew) -> Self {
        let steps = restart.continuation.iter().flat_map(|continuation| &continuation.reopened);
        Self(steps.map(|step| (step.completion, InvocationId::from_bytes(&step.callee))).collect())
    }

    pub(super) fn has(&self, completion: u32) -> bool {
        self.0.contains_key(&completion)
    }

    /// Finds the reopened steps in the copied entries. Writes the new callees into the entries, where a cancellation or
    /// a kill of the restart looks for them.
    ///
    /// A sleep is extended by the time for which the invocation was `failed_ms`. It may be the timeout of a call, which
    /// would otherwise expire while the repaired callee runs.
    pub(super) fn redirect(&self, copied: &mut [StoredEntry], failed_ms: u64) -> Vec<Wait> {
        let mut waits = Vec::new();
        let mut callees = BTreeMap::new();
        for entry in copied.iter_mut().filter(|_| !self.0.is_empty()) {
            if let Some((id, callee)) = completion(entry).and_then(|id| callees.remove_entry(&id)) {
                entry.rest = Notification::call_invocation_id(id, &callee).into_entry();
            } else if entry.rest.ty == MessageType::Sleep.code()
                && let Ok(mut sleep) = SleepCommand::decode(entry.rest.payload.clone())
                && self.has(sleep.result_completion_id)
            {
                sleep.wake_up_time = sleep.wake_up_time.saturating_add(failed_ms);
                entry.rest.payload = sleep.encode_to_vec().into();
                waits.extend(Command::decode(&entry.rest).map(|command| (command, None)));
            } else if let Some(callee) = entry.outline().result_completion().and_then(|id| self.0.get(&id))
                && let Ok(command) = Command::decode(&entry.outline())
            {
                if let (Command::Call(call), Some(callee)) = (&command, callee) {
                    callees.insert(call.invocation_id_completion, *callee);
                }
                waits.push((command, *callee));
            }
        }
        waits
    }
}

/// The completion id of an entry, if it is a completion.
pub(super) fn completion(entry: &StoredEntry) -> Option<u32> {
    if !entry.rest.is_notification() {
        return None;
    }
    match Notification::decode(&entry.outline()).ok()?.id {
        NotificationId::Completion(id) => Some(id),
        NotificationId::Signal(_) | NotificationId::NamedSignal(_) => None,
    }
}

/// Whether the invocation is the run of a workflow.
pub(super) fn is_run(invocation: &Invocation) -> bool {
    invocation.target.as_ref().is_some_and(|target| target.handler_kind() == proto::HandlerKind::Run)
}

impl Transaction<'_> {
    /// Asks for the results of the reopened steps of a restart that has not started yet.
    pub(super) fn wait_again(
        &mut self,
        id: &InvocationId,
        new: &mut Invocation,
        waits: Vec<Wait>,
    ) -> Result<(), StoreError> {
        for (command, callee) in waits {
            match (command, callee.map(AttachTarget::Invocation)) {
                (Command::Call(call), Some(callee)) => {
                    self.send_attach(id, new, &callee, call.completion, SinkKind::Call)
                }
                (Command::AttachInvocation { target, completion }, callee) => {
                    self.send_attach(id, new, &callee.unwrap_or(target), completion, SinkKind::Attach);
                }
                (Command::GetInvocationOutput { target, completion }, _) => {
                    self.send_attach(id, new, &target, completion, SinkKind::Output);
                }
                (Command::GetPromise { key, completion }, _) => self.get_promise(id, new, &key, completion)?,
                (Command::Sleep { wake_up_at: due, completion: completion_id }, _) => {
                    self.arm_timer(TimerKey { due, kind: TimerKind::Sleep, invocation: *id, completion_id }, new);
                }
                // The SDK executes a run that has no result.
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes the failed run of a workflow with its expiry, to make room for `new`. State and promises stay.
    ///
    /// The large values of its journal become garbage, which is deleted only after this command has copied them.
    pub(super) fn replace_run(
        &mut self,
        id: &InvocationId,
        mut old: Invocation,
        new: &mut Invocation,
        restart: &proto::RestartAsNew,
    ) -> Result<(), StoreError> {
        if let Some(timer) = self.expiry_of_workflow(id, &old) {
            self.disarm_timer(&timer);
        }
        old.workflow_deleted = true;
        new.event_count = std::mem::take(&mut old.event_count);
        new.recent_requests.clone_from(&old.recent_requests);
        new.request_id = old.request_id.clone();
        new.schedule = old.schedule.clone();
        new.is_state_taken = old.is_state_taken;
        remember_request(new, restart.new_id.clone());
        self.delete_invocation(id, old)
    }

    /// Adds the failure of a replaced run to the events of its restart. Other originals keep their own rows.
    pub(super) fn keep_failure_of_run(
        &mut self,
        id: &InvocationId,
        old: Invocation,
        new: &mut Invocation,
    ) -> Result<(), StoreError> {
        if !is_run(&old) {
            return Ok(());
        }
        let Some(Outcome::Failure(mut failure)) = old.outcome.and_then(|stored| stored.outcome) else {
            return Ok(());
        };
        failure.message.insert_str(0, RESTART_PREFIX);
        let failure = AttemptFailure { failure: Some(failure), ..AttemptFailure::default() };
        self.append_event(id, new, journal_event::Kind::TransientError(failure))
    }
}
