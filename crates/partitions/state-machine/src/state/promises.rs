//! The promises of workflows.
//!
//! Each handler that waits for a promise has a row of its own, so that adding a waiter does not rewrite the others.

use abide_service_protocol::{Failure, Notification, Outcome};
use abide_types::{Feature, InvocationId};
use bytes::Bytes;
use prost::Message as _;

use crate::apply::Transaction;
use crate::convert::{outcome_from_stored, outcome_to_stored};
use crate::journal::commands::{object, sink};
use crate::keys;
use crate::proto::{Invocation, Promise, Sink, SinkKind};
use crate::store::{StoreError, decode_row};
use crate::values::outcomes::StoredOutcome;

impl Transaction<'_> {
    fn load_promise(
        &self,
        id: &InvocationId,
        invocation: &Invocation,
        name: &str,
    ) -> Result<Option<Promise>, StoreError> {
        let Some(object) = object(invocation) else {
            return Ok(None);
        };
        let row = self.store.get(&keys::promise(&object.service, &object.key, name))?;
        row.map(|row| decode_row("decode promise", id, row)).transpose()
    }

    fn save_promise(&mut self, invocation: &Invocation, name: &str, promise: &Promise) {
        if let Some(object) = object(invocation) {
            self.store.put(keys::promise(&object.service, &object.key, name), promise.encode_to_vec().into());
        }
    }

    fn promise_outcome(
        &mut self,
        invocation: &Invocation,
        name: &str,
        promise: &mut Promise,
    ) -> Result<Option<StoredOutcome>, StoreError> {
        self.outcome_for_waiter(promise, |this, row| this.save_promise(invocation, name, row))
    }

    pub(crate) fn get_promise(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        name: &str,
        completion: u32,
    ) -> Result<(), StoreError> {
        let promise = self.load_promise(id, invocation, name)?;
        let is_new = promise.is_none();
        let mut promise = promise.unwrap_or_default();
        if let Some(outcome) = self.promise_outcome(invocation, name, &mut promise)? {
            let notification = Notification::promise(completion, outcome_from_stored(outcome.inline));
            return self.notify_shared(id, invocation, notification, outcome.shared);
        }
        let waiter = sink(id, invocation, completion, SinkKind::Promise);
        if self.has(Feature::Terms) {
            self.add_waiter(invocation, name, &waiter);
            if is_new {
                self.save_promise(invocation, name, &promise);
            }
        } else {
            promise.waiters.push(waiter);
            self.save_promise(invocation, name, &promise);
        }
        Ok(())
    }

    fn add_waiter(&mut self, invocation: &Invocation, name: &str, waiter: &Sink) {
        let Some(object) = object(invocation) else {
            return;
        };
        let (lsn, index) = self.unique();
        let key = keys::promise_waiter(&object.service, &object.key, name, lsn, index);
        self.store.put(key, waiter.encode_to_vec().into());
    }

    /// Deletes the rows of the handlers that wait for a promise, and returns their sinks.
    fn take_waiters(
        &mut self,
        id: &InvocationId,
        invocation: &Invocation,
        name: &str,
    ) -> Result<Vec<Sink>, StoreError> {
        let Some(object) = object(invocation).filter(|_| self.has(Feature::Terms)) else {
            return Ok(Vec::new());
        };
        let prefix = keys::promise_waiters_of(&object.service, &object.key, name);
        self.take_sink_rows(id, &prefix)
    }

    /// Deletes the row of a promise, and releases its shared result.
    pub(crate) fn delete_promise(&mut self, key: Bytes) -> Result<(), StoreError> {
        if let Some(row) = self.store.get(&key)? {
            let promise = Promise::decode(row);
            let mut promise = promise.map_err(|_| StoreError::contradiction("decode promise", &key))?;
            self.release_outcome(&mut promise)?;
        }
        self.store.delete(key);
        Ok(())
    }

    pub(crate) fn peek_promise(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        name: &str,
        completion: u32,
    ) -> Result<(), StoreError> {
        let mut promise = self.load_promise(id, invocation, name)?.unwrap_or_default();
        let outcome = self.promise_outcome(invocation, name, &mut promise)?;
        let outcome = outcome.map(|outcome| (outcome_from_stored(outcome.inline), outcome.shared));
        let (inline, shared) = outcome.unzip();
        let notification = Notification::promise_peeked(completion, inline);
        self.notify_shared(id, invocation, notification, shared.flatten())
    }

    pub(crate) fn complete_promise(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        name: &str,
        outcome: Outcome,
        completion: u32,
    ) -> Result<(), StoreError> {
        let promise = self.load_promise(id, invocation, name)?;
        let mut promise = promise.unwrap_or_default();
        let refused = promise.outcome.is_some().then(|| Failure::new(409, "promise was already completed"));
        // An invocation without a key stores no promise, so nothing would release the value.
        if refused.is_none() && object(invocation).is_some() {
            let outcome = self.set_outcome(&mut promise, outcome_to_stored(outcome))?;
            let mut waiters = std::mem::take(&mut promise.waiters);
            waiters.extend(self.take_waiters(id, invocation, name)?);
            for waiter in waiters {
                self.respond(waiter, Some(outcome.clone()))?;
            }
            self.save_promise(invocation, name, &promise);
        }
        self.notify(id, invocation, Notification::promise_completed(completion, refused))
    }
}
