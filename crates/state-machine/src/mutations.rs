//! Replaces the state of an object or workflow on behalf of an operator.
//!
//! A mutation replaces all entries of a key at once, while no invocation holds the key. Otherwise
//! it waits in the key's inbox, in order with the waiting invocations.

use std::ops::ControlFlow;

use abide_types::{HandlerKind, InvocationId, InvocationTarget, ServiceKind};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use crate::apply::Transaction;
use crate::keys;
use crate::proto::{self, MutateState, Status};
use crate::store::StoreError;

/// An entry of a key's inbox.
pub(crate) enum Waiting {
    Invocation(InvocationId),
    Mutation(MutateState),
}

impl Waiting {
    /// Decodes a value of [`keys::Table::Inbox`].
    pub(crate) fn read(value: &Bytes) -> Option<Self> {
        match value.len() {
            0..InvocationId::LENGTH => None,
            InvocationId::LENGTH => InvocationId::from_bytes(value).map(Self::Invocation),
            _ => MutateState::decode(value.slice(InvocationId::LENGTH..))
                .ok()
                .map(Self::Mutation),
        }
    }
}

/// The inbox value of a mutation. It is always longer than an id, which distinguishes the two.
fn waiting_value(mutation: &MutateState) -> Bytes {
    let mut value = vec![0; InvocationId::LENGTH];
    // The value must be longer than an id. This holds because the service is never empty.
    mutation
        .encode(&mut value)
        .expect("encoding to a vector cannot fail");
    value.into()
}

impl Transaction<'_> {
    /// Replaces the state now, or queues the mutation if an invocation holds the key.
    pub(crate) fn mutate_state(&mut self, mut mutation: MutateState) -> Result<(), StoreError> {
        if mutation.service.is_empty() {
            return Ok(());
        }
        if let Some(scope) = &mutation.scope {
            let flow = proto::ConcurrencyScope {
                scope: scope.clone(),
                limit_key: None,
            };
            mutation.service = keys::service_in(Some(&flow), &mutation.service).into_owned();
        }
        let held = match mutation.service_kind() {
            proto::ServiceKind::Service => return Ok(()),
            proto::ServiceKind::VirtualObject => self
                .store
                .get(&keys::lock(&mutation.service, &mutation.key))?
                .is_some(),
            proto::ServiceKind::Workflow => self.mark_running_workflow(&mutation)?,
        };
        if !held {
            return self.change_state(&mutation);
        }
        let (lsn, index) = self.unique();
        self.store.put(
            keys::inbox(&mutation.service, &mutation.key, lsn, index),
            waiting_value(&mutation),
        );
        Ok(())
    }

    /// Whether the workflow is running. If so, marks its invocation, so that completing it applies
    /// the mutation.
    fn mark_running_workflow(&mut self, mutation: &MutateState) -> Result<bool, StoreError> {
        let (scope, service) = keys::scope_and_service(&mutation.service);
        let run = InvocationTarget {
            service: service.to_owned(),
            key: Some(mutation.key.clone()),
            handler: String::new(),
            service_kind: ServiceKind::Workflow,
            handler_kind: HandlerKind::Workflow,
        };
        let id = run.scoped_id(scope, None, 0);
        let Some(mut run) = self.load(&id)? else {
            return Ok(false);
        };
        if matches!(run.status(), Status::Completed | Status::Scheduled) {
            return Ok(false);
        }
        if !run.mutations_wait {
            run.mutations_wait = true;
            self.store
                .put(keys::invocation(&id), run.encode_to_vec().into());
        }
        Ok(true)
    }

    /// Applies the mutations at the head of the key's inbox. Removes and returns the invocation
    /// behind them, and its place: the end of its key in the inbox. All entries up to the place
    /// `after` are known to be deleted.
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
            self.store
                .scan(&from, &keys::prefix_end(&prefix), &mut |key, value| {
                    first = Some((Bytes::copy_from_slice(key), value.clone()));
                    ControlFlow::Break(())
                })?;
            let Some((place, value)) = first else {
                return Ok(None);
            };
            self.store.delete(place.clone());
            match Waiting::read(&value) {
                Some(Waiting::Mutation(mutation)) => self.change_state(&mutation)?,
                Some(Waiting::Invocation(id)) => {
                    return Ok(Some((id, place.slice(prefix.len()..))));
                }
                None => {}
            }
            from = place;
        }
    }

    fn change_state(&mut self, mutation: &MutateState) -> Result<(), StoreError> {
        let prefix = keys::state_of(&mutation.service, &mutation.key);
        if let Some(wanted) = &mutation.version {
            let mut entries = Vec::new();
            self.store
                .scan(&prefix, &keys::prefix_end(&prefix), &mut |key, value| {
                    entries.push((Bytes::copy_from_slice(&key[prefix.len()..]), value.clone()));
                    ControlFlow::Continue(())
                })?;
            if state_version(&entries) != *wanted {
                return Ok(());
            }
        }
        self.delete_prefix(&prefix)?;
        for entry in &mutation.entries {
            self.store.put(
                keys::state(&mutation.service, &mutation.key, entry.key.as_bytes()),
                Bytes::copy_from_slice(&entry.value),
            );
        }
        if mutation.expires && self.has_state_limits() && !mutation.entries.is_empty() {
            self.put_state_use(&mutation.service, &mutation.key);
        }
        Ok(())
    }
}

/// Computes the version of a key's state: see `docs/interfaces/admin-api.md`, "Object state".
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
        assert_eq!(
            state_version(&[]),
            "47DEQpj8HBSa-_TImW-5JCeuQeRkm5NMpJWZG3hSuFU"
        );
        let entry = (Bytes::from_static(b"name"), Bytes::from_static(b"bob"));
        assert_eq!(
            state_version(&[entry]),
            "tDqA04Lj3_qJ-PgNPTecXDGZgpwy6jm2Ni2BYqJIthM"
        );
    }

    #[test]
    fn decoding_does_not_panic_on_invalid_inbox_rows() {
        for length in 0..60 {
            let _ = Waiting::read(&vec![0xff; length].into());
        }
        let mutation = MutateState {
            service: "S".to_owned(),
            ..Default::default()
        };
        let Some(Waiting::Mutation(read)) = Waiting::read(&waiting_value(&mutation)) else {
            panic!("expected a mutation");
        };
        assert_eq!(read, mutation);
    }
}
