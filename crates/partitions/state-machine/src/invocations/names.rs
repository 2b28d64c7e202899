//! The index of invocations by their *names*: their idempotency keys, the values of their labels, and their keys within
//! scopes. A key without a scope needs no index, because it determines the partition key.
//!
//! The index leaves out the idempotency keys that an ingress generates, so that a call without a key costs nothing.
//! Invocations that are older than the index are missing until `legacy::backfill` has added them. Until then, a search
//! scans the partition. Start at [`Transaction::add_names`].

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use abide_service_protocol::labels;
use abide_types::{Feature, InvocationId, parse_generated_key};
use bytes::Bytes;

use crate::apply::Transaction;
use crate::keys::{self, Table};
use crate::proto::{Invocation, Pair};
use crate::store::StoreError;

/// The value under the empty key of [`Table::Name`] when the table has the names of all invocations.
pub const NAMES_COMPLETE: &[u8] = &[1];
/// The value under the empty key of [`Table::Name`] while older invocations may be missing.
pub const NAMES_INCOMPLETE: &[u8] = &[0];

/// Whether invocations are indexed under `key`. Returns `false` for a key that an ingress has generated.
pub fn is_name(key: &str) -> bool {
    parse_generated_key(key).is_none()
}

/// Whether the invocation has names that are not in the index yet.
pub(crate) fn lacks_name(invocation: &Invocation) -> bool {
    !invocation.is_named && !names_of(invocation).is_empty()
}

pub(crate) fn names_of(invocation: &Invocation) -> BTreeSet<&str> {
    let scoped = invocation.target.as_ref().filter(|_| invocation.concurrency_scope.is_some());
    let keys = [invocation.idempotency_key.as_deref(), scoped.and_then(|scoped| scoped.key.as_deref())];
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

    /// Adds an invocation that is older than the index, if it has names, and saves it.
    pub(crate) fn add_missing_names(
        &mut self,
        id: &InvocationId,
        mut invocation: Invocation,
    ) -> Result<(), StoreError> {
        if lacks_name(&invocation) {
            self.note_row(id, &invocation);
            self.store_names(id, &mut invocation);
            self.save_unmodified(id, &invocation)?;
        }
        Ok(())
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
        let from = keys::table_start(table);
        let to = keys::table_end(table);
        self.store.scan(&from, &to, &mut |_, _| {
            state = NAMES_INCOMPLETE;
            ControlFlow::Break(())
        })?;
        self.store.put(key, Bytes::from_static(state));
        Ok(())
    }

    /// Marks the index as complete: no invocation [lacks its name](lacks_name) any more.
    pub(crate) fn complete_names(&mut self) {
        self.store.put(keys::table_start(Table::Name), Bytes::from_static(NAMES_COMPLETE));
    }
}
