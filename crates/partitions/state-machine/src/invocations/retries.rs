//! Keeps the failed attempts of an invocation, so that a new leader continues its retry policy.
//!
//! They are in [`Invocation::retry`], or in [`Invocation::deferred`] while the invocation is in the backlog.

use abide_types::InvocationId;

use crate::apply::Transaction;
use crate::proto::{Invocation, Retry};
use crate::store::StoreError;

impl Transaction<'_> {
    /// Stores a back-off that passes in the memory of the leader. The caller saves the invocation.
    pub(crate) fn back_off(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        mut retry: Box<Retry>,
    ) -> Result<(), StoreError> {
        self.undefer(id, invocation)?;
        retry.at = self.at.0;
        invocation.retry = Some(retry);
        Ok(())
    }

    /// An attempt has stored an entry. The failures still count toward the maximum of the handler, but not toward that
    /// of the next step.
    pub(crate) fn note_progress(&self, invocation: &mut Invocation) {
        let Some(retry) = &mut invocation.retry else {
            return;
        };
        retry.delay_ms = 0;
        if let Some(past) = &mut retry.attempts {
            (past.retry_count, past.streak) = (0, 0);
            past.last_entry_at = self.at.0;
            // Each further step would write its texts again.
            past.last_failure = None;
        }
    }
}
