//! Stores and releases the [results](crate::values::outcomes) in the rows of invocations and promises. Start at
//! [`Transaction::set_outcome`].

use prost::Message as _;

use crate::apply::Transaction;
use crate::proto::{Failure, Outcome, SharedValue, outcome};
use crate::store::StoreError;
use crate::values::outcomes::{HasOutcome, MESSAGE_BYTES_KEPT, StoredOutcome};

impl Transaction<'_> {
    /// Replaces the result in `row`, and returns it in its stored form. A large result moves into a shared value. The
    /// caller saves the row.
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

    /// Removes the result from `row`, and releases its shared value if it has one.
    pub(crate) fn release_outcome(&mut self, row: &mut impl HasOutcome) -> Result<(), StoreError> {
        let shared = row.take_outcome().and_then(|outcome| outcome.shared);
        shared.map_or(Ok(()), |value| self.release(&value.root))
    }

    /// Returns the result in `row` for another waiter, or `None` if it has none yet.
    ///
    /// An earlier version may have left a large value in the row. That value moves into a shared value and `save`
    /// stores the smaller row, so that the next waiter does not read it again.
    pub(crate) fn outcome_for_waiter<Row: HasOutcome>(
        &mut self,
        row: &mut Row,
        save: impl FnOnce(&mut Self, &Row) -> Result<(), StoreError>,
    ) -> Result<Option<StoredOutcome>, StoreError> {
        let Some(stored) = row.take_outcome() else {
            return Ok(None);
        };
        match &stored.inline.outcome {
            // A large failure stays in the row, because its message determines which tally counts it.
            Some(outcome::Outcome::Success(value)) if self.is_large(value.len()) => {
                let moved = self.set_outcome(row, stored.inline)?;
                save(self, row)?;
                Ok(Some(moved))
            }
            _ => {
                row.put_outcome(stored.clone());
                Ok(Some(stored))
            }
        }
    }

    /// Converts a result to its stored form. A large result moves into a new shared value.
    fn store_outcome(&mut self, mut inline: Outcome) -> StoredOutcome {
        let shared = match &mut inline.outcome {
            Some(outcome::Outcome::Success(value)) => self.store_if_large(value),
            Some(outcome::Outcome::Failure(failure)) => self.store_failure(failure),
            None => None,
        };
        StoredOutcome { inline, shared: shared.map(Box::new) }
    }

    /// Stores a large failure as a shared value, and shortens `failure` to the part that stays in the row. Returns
    /// `None` for a small failure. The value leaves out the stack trace, so that a notification can use it unchanged.
    fn store_failure(&mut self, failure: &mut Failure) -> Option<SharedValue> {
        let stacktrace = failure.stacktrace.take();
        let value = self.is_large(failure.encoded_len()).then(|| {
            let value = self.store_value(&failure.encode_to_vec());
            let kept = failure.message.floor_char_boundary(MESSAGE_BYTES_KEPT);
            failure.message = failure.message[..kept].to_owned();
            failure.metadata = Vec::new();
            value
        });
        failure.stacktrace = stacktrace;
        value
    }
}
