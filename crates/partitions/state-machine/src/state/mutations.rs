//! Changes the state of an object or workflow on behalf of an operator.
//!
//! A mutation replaces all entries of a key at once, or changes one of them, while no invocation
//! holds the key. Otherwise it waits in the key's inbox, in order with the waiting invocations.

use std::ops::ControlFlow;

use abide_types::{Feature, InvocationId};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use crate::action::OperateOutcome;
use crate::apply::Transaction;
use crate::keys;
use crate::proto::{self, MutateEntry, MutateState, SharedValue, Status};
use crate::state::access::run_id;
use crate::state::rows::{StateValue, read_state, visit_state};
use crate::store::StoreError;

/// The prefixes that mark an inbox value as a `MutateState` or a `MutateEntry`. They take the place of an invocation
/// id.
const STATE_TAG: [u8; InvocationId::LENGTH] = [0; InvocationId::LENGTH];
const ENTRY_TAG: [u8; InvocationId::LENGTH] = [1; InvocationId::LENGTH];

/// An entry of a key's inbox.
pub(crate) enum Waiting {
    Invocation(InvocationId),
    Mutation(MutateState),
    Entry(MutateEntry),
}

impl Waiting {
    /// Decodes a value of [`keys::Table::Inbox`].
    pub(crate) fn read(value: &Bytes) -> Option<Self> {
        match value.len() {
            0..InvocationId::LENGTH => None,
            InvocationId::LENGTH => InvocationId::from_bytes(value).map(Self::Invocation),
            _ if value.starts_with(&ENTRY_TAG) => {
                MutateEntry::decode(value.slice(InvocationId::LENGTH..)).ok().map(Self::Entry)
            }
            _ => MutateState::decode(value.slice(InvocationId::LENGTH..)).ok().map(Self::Mutation),
        }
    }

    /// Returns the shared values to which the entry refers.
    pub(crate) fn values(self) -> Vec<SharedValue> {
        match self {
            Self::Invocation(_) => Vec::new(),
            Self::Mutation(mutation) => {
                Vec::from_iter(mutation.entries.into_iter().filter_map(|entry| entry.shared_value))
            }
            Self::Entry(change) => Vec::from_iter(change.shared_value),
        }
    }
}

/// Encodes a mutation as an inbox value. The value is always longer than an invocation id, which distinguishes the two.
fn waiting_value(tag: &[u8], mutation: &impl prost::Message) -> Bytes {
    let mut value = tag.to_vec();
    // The value must be longer than an id. This holds because the service is never empty.
    mutation.encode(&mut value).expect("encoding to a vector cannot fail");
    value.into()
}

impl Transaction<'_> {
    /// Replaces the state now, or queues the mutation if an invocation holds the key.
    pub(crate) fn mutate_state(&mut self, mut mutation: MutateState) -> Result<(), StoreError> {
        if mutation.service.is_empty() {
            return Ok(());
        }
        // Only a mutation that waits in an inbox refers to shared values. Ignore references in a command.
        mutation.entries.iter_mut().for_each(|entry| entry.shared_value = None);
        if let Some(scope) = &mutation.scope {
            let concurrency_scope = proto::ConcurrencyScope { scope: scope.clone(), limit_key: None };
            mutation.service = keys::service_in(Some(&concurrency_scope), &mutation.service).into_owned();
        }
        let service = &mutation.service;
        let key = &mutation.key;
        match mutation.service_kind() {
            proto::ServiceKind::Service => {}
            kind if self.must_wait(kind, service, key)? => {
                for entry in &mut mutation.entries {
                    entry.shared_value = self.store_if_large(&mut entry.value);
                }
                self.enqueue_mutation(service, key, waiting_value(&STATE_TAG, &mutation));
            }
            _ => self.change_state(&mutation)?,
        }
        Ok(())
    }

    /// Sets or deletes one entry. Returns `Done` if the entry was changed, and `Appended` if the change was queued
    /// because an invocation holds the key. Returns `WrongState` if the entry does not have the expected version.
    pub(crate) fn mutate_entry(&mut self, mut change: MutateEntry) -> Result<OperateOutcome, StoreError> {
        // Only a mutation that waits in an inbox refers to a shared value. Ignore a reference in a command.
        change.shared_value = None;
        let kind = change.service_kind();
        let service = &change.service;
        let key = &change.key;
        if service.is_empty() || kind == proto::ServiceKind::Service {
            return Ok(OperateOutcome::NotFound);
        }
        if let Some(outcome) = self.version_mismatch(&change)? {
            return Ok(outcome);
        }
        if self.must_wait(kind, service, key)? {
            change.shared_value = change.value.as_mut().and_then(|value| self.store_if_large(value));
            self.enqueue_mutation(service, key, waiting_value(&ENTRY_TAG, &change));
            return Ok(OperateOutcome::Appended);
        }
        self.change_entry(&change)?;
        Ok(OperateOutcome::Done)
    }

    /// Whether an invocation holds the key. If so, the caller has to queue its mutation.
    fn must_wait(&mut self, kind: proto::ServiceKind, service: &str, key: &str) -> Result<bool, StoreError> {
        match kind {
            proto::ServiceKind::Workflow => self.mark_running_workflow(service, key),
            _ => Ok(self.store.get(&keys::lock(service, key))?.is_some()),
        }
    }

    fn enqueue_mutation(&mut self, service: &str, key: &str, value: Bytes) {
        let (lsn, index) = self.unique();
        self.store.put(keys::inbox(service, key, lsn, index), value);
    }

    /// Whether the workflow is running. If so, marks its invocation, so that completing it applies
    /// the mutation.
    fn mark_running_workflow(&mut self, service: &str, key: &str) -> Result<bool, StoreError> {
        let id = run_id(service, key);
        let Some(mut run) = self.load(&id)? else {
            return Ok(false);
        };
        if matches!(run.status(), Status::Completed | Status::Scheduled) {
            return Ok(false);
        }
        if !run.mutations_wait {
            run.mutations_wait = true;
            self.store.put(keys::invocation(&id), run.encode_to_vec().into());
        }
        Ok(true)
    }

    /// Applies the mutations at the head of the key's inbox, and removes the first invocation behind them. Returns
    /// `None` if no invocation waits. Otherwise returns its id and its position, which is the `lsn index` part of its
    /// inbox key.
    ///
    /// The search begins at the position `after`, up to which all entries are known to be deleted.
    pub(crate) fn next_in_inbox(
        &mut self,
        service: &str,
        key: &str,
        after: Option<&[u8]>,
    ) -> Result<Option<(InvocationId, Bytes)>, StoreError> {
        let prefix = keys::inbox_of(service, key);
        let mut from = Bytes::from([&prefix[..], after.unwrap_or_default()].concat());
        loop {
            let mut first = None;
            self.store.scan(&from, &keys::prefix_end(&prefix), &mut |key, value| {
                first = Some((Bytes::copy_from_slice(key), value.clone()));
                ControlFlow::Break(())
            })?;
            let Some((place, value)) = first else {
                return Ok(None);
            };
            self.store.delete(place.clone());
            let waiting = Waiting::read(&value);
            match &waiting {
                Some(Waiting::Mutation(mutation)) => self.change_state(mutation)?,
                Some(Waiting::Entry(change)) if self.version_mismatch(change)?.is_none() => {
                    self.change_entry(change)?;
                }
                Some(Waiting::Invocation(id)) => {
                    return Ok(Some((*id, place.slice(prefix.len()..))));
                }
                Some(Waiting::Entry(_)) | None => {}
            }
            for value in waiting.into_iter().flat_map(Waiting::values) {
                self.release(&value.root)?;
            }
            from = place;
        }
    }

    fn change_state(&mut self, mutation: &MutateState) -> Result<(), StoreError> {
        let object = self.open_key(mutation.service_kind(), &mutation.service, &mutation.key)?;
        let prefix = keys::state_of(&mutation.service, &mutation.key);
        if let Some(wanted) = &mutation.version {
            let mut version = StateVersion::default();
            visit_state(self.store, &prefix, &mut |name, value| {
                let value = self.reads.allowing_values(|| value.into_bytes(self.store))?;
                version.add(name, &value);
                Ok(ControlFlow::Continue(()))
            })?;
            if version.finish() != *wanted {
                return Ok(());
            }
        }
        self.delete_prefix(&prefix)?;
        for entry in &mutation.entries {
            self.put_state(&object, entry.key.as_bytes(), state_value(&entry.value, entry.shared_value.as_ref()))?;
        }
        if !self.has(Feature::StateLimits) {
            return Ok(());
        }
        if mutation.expires && !mutation.entries.is_empty() {
            self.put_state_use(&mutation.service, &mutation.key);
        }
        Ok(())
    }

    /// Checks the expected version of a change. Returns `None` if the change is to be applied.
    ///
    /// If the entry has another version, the outcome is `WrongState`, or `Done` if the entry already has the new value.
    /// That happens when a request is repeated after a change of leader.
    fn version_mismatch(&mut self, change: &MutateEntry) -> Result<Option<OperateOutcome>, StoreError> {
        let Some(expected) = &change.version else {
            return Ok(None);
        };
        let name = change.name.as_bytes();
        let row = self.open_key(change.service_kind(), &change.service, &change.key)?.state(name);
        let current = self.reads.allowing_values(|| read_state(self.store, &row))?;
        if entry_version(name, current.as_deref()) == *expected {
            return Ok(None);
        }
        Ok(Some(if current == change.value { OperateOutcome::Done } else { OperateOutcome::WrongState }))
    }

    fn change_entry(&mut self, change: &MutateEntry) -> Result<(), StoreError> {
        let object = self.open_key(change.service_kind(), &change.service, &change.key)?;
        let name = change.name.as_bytes();
        let Some(value) = &change.value else {
            return self.delete_state(object.state(name));
        };
        if change.expires {
            self.put_state_use(&change.service, &change.key);
        }
        self.put_state(&object, name, state_value(value, change.shared_value.as_ref()))
    }
}

fn state_value(inline: &Bytes, shared: Option<&SharedValue>) -> StateValue {
    shared.map_or_else(|| StateValue::Inline(inline.clone()), |shared| StateValue::Shared(shared.clone()))
}

/// Computes the version of one entry, which equals the version of a state with only this entry. A missing entry has the
/// version `none`.
pub fn entry_version(name: &[u8], value: Option<&[u8]>) -> String {
    let Some(value) = value else {
        return "none".to_owned();
    };
    let mut version = StateVersion::default();
    version.add(name, value);
    version.finish()
}

/// Computes the version of a key's state: see `docs/reference/admin-api.md`, "Object state".
/// `entries` must be sorted by key.
pub fn state_version(entries: &[(Bytes, Bytes)]) -> String {
    let mut version = StateVersion::default();
    for (key, value) in entries {
        version.add(key, value);
    }
    version.finish()
}

/// Computes the version of a key's state from one entry at a time, so that not all of them have to be in memory.
#[derive(Default)]
pub struct StateVersion {
    digest: Sha256,
    entries: u64,
}

impl StateVersion {
    /// Adds the next entry, in the order of the keys.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        self.digest.update(self.entries.to_be_bytes());
        self.digest.update([1]);
        self.digest.update(key);
        self.digest.update([2]);
        self.digest.update(value);
        self.digest.update([3]);
        self.entries += 1;
    }

    /// The version of a state with the added entries.
    pub fn finish(self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(self.digest.finalize())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_match_the_client_tools() {
        assert_eq!(state_version(&[]), "47DEQpj8HBSa-_TImW-5JCeuQeRkm5NMpJWZG3hSuFU");
        let entry = (Bytes::from_static(b"name"), Bytes::from_static(b"bob"));
        assert_eq!(state_version(&[entry]), "tDqA04Lj3_qJ-PgNPTecXDGZgpwy6jm2Ni2BYqJIthM");
    }

    #[test]
    fn decoding_does_not_panic_on_invalid_inbox_rows() {
        for length in 0..60 {
            let _ = Waiting::read(&vec![0xff; length].into());
        }
        let mutation = MutateState { service: "S".to_owned(), ..Default::default() };
        let Some(Waiting::Mutation(read)) = Waiting::read(&waiting_value(&STATE_TAG, &mutation)) else {
            panic!("expected a mutation");
        };
        assert_eq!(read, mutation);
    }
}
