//! Reads one invocation with its journal, and derives what its handler waits for. Start at [`inspect`]. [`wake`] uses
//! the result to end a sleep or a delay early.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use abide_partition_client::api::{InvocationStatus, RouteError};
use abide_partition_client::rows::{decode_entry, described_page_of, only_key, page_of};
use abide_partition_client::scan::{ScanError, ScanRequest};
use abide_partition_client::{PartitionClient, Stored};
use abide_service_protocol::awaiting::IsFailure;
use abide_service_protocol::replay::Recording;
use abide_service_protocol::{Await, ErrorCode, NotificationId, ProtocolVersion, RawEntry};
use abide_state_machine::keys::{self, TimerKey, TimerKind};
use abide_state_machine::proto::{self as state, Status, command::Kind};
use abide_state_machine::{awakeable_owner, run_tag};
use abide_types::{AwakeableId, InvocationId, RunTag, Timestamp};

use crate::outline::{OpenStep, Outline};

/// The maximum size of a journal that is read for a replay.
pub const JOURNAL_BYTES_MAX: usize = 32 << 20;

/// What to keep of a journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// Only what an unfinished invocation waits for.
    Waits,
    /// The entries too, as a replay needs them.
    Entries,
}

/// An invocation, and what its whole journal shows.
#[derive(Debug, Clone)]
pub struct Inspected {
    /// The invocation.
    pub stored: Stored,
    outline: Outline,
    /// The notifications that the handler awaits, if it has reported them.
    awaited: Option<BTreeSet<NotificationId>>,
    /// The first entries, up to [`JOURNAL_BYTES_MAX`].
    journal: Vec<RawEntry>,
}

/// Why a journal cannot be replayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoRecording {
    /// The invocation has completed, and its journal was deleted.
    #[error("the journal is no longer retained")]
    Purged,
    /// The journal exceeds [`JOURNAL_BYTES_MAX`].
    #[error("the journal is larger than 32 MiB")]
    TooLarge,
}

/// Reads an invocation and its journal. Returns `None` if the invocation does not exist.
pub async fn inspect(
    client: &PartitionClient,
    id: InvocationId,
    detail: Detail,
) -> Result<Option<Inspected>, ScanError> {
    let partition = client.partition_of(&id);
    let request = described_page_of(vec![only_key(keys::invocation(&id))]);
    let now = Timestamp::from_system(abide_clock::times().expiry);
    let row = client.scan(partition, request).await?.rows.pop();
    let Some(Some(stored)) = row.map(|row| Stored::read(partition, row, now)).transpose()? else {
        return Ok(None);
    };
    // Entries never change, so those up to `journal_length` match the row, even if more were added since it was read.
    let range = keys::journal(&id, 0)..keys::journal(&id, stored.row.journal_length);
    let mut outline = Outline::default();
    let mut journal = Vec::new();
    let mut bytes = 0;
    let is_needed = detail == Detail::Entries || stored.row.status() != Status::Completed;
    if range.start < range.end && is_needed {
        let request = ScanRequest { value_bytes_max: (detail != Detail::Entries).then_some(0), ..page_of(vec![range]) };
        client
            .for_each_row(partition, request, |row| {
                bytes += row.value.len();
                let entry = decode_entry(partition, row.value)?;
                outline.add(&entry, client.service_keys());
                if detail == Detail::Entries && bytes <= JOURNAL_BYTES_MAX {
                    journal.push(entry);
                }
                Ok(ControlFlow::Continue(()))
            })
            .await?;
    }
    let awaited = awaited(&stored, &outline);
    Ok(Some(Inspected { stored, outline, awaited, journal }))
}

/// Ends the earliest sleep that an invocation awaits, or the delay before its start. Returns false if it has neither.
pub async fn wake(client: &PartitionClient, inspected: &Inspected) -> Result<bool, RouteError> {
    let Some(timer) = inspected.next_timer() else {
        return Ok(false);
    };
    let command = Kind::FireTimer(state::FireTimer { key: keys::timer(&timer) });
    client.propose(inspected.stored.info.partition, command).await?;
    Ok(true)
}

impl Inspected {
    /// The journal as an attempt would send it, with everything else that a replay needs.
    /// Requires [`Detail::Entries`].
    pub fn recording(&self) -> Result<Recording, NoRecording> {
        let Stored { info, row, .. } = &self.stored;
        if self.journal.is_empty() && row.status() == Status::Completed {
            return Err(NoRecording::Purged);
        }
        if self.journal.len() != row.journal_length as usize {
            return Err(NoRecording::TooLarge);
        }
        let protocol = row.pinned.as_ref().and_then(|pinned| pinned.protocol.try_into().ok());
        let (awakeable_owner, run) = awakeable_owner(&info.id, row);
        let mut journal = self.journal.clone();
        if let (Some(version), Some(input)) = (info.code_version, journal.first_mut()) {
            input.set_code_version(version);
        }
        Ok(Recording {
            id: info.id,
            awakeable_owner,
            run,
            service: info.target.service.clone(),
            key: info.target.key.clone(),
            handler: info.target.handler.clone(),
            // A journal with only the input fits each version.
            protocol: protocol.and_then(ProtocolVersion::from_number).unwrap_or(ProtocolVersion::MIN),
            random_seed: row.random_seed,
            scope: row.concurrency_scope.as_ref().map(|scoped| scoped.scope.clone()),
            limit_key: row.concurrency_scope.as_ref().and_then(|scoped| scoped.limit_key.clone()),
            idempotency_key: row.idempotency_key.clone(),
            journal,
        })
    }

    /// The tag that distinguishes this invocation from earlier and later ones with the same id.
    pub fn run(&self) -> RunTag {
        run_tag(&self.stored.row)
    }

    /// Whether the invocation's journal has a cancellation.
    pub fn is_cancelled(&self) -> bool {
        self.stored.row.cancelled
    }

    /// Whether the handler has issued no command since its cancellation.
    pub fn has_unanswered_cancellation(&self) -> bool {
        self.outline.has_late_cancellation
    }

    /// The awakeables for which the handler is known to wait. SDKs before protocol 7 tell that only when they suspend.
    pub fn awakeables(&self) -> Vec<AwakeableId> {
        let signals = self.awaited.iter().flatten().filter_map(NotificationId::awakeable);
        signals.map(|signal| self.awakeable(signal)).collect()
    }

    /// The id that the handler has for its awakeable with this index.
    pub fn awakeable(&self, signal: u32) -> AwakeableId {
        let (invocation, run) = awakeable_owner(&self.stored.info.id, &self.stored.row);
        AwakeableId { invocation, run, signal }
    }

    /// Whether the handler may still need a named signal or the result of an awakeable. Requires [`Detail::Entries`].
    ///
    /// Moving such an invocation to other code is unsafe. Awakeables are numbered in the order of their creation, and a
    /// replay confirms a number only if a later command has waited for that awakeable. The same holds for the name of
    /// a signal.
    pub fn may_await_signal(&self) -> bool {
        self.hides_wait() || self.shows_need_for_signal()
    }

    /// Like [`Self::may_await_signal`], for an invocation that the caller has just paused during an attempt. The pause has
    /// kept what the SDK had reported, so no less is known than before it.
    pub fn may_await_signal_after_interruption(&self) -> bool {
        self.awaited.is_none() && !self.reports_waits() || self.shows_need_for_signal()
    }

    fn shows_need_for_signal(&self) -> bool {
        let last = self.stored.row.last_awakeable;
        let mut awaited = (NotificationId::FIRST_AWAKEABLE..=last).map(NotificationId::Signal);
        let mut completed = self.outline.results.keys().filter_map(NotificationId::awakeable);
        self.awaits_signal()
            || awaited.any(|id| !self.has_result(&id))
            || completed.any(|index| last < index)
            || self.outline.has_late_signal
            || self.has_passed_on_awakeable()
    }

    /// Whether the SDK reports what a running handler awaits, which it does from protocol 7.
    fn reports_waits(&self) -> bool {
        let pinned = self.stored.row.pinned.as_ref();
        pinned.is_some_and(|pinned| u32::from(ProtocolVersion::V7.number()) <= pinned.protocol)
    }

    /// Whether an open sleep can be the timeout of an awakeable, because the SDK has not reported what it awaits.
    pub fn may_sleep_as_timeout(&self) -> bool {
        self.awaited.is_none() && !self.reports_waits()
    }

    /// Whether the last attempt may have ended while the handler waited for something that the SDK had not reported.
    fn hides_wait(&self) -> bool {
        let Stored { info, row, .. } = &self.stored;
        let has_trees = self.reports_waits();
        match &info.last_failure {
            _ if self.awaited.is_some() => false,
            // The attempt ended because the handler threw an error, so it was not waiting.
            Some((_, _, Some(code))) if code == ErrorCode::Rt0007.as_str() => false,
            Some(_) => !has_trees,
            None => !has_trees || row.status() == Status::Paused && row.paused_by.is_none(),
        }
    }

    /// Whether a journal entry, such as a call or a value of the state, contains the id of one of the invocation's open
    /// awakeables.
    fn has_passed_on_awakeable(&self) -> bool {
        let example = self.awakeable(0).to_string();
        // The ids of an invocation's awakeables differ only in their last seven characters, which depend on the index.
        let prefix = &example[..example.len() - 7];
        self.journal.iter().any(|entry| {
            let text = String::from_utf8_lossy(&entry.payload);
            let ids = text.match_indices(prefix).filter_map(|(at, _)| text.get(at..at + example.len()));
            ids.flat_map(str::parse).any(|id: AwakeableId| !self.has_result(&NotificationId::Signal(id.signal)))
        })
    }

    /// Whether the journal has the notification `id`, which names a completion or an awakeable.
    pub fn has_result(&self, id: &NotificationId) -> bool {
        self.outline.results.contains_key(id)
    }

    /// Whether the handler is known to await an awakeable or a named signal.
    pub(crate) fn awaits_signal(&self) -> bool {
        let mut awaited = self.awaited.iter().flatten();
        awaited.any(|id| !matches!(id, NotificationId::Completion(_)))
    }

    /// The steps that the handler awaits, with their completion ids.
    ///
    /// If the handler has not reported what it awaits, all open steps are returned. A sleep then counts only if it is
    /// the last entry, because a timeout stays open after it has lost its race.
    pub(crate) fn awaited_steps(&self) -> impl Iterator<Item = (&u32, &OpenStep)> {
        let Outline { open, last, .. } = &self.outline;
        open.iter().filter(move |(completion, step)| match &self.awaited {
            Some(awaited) => awaited.contains(&NotificationId::Completion(**completion)),
            None => !matches!(step, OpenStep::Sleep(_)) || *last == Some(**completion),
        })
    }

    /// The callees whose results the journal lacks, each with the completion id of its call.
    pub(crate) fn open_calls(&self) -> Vec<(u32, InvocationId)> {
        let calls = self.outline.open.iter().filter_map(|(completion, step)| match step {
            OpenStep::Call { callee, .. } => Some((*completion, (*callee)?)),
            _ => None,
        });
        calls.collect()
    }

    /// When the earliest sleep ends that is enough to let the handler continue. If the handler also awaits another
    /// step, that sleep is the step's timeout. `None` if there is no such sleep.
    pub fn timeout(&self) -> Option<Timestamp> {
        let tree = await_tree(&self.stored);
        let is_enough = |completion: u32| {
            let result = |id: &NotificationId| {
                let is_sleep = *id == NotificationId::Completion(completion);
                if is_sleep { Some(IsFailure(false)) } else { self.outline.results.get(id).copied() }
            };
            tree.as_ref().is_none_or(|tree| tree.is_satisfied(result))
        };
        let timeouts = self.awaited_steps().filter_map(|(completion, step)| match step {
            OpenStep::Sleep(due) if is_enough(*completion) => Some(*due),
            _ => None,
        });
        timeouts.min()
    }

    fn next_timer(&self) -> Option<TimerKey> {
        let Stored { info, row, .. } = &self.stored;
        let timer = |kind, due, completion_id| TimerKey { due, kind, invocation: info.id, completion_id };
        match info.status {
            // The end of a sleep does not end a back-off.
            InvocationStatus::Completed | InvocationStatus::BackingOff => None,
            InvocationStatus::Scheduled => Some(timer(TimerKind::Start, Timestamp(row.execute_at), 0)),
            _ => {
                let sleeps = self.awaited_steps().filter_map(|(completion, step)| match step {
                    OpenStep::Sleep(due) => Some(timer(TimerKind::Sleep, *due, *completion)),
                    _ => None,
                });
                sleeps.min_by_key(|timer| timer.due)
            }
        }
    }

    /// Returns the invocation, and drops its journal.
    pub fn into_stored(self) -> Stored {
        self.stored
    }

    /// Whether the invocation has a sleep or a delay that [`wake`] can end.
    pub fn can_wake(&self) -> bool {
        self.next_timer().is_some()
    }
}

/// The last wait that the handler has reported.
pub(crate) fn await_tree(stored: &Stored) -> Option<Await> {
    let is_invoked = stored.row.status() == Status::Invoked;
    let tree = if is_invoked { &stored.attempt.awaiting } else { &stored.row.awaiting };
    Await::decode(tree.clone()).ok()
}

/// The notifications that the handler's last reported wait still lacks, without the cancellation that each wait
/// includes. `None` if it is unknown what the handler awaits.
fn awaited(stored: &Stored, outline: &Outline) -> Option<BTreeSet<NotificationId>> {
    let is_invoked = stored.row.status() == Status::Invoked;
    let tree = await_tree(stored)?;
    if tree.is_satisfied(|id| outline.results.get(id).copied()) {
        // The wait is over. A running handler has continued, so what it awaits now is unknown. A paused one waits for
        // nothing else.
        return (!is_invoked).then(BTreeSet::new);
    }
    let is_missing = |id: &&NotificationId| **id != NotificationId::CANCEL && !outline.results.contains_key(id);
    Some(tree.leaves().filter(is_missing).cloned().collect())
}
