//! Restarts a completed invocation as a new one, with the same input and optionally with a prefix
//! of its journal.
//!
//! The effects of copied commands are not repeated: their completions are copied too, and the handler replays them.
//! State is not reset. [`crate::invocations::awakeables`] explains what happens to awakeables, and
//! [`crate::invocations::continuation`] how workflows and calls continue.

use std::collections::BTreeSet;

use abide_service_protocol::{Command, MessageType, Notification, NotificationId};
use abide_types::{Feature, InvocationId};
use bytes::Bytes;

use crate::action::{Reply, RestartOutcome};
use crate::apply::Transaction;
use crate::convert::outcome_to_stored;
use crate::invocations::awakeables::{Answers, answers_to_copy, awakeable_owner};
use crate::invocations::code_version;
use crate::invocations::continuation::{Reopened, completion, is_run};
use crate::invocations::repeats::has_request;
use crate::invocations::retention::ordinary_retentions;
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
        if (restart.from > 0 || restart.continuation.is_some())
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
        if restart.continuation.is_some() && has_request(&old, &restart.new_id) {
            // The same for a workflow, which has kept its id.
            return Ok(RestartOutcome::Done);
        }
        if self.has_not_started(&old, restart.waits) {
            return Ok(RestartOutcome::NotStarted);
        }
        if let Some(refused) = refusal(&old, restart) {
            return Ok(refused);
        }
        // The completions of the copied commands can be anywhere in the journal. The input has none.
        let needed = if keeps_identity(restart) { old.journal_length } else { 1 };
        let mut journal = Vec::new();
        visit_journal(self.store, id, &old, 0..needed, &mut |entry| journal.push(entry))?;
        let length = (restart.from as usize).saturating_add(1);
        let mut owner = keeps_identity(restart).then(|| awakeable_owner(id, &old));
        if !self.has(Feature::RestartedAwakeables) {
            owner = None;
        }
        let mut answers = owner.map_or_else(Answers::default, |owner| answers_to_copy(&journal, length, owner));
        if is_repair(restart) {
            answers.copied.extend((length..journal.len()).filter(|at| is_named_signal(&journal[*at])));
        }
        let reopened = Reopened::of(restart);
        let Some(mut copied) = prefix(journal, length, &answers.copied, &reopened) else {
            return Ok(RestartOutcome::Incomplete);
        };
        if let Some(awakeable) = answers.unclear.filter(|_| !restart.force) {
            return Ok(RestartOutcome::UnclearAnswer(awakeable));
        }
        if !keeps_identity(restart) {
            code_version::remove_header(self.term, &mut copied[0]);
        }
        let new_id = if is_run(&old) { *id } else { new_id };
        let mut new = self.row_of_restart((id, &old), &new_id, restart);
        let waits = reopened.redirect(&mut copied, self.at.0.saturating_sub(old.completed_at));
        if is_run(&old) {
            self.replace_run(id, old.clone(), &mut new, restart)?;
        } else {
            self.mark_restarted(id, &mut old, new_id)?;
        }
        self.index_creation(&new_id);
        match owner {
            Some(_) if is_run(&old) => {
                new.run = old.run;
                new.secret = old.secret.clone();
            }
            Some(owner) => self.inherit_awakeables(&new_id, &mut new, owner),
            None => {}
        }
        if self.has(Feature::Compensations) {
            continue_compensation(&old, &mut new, &copied);
        }
        self.copy_entries(&new_id, &mut new, old.clone(), copied)?;
        self.keep_failure_of_run(id, old, &mut new)?;
        self.trace_start(&new_id, &mut new);
        self.wait_again(&new_id, &mut new, waits)?;
        self.start_or_queue(&new_id, &mut new)?;
        self.save(&new_id, &mut new)?;
        Ok(RestartOutcome::Done)
    }

    /// Notes a restart in the row of its original.
    fn mark_restarted(
        &mut self,
        id: &InvocationId,
        old: &mut Invocation,
        new_id: InvocationId,
    ) -> Result<(), StoreError> {
        if !self.has(Feature::MarkedRestarts) {
            return Ok(());
        }
        if !old.is_restarted {
            // Move the old invocation out of the tally of its failure. It thereby leaves its incident, so that a second
            // repair of the incident does not restart it again.
            self.uncount(id, old)?;
            old.is_restarted = true;
            self.count(id, old)?;
            self.save_unmodified(id, old)?;
        }
        if !self.has(Feature::Successors) {
            return Ok(());
        }
        old.restarted_as = Bytes::from(new_id);
        self.save_unmodified(id, old)
    }

    fn row_of_restart(
        &mut self,
        (id, old): (&InvocationId, &Invocation),
        new_id: &InvocationId,
        restart: &proto::RestartAsNew,
    ) -> Invocation {
        let retentions = ordinary_retentions(old);
        let mut new = Invocation {
            target: old.target.clone(),
            incarnation: self.incarnation(),
            created_at: self.at.0,
            completion_retention_ms: retentions.completion_ms,
            journal_retention_ms: retentions.journal_ms,
            failure_retention_ms: old.failure_retention_ms,
            pinned: self.pin_of_restart(old, restart),
            concurrency_scope: old.concurrency_scope.clone(),
            tenant: old.tenant.clone(),
            client: old.client.clone(),
            restarted_from: Bytes::from(id),
            ..Default::default()
        };
        self.identify(new_id, &mut new);
        if keeps_identity(restart) {
            // The copied commands, and the key of a payment that has failed, can be derived from the seed.
            new.random_seed = old.random_seed;
        }
        if let Some(plan) = restart.continuation.as_ref().filter(|plan| plan.is_repair || is_run(old)) {
            new.invoked_by = if plan.caller.is_empty() { old.invoked_by.clone() } else { plan.caller.clone() };
            new.invoked_by_target = old.invoked_by_target.clone();
            new.standby = old.standby.clone();
            new.is_sent = old.is_sent;
        }
        new
    }

    fn pin_of_restart(&self, old: &Invocation, restart: &proto::RestartAsNew) -> Option<proto::Pinned> {
        if !self.has(Feature::CodeVersions) {
            return restart.deployment.clone();
        }
        let kept = old.pinned.as_ref().filter(|_| keeps_identity(restart));
        // The leader names no deployment if the original still ran at the proposal. Without a pin, the first attempt
        // would replay the kept steps under the registered version.
        let proposed = restart.deployment.as_ref().or(kept)?;
        Some(code_version::next_pin(proposed.clone(), kept))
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
        let mut shared_outcome = old.take_outcome().filter(|outcome| outcome.shared.is_some() && !outcome.is_failure());
        for entry in copied {
            new.command_count += u32::from(entry.rest.is_command());
            let is_output = entry.rest.ty == MessageType::Output.code();
            if !self.has(Feature::BoundedRecords) {
                self.copy_whole_entry(id, new, entry)?;
                continue;
            }
            if entry.shared.is_some() {
                // The successful result of the old invocation is the value of its output entry, so the reference can be
                // copied. Any other large output has to be read.
                let outcome = shared_outcome.take_if(|_| is_output);
                if !is_output || outcome.is_some() {
                    outcome.map_or(Ok(()), |outcome| self.refer_to_outcome(new, outcome))?;
                    self.append_shared(id, new, &entry, &[])?;
                    continue;
                }
            }
            self.copy_whole_entry(id, new, entry)?;
        }
        Ok(())
    }

    /// Appends a copy of an entry, and reads its shared value for that.
    fn copy_whole_entry(
        &mut self,
        id: &InvocationId,
        new: &mut Invocation,
        entry: StoredEntry,
    ) -> Result<(), StoreError> {
        let entry = self.reads.allowing_values(|| entry.read(self.store))?;
        if entry.ty == MessageType::Output.code()
            && let Ok(Command::Output(outcome)) = Command::decode(&entry)
        {
            self.set_outcome(new, outcome_to_stored(outcome))?;
        }
        self.append(id, new, entry).map(drop)
    }
}

fn is_repair(restart: &proto::RestartAsNew) -> bool {
    restart.continuation.as_ref().is_some_and(|plan| plan.is_repair)
}

/// Whether the restart has the random values, the awakeables and the code version of its original.
fn keeps_identity(restart: &proto::RestartAsNew) -> bool {
    restart.from > 0 || is_repair(restart)
}

fn is_named_signal(entry: &StoredEntry) -> bool {
    entry.rest.ty == MessageType::Signal.code()
        && Notification::decode(&entry.outline())
            .is_ok_and(|signal| matches!(signal.id, NotificationId::NamedSignal(_)))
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
            new.cancelled = true;
            new.cancelled_directly = true;
        }
        new.has_interrupted_callee |= old.has_interrupted_callee && notification.is_failure();
    }
}

/// Returns why the invocation cannot be restarted, or `None` if its row shows no obstacle.
fn refusal(old: &Invocation, restart: &proto::RestartAsNew) -> Option<RestartOutcome> {
    let is_workflow = old.target.as_ref().is_some_and(|target| target.service_kind() == proto::ServiceKind::Workflow);
    let plan = restart.continuation.as_ref();
    // Another restart or a dismissal came first.
    let is_outdated = plan.is_some_and(|plan| {
        plan.incarnation != old.incarnation
            || plan.is_repair && (old.is_restarted || old.is_dismissed && !plan.accepts_dismissal)
    });
    let has_failed = matches!(
        old.outcome.as_ref().and_then(|stored| stored.outcome.as_ref()),
        Some(proto::outcome::Outcome::Failure(_))
    );
    match old.status() {
        Status::Scheduled | Status::Inboxed => Some(RestartOutcome::NotStarted),
        Status::Invoked | Status::Suspended | Status::Paused => Some(RestartOutcome::StillRunning),
        Status::Completed if is_outdated => Some(RestartOutcome::StillRunning),
        Status::Completed if is_workflow && (plan.is_none() || !has_failed) => Some(RestartOutcome::Unsupported),
        // A long journal without a retention is deleted over several records, so a part of it may still exist.
        Status::Completed if old.journal_length == 0 || old.journal_retention_ms == 0 => Some(RestartOutcome::NoInput),
        Status::Completed if restart.from > 0 && old.pinned.is_none() => Some(RestartOutcome::Unsupported),
        Status::Completed => None,
    }
}

/// Returns the first `length` entries, all completions of the commands among them, and the entries at the positions
/// `answers`, without the results of `reopened` steps. Returns `None` if another completion is missing or the journal
/// is shorter.
fn prefix(
    journal: Vec<StoredEntry>,
    length: usize,
    answers: &BTreeSet<usize>,
    reopened: &Reopened,
) -> Option<Vec<StoredEntry>> {
    if journal.len() < length {
        return None;
    }
    let mut missing: BTreeSet<u32> =
        journal[..length].iter().flat_map(completions).filter(|id| !reopened.has(*id)).collect();
    let mut copied = Vec::with_capacity(length);
    for (index, entry) in journal.into_iter().enumerate() {
        let result = completion(&entry);
        let completes = result.is_some_and(|id| missing.remove(&id));
        if (index < length || completes || answers.contains(&index)) && !result.is_some_and(|id| reopened.has(id)) {
            copied.push(entry);
        }
    }
    missing.is_empty().then_some(copied)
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
