//! The steps of a salvage, in their order.

use std::collections::BTreeSet;

use abide_types::{InvocationId, Lsn, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use super::invocations::{Findings, lost_outcome};
use super::loss::{Loss, LossKind};
use super::rows::{delete_rows, for_each_row};
use crate::apply::{StateMachine, Transaction};
use crate::keys::{self, Table, TimerKey, TimerKind};
use crate::messages::outbox::value_of_message;
use crate::proto::{AnnounceLeader, Promise, Schedule, SharedValue};
use crate::state::mutations::Waiting;
use crate::store::{Store, StoreError, decode_row};
use crate::streams::{check, decode_stream};
use crate::term::Term;

/// The tables that can be derived from the invocations. After the next leader's announcement, the upkeep fills the last
/// four again, as after an upgrade from a version without them; see `legacy::backfill`.
const DERIVED: [Table; 9] = [
    Table::Notification,
    Table::Invoked,
    Table::Backlog,
    Table::Lock,
    Table::Restart,
    Table::Unfinished,
    Table::Tally,
    Table::Expiry,
    Table::Failed,
];

/// What a salvage needs to know besides the remaining rows.
#[derive(Debug)]
pub struct Salvage<'a> {
    /// The keys of the rows that could not be read. Further rows may be missing.
    pub unreadable: &'a BTreeSet<Bytes>,
    /// The last record that the rows contain.
    pub applied: Lsn,
    /// The time of completion for the invocations that the salvage fails.
    pub now: Timestamp,
    /// A substitute for the last leader's announcement, used if that row is lost. Its epoch must be the number of that
    /// leader's term or higher, because other partitions ignore the messages of earlier terms.
    pub announcement: Option<AnnounceLeader>,
}

/// Repairs the rows that are left of a partition, and returns what is lost. Afterwards the rows pass
/// [`crate::check_invariants`]. `machine` must be new, and must not be used again.
///
/// # Errors
/// The store failed, or the last announcement is lost and has no substitute. The rows are unusable then.
pub fn salvage(
    machine: &mut StateMachine,
    store: &mut dyn Store,
    salvage: &Salvage<'_>,
) -> Result<BTreeSet<Loss>, StoreError> {
    restore_term(store, salvage)?;
    clear_derived_rows(store)?;
    let mut findings = Findings::default();
    check_states(store, salvage.unreadable, &mut findings)?;
    check_other_values(store, &mut findings)?;
    findings.add_invocations(store)?;
    delete_orphans(store)?;
    arm_schedules(store)?;
    check_streams(store, &mut findings)?;
    std::mem::take(&mut findings.references).store(store)?;
    for key in salvage.unreadable {
        // A row that was rebuilt, such as the inbox entry of an invocation, is not lost.
        if store.get(key)?.is_none() {
            findings.losses.extend(Loss::of_row(key));
        }
    }
    let unserved = unserved_inboxes(store, &findings.serving_workflows)?;
    machine.amend(store, salvage.applied, salvage.now, |transaction| {
        for (service, key) in &unserved {
            transaction.serve_inbox(service, key)?;
        }
        for id in &findings.doomed {
            if let Some(row) = transaction.load(id)? {
                transaction.complete(id, row, lost_outcome())?;
            }
        }
        Ok(())
    })?;
    Ok(findings.losses)
}

fn restore_term(store: &mut dyn Store, salvage: &Salvage<'_>) -> Result<(), StoreError> {
    let key = keys::table_start(Table::Term);
    if store.get(&key)?.is_some() {
        return Ok(());
    }
    let announcement = salvage.announcement.as_ref().ok_or_else(|| StoreError {
        what: "find the term of the last leader",
        place: "the remaining rows".to_owned(),
        source: None,
    })?;
    if let Some(term) = Term::default().after(announcement) {
        store.put(key, term.to_bytes());
    }
    Ok(())
}

/// Deletes the rows that are computed again, so that none remains for an invocation that is lost.
fn clear_derived_rows(store: &mut dyn Store) -> Result<(), StoreError> {
    for table in DERIVED {
        delete_rows(store, table, |_, _, _| Ok(true))?;
    }
    delete_rows(store, Table::Name, |_, key, _| Ok(keys::parse_name(key).is_some()))?;
    delete_rows(store, Table::Inbox, |_, _, value| Ok(matches!(Waiting::read(value), Some(Waiting::Invocation(_)))))?;
    delete_rows(store, Table::Timer, |store, key, _| match keys::parse_timer(key) {
        Some(timer) if timer.kind == TimerKind::Expire => is_lost(store, &timer.invocation),
        _ => Ok(true),
    })
}

/// Deletes the state entries that lack their reference or a piece of their value.
fn check_states(
    store: &mut dyn Store,
    unreadable: &BTreeSet<Bytes>,
    findings: &mut Findings,
) -> Result<(), StoreError> {
    let entry_of = |reference: &[u8]| Bytes::from([&[Table::State as u8], &reference[1..]].concat());
    for reference in unreadable.range(keys::table_start(Table::StateValue)..keys::table_end(Table::StateValue)) {
        // Without its reference, the entry would appear to have an empty value.
        if store.get(&entry_of(reference))?.is_some_and(|row| row.is_empty()) {
            store.delete(entry_of(reference));
        }
    }
    for_each_row(store, Table::StateValue, |store, reference, value| {
        let entry = entry_of(&reference);
        let is_complete = match (store.get(&entry)?, SharedValue::decode(value)) {
            (Some(_), Ok(value)) => findings.references.add_all(store, &[value])?,
            _ => false,
        };
        if !is_complete {
            findings.losses.extend(Loss::of_row(&entry));
            store.delete(entry);
            store.delete(reference);
        }
        Ok(())
    })
}

/// Deletes the promises, the messages and the waiting changes of states that lack a piece of a value.
fn check_other_values(store: &mut dyn Store, findings: &mut Findings) -> Result<(), StoreError> {
    let mut check = |table, values_in: fn(&Bytes) -> Vec<SharedValue>| {
        delete_rows(store, table, |store, key, row| {
            let is_lost = !findings.references.add_all(store, &values_in(row))?;
            findings.losses.extend(Loss::of_row(key).filter(|_| is_lost));
            Ok(is_lost)
        })
    };
    check(Table::Promise, |row| {
        let promise = Promise::decode(row.clone()).unwrap_or_default();
        Vec::from_iter(promise.shared_outcome.map(|value| *value))
    })?;
    check(Table::Outbox, |row| Vec::from_iter(value_of_message(row)))?;
    check(Table::Inbox, |row| Waiting::read(row).map(Waiting::values).unwrap_or_default())
}

/// Deletes the journals, the events and the waiters of lost invocations.
fn delete_orphans(store: &mut dyn Store) -> Result<(), StoreError> {
    for table in [Table::Journal, Table::Event, Table::Sink] {
        delete_rows(store, table, |store, key, _| {
            let id = key.get(1..=InvocationId::LENGTH);
            id.and_then(InvocationId::from_bytes).map_or(Ok(true), |id| is_lost(store, &id))
        })?;
    }
    Ok(())
}

fn is_lost(store: &dyn Store, id: &InvocationId) -> Result<bool, StoreError> {
    Ok(store.get(&keys::invocation(id))?.is_none())
}

fn arm_schedules(store: &mut dyn Store) -> Result<(), StoreError> {
    for_each_row(store, Table::Schedule, |store, key, value| {
        let Some(id) = keys::parse_invocation(&key) else {
            return Ok(());
        };
        let schedule: Schedule = decode_row("decode schedule", &id, value)?;
        let timer =
            TimerKey { due: Timestamp(schedule.due), kind: TimerKind::Schedule, invocation: id, completion_id: 0 };
        if schedule.due > 0 {
            store.put(keys::timer(&timer), Bytes::new());
        }
        Ok(())
    })
}

/// Deletes the streams that lack a row, and the rows of all lost streams.
fn check_streams(store: &mut dyn Store, findings: &mut Findings) -> Result<(), StoreError> {
    for_each_row(store, Table::Stream, |store, key, row| {
        let Some(id) = keys::parse_invocation(&key) else {
            return Ok(());
        };
        let stream = decode_stream(&id, row)?;
        if check::is_whole(store, &id, &stream)? {
            store.put(check::expiry_key(&id, &stream), Bytes::new());
        } else {
            let kind = LossKind::Stream;
            let name = stream.path.unwrap_or_default().to_string();
            findings.losses.insert(Loss { kind, name });
            store.delete(key);
        }
        Ok(())
    })?;
    for table in check::PARTS {
        delete_rows(store, table, |store, key, _| Ok(!check::has_owner(store, key)?))?;
    }
    Ok(())
}

/// Returns the service and the key of each inbox that nothing would serve, because the invocation that held its key is
/// lost.
fn unserved_inboxes(
    store: &mut dyn Store,
    serving_workflows: &BTreeSet<(String, String)>,
) -> Result<BTreeSet<(String, String)>, StoreError> {
    let mut unserved = BTreeSet::new();
    for_each_row(store, Table::Inbox, |store, key, _| {
        if let Some(object) = keys::parse_object(&key)
            && store.get(&keys::lock(object.service, object.key))?.is_none()
        {
            unserved.insert((object.service.to_owned(), object.key.to_owned()));
        }
        Ok(())
    })?;
    Ok(&unserved - serving_workflows)
}

impl Transaction<'_> {
    /// Passes a key without a holder to the first invocation in its inbox.
    fn serve_inbox(&mut self, service: &str, key: &str) -> Result<(), StoreError> {
        if let Some((id, _)) = self.next_in_inbox(service, key, None)?
            && let Some(mut next) = self.load(&id)?
        {
            self.store.put(keys::lock(service, key), Bytes::from(id));
            next.inbox = None;
            self.start(&id, &mut next);
            self.save(&id, &mut next)?;
        }
        Ok(())
    }
}
