//! Keeps the failed attempts of an invocation, so that a new leader continues its retry policy.
//!
//! They are in [`Invocation::retry`], or in [`Invocation::deferred`] while the invocation is in the backlog.

use abide_types::{Feature, InvocationId};

use crate::apply::Transaction;
use crate::proto::{Invocation, Retry};
use crate::store::StoreError;

impl Transaction<'_> {
    /// Stores the failed attempts and the delay of an invocation that backs off in the leader's memory, and not in the
    /// backlog. The caller saves the invocation.
    pub(crate) fn back_off(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        mut retry: Box<Retry>,
    ) -> Result<(), StoreError> {
        self.undefer(id, invocation)?;
        retry.at = self.at.0;
        invocation.retry = Some(retry);
        if self.has(Feature::CountedRetries) {
            invocation.retries = invocation.retries.saturating_add(1);
        }
        Ok(())
    }

    /// Notes that an attempt has stored a journal entry, which resets the counts of failures since the last entry.
    /// Earlier failures still count toward the handler's maximum of attempts, but not toward that of the next step.
    pub(crate) fn note_progress(&self, invocation: &mut Invocation) {
        let Some(retry) = &mut invocation.retry else {
            return;
        };
        retry.delay_ms = 0;
        if let Some(past) = &mut retry.attempts {
            past.retry_count = 0;
            past.streak = 0;
            past.last_entry_at = self.at.0;
            // Drop the failure, or each further step would write its message and stack trace again.
            past.last_failure = None;
        }
    }
}
