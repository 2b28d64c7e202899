//! How the answers to awakeables reach the restarts of an invocation.
//!
//! A restart that copies steps does not repeat them. If such a step has sent the id of an awakeable to another system,
//! the answer is addressed to the old invocation. The restart therefore uses the same ids for its awakeables. The run
//! that these ids name is called their *owner*. An answer can arrive at three times:
//!
//! - Before the owner has completed. The answer is in the owner's journal, and [`answers_to_copy`] decides whether the
//!   restart gets it.
//! - Between the completion and the restart. The answer is appended to the owner's journal, if that is still retained.
//! - After the restart. [`keys::Table::Restart`] leads from the owner to its restarts, even after the owner is deleted.
//!
//! Start at [`Transaction::answer_awakeable`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use abide_service_protocol::{MessageType, Notification, NotificationId};
use abide_types::{AwakeableId, Feature, InvocationId, RunTag};
use bytes::Bytes;

use crate::apply::Transaction;
use crate::convert::{signal_result, tag_from_stored, tag_to_stored};
use crate::deletion::retention::journal_expires_at;
use crate::invocations::repeats::remember_request;
use crate::journal::reads::StoredEntry;
use crate::keys;
use crate::proto::{self, Invocation, ServiceKind, Status};
use crate::store::StoreError;

/// Returns the invocation id and the run tag that appear in the ids of an invocation's awakeables. They are its own,
/// unless it is a restart that has copied steps.
pub fn awakeable_owner(id: &InvocationId, invocation: &Invocation) -> (InvocationId, RunTag) {
    inherited_owner(invocation).unwrap_or((*id, run_tag(invocation)))
}

/// Returns the invocation's own run tag, also if it is a restart that uses the awakeables of another run.
pub fn run_tag(invocation: &Invocation) -> RunTag {
    tag_from_stored(invocation.run, &invocation.secret)
}

fn inherited_owner(invocation: &Invocation) -> Option<(InvocationId, RunTag)> {
    let owner = invocation.awakeable_owner.as_ref()?;
    Some((InvocationId::from_bytes(&owner.id)?, tag_from_stored(owner.run, &owner.secret)))
}

/// Returns the invocation's key in [`keys::Table::Restart`], or `None` if it does not use the awakeables of another
/// run.
pub(crate) fn restart_key(id: &InvocationId, invocation: &Invocation) -> Option<Bytes> {
    inherited_owner(invocation).map(|(owner, run)| keys::restart(&owner, run, id))
}

impl Transaction<'_> {
    /// Passes an answer to the run that the id of the awakeable names, and to the restarts of that run. An id with
    /// another tag has no effect, and the sender cannot tell that.
    pub(crate) fn answer_awakeable(
        &mut self,
        id: &InvocationId,
        name: NotificationId,
        signal: proto::Signal,
    ) -> Result<(), StoreError> {
        if !self.has(Feature::RestartedAwakeables) {
            return self.answer_only_owner(id, name, signal);
        }
        let run = if self.has(Feature::SecretAwakeables) {
            tag_from_stored(signal.run, &signal.secret)
        } else {
            RunTag::Number(signal.run)
        };
        let answer = Notification::signal(name, signal_result(signal.outcome));
        if let Some(owner) = self.load(id)?.filter(|row| run_tag(row) == run) {
            if owner.status() != Status::Completed {
                return self.store_answer(id, owner, answer, signal.request_id);
            }
            self.store_answer(id, owner, answer.clone(), signal.request_id.clone())?;
        }
        let prefix = keys::restarts_of(id, run);
        let mut restarts = Vec::new();
        self.store.scan(&prefix, &keys::prefix_end(&prefix), &mut |key, _| {
            // The prefix for an id without a tag also covers the keys with a secret. Their rest is longer than an id.
            restarts.extend(InvocationId::from_bytes(&key[prefix.len()..]));
            ControlFlow::Continue(())
        })?;
        for id in restarts {
            if let Some(restart) = self.load(&id)? {
                self.store_answer(&id, restart, answer.clone(), signal.request_id.clone())?;
            }
        }
        Ok(())
    }

    fn store_answer(
        &mut self,
        id: &InvocationId,
        mut invocation: Invocation,
        answer: Notification,
        request: Bytes,
    ) -> Result<(), StoreError> {
        let is_completed = invocation.status() == Status::Completed;
        let is_needed = !is_completed || self.has_steps_to_copy(&invocation);
        if !is_needed || !remember_request(&mut invocation, request) {
            return Ok(());
        }
        self.notify(id, &mut invocation, answer)?;
        if is_completed { self.save_unmodified(id, &invocation) } else { self.save(id, &mut invocation) }
    }

    /// Whether a completed invocation can still be restarted from one of its steps.
    fn has_steps_to_copy(&self, invocation: &Invocation) -> bool {
        if !self.has(Feature::Repairs)
            && invocation.target.as_ref().is_some_and(|target| target.service_kind() == ServiceKind::Workflow)
        {
            return false;
        }
        invocation.pinned.is_some()
            && invocation.journal_length > 0
            && self.expiry_cutoff() < journal_expires_at(invocation)
    }

    /// Lets a new invocation use the ids of the awakeables of `owner`.
    pub(crate) fn inherit_awakeables(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        (owner, run): (InvocationId, RunTag),
    ) {
        let (number, secret) = tag_to_stored(run);
        let stored = proto::AwakeableOwner { id: Bytes::from(owner), run: number, secret };
        invocation.awakeable_owner = Some(Box::new(stored));
        self.store.put(keys::restart(&owner, run, id), Bytes::new());
    }

    /// Stops passing answers to an invocation that is deleted.
    pub(crate) fn release_awakeables(&mut self, id: &InvocationId, invocation: &Invocation) {
        if let Some(key) = restart_key(id, invocation) {
            self.store.delete(key);
        }
    }
}

/// The decision about the answers to awakeables that are in a journal after the entries that a restart copies.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    /// The journal positions of the answers that the restart gets.
    pub(crate) copied: BTreeSet<usize>,
    /// The first awakeable for which the journal does not show whether the restart needs the answer. That answer is not
    /// in `copied`.
    pub(crate) unclear: Option<AwakeableId>,
}

/// Selects the answers for a restart that copies the first `length` entries of a journal.
///
/// If a copied step has asked for an answer, the restart needs it, because no step asks again. If a later step has
/// asked, that step runs again, and the old answer must not preempt the new one. The journal shows neither when an
/// awakeable was created, nor what a run has sent. For example, the journal "run, run, answer, output" fits both cases
/// for a restart between its runs.
pub(crate) fn answers_to_copy(
    journal: &[StoredEntry],
    length: usize,
    (invocation, run): (InvocationId, RunTag),
) -> Answers {
    let awakeable = |signal| AwakeableId { invocation, run, signal };
    let mut answers = Answers::default();
    let later = first_answers(journal, length);
    if later.is_empty() {
        return answers;
    }
    let mentions = first_mentions(journal, length, awakeable(0));
    let last_command = journal.iter().rposition(|entry| entry.rest.is_command());
    let has_copied_run = journal.iter().take(length).any(is_opaque);
    let repeated_run = first_repeated_run(journal, length);
    for (position, signal) in later {
        let precedes = |other: Option<usize>| other.is_some_and(|other| other < position);
        let mention = mentions.get(&signal).copied();
        // If no command follows the answer, the handler has not acted on it. It is then copied, like an answer that
        // arrives now.
        let is_copied = precedes(last_command)
            || mention.is_some_and(|mention| mention < length)
            || !precedes(mention) && !precedes(repeated_run);
        if is_copied {
            answers.copied.insert(position);
        } else if has_copied_run && !precedes(mention) {
            answers.unclear.get_or_insert(awakeable(signal));
        }
    }
    answers
}

/// Returns the journal position and the signal index of the first answer to each awakeable. Leaves out the awakeables
/// that were answered within the first `length` entries.
fn first_answers(journal: &[StoredEntry], length: usize) -> Vec<(usize, u32)> {
    let mut answered = BTreeSet::new();
    let answers = journal.iter().enumerate().filter_map(|(position, entry)| {
        let signal = notification(entry, MessageType::Signal)?.id.awakeable()?;
        (answered.insert(signal) && length <= position).then_some((position, signal))
    });
    answers.collect()
}

/// Finds the first entry whose payload contains the id of each awakeable with the same owner as `example`. Returns the
/// journal positions by signal index. From `length` on, only commands count that would pass the id on again when they
/// are repeated.
fn first_mentions(journal: &[StoredEntry], length: usize, example: AwakeableId) -> BTreeMap<u32, usize> {
    let example = example.to_string();
    // The ids of one owner differ only in the signal index, which affects at most the last seven characters.
    let start = &example.as_bytes()[..example.len() - 7];
    let mut mentions = BTreeMap::new();
    for (position, entry) in journal.iter().enumerate() {
        let entry = &entry.rest;
        let passes_on = entry.is_command() && entry.ty != MessageType::Output.code();
        if length <= position && !passes_on {
            continue;
        }
        let texts = entry.payload.windows(example.len());
        let texts = texts.filter(|text| text[0] == start[0] && text.starts_with(start));
        for id in texts.filter_map(|text| str::from_utf8(text).ok()?.parse::<AwakeableId>().ok()) {
            mentions.entry(id.signal).or_insert(position);
        }
    }
    mentions
}

/// Returns the position of the first [opaque](is_opaque) command from `length` on that has not failed. The restart
/// executes that command again.
fn first_repeated_run(journal: &[StoredEntry], length: usize) -> Option<usize> {
    let results = journal.iter().skip(length);
    let failed: BTreeSet<NotificationId> = results
        .filter_map(|entry| notification(entry, MessageType::RunCompletion))
        .filter_map(|result| result.is_failure().then_some(result.id))
        .collect();
    let has_failed = |run: &StoredEntry| {
        let completion = run.outline().result_completion();
        completion.is_some_and(|id| failed.contains(&NotificationId::Completion(id)))
    };
    (length..journal.len()).find(|at| is_opaque(&journal[*at]) && !has_failed(&journal[*at]))
}

/// Whether a command may have passed on the id of an awakeable without its row showing that. This is true of a `Run`,
/// whose effects are unknown. It is also true of a command with a large value, because a restart does not read values.
fn is_opaque(entry: &StoredEntry) -> bool {
    use MessageType::{GetEagerState, GetEagerStateKeys, Input, Output, Run};
    match entry.rest.message_type() {
        Some(Run) => true,
        Some(Input | Output | GetEagerState | GetEagerStateKeys) => false,
        _ => entry.rest.is_command() && entry.shared.is_some(),
    }
}

fn notification(entry: &StoredEntry, ty: MessageType) -> Option<Notification> {
    (entry.rest.ty == ty.code()).then(|| Notification::decode(&entry.outline()).ok())?
}
