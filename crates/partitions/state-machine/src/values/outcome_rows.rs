//! Stores and releases the [results](crate::values::outcomes) in the rows of invocations and promises. Start at
//! [`Transaction::set_outcome`].

use prost::Message as _;

use crate::apply::Transaction;
use crate::proto::{Failure, Outcome, SharedValue, outcome};
use crate::store::StoreError;
use crate::values::outcomes::{HasOutcome, MESSAGE_BYTES_KEPT, StoredOutcome};

impl Transaction<'_> {
    /// Replaces the result of a row that the caller saves, and returns it.
    pub(crate) fn set_outcome(
        &mut self,
        row: &mut impl HasOutcome,
        outcome: Outcome,
    ) -> Result<StoredOutcome, StoreError> {
        self.release_outcome(row)?;
        let stored = self.store_outcome(outcome);
        row.put_outcome(stored.clone());
        Ok(stored)
    }

    /// Like [`Self::set_outcome`], for a result whose value is stored already.
    pub(crate) fn refer_to_outcome(
        &mut self,
        row: &mut impl HasOutcome,
        outcome: StoredOutcome,
    ) -> Result<(), StoreError> {
        self.release_outcome(row)?;
        if let Some(value) = &outcome.shared {
            self.retain(value, &[])?;
        }
        row.put_outcome(outcome);
        Ok(())
    }

    /// Removes the result of a row.
    pub(crate) fn release_outcome(&mut self, row: &mut impl HasOutcome) -> Result<(), StoreError> {
        let shared = row.take_outcome().and_then(|outcome| outcome.shared);
        shared.map_or(Ok(()), |value| self.release(&value.root))
    }

    /// The result of a row, for one more waiter. If an earlier version has left a large value in the row, the value
    /// moves out and `save` stores the row, so that the next waiter does not read it again.
    pub(crate) fn outcome_for_waiter<Row: HasOutcome>(
        &mut self,
        row: &mut Row,
        save: impl FnOnce(&mut Self, &Row),
    ) -> Result<Option<StoredOutcome>, StoreError> {
        let Some(stored) = row.take_outcome() else {
            return Ok(None);
        };
        match &stored.inline.outcome {
            // The tally of a failure depends on its message, which therefore stays.
            Some(outcome::Outcome::Success(value)) if self.is_large(value.len()) => {
                let moved = self.set_outcome(row, stored.inline)?;
                save(self, row);
                Ok(Some(moved))
            }
            _ => {
                row.put_outcome(stored.clone());
                Ok(Some(stored))
            }
        }
    }

    /// Moves a large result into a new value.
    fn store_outcome(&mut self, mut inline: Outcome) -> StoredOutcome {
        let shared = match &mut inline.outcome {
            Some(outcome::Outcome::Success(value)) => self.store_if_large(value),
            Some(outcome::Outcome::Failure(failure)) => self.store_failure(failure),
            None => None,
        };
        StoredOutcome { inline, shared: shared.map(Box::new) }
    }

    /// The value has no stack trace, so that it is also the failure of a notification.
    fn store_failure(&mut self, failure: &mut Failure) -> Option<SharedValue> {
        let stacktrace = failure.stacktrace.take();
        let value = self.is_large(failure.encoded_len()).then(|| {
            let value = self.store_value(&failure.encode_to_vec());
            let kept = failure.message.floor_char_boundary(MESSAGE_BYTES_KEPT);
            (failure.message, failure.metadata) = (failure.message[..kept].to_owned(), Vec::new());
            value
        });
        failure.stacktrace = stacktrace;
        value
    }
}
