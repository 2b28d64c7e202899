//! Restarts a completed invocation as a new one, with the same input and optionally with a prefix
//! of its journal.
//!
//! The effects of copied commands are not repeated: their completions are copied too, and the handler replays them.
//! State is not reset. [`crate::invocations::awakeables`] explains what happens to awakeables.

use std::collections::BTreeSet;

use abide_service_protocol::{Command, MessageType, Notification, NotificationId};
use abide_types::{Feature, InvocationId};
use bytes::Bytes;

use crate::action::{Reply, RestartOutcome};
use crate::apply::Transaction;
use crate::convert::outcome_to_stored;
use crate::invocations::awakeables::{Answers, answers_to_copy, awakeable_owner};
use crate::journal::reads::{StoredEntry, journal_rows, visit_journal};
use crate::proto::{self, Invocation, Status, command::Kind};
use crate::store::StoreError;
use crate::values::outcomes::HasOutcome as _;

impl Transaction<'_> {
    pub(crate) fn restart_as_new(&mut self, restart: proto::RestartAsNew) -> Result<Reply, StoreError> {
        let (Some(id), Some(new_id)) =
            (InvocationId::from_bytes(&restart.id), InvocationId::from_bytes(&restart.new_id))
        else {
            return Ok(Reply::RestartOutcome(RestartOutcome::NotFound));
        };
        if 0 < restart.from
            && let Some(old) = self.load(&id)?
            && !self.claim_journal_rows(journal_rows(&old).count())
        {
            return Ok(Reply::Repeat(Box::new(Kind::RestartAsNew(restart))));
        }
        self.restart(&id, new_id, &restart).map(Reply::RestartOutcome)
    }

    fn restart(
        &mut self,
        id: &InvocationId,
        new_id: InvocationId,
        restart: &proto::RestartAsNew,
    ) -> Result<RestartOutcome, StoreError> {
        if self.load(&new_id)?.is_some() {
            // A retry after a failover. The new id was chosen before the first try.
            return Ok(RestartOutcome::Done);
        }
        let Some(mut old) = self.load_retained(id)? else {
            return Ok(RestartOutcome::NotFound);
        };
        if self.has_not_started(&old, restart.waits) {
            return Ok(RestartOutcome::NotStarted);
        }
        if let Some(refused) = refusal(&old, restart) {
            return Ok(refused);
        }
        // The completions of the copied commands can be anywhere in the journal. The input has none.
        let needed = if restart.from == 0 { 1 } else { old.journal_length };
        let mut journal = Vec::new();
        visit_journal(self.store, id, &old, 0..needed, &mut |it| journal.push(it))?;
        let length = (restart.from as usize).saturating_add(1);
        let owner = (0 < restart.from && self.has(Feature::RestartedAwakeables)).then(|| awakeable_owner(id, &old));
        let answers = owner.map_or_else(Answers::default, |owner| answers_to_copy(&journal, length, owner));
        let Some(copied) = prefix(journal, length, &answers.copied) else {
            return Ok(RestartOutcome::Incomplete);
        };
        if let Some(awakeable) = answers.unclear.filter(|_| !restart.force) {
            return Ok(RestartOutcome::UnclearAnswer(awakeable));
        }
        if self.has(Feature::MarkedRestarts) && !old.is_restarted {
            // Move the old invocation out of the tally of its failure. It thereby leaves its incident, so that a second
            // repair of the incident does not restart it again.
            self.uncount(id, &old)?;
            old.is_restarted = true;
            self.count(id, &old)?;
            self.save_unmodified(id, &old);
        }
        let mut new = Invocation {
            target: old.target.clone(),
            incarnation: self.incarnation(),
            created_at: self.at.0,
            completion_retention_ms: old.completion_retention_ms,
            journal_retention_ms: old.journal_retention_ms,
            pinned: restart.deployment.clone(),
            concurrency_scope: old.concurrency_scope.clone(),
            client: old.client.clone(),
            restarted_from: Bytes::from(id),
            ..Default::default()
        };
        self.identify(&new_id, &mut new);
        self.index_creation(&new_id);
        if restart.from > 0 {
            // The copied commands can contain values that were derived from the seed.
            new.random_seed = old.random_seed;
        }
        if let Some(owner) = owner {
            self.inherit_awakeables(&new_id, &mut new, owner);
        }
        if self.has(Feature::Compensations) {
            continue_compensation(&old, &mut new, &copied);
        }
        self.copy_entries(&new_id, &mut new, old, copied)?;
        self.start_or_queue(&new_id, &mut new)?;
        self.save(&new_id, &mut new);
        Ok(RestartOutcome::Done)
    }

    fn copy_entries(
        &mut self,
        id: &InvocationId,
        new: &mut Invocation,
        mut old: Invocation,
        copied: Vec<StoredEntry>,
    ) -> Result<(), StoreError> {
        if let Some(input) = copied.first() {
            self.add_names(id, new, &input.outline().payload);
        }
        let mut shared_outcome = old.take_outcome().filter(|it| it.shared.is_some() && !it.is_failure());
        for entry in copied {
            new.command_count += u32::from(entry.rest.is_command());
            let is_output = entry.rest.ty == MessageType::Output.code();
            if entry.shared.is_some() && self.has(Feature::BoundedRecords) {
                // The successful result of the old invocation is the value of its output entry, so the reference can be
                // copied. Any other large output has to be read.
                let outcome = shared_outcome.take_if(|_| is_output);
                if !is_output || outcome.is_some() {
                    outcome.map_or(Ok(()), |it| self.refer_to_outcome(new, it))?;
                    self.append_shared(id, new, &entry, &[])?;
                    continue;
                }
            }
            let entry = self.reads.allowing_values(|| entry.read(self.store))?;
            if is_output && let Ok(Command::Output(outcome)) = Command::decode(&entry) {
                self.set_outcome(new, outcome_to_stored(outcome))?;
            }
            self.append(id, new, entry)?;
        }
        Ok(())
    }
}

/// Copies the marks of a compensation to a restart. For example, the restart of a failed refund is a refund too.
/// Likewise, a handler that replays its cancellation compensates again.
fn continue_compensation(old: &Invocation, new: &mut Invocation, copied: &[StoredEntry]) {
    new.compensating_caller = old.compensating_caller.clone();
    if !old.cancelled && !old.has_interrupted_callee {
        return;
    }
    let notifications = copied.iter().filter(|entry| entry.rest.is_notification());
    for notification in notifications.flat_map(|entry| Notification::decode(&entry.outline())) {
        if notification.id == NotificationId::CANCEL {
            (new.cancelled, new.cancelled_directly) = (true, true);
        }
        new.has_interrupted_callee |= old.has_interrupted_callee && notification.is_failure();
    }
}

/// Returns why the invocation cannot be restarted, or `None` if its row shows no obstacle.
fn refusal(old: &Invocation, restart: &proto::RestartAsNew) -> Option<RestartOutcome> {
    let is_workflow = old.target.as_ref().is_some_and(|target| target.service_kind() == proto::ServiceKind::Workflow);
    match old.status() {
        Status::Scheduled | Status::Inboxed => Some(RestartOutcome::NotStarted),
        Status::Invoked | Status::Suspended | Status::Paused => Some(RestartOutcome::StillRunning),
        Status::Completed if is_workflow => Some(RestartOutcome::Unsupported),
        // A long journal without a retention is deleted over several records, so a part of it may still exist.
        Status::Completed if old.journal_length == 0 || old.journal_retention_ms == 0 => Some(RestartOutcome::NoInput),
        Status::Completed if restart.from > 0 && old.pinned.is_none() => Some(RestartOutcome::Unsupported),
        Status::Completed => None,
    }
}

/// Returns the first `length` entries, all completions of the commands among them, and the entries at the positions
/// `answers`. Returns `None` if a completion is missing or the journal is shorter.
fn prefix(journal: Vec<StoredEntry>, length: usize, answers: &BTreeSet<usize>) -> Option<Vec<StoredEntry>> {
    if journal.len() < length {
        return None;
    }
    let mut missing: BTreeSet<u32> = journal[..length].iter().flat_map(completions).collect();
    let mut copied = Vec::with_capacity(length);
    for (index, entry) in journal.into_iter().enumerate() {
        let completes = completion(&entry).is_some_and(|id| missing.remove(&id));
        if index < length || completes || answers.contains(&index) {
            copied.push(entry);
        }
    }
    missing.is_empty().then_some(copied)
}

/// The completion id of an entry, if it is a completion.
fn completion(entry: &StoredEntry) -> Option<u32> {
    if !entry.rest.is_notification() {
        return None;
    }
    match Notification::decode(&entry.outline()).ok()?.id {
        NotificationId::Completion(id) => Some(id),
        NotificationId::Signal(_) | NotificationId::NamedSignal(_) => None,
    }
}

/// The completion ids that a command waits for.
fn completions(entry: &StoredEntry) -> Vec<u32> {
    let Ok(command) = Command::decode(&entry.outline()) else {
        return Vec::new();
    };
    match command {
        Command::Input { .. }
        | Command::Output(_)
        | Command::GetEagerState
        | Command::GetEagerStateKeys
        | Command::SetState { .. }
        | Command::ClearState { .. }
        | Command::ClearAllState
        | Command::SendSignal { .. }
        | Command::CompleteAwakeable { .. } => Vec::new(),
        Command::Call(call) => vec![call.invocation_id_completion, call.completion],
        Command::OneWayCall(call) => vec![call.invocation_id_completion],
        Command::Run { completion }
        | Command::Sleep { completion, .. }
        | Command::GetLazyState { completion, .. }
        | Command::GetLazyStateKeys { completion }
        | Command::GetPromise { completion, .. }
        | Command::PeekPromise { completion, .. }
        | Command::CompletePromise { completion, .. }
        | Command::AttachInvocation { completion, .. }
        | Command::GetInvocationOutput { completion, .. } => vec![completion],
    }
}
