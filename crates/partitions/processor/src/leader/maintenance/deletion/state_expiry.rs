//! Searches in small steps for objects whose state has expired.
//!
//! A changed setting of a service also applies to state that is already stored, so no index can hold the times of
//! expiry. The position of the search is stored, so that the search reaches the last row even if leaders change often.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::Instant;
use abide_schema::{Schema, StateExpiry};
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{ExpireState, UnusedObject};
use abide_state_machine::{Store, StoreError, keys, last_state_use};
use abide_types::Timestamp;

use crate::leader::maintenance::deletion::sweep::Sweep;

/// The position of the search is stored after this many steps, even if they have found nothing.
const STEPS_A_POSITION: u64 = 32;

/// Returns the longest allowed pause between two searches, or `None` if the state of no service expires. The pause is
/// half of the shortest retention, because operators can read expired state until it is deleted.
pub(crate) fn pause_max(schema: &Schema) -> Option<Duration> {
    let expiries = schema.services().filter_map(|service| service.state_limits.expiry);
    expiries.map(|expiry| expiry.after / 2).min()
}

/// Examines the next rows of state, and returns the command that deletes the expired state among them. Reads nothing
/// unless the state of a service expires.
pub(crate) fn step(
    sweep: &mut Sweep<'_>,
    store: &dyn Store,
    schema: &Schema,
    time: Timestamp,
    now: Instant,
) -> Result<Option<ExpireState>, StoreError> {
    let limits: BTreeMap<&str, Timestamp> = schema
        .services()
        .filter_map(|service| {
            let used_before = |expiry: StateExpiry| expiry.used_before(time);
            let limit = service.state_limits.expiry.and_then(used_before)?;
            Some((service.name.as_str(), limit))
        })
        .collect();
    if limits.is_empty() {
        sweep.end_walk(now);
        return Ok(None);
    }
    search(sweep, store, &limits, now)
}

fn search(
    sweep: &mut Sweep<'_>,
    store: &dyn Store,
    limits: &BTreeMap<&str, Timestamp>,
    now: Instant,
) -> Result<Option<ExpireState>, StoreError> {
    let stored = store.get(&keys::table_start(Table::StateUse))?;
    sweep.resume(stored.clone());
    let objects = expired(sweep, store, limits, now)?;
    let has_news = match sweep.position() {
        Some(_) => sweep.steps().is_multiple_of(STEPS_A_POSITION),
        None => stored.is_some(),
    };
    Ok((has_news || !objects.is_empty()).then(|| ExpireState {
        objects,
        rows_max: sweep.deleted_rows_max(),
        position: sweep.position().cloned().unwrap_or_default(),
    }))
}

fn expired(
    sweep: &mut Sweep<'_>,
    store: &dyn Store,
    limits: &BTreeMap<&str, Timestamp>,
    now: Instant,
) -> Result<Vec<UnusedObject>, StoreError> {
    let mut found: Vec<UnusedObject> = Vec::new();
    sweep.step(store, now, |key| {
        // An object has a row for each state entry. Collect it once, if the state of its service can expire.
        if let Some(object) = keys::parse_object(key)
            && let Some(limit) = limits.get(keys::scope_and_service(object.service).1)
            && found
                .last()
                .is_none_or(|last| (last.service.as_str(), last.key.as_str()) != (object.service, object.key))
        {
            found.push(UnusedObject {
                service: object.service.to_owned(),
                key: object.key.to_owned(),
                used_before: limit.0,
            });
        }
    })?;
    let mut expired = Vec::new();
    for object in found {
        let used = last_state_use(store, &object.service, &object.key)?;
        if used.is_none_or(|used| used.0 <= object.used_before) {
            expired.push(object);
        }
    }
    Ok(expired)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::leader::tests::MemoryRows;
    use crate::limits::ProcessorOptions;

    const HOUR_MS: u64 = 60 * 60 * 1000;

    fn scan_all(rows: &MemoryRows, limits: &BTreeMap<&str, Timestamp>) -> Vec<String> {
        let options = ProcessorOptions::default();
        let now = abide_clock::now();
        let mut sweep = Sweep::new(Table::State, &options, now);
        let mut found = Vec::new();
        loop {
            let expired = expired(&mut sweep, rows, limits, now).unwrap();
            found.extend(expired.into_iter().map(|object| object.service + "/" + &object.key));
            if sweep.position().is_none() {
                return found;
            }
        }
    }

    #[test]
    fn the_search_reaches_the_last_object_although_leaders_change() {
        let options = ProcessorOptions { cleanup_rows_max: 1, ..ProcessorOptions::default() };
        let mut rows = MemoryRows::default();
        for number in 0..3 * STEPS_A_POSITION {
            rows.put(keys::state("Other", &format!("{number:03}"), b""), Bytes::new());
        }
        rows.put(keys::state("Cart", "zzz", b""), Bytes::new());
        let limits = BTreeMap::from([("Cart", Timestamp(1))]);
        let now = abide_clock::now();
        let mut lead = || {
            let mut sweep = Sweep::new(Table::State, &options, now);
            let mut found = 0;
            for _ in 0..STEPS_A_POSITION + 2 {
                let Some(command) = search(&mut sweep, &rows, &limits, now).unwrap() else {
                    continue;
                };
                found += command.objects.len();
                if command.position.is_empty() {
                    rows.delete(keys::table_start(Table::StateUse))
                } else {
                    rows.put(keys::table_start(Table::StateUse), command.position)
                }
            }
            found
        };
        assert_eq!([lead(), lead(), lead()], [0, 0, 1]);
    }

    #[test]
    fn unused_objects_of_services_with_a_limit_expire() {
        let mut rows = MemoryRows::default();
        let objects = [("Cart", "old"), ("Cart", "new"), ("Cart", "unknown"), ("Other", "old"), ("scope/Cart", "old")];
        for (service, key) in objects {
            for entry in 0..ProcessorOptions::default().cleanup_rows_max {
                let name = format!("entry{entry}");
                rows.put(keys::state(service, key, name.as_bytes()), Bytes::new());
            }
        }
        for (service, key, at) in [("Cart", "old", HOUR_MS), ("Cart", "new", HOUR_MS + 1)] {
            let at = Bytes::copy_from_slice(&at.to_be_bytes());
            rows.put(keys::state_use(service, key), at);
        }
        let limits = BTreeMap::from([("Cart", Timestamp(HOUR_MS))]);
        let mut found = scan_all(&rows, &limits);
        found.sort_unstable();
        // An object can be found again in the next step, which begins among its rows.
        found.dedup();
        assert_eq!(found, ["Cart/old", "Cart/unknown", "scope/Cart/old"]);
    }
}
