//! The index of invocations by their idempotency keys, the values of their labels, and their keys within scopes. Other
//! keys need none, because they determine the partition key.
//!
//! It leaves out the keys that an ingress generates, so that a call without a key costs nothing.
//! Invocations from before the index are missing too, until [`crate::deletion::tallies`] has passed them. A search scans the
//! partition until then. Start at [`Transaction::add_names`].

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use abide_service_protocol::labels;
use abide_types::{Feature, InvocationId, parse_generated_key};
use bytes::Bytes;

use crate::apply::Transaction;
use crate::keys::{self, Table};
use crate::proto::{Invocation, Pair};
use crate::store::StoreError;

/// The first row of the table while it has all names, and while it does not.
pub const NAMES_COMPLETE: &[u8] = &[1];
/// See [`NAMES_COMPLETE`].
pub const NAMES_INCOMPLETE: &[u8] = &[0];

/// Whether the table has the invocations with this name.
pub fn is_name(key: &str) -> bool {
    parse_generated_key(key).is_none()
}

/// Whether the table should have an invocation, and does not.
pub(crate) fn lacks_name(invocation: &Invocation) -> bool {
    !invocation.is_named && !names_of(invocation).is_empty()
}

pub(crate) fn names_of(invocation: &Invocation) -> BTreeSet<&str> {
    let scoped = invocation.target.as_ref().filter(|_| invocation.concurrency_scope.is_some());
    let keys = [invocation.idempotency_key.as_deref(), scoped.and_then(|it| it.key.as_deref())];
    let values = invocation.labels.iter().map(|label| label.value.as_str());
    let names = keys.into_iter().flatten().chain(values);
    names.filter(|name| is_name(name)).collect()
}

impl Transaction<'_> {
    /// Gives a new invocation the labels of its input, and adds it to the table.
    pub(crate) fn add_names(&mut self, id: &InvocationId, invocation: &mut Invocation, input: &[u8]) {
        if !self.has(Feature::Names) {
            return;
        }
        let labels = labels::of_input(input).into_iter();
        invocation.labels = labels.map(|(key, value)| Pair { key, value }).collect();
        self.store_names(id, invocation);
    }

    /// Adds an invocation from before the table.
    pub(crate) fn add_missing_names(&mut self, id: &InvocationId, mut invocation: Invocation) {
        if lacks_name(&invocation) {
            self.note_trouble(id, &invocation);
            self.store_names(id, &mut invocation);
            self.save_unmodified(id, &invocation);
        }
    }

    fn store_names(&mut self, id: &InvocationId, invocation: &mut Invocation) {
        let names = names_of(invocation);
        for name in &names {
            self.store.create(keys::name(name, id), Bytes::new());
        }
        invocation.is_named = !names.is_empty();
    }

    pub(crate) fn remove_names(&mut self, id: &InvocationId, invocation: &Invocation) {
        if invocation.is_named {
            for name in names_of(invocation) {
                self.store.delete(keys::name(name, id));
            }
        }
    }

    /// Creates the table when its version is announced for the first time.
    pub(crate) fn begin_names(&mut self) -> Result<(), StoreError> {
        let key = keys::table_start(Table::Name);
        if !self.has(Feature::Names) || self.store.get(&key)?.is_some() {
            return Ok(());
        }
        let mut state = NAMES_COMPLETE;
        let table = Table::Invocation;
        let (from, to) = (keys::table_start(table), keys::table_end(table));
        self.store.scan(&from, &to, &mut |_, _| {
            state = NAMES_INCOMPLETE;
            ControlFlow::Break(())
        })?;
        self.store.put(key, Bytes::from_static(state));
        Ok(())
    }

    /// Notes that no invocation [lacks its name](lacks_name).
    pub(crate) fn complete_names(&mut self) {
        if self.has(Feature::Names) {
            let key = keys::table_start(Table::Name);
            self.store.put(key, Bytes::from_static(NAMES_COMPLETE));
        }
    }
}
