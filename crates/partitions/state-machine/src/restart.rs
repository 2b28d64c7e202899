//! Restarts a completed invocation as a new one, with the same input and optionally with a prefix
//! of its journal.
//!
//! The effects of copied commands are not repeated: their completions are copied too, and the
//! handler replays them. State is not reset.

use std::collections::BTreeSet;

use abide_service_protocol::{Command, MessageType, Notification, NotificationId, RawEntry};
use abide_types::{Feature, InvocationId};
use bytes::Bytes;

use crate::action::{Reply, RestartOutcome};
use crate::apply::Transaction;
use crate::convert::outcome_to_stored;
use crate::journal::is_notification;
use crate::journal_rows::read_journal;
use crate::proto::{self, Invocation, Status};
use crate::store::StoreError;

impl Transaction<'_> {
    pub(crate) fn restart_as_new(
        &mut self,
        restart: &proto::RestartAsNew,
    ) -> Result<Reply, StoreError> {
        let (Some(id), Some(new_id)) = (
            InvocationId::from_bytes(&restart.id),
            InvocationId::from_bytes(&restart.new_id),
        ) else {
            return Ok(Reply::RestartOutcome(RestartOutcome::NotFound));
        };
        self.restart(&id, new_id, restart)
            .map(Reply::RestartOutcome)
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
        let journal = read_journal(self.store, id, &old)?;
        let Some(copied) = prefix(journal, restart.from) else {
            return Ok(RestartOutcome::Incomplete);
        };
        if self.has(Feature::Safeguards) && !old.is_restarted {
            // It leaves its incident, so that a second repair does not repeat it.
            self.uncount(id, &old)?;
            old.is_restarted = true;
            self.count(id, &old)?;
            self.save_unmodified(id, &old);
        }
        let mut new = Invocation {
            target: old.target,
            incarnation: self.incarnation(),
            created_at: self.at.0,
            completion_retention_ms: old.completion_retention_ms,
            journal_retention_ms: old.journal_retention_ms,
            pinned: restart.deployment.clone(),
            flow: old.flow,
            client: old.client,
            restarted_from: Bytes::from(id),
            ..Default::default()
        };
        self.identify(&new_id, &mut new);
        self.index_creation(&new_id);
        if restart.from > 0 {
            // The copied commands can contain values that were derived from the seed.
            new.random_seed = old.random_seed;
        }
        if let Some(input) = copied.first() {
            self.add_names(&new_id, &mut new, &input.payload);
        }
        for entry in copied {
            new.command_count += u32::from(entry.is_command());
            if entry.ty == MessageType::Output.code()
                && let Ok(Command::Output(outcome)) = Command::decode(&entry)
            {
                new.outcome = Some(outcome_to_stored(outcome));
            }
            self.append(&new_id, &mut new, entry.ty, entry.payload)?;
        }
        self.start_or_queue(&new_id, &mut new)?;
        self.save(&new_id, &mut new);
        Ok(RestartOutcome::Done)
    }
}

/// Why the invocation cannot be restarted, as far as its row shows.
fn refusal(old: &Invocation, restart: &proto::RestartAsNew) -> Option<RestartOutcome> {
    let is_workflow = (old.target.as_ref())
        .is_some_and(|target| target.service_kind() == proto::ServiceKind::Workflow);
    match old.status() {
        Status::Scheduled | Status::Inboxed => Some(RestartOutcome::NotStarted),
        Status::Invoked | Status::Suspended | Status::Paused => Some(RestartOutcome::StillRunning),
        Status::Completed if is_workflow => Some(RestartOutcome::Unsupported),
        Status::Completed if old.journal_length == 0 => Some(RestartOutcome::NoInput),
        Status::Completed if restart.from > 0 && old.pinned.is_none() => {
            Some(RestartOutcome::Unsupported)
        }
        Status::Completed => None,
    }
}

/// Returns the entries up to `from` and all completions of the commands among them. Returns `None`
/// if a completion is missing or the journal is shorter.
fn prefix(journal: Vec<RawEntry>, from: u32) -> Option<Vec<RawEntry>> {
    let length = usize::try_from(from).ok()?.checked_add(1)?;
    if journal.len() < length {
        return None;
    }
    let mut missing: BTreeSet<u32> = journal[..length].iter().flat_map(completions).collect();
    let mut copied = Vec::with_capacity(length);
    for (index, entry) in journal.into_iter().enumerate() {
        let answers = completion(&entry).is_some_and(|id| missing.remove(&id));
        if index < length || answers {
            copied.push(entry);
        }
    }
    missing.is_empty().then_some(copied)
}

/// The completion id of an entry, if it is a completion.
fn completion(entry: &RawEntry) -> Option<u32> {
    if !is_notification(entry.ty) {
        return None;
    }
    match Notification::decode(entry).ok()?.id {
        NotificationId::Completion(id) => Some(id),
        NotificationId::Signal(_) | NotificationId::NamedSignal(_) => None,
    }
}

/// The completion ids that a command waits for.
fn completions(entry: &RawEntry) -> Vec<u32> {
    let Ok(command) = Command::decode(entry) else {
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
