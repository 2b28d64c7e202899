//! Checks what is left of each invocation, and rebuilds the rows that can be derived from it, such as locks and timers.

use std::collections::{BTreeMap, BTreeSet};

use abide_service_protocol::{Command, Notification, NotificationId, RawEntry};
use abide_types::{InvocationId, Lsn, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use super::loss::{Loss, LossKind};
use super::pieces::References;
use super::rows::{for_each_row, has_rows};
use crate::invocations::awakeables::restart_key;
use crate::invocations::events::event_numbers;
use crate::invocations::locks::exclusive_object;
use crate::invocations::names::names_of;
use crate::journal::reads::{journal_rows, unpack_entries};
use crate::keys::{self, Table, TimerKey, TimerKind};
use crate::proto::{Invocation, JournalEntry, Outcome, Status, StoredLane, Timer};
use crate::state::access::object;
use crate::store::{Store, StoreError, decode_row};

/// The failure of an invocation whose journal or result is lost.
pub(super) fn lost_outcome() -> Outcome {
    Outcome::failed(500, "the data of this invocation was damaged on the disk")
}

/// What the pass over the invocations has found.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) losses: BTreeSet<Loss>,
    pub(super) references: References,
    /// The unfinished invocations that cannot continue.
    pub(super) doomed: Vec<InvocationId>,
    /// The service and the key of each running workflow for which mutations wait. Its completion applies them, although
    /// a workflow has no lock.
    pub(super) serving_workflows: BTreeSet<(String, String)>,
    /// The number of invocations in each lane of the backlog, by the key of the lane.
    lanes: BTreeMap<Bytes, u64>,
}

impl Findings {
    /// Checks each invocation and rebuilds its derived rows. The derived tables must be empty.
    pub(super) fn add_invocations(&mut self, store: &mut dyn Store) -> Result<(), StoreError> {
        for_each_row(store, Table::Invocation, |store, key, value| {
            let Some(id) = keys::parse_invocation(&key) else {
                return Ok(());
            };
            let mut row: Invocation = decode_row("decode invocation", &id, value)?;
            self.check_contents(store, &id, &mut row)?;
            row.has_more_sinks = has_rows(store, &keys::rows_of(Table::Sink, &id))?;
            // The pages were cleared, and the upkeep adds only the id again.
            row.row_list_page = None;
            self.list(store, &id, &mut row)?;
            store.put(key, row.encode_to_vec().into());
            Ok(())
        })?;
        for_each_row(store, Table::Lane, |store, key, value| {
            match (self.lanes.get(&key), StoredLane::decode(value)) {
                (Some(&length), Ok(lane)) => {
                    store.put(key, StoredLane { length, ..lane }.encode_to_vec().into());
                }
                _ => store.delete(key),
            }
            Ok(())
        })
    }

    /// Removes the result, the journal and the events of an invocation if they are incomplete.
    fn check_contents(
        &mut self,
        store: &mut dyn Store,
        id: &InvocationId,
        row: &mut Invocation,
    ) -> Result<(), StoreError> {
        let result = Vec::from_iter(row.shared_outcome.as_deref().cloned());
        let has_result = self.references.add_all(store, &result)?;
        if !has_result {
            row.shared_outcome = None;
            row.outcome = Some(lost_outcome());
        }
        let mut journal = read_entries(store, id, row)?;
        if let Some(entries) = &journal {
            let values = entries.iter().filter_map(|entry| entry.shared.as_deref().cloned());
            if !self.references.add_all(store, &Vec::from_iter(values))? {
                journal = None;
            }
        }
        if journal.is_none() {
            journal_rows(row).for_each(|index| store.delete(keys::journal(id, index)));
            row.journal_length = 0;
            row.packed_entries = 0;
            row.shares_values = false;
            row.next_callee = 0;
        }
        // The index of notifications was cleared. A wait reads the journal instead, and further entries begin a new
        // index.
        row.indexed_from = 0;
        if row.next_callee > 0 {
            arm(store, id, row, (TimerKind::Kill, Timestamp(row.completed_at), 0));
        }
        let events: Vec<_> = event_numbers(row).map(|number| keys::event(id, number)).collect();
        let stored: Result<Vec<_>, _> = events.iter().map(|key| store.get(key)).collect();
        if journal.is_none() || stored?.contains(&None) {
            events.into_iter().for_each(|key| store.delete(key));
            row.event_count = 0;
        }
        let mut lose = |kind| self.losses.insert(Loss::of_invocation(kind, id, row));
        match (row.status(), journal) {
            (Status::Completed, journal) => {
                journal.is_none().then(|| lose(LossKind::Journal));
                (!has_result).then(|| lose(LossKind::Result));
            }
            (_, Some(journal)) if has_result => arm_sleeps(store, id, row, &journal),
            _ => {
                lose(LossKind::Progress);
                self.doomed.push(*id);
            }
        }
        Ok(())
    }

    /// Adds an invocation to the indexes, the queues and the locks that its row implies.
    fn list(&mut self, store: &mut dyn Store, id: &InvocationId, row: &mut Invocation) -> Result<(), StoreError> {
        let names = names_of(row).into_iter().filter(|_| row.is_named);
        for key in names.map(|name| keys::name(name, id)).chain(restart_key(id, row)) {
            store.put(key, Bytes::new());
        }
        if let Some(deferred) = &row.deferred {
            let lane = keys::lane(Table::Lane, deferred.lane_id());
            if store.get(&lane)?.is_some() {
                *self.lanes.entry(lane).or_default() += 1;
                store.put(keys::backlog(id, deferred), Bytes::new());
            } else {
                row.deferred = None;
            }
        }
        match row.status() {
            Status::Completed => return Ok(()),
            Status::Scheduled => arm(store, id, row, (TimerKind::Start, Timestamp(row.execute_at), 0)),
            Status::Invoked if row.deferred.is_none() => store.put(keys::invoked(id), Bytes::new()),
            Status::Invoked | Status::Inboxed | Status::Suspended | Status::Paused => {}
        }
        if let Some(workflow) = object(row).filter(|_| row.mutations_wait) {
            self.serving_workflows.insert((workflow.service, workflow.key));
        }
        let needs_lock = row.status() != Status::Scheduled;
        if let Some((service, key)) = exclusive_object(row).filter(|_| needs_lock) {
            let place = row.inbox.as_ref().map(|place| keys::inbox(&service, &key, Lsn(place.lsn), place.index));
            store.put(place.unwrap_or_else(|| keys::lock(&service, &key)), Bytes::from(id));
        }
        Ok(())
    }
}

/// The entries of a journal without their shared values. `None` if a row is missing.
fn read_entries(
    store: &dyn Store,
    id: &InvocationId,
    row: &Invocation,
) -> Result<Option<Vec<JournalEntry>>, StoreError> {
    let mut entries = Vec::new();
    for index in journal_rows(row) {
        let Some(stored) = store.get(&keys::journal(id, index))? else {
            return Ok(None);
        };
        entries.extend(unpack_entries(id, stored)?);
    }
    Ok(Some(entries))
}

/// Stores the timer of each sleep that is not completed.
fn arm_sleeps(store: &mut dyn Store, id: &InvocationId, row: &Invocation, journal: &[JournalEntry]) {
    let mut sleeps = BTreeMap::new();
    for entry in journal.iter().filter(|entry| entry.shared.is_none()) {
        let entry = RawEntry { ty: entry.ty as u16, payload: entry.payload.clone() };
        if entry.is_notification() {
            if let Ok(NotificationId::Completion(id)) = Notification::decode(&entry).map(|notification| notification.id)
            {
                sleeps.remove(&id);
            }
        } else if let Ok(Command::Sleep { wake_up_at, completion }) = Command::decode(&entry) {
            sleeps.insert(completion, wake_up_at);
        }
    }
    for (completion, due) in sleeps {
        arm(store, id, row, (TimerKind::Sleep, due, completion));
    }
}

fn arm(
    store: &mut dyn Store,
    id: &InvocationId,
    row: &Invocation,
    (kind, due, completion_id): (TimerKind, Timestamp, u32),
) {
    let key = keys::timer(&TimerKey { due, kind, invocation: *id, completion_id });
    let incarnation = row.incarnation;
    store.put(key, Timer { incarnation }.encode_to_vec().into());
}
