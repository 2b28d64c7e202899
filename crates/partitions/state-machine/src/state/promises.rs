//! The promises of workflows.
//!
//! Each handler that waits for a promise has a row of its own, so that adding a waiter does not rewrite the others.

use abide_service_protocol::{Failure, Notification, Outcome};
use abide_types::{Feature, InvocationId};
use bytes::Bytes;
use prost::Message as _;

use crate::apply::Transaction;
use crate::convert::{outcome_from_stored, outcome_to_stored};
use crate::keys;
use crate::proto::{self, Invocation, Promise, Sink, SinkKind};
use crate::state::access::OpenObject;
use crate::store::{StoreError, decode_row};
use crate::values::outcomes::StoredOutcome;

impl Transaction<'_> {
    pub(crate) fn get_promise(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        name: &str,
        completion: u32,
    ) -> Result<(), StoreError> {
        let Some(workflow) = self.open_object(invocation)? else {
            return Ok(());
        };
        let promise = self.load_promise(id, &workflow, name)?;
        let is_new = promise.is_none();
        let mut promise = promise.unwrap_or_default();
        if let Some(outcome) = self.promise_outcome(&workflow, name, &mut promise)? {
            let notification = Notification::promise(completion, outcome_from_stored(outcome.inline));
            return self.notify_shared(id, invocation, notification, outcome.shared);
        }
        let waiter = self.sink(id, invocation, completion, SinkKind::Promise);
        if !self.has(Feature::Terms) {
            promise.waiters.push(waiter);
            return self.save_promise(&workflow, name, &promise);
        }
        self.add_waiter(&workflow, name, &waiter)?;
        if is_new {
            self.save_promise(&workflow, name, &promise)?;
        }
        Ok(())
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
        let outcome = match self.open_object(invocation)? {
            Some(workflow) => {
                let mut promise = self.load_promise(id, &workflow, name)?.unwrap_or_default();
                self.promise_outcome(&workflow, name, &mut promise)?
            }
            None => None,
        };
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
        // An invocation without a key stores no promise, so nothing would release the value.
        let refused = match self.open_object(invocation)? {
            Some(workflow) => self.resolve_promise(id, &workflow, name, outcome_to_stored(outcome))?,
            None => None,
        };
        self.notify(id, invocation, Notification::promise_completed(completion, refused))
    }

    /// Stores the result of a promise, and answers its waiters. Returns a failure if it has a result already.
    pub(crate) fn resolve_promise(
        &mut self,
        id: &InvocationId,
        workflow: &OpenObject,
        name: &str,
        outcome: proto::Outcome,
    ) -> Result<Option<Failure>, StoreError> {
        let mut promise = self.load_promise(id, workflow, name)?.unwrap_or_default();
        if promise.outcome.is_some() {
            return Ok(Some(Failure::new(409, "promise was already completed")));
        }
        let outcome = self.set_outcome(&mut promise, outcome)?;
        let mut waiters = std::mem::take(&mut promise.waiters);
        let prefix = keys::promise_waiters_of(&workflow.name.service, &workflow.name.key, name);
        waiters.extend(self.take_sink_rows(id, &prefix)?);
        for waiter in waiters {
            self.respond(waiter, Some(outcome.clone()))?;
        }
        self.save_promise(workflow, name, &promise)?;
        Ok(None)
    }

    fn load_promise(
        &self,
        id: &InvocationId,
        workflow: &OpenObject,
        name: &str,
    ) -> Result<Option<Promise>, StoreError> {
        let row = self.store.get(&keys::promise(&workflow.name.service, &workflow.name.key, name))?;
        row.map(|row| decode_row("decode promise", id, row)).transpose()
    }

    fn save_promise(&mut self, workflow: &OpenObject, name: &str, promise: &Promise) -> Result<(), StoreError> {
        let key = keys::promise(&workflow.name.service, &workflow.name.key, name);
        self.put_row_of(workflow, key, promise.encode_to_vec().into())
    }

    fn promise_outcome(
        &mut self,
        workflow: &OpenObject,
        name: &str,
        promise: &mut Promise,
    ) -> Result<Option<StoredOutcome>, StoreError> {
        self.outcome_for_waiter(promise, |this, row| this.save_promise(workflow, name, row))
    }

    fn add_waiter(&mut self, workflow: &OpenObject, name: &str, waiter: &Sink) -> Result<(), StoreError> {
        let (lsn, index) = self.unique();
        let key = keys::promise_waiter(&workflow.name.service, &workflow.name.key, name, lsn, index);
        self.put_row_of(workflow, key, waiter.encode_to_vec().into())
    }
}
