//! What holds for the rows of a partition after every command. Start at [`check_invariants`].
//!
//! The check reads nearly all rows, so only tests and the simulation call it. It assumes SDKs that use each completion
//! id once.

mod history;
mod streams;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use abide_service_protocol::awaiting::{IsFailure, Progress};
use abide_service_protocol::{Await, Command, MessageType, Notification, NotificationId};
use abide_types::{InvocationId, Lsn, Timestamp};
use bytes::Bytes;

use crate::invocations::awakeables::restart_key;
use crate::invocations::backlog::read_lanes;
use crate::invocations::cancellation::kill_timer;
use crate::invocations::events::event_numbers;
use crate::invocations::locks::exclusive_object;
use crate::invocations::names::{NAMES_COMPLETE, lacks_name, names_of};
use crate::journal::notification_index;
use crate::journal::reads::{StoredEntry, journal_rows, read_journal};
use crate::keys::{self, Table, TimerKey, TimerKind};
use crate::proto::{Interruption, Invocation, Promise, Schedule, Status, Timer};
use crate::state::access::object;
use crate::state::mutations::Waiting;
use crate::store::{Store, StoreError, decode_row};

/// Why the rows did not pass [`check_invariants`].
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// An invariant does not hold.
    #[error("{0}")]
    Violated(String),
    /// The rows cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
}

macro_rules! ensure {
    ($holds:expr, $($violation:tt)+) => {
        if !$holds {
            return Err(CheckError::Violated(format!($($violation)+)));
        }
    };
}
use ensure;

/// Checks that the tables agree with each other, and that each unfinished invocation can continue. Returns the number
/// of rows that it has read.
///
/// - Each invoked invocation is in the invoked table or in the backlog, and each lane has the right length. A completed
///   invocation has a result and no waiters.
/// - Journals, events and waiters belong to an invocation, which has as many of them as its row says.
/// - No command is completed twice. Each sleep is completed or has a timer. A suspended handler lacks what it awaits.
/// - A lock belongs to a started and unfinished invocation of its object, and each such invocation holds its lock.
/// - Each entry of an inbox waits for an invocation that holds the key, and each inboxed invocation has an entry.
/// - Delayed invocations and schedules have one timer, for their time. A kill that has not reached all callees has one
///   too.
/// - The index of notifications agrees with the journals.
/// - No handler waits for a completed promise.
/// - The table of restarts lists exactly the restarts that use the awakeables of an earlier run.
/// - An unfinished invocation that an operator has interrupted is marked as cancelled.
/// - Each invocation is listed as unfinished, or is counted in its tally and will expire. A row list names all rows
///   of its invocation.
/// - Each reference to a shared value has all its pieces. Each piece counts its references, or is garbage.
/// - Each stream has all its appends, and will expire. The rows of a deleted stream are queued for deletion.
///
/// # Errors
/// The first invariant that does not hold, or a failure of the store.
pub fn check_invariants(store: &dyn Store) -> Result<usize, CheckError> {
    let mut check = Check { store, invocations: BTreeMap::new(), timers: BTreeMap::new(), read: 0 };
    for (key, value) in check.rows(Table::Invocation)? {
        let id = id_in(&key)?;
        let row = decode_row("decode invocation", &id, value)?;
        check.invocations.insert(id, row);
    }
    check.timers = check.rows(Table::Timer)?;
    check.statuses()?;
    check.backlog()?;
    check.names()?;
    check.restarts()?;
    check.numbered(Table::Journal, journal_rows)?;
    check.numbered(Table::Event, event_numbers)?;
    for (id, row) in &check.invocations {
        if row.status() != Status::Completed {
            check.journal(id, row)?;
        }
    }
    check.locks_and_inboxes()?;
    check.timers()?;
    check.promises()?;
    check.history()?;
    check.values()?;
    check.streams()?;
    Ok(check.read)
}

struct Check<'a> {
    store: &'a dyn Store,
    invocations: BTreeMap<InvocationId, Invocation>,
    timers: BTreeMap<Bytes, Bytes>,
    read: usize,
}

impl Check<'_> {
    fn statuses(&mut self) -> Result<(), CheckError> {
        let invoked = self.owners(Table::Invoked)?;
        let expected = self.ids(|row| row.status() == Status::Invoked && row.deferred.is_none());
        ensure!(invoked == expected, "the invoked table has {invoked:?} instead of {expected:?}");
        let awaited = self.owners(Table::Sink)?;
        let expected = self.ids(|row| row.has_more_sinks);
        ensure!(awaited == expected, "there are rows of waiters for {awaited:?} instead of {expected:?}");
        let indexed = self.owners(Table::Notification)?;
        ensure!(
            indexed.is_subset(&self.ids(|row| row.indexed_from > 0)),
            "some of the notifications of {indexed:?} belong to no long journal"
        );
        for (id, row) in &self.invocations {
            let is_consistent = match row.status() {
                Status::Completed => {
                    let is_awaited = !row.sinks.is_empty() || row.has_more_sinks;
                    row.outcome.is_some() && !is_awaited && !row.mutations_wait
                }
                status => row.journal_length > 0 && row.inbox.is_some() == (status == Status::Inboxed),
            };
            ensure!(is_consistent, "{id} contradicts its status: {row:?}");
            ensure!(
                row.interruption() == Interruption::NoOperator || row.cancelled || row.status() == Status::Completed,
                "{id} was interrupted, but is neither cancelled nor completed"
            );
        }
        Ok(())
    }

    fn restarts(&mut self) -> Result<(), CheckError> {
        let found: BTreeSet<Bytes> = self.rows(Table::Restart)?.into_keys().collect();
        let expected = self.invocations.iter().filter_map(|(id, row)| restart_key(id, row));
        let expected: BTreeSet<Bytes> = expected.collect();
        ensure!(found == expected, "the restarts are {found:x?} instead of {expected:x?}");
        Ok(())
    }

    fn names(&mut self) -> Result<(), CheckError> {
        let mut found = self.rows(Table::Name)?;
        let state = found.remove(&keys::table_start(Table::Name));
        let mut expected = BTreeSet::new();
        for (id, row) in &self.invocations {
            ensure!(
                !lacks_name(row) || state.as_deref() != Some(NAMES_COMPLETE),
                "the names are complete without that of {id}"
            );
            let names = names_of(row).into_iter().filter(|_| row.is_named);
            expected.extend(names.map(|name| keys::name(name, id)));
        }
        let found: BTreeSet<Bytes> = found.into_keys().collect();
        ensure!(found == expected, "the names are {found:x?} instead of {expected:x?}");
        Ok(())
    }

    fn backlog(&mut self) -> Result<(), CheckError> {
        let mut expected = BTreeSet::new();
        let mut lengths = BTreeMap::new();
        for (id, row) in &self.invocations {
            ensure!(
                row.retry.is_none() || row.status() == Status::Invoked && row.deferred.is_none(),
                "{id} has a retry, but is not in the memory of the leader"
            );
            if let Some(deferred) = &row.deferred {
                ensure!(row.status() == Status::Invoked, "{id} is deferred and not invoked");
                expected.insert(keys::backlog(id, deferred));
                *lengths.entry(deferred.lane_id()).or_default() += 1;
            }
        }
        let found: BTreeSet<Bytes> = self.rows(Table::Backlog)?.into_keys().collect();
        ensure!(found == expected, "the backlog has {found:x?} instead of {expected:x?}");
        let lanes = read_lanes(self.store)?.into_iter();
        let lanes = lanes.map(|stored| (stored.lane.unwrap_or_default().id(), stored.length));
        let lanes: BTreeMap<_, _> = lanes.collect();
        ensure!(lanes == lengths, "the lanes count {lanes:?} instead of {lengths:?}");
        Ok(())
    }

    /// Checks that each invocation has exactly the rows with its `numbers` in `table`.
    fn numbered<Numbers: Iterator<Item = u32>>(
        &mut self,
        table: Table,
        numbers: fn(&Invocation) -> Numbers,
    ) -> Result<(), CheckError> {
        let invocations = self.invocations.iter();
        let mut expected = invocations.flat_map(|(id, row)| numbers(row).map(|at| (*id, at)));
        let mut difference = None;
        let from = keys::table_start(table);
        let to = keys::table_end(table);
        self.store.scan(&from, &to, &mut |key, _| {
            self.read += 1;
            let found = keys::parse_journal(key);
            let expected = expected.next();
            if found == expected {
                return ControlFlow::Continue(());
            }
            difference = Some((found, expected));
            ControlFlow::Break(())
        })?;
        let (found, expected) = difference.unwrap_or_else(|| (None, expected.next()));
        ensure!(found == expected, "the table {table:?} has {found:?} instead of {expected:?}");
        Ok(())
    }

    /// Checks the journal of an unfinished invocation.
    fn journal(&self, id: &InvocationId, row: &Invocation) -> Result<(), CheckError> {
        let journal = read_journal(self.store, id, row)?;
        self.notification_index(id, row, &journal)?;
        let journal: Vec<_> = journal.iter().map(StoredEntry::outline).collect();
        ensure!(
            journal.len() == row.journal_length as usize,
            "the journal of {id} has {} entries instead of {}",
            journal.len(),
            row.journal_length
        );
        let mut wait = None;
        if row.status() == Status::Suspended {
            wait = Await::decode(row.awaiting.clone()).ok().map(|tree| Progress::new(&tree));
            ensure!(wait.is_some(), "{id} is suspended and awaits nothing");
        }
        let mut completed = BTreeSet::new();
        for (index, entry) in (0..).zip(&journal).filter(|(_, entry)| entry.is_notification()) {
            let Ok(notification) = Notification::decode(entry) else {
                continue;
            };
            if let NotificationId::Completion(completion) = notification.id {
                ensure!(completed.insert(completion), "the journal of {id} has completion {completion} twice");
            }
            let may_be_consumed = index < row.replayed && notification.id.can_repeat();
            if let Some(wait) = wait.as_mut().filter(|_| !may_be_consumed) {
                wait.complete(&notification.id, IsFailure(notification.is_failure()));
            }
        }
        ensure!(
            wait.is_none_or(|wait| !wait.is_satisfied()),
            "{id} is suspended, although its journal has what it awaits"
        );
        let sleeps = journal.iter().filter(|entry| entry.ty == MessageType::Sleep.code());
        for sleep in sleeps.flat_map(Command::decode) {
            if let Command::Sleep { wake_up_at, completion } = sleep {
                let timer = timer_key(wake_up_at, TimerKind::Sleep, id, completion);
                ensure!(
                    completed.contains(&completion) || self.has_timer(&timer, id, row)?,
                    "sleep {completion} of {id} has neither a timer nor a completion"
                );
            }
        }
        Ok(())
    }

    fn notification_index(
        &self,
        id: &InvocationId,
        row: &Invocation,
        journal: &[StoredEntry],
    ) -> Result<(), CheckError> {
        if row.indexed_from == 0 {
            return Ok(());
        }
        let indexed = (0..).zip(journal).skip(row.indexed_from as usize);
        let expected = indexed.filter_map(|(at, entry)| notification_index::row_of(id, at, entry));
        let prefix = keys::rows_of(Table::Notification, id);
        let mut found = BTreeMap::new();
        self.store.scan(&prefix, &keys::prefix_end(&prefix), &mut |key, value| {
            found.insert(Bytes::copy_from_slice(key), value.clone());
            ControlFlow::Continue(())
        })?;
        ensure!(found == expected.collect(), "the index of notifications differs from the journal of {id}");
        Ok(())
    }

    fn locks_and_inboxes(&mut self) -> Result<(), CheckError> {
        let locks = self.rows(Table::Lock)?;
        let mut inboxes = self.rows(Table::Inbox)?;
        // Maps the prefix of each inbox that will be served to the key at which its holder will begin to search.
        let mut served = BTreeMap::new();
        let mut held = 0;
        let mut queued = Vec::new();
        for (id, row) in &self.invocations {
            if let Some(workflow) = object(row).filter(|_| row.mutations_wait) {
                let inbox = keys::inbox_of(&workflow.service, &workflow.key);
                served.insert(inbox.clone(), inbox);
            }
            let is_active = !matches!(row.status(), Status::Scheduled | Status::Completed);
            let Some((service, key)) = is_active.then(|| exclusive_object(row)).flatten() else {
                ensure!(row.inbox.is_none(), "{id} is inboxed and needs no lock");
                continue;
            };
            if let Some(place) = &row.inbox {
                queued.push((id, keys::inbox(&service, &key, Lsn(place.lsn), place.index)));
                continue;
            }
            let lock = locks.get(&keys::lock(&service, &key));
            let place = lock.and_then(|lock| lock.strip_prefix(&id.to_bytes()));
            ensure!(place.is_some(), "{id} has started without the lock of {service}/{key}");
            held += 1;
            let inbox = keys::inbox_of(&service, &key);
            let after = [&inbox[..], place.unwrap_or_default()].concat();
            served.insert(inbox, after.into());
        }
        ensure!(locks.len() == held, "a lock has no holder: {locks:?}");
        for entry in inboxes.keys() {
            let inbox = keys::parse_object(entry).map(|of| keys::inbox_of(of.service, of.key));
            let after = inbox.and_then(|inbox| served.get(&inbox));
            ensure!(after.is_some_and(|after| after < entry), "no holder will serve the entry {entry:?} of an inbox");
        }
        for (id, entry) in queued {
            let waiting = inboxes.remove(&entry).and_then(|value| Waiting::read(&value));
            ensure!(
                matches!(waiting, Some(Waiting::Invocation(waiting)) if waiting == *id),
                "{id} is missing in its inbox"
            );
        }
        for (entry, value) in &inboxes {
            ensure!(
                matches!(Waiting::read(value), Some(Waiting::Mutation(_) | Waiting::Entry(_))),
                "the entry {entry:?} of an inbox belongs to no inboxed invocation"
            );
        }
        Ok(())
    }

    fn timers(&mut self) -> Result<(), CheckError> {
        let mut expected = BTreeSet::new();
        for (key, value) in self.rows(Table::Schedule)? {
            let id = id_in(&key)?;
            let schedule: Schedule = decode_row("decode schedule", &id, value)?;
            if schedule.due > 0 {
                ensure!(!schedule.paused, "the paused schedule '{}' is due", schedule.name);
                let timer = timer_key(Timestamp(schedule.due), TimerKind::Schedule, &id, 0);
                ensure!(self.timers.contains_key(&timer), "the schedule '{}' has no timer", schedule.name);
                expected.insert(timer);
            }
        }
        for (id, row) in &self.invocations {
            if row.status() == Status::Scheduled {
                let timer = timer_key(Timestamp(row.execute_at), TimerKind::Start, id, 0);
                ensure!(self.has_timer(&timer, id, row)?, "{id} is delayed and has no timer");
                expected.insert(timer);
            }
            if row.next_callee > 0 {
                let timer = keys::timer(&kill_timer(id, Timestamp(row.completed_at)));
                ensure!(
                    self.has_timer(&timer, id, row)?,
                    "the kill of {id} has not reached all callees, and has no timer"
                );
            }
        }
        for key in self.timers.keys() {
            let timer = keys::parse_timer(key);
            let has_owner = timer.is_some_and(|timer| match timer.kind {
                // These timers can outlive their invocations, and then fire without an effect.
                TimerKind::Sleep | TimerKind::Kill => true,
                TimerKind::Start | TimerKind::Schedule => expected.contains(key),
                TimerKind::Expire => {
                    let workflow = self.invocations.get(&timer.invocation);
                    workflow.is_some_and(|row| row.status() == Status::Completed)
                }
            });
            ensure!(has_owner, "nothing waits for the timer {timer:?}");
        }
        Ok(())
    }

    fn promises(&mut self) -> Result<(), CheckError> {
        let waiters = self.rows(Table::PromiseWaiter)?;
        if waiters.is_empty() {
            return Ok(());
        }
        for (key, value) in self.rows(Table::Promise)? {
            let Some(of) = keys::parse_object(&key) else {
                continue;
            };
            let name = String::from_utf8_lossy(of.rest);
            let prefix = keys::promise_waiters_of(of.service, of.key, &name);
            if waiters.range(prefix.clone()..keys::prefix_end(&prefix)).next().is_some() {
                let promise = <Promise as prost::Message>::decode(value);
                ensure!(
                    promise.is_ok_and(|promise| promise.outcome.is_none()),
                    "a handler waits for the completed promise '{name}' of {}/{}",
                    of.service,
                    of.key
                );
            }
        }
        Ok(())
    }

    /// Whether a timer exists and belongs to this incarnation.
    fn has_timer(&self, key: &Bytes, id: &InvocationId, row: &Invocation) -> Result<bool, StoreError> {
        let Some(value) = self.timers.get(key) else {
            return Ok(false);
        };
        let timer: Timer = decode_row("decode timer", id, value.clone())?;
        Ok(timer.incarnation == row.incarnation)
    }

    fn ids(&self, is_wanted: fn(&Invocation) -> bool) -> BTreeSet<InvocationId> {
        let wanted = self.invocations.iter().filter(|(_, row)| is_wanted(row));
        wanted.map(|(id, _)| *id).collect()
    }

    /// The invocations that have rows in `table`.
    fn owners(&mut self, table: Table) -> Result<BTreeSet<InvocationId>, CheckError> {
        self.rows(table)?.keys().map(|key| id_in(key)).collect()
    }

    fn rows(&mut self, table: Table) -> Result<BTreeMap<Bytes, Bytes>, StoreError> {
        let mut rows = Vec::new();
        let from = keys::table_start(table);
        let to = keys::table_end(table);
        self.store.scan(&from, &to, &mut |key, value| {
            rows.push((Bytes::copy_from_slice(key), value.clone()));
            ControlFlow::Continue(())
        })?;
        self.read += rows.len();
        Ok(rows.into_iter().collect())
    }
}

/// The id with which a key begins.
fn id_in(key: &[u8]) -> Result<InvocationId, CheckError> {
    let id = key.get(1..=InvocationId::LENGTH).and_then(InvocationId::from_bytes);
    id.ok_or_else(|| CheckError::Violated(format!("invalid key {key:x?}")))
}

fn timer_key(due: Timestamp, kind: TimerKind, id: &InvocationId, completion_id: u32) -> Bytes {
    keys::timer(&TimerKey { due, kind, invocation: *id, completion_id })
}
