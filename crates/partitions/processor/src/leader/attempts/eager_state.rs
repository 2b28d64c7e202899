//! Reads the eager state, which is the state of an object that is sent with the start of an attempt.
//!
//! The handler reads this state without a round trip, and asks the leader for the rest. Start at [`read`].

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use abide_probe::{self as probe, Probe};
use abide_schema::EagerState;
use abide_service_protocol::LISTED_STATE_KEYS_MAX;
use abide_state_machine::{StateValue, Store, StoreError, visit_state};
use bytes::Bytes;

/// Some or all state of one key of a service.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Preloaded {
    pub(crate) entries: Vec<(Bytes, Bytes)>,
    /// Whether there may be more state than this.
    pub(crate) is_partial: bool,
}

impl Preloaded {
    /// Returns an empty, partial state, so that the handler asks for each value.
    pub(crate) fn nothing() -> Self {
        Self { entries: Vec::new(), is_partial: true }
    }
}

/// Reads the wanted state below `prefix`, up to `bytes_max` bytes of names and values.
pub(crate) fn read(
    store: &impl Store,
    prefix: &[u8],
    wanted: &EagerState,
    bytes_max: usize,
) -> Result<Preloaded, StoreError> {
    match wanted {
        EagerState::All => read_all(store, prefix, bytes_max),
        EagerState::Only(names) => read_only(store, prefix, names, bytes_max),
    }
}

fn read_all(store: &impl Store, prefix: &[u8], bytes_max: usize) -> Result<Preloaded, StoreError> {
    let mut preloaded = Preloaded::default();
    let mut bytes = 0;
    visit_state(store, prefix, &mut |name, value| {
        bytes += name.len() + value.size() as usize;
        if bytes > bytes_max {
            probe::reached(Probe::EagerStatePartial);
            preloaded.is_partial = true;
            return Ok(ControlFlow::Break(()));
        }
        let name = Bytes::copy_from_slice(name);
        preloaded.entries.push((name, value.into_bytes(store)?));
        Ok(ControlFlow::Continue(()))
    })?;
    // An SDK that has the complete state lists its keys itself, in a message that would have too many fields. With a
    // partial state, it asks the leader for them.
    preloaded.is_partial |= preloaded.entries.len() > LISTED_STATE_KEYS_MAX;
    Ok(preloaded)
}

/// Reads the state entries with the given names, as far as they fit into `bytes_max`. A name without a value is left
/// out. The result is always partial, so the handler asks for any name that it lacks.
fn read_only(
    store: &impl Store,
    prefix: &[u8],
    names: &BTreeSet<String>,
    bytes_max: usize,
) -> Result<Preloaded, StoreError> {
    let mut preloaded = Preloaded::nothing();
    let mut bytes = 0;
    for name in names {
        let key = [prefix, name.as_bytes()].concat();
        let Some(value) = StateValue::read(store, &key)? else {
            continue;
        };
        bytes += name.len() + value.size() as usize;
        if bytes > bytes_max {
            break;
        }
        let name = Bytes::copy_from_slice(name.as_bytes());
        preloaded.entries.push((name, value.into_bytes(store)?));
    }
    Ok(preloaded)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_state_machine::keys;

    use super::*;
    use crate::leader::tests::MemoryRows;

    /// The names that are preloaded of the state `a`, `ab`, `b` and `c`, each with a value of one byte.
    fn preloaded(wanted: &EagerState, bytes_max: usize) -> String {
        let mut rows = MemoryRows::default();
        for name in ["a", "ab", "b", "c"] {
            let key = keys::state("cart", "k1", name.as_bytes());
            rows.put(key, Bytes::from_static(b"1"));
        }
        let other = keys::state("cart", "k2", b"d");
        rows.put(other, Bytes::from_static(b"1"));
        let prefix = keys::state_of("cart", "k1");
        let read = read(&rows, &prefix, wanted, bytes_max).unwrap();
        let names = read.entries.iter();
        let names: Vec<_> = names.map(|(name, _)| str::from_utf8(name).unwrap()).collect();
        let extent = if read.is_partial { "partial" } else { "complete" };
        format!("{extent}: {}", names.join(" "))
    }

    fn only(names: &[&str]) -> EagerState {
        EagerState::Only(names.iter().map(|name| (*name).to_owned()).collect())
    }

    #[test]
    fn all_state_is_sent_unless_it_exceeds_the_limit() {
        assert_eq!(preloaded(&EagerState::All, 100), "complete: a ab b c");
        assert_eq!(preloaded(&EagerState::All, 5), "partial: a ab");
    }

    #[test]
    fn of_listed_keys_those_are_sent_that_exist_and_fit() {
        assert_eq!(preloaded(&only(&["b", "a", "d"]), 100), "partial: a b");
        assert_eq!(preloaded(&only(&["a", "b", "c"]), 4), "partial: a b");
        assert_eq!(preloaded(&only(&[]), 100), "partial: ");
    }
}
