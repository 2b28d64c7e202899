//! The promises of workflows.
//!
//! Each handler that waits for a promise has a row of its own, so that a further one does not
//! rewrite the others.

use abide_service_protocol::{Failure, Notification, Outcome};
use abide_types::{Feature, InvocationId};
use prost::Message as _;

use crate::apply::Transaction;
use crate::convert::{outcome_from_stored, outcome_to_stored};
use crate::journal_commands::{object, sink};
use crate::keys;
use crate::lifecycle::decode_row;
use crate::proto::{Invocation, Promise, Sink, SinkKind};
use crate::store::StoreError;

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
        let row = self
            .store
            .get(&keys::promise(&object.service, &object.key, name))?;
        row.map(|row| decode_row("decode promise", id, row))
            .transpose()
    }

    fn save_promise(&mut self, invocation: &Invocation, name: &str, promise: &Promise) {
        if let Some(object) = object(invocation) {
            self.store.put(
                keys::promise(&object.service, &object.key, name),
                promise.encode_to_vec().into(),
            );
        }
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
        if let Some(outcome) = promise.outcome {
            let outcome = outcome_from_stored(outcome);
            return self.notify(id, invocation, Notification::promise(completion, outcome));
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

    /// Removes the handlers that wait for a promise.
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
        self.take_rows(id, &prefix)
    }

    pub(crate) fn peek_promise(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        name: &str,
        completion: u32,
    ) -> Result<(), StoreError> {
        let promise = self.load_promise(id, invocation, name)?;
        let outcome = promise.and_then(|promise| promise.outcome);
        let outcome = outcome.map(outcome_from_stored);
        let notification = Notification::promise_peeked(completion, outcome);
        self.notify(id, invocation, notification)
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
        let refused =
            (promise.outcome.is_some()).then(|| Failure::new(409, "promise was already completed"));
        if refused.is_none() {
            let outcome = outcome_to_stored(outcome);
            let mut waiters = std::mem::take(&mut promise.waiters);
            waiters.extend(self.take_waiters(id, invocation, name)?);
            for waiter in waiters {
                self.respond(waiter, Some(outcome.clone()));
            }
            promise.outcome = Some(outcome);
            self.save_promise(invocation, name, &promise);
        }
        self.notify(
            id,
            invocation,
            Notification::promise_completed(completion, refused),
        )
    }
}
