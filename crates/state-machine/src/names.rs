//! The index of invocations by their idempotency keys.
//!
//! It leaves out the keys that an ingress generates, so that a call without a key costs nothing.
//! Invocations from before the index are missing too. A partition is therefore scanned until they
//! are deleted. Start at [`Transaction::add_name`].

use std::ops::ControlFlow;

use abide_types::InvocationId;
use bytes::Bytes;

use crate::apply::Transaction;
use crate::keys::{self, Table};
use crate::proto::Invocation;
use crate::store::StoreError;
use crate::term::NAMES_SINCE;

/// The first row of the table while it has all names, and while it does not.
pub const NAMES_COMPLETE: &[u8] = &[1];
/// See [`NAMES_COMPLETE`].
pub const NAMES_INCOMPLETE: &[u8] = &[0];

/// The first 20 random bits of a ULID that marks it as generated, and their text.
const MARK: u128 = 0b01010_01011_01101_01110;
const MARK_TEXT: &str = "ABDE";

/// Marks a ULID as a generated idempotency key. It keeps 60 random bits.
pub fn mark_as_generated(ulid: u128) -> u128 {
    ulid & !(0xF_FFFF << 60) | MARK << 60
}

/// Whether the table has the invocations with this idempotency key.
pub fn is_name(key: &str) -> bool {
    key.len() != 26 || key.get(10..14) != Some(MARK_TEXT)
}

/// Whether the table should have an invocation, and does not.
pub fn lacks_name(invocation: &Invocation) -> bool {
    !invocation.is_named && name_of(invocation).is_some()
}

pub(crate) fn name_of(invocation: &Invocation) -> Option<&str> {
    (invocation.idempotency_key.as_deref()).filter(|key| is_name(key))
}

impl Transaction<'_> {
    /// Adds a new invocation to the table.
    pub(crate) fn add_name(&mut self, id: &InvocationId, invocation: &mut Invocation) {
        if let Some(name) = name_of(invocation).filter(|_| NAMES_SINCE <= self.term.version) {
            self.store.create(keys::name(name, id), Bytes::new());
            invocation.is_named = true;
        }
    }

    pub(crate) fn remove_name(&mut self, id: &InvocationId, invocation: &Invocation) {
        if let Some(name) = name_of(invocation).filter(|_| invocation.is_named) {
            self.store.delete(keys::name(name, id));
        }
    }

    /// Creates the table when its version is announced for the first time.
    pub(crate) fn begin_names(&mut self) -> Result<(), StoreError> {
        let key = keys::table_start(Table::Name);
        if self.term.version < NAMES_SINCE || self.store.get(&key)?.is_some() {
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

    /// Notes that the leader has found no invocation that [lacks its name](lacks_name).
    pub(crate) fn complete_names(&mut self) {
        if NAMES_SINCE <= self.term.version {
            let key = keys::table_start(Table::Name);
            self.store.put(key, Bytes::from_static(NAMES_COMPLETE));
        }
    }
}
