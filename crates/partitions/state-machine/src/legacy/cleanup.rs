//! Applies the `Cleanup` of a leader before version 7, which has searched for expired invocations and lists them.

use abide_types::{Feature, InvocationId};

use crate::apply::Transaction;
use crate::deletion::retention::{ALL, journal_expires_at};
use crate::invocations::retention::expires_at;
use crate::proto::{Cleanup, Status};
use crate::store::StoreError;

impl Transaction<'_> {
    /// Deletes the listed invocations or their journals. The leader has read an earlier state, so each of them is
    /// checked again.
    pub(crate) fn delete_listed(&mut self, cleanup: &Cleanup) -> Result<(), StoreError> {
        let mut rows = match cleanup.rows_max {
            rows if rows > 0 && self.has(Feature::Terms) => rows as usize,
            _ => ALL,
        };
        for expired in &cleanup.expired {
            if rows == 0 {
                break;
            }
            let Some(id) = InvocationId::from_bytes(&expired.id) else {
                continue;
            };
            let Some(mut invocation) = self.load(&id)? else {
                continue;
            };
            let due = if expired.journal_only { journal_expires_at(&invocation) } else { expires_at(&invocation) };
            if invocation.incarnation != expired.incarnation
                || invocation.status() != Status::Completed
                || self.expiry_cutoff() < due
            {
                continue;
            }
            if expired.journal_only {
                self.shorten_journal(&id, &mut invocation, &mut rows)?;
                self.save(&id, &mut invocation)?;
            } else {
                self.delete_invocation_within(&id, invocation, &mut rows)?;
            }
        }
        Ok(())
    }
}
