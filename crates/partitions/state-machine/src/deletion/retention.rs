//! Deletes the rows of a completed invocation, and the state and promises of a completed workflow.
//!
//! The partition does nothing else while it deletes, so the functions here take a budget, `rows`. They subtract each
//! deleted row from it and stop at zero. The row of the invocation is deleted last and records the progress, so that a
//! later record can continue.
//!
//! [`crate::deletion::expiry`] decides which invocations are due. An operator's purge uses the same functions. Start at
//! [`Transaction::delete_invocation_within`].
//!
//! The row of an invocation stays for at least a minute. With a shorter retention, a timer therefore deletes the state
//! and promises of a workflow earlier.

use std::borrow::Cow;
use std::ops::ControlFlow;

use abide_types::{Feature, InvocationId, Timestamp};
use bytes::Bytes;

use crate::apply::Transaction;
use crate::invocations::retention::{expires_at, listed_status, retained_until};
use crate::keys::{self, Table, TimerKey, TimerKind};
use crate::proto::{self, Invocation, Status};
use crate::store::StoreError;

/// The most rows that one timer or one effect of an attempt deletes. A later timer or effect deletes the rest.
pub(crate) const EXPIRED_ROWS_MAX: usize = 10_000;
/// A budget without a limit.
pub(crate) const ALL: usize = usize::MAX;

impl Transaction<'_> {
    /// Applies a `Cleanup`, which adds `rows_max` to the allowance of this record's upkeep.
    pub(crate) fn clean_up(&mut self, cleanup: &proto::Cleanup) -> Result<(), StoreError> {
        if cleanup.completes_names {
            self.complete_names();
        }
        if !cleanup.expired.is_empty() {
            return self.delete_listed(cleanup);
        }
        if cleanup.rows_max > 0 {
            self.allowance.rows += cleanup.rows_max as usize;
            self.note_seen(cleanup.seen);
        }
        Ok(())
    }

    /// Deletes all rows of a completed invocation at once, because a new invocation takes its id.
    pub(crate) fn delete_invocation(&mut self, id: &InvocationId, invocation: Invocation) -> Result<(), StoreError> {
        self.delete_invocation_within(id, invocation, &mut { ALL }).map(drop)
    }

    /// Deletes up to `rows` rows of a completed invocation: its journal, then the rows of its workflow, and last its
    /// own row and index entries.
    ///
    /// Returns `true` if the invocation is gone. Returns `false` if the budget has run out; the progress is saved then.
    pub(crate) fn delete_invocation_within(
        &mut self,
        id: &InvocationId,
        mut invocation: Invocation,
        rows: &mut usize,
    ) -> Result<bool, StoreError> {
        self.shorten_journal(id, &mut invocation, rows)?;
        if invocation.journal_length > 0 || !self.delete_workflow(&invocation, rows)? {
            self.save(id, &mut invocation)?;
            return Ok(false);
        }
        *rows = rows.saturating_sub(1);
        self.discard_row_list(id, &invocation)?;
        if let Some(timer) = self.expiry_of_workflow(id, &invocation) {
            self.disarm_timer(&timer);
        }
        self.report_status(id, &invocation, listed_status(&invocation), None);
        self.report_row(id, None);
        self.remove_names(id, &invocation);
        self.release_awakeables(id, &invocation);
        self.uncount(id, &invocation)?;
        self.release_outcome(&mut invocation)?;
        self.store.delete(keys::invocation(id));
        Ok(true)
    }

    /// Deletes as much of the journal as [`crate::JOURNAL_ROWS_MAX`] still allows in this record. The events are
    /// deleted with the last row. The caller saves the invocation.
    pub(crate) fn delete_journal(&mut self, id: &InvocationId, invocation: &mut Invocation) -> Result<(), StoreError> {
        self.with_journal_rows(|this, rows| this.shorten_journal(id, invocation, rows))
    }

    /// Sets the timer that deletes the state and promises of a completed workflow at the end of its retention, unless
    /// its page is due then. Does nothing for other invocations. The caller saves the invocation.
    pub(crate) fn expire_workflow_later(&mut self, id: &InvocationId, invocation: &mut Invocation) {
        let Some(timer) = self.expiry_of_workflow(id, invocation) else {
            return;
        };
        if !self.has(Feature::UntimedWorkflows) {
            return self.arm_timer(timer, invocation);
        }
        if timer.due == expires_at(invocation) {
            invocation.expires_without_timer = true;
        } else {
            self.arm_timer(timer, invocation);
        }
    }

    /// Returns the timer that deletes the state and promises of a completed workflow. Returns `None` if the invocation
    /// is not the run of a workflow, if these rows are deleted already, or if it has no timer.
    pub(crate) fn expiry_of_workflow(&self, id: &InvocationId, invocation: &Invocation) -> Option<TimerKey> {
        if !self.has(Feature::Terms) {
            return None;
        }
        workflow_of(invocation).filter(|_| !invocation.expires_without_timer)?;
        Some(TimerKey {
            due: retained_until(invocation, invocation.completion_retention_ms),
            kind: TimerKind::Expire,
            invocation: *id,
            completion_id: 0,
        })
    }

    /// Deletes the state and promises of a workflow when its timer fires. If there are too many rows, the timer is set
    /// again. After the deletion, new state and promises under the same key belong to the next run.
    pub(crate) fn expire_workflow(&mut self, timer: TimerKey, mut invocation: Invocation) -> Result<(), StoreError> {
        if invocation.status() != Status::Completed || self.has_fired_early(&timer) {
            return Ok(());
        }
        if self.delete_workflow(&invocation, &mut { EXPIRED_ROWS_MAX })? {
            invocation.workflow_deleted = true;
            self.save_unmodified(&timer.invocation, &invocation)?;
        } else {
            self.arm_timer(timer, &invocation);
        }
        Ok(())
    }

    /// While the clock is in doubt, the timer of a workflow may fire too early. Its rows then remain until the
    /// invocation itself is deleted.
    fn has_fired_early(&self, timer: &TimerKey) -> bool {
        if !self.has(Feature::WrongClocks) {
            return false;
        }
        self.expiry_cutoff() < timer.due
    }

    /// Deletes the state and promises of a [forgotten](crate::is_forgotten) run at once, because a handler or an operator
    /// is about to use its key. Whatever they write then belongs to the next run.
    pub(crate) fn expire_workflow_now(&mut self, id: &InvocationId, mut run: Invocation) -> Result<(), StoreError> {
        if run.workflow_deleted {
            return Ok(());
        }
        if let Some(timer) = self.expiry_of_workflow(id, &run) {
            self.disarm_timer(&timer);
        }
        self.delete_workflow(&run, &mut { ALL })?;
        run.workflow_deleted = true;
        self.save_unmodified(id, &run)
    }

    /// Deletes up to `rows` rows of the state, promises and promise waiters of the workflow that the invocation has
    /// run. Returns `true` if none remain, or if the invocation has no such rows.
    fn delete_workflow(&mut self, invocation: &Invocation, rows: &mut usize) -> Result<bool, StoreError> {
        let Some((service, key)) = workflow_of(invocation) else {
            return Ok(true);
        };
        for &table in workflow_tables(invocation) {
            if !self.delete_some(&keys::object_of(table, &service, key), rows)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Deletes all rows whose keys begin with `prefix`.
    pub(crate) fn delete_prefix(&mut self, prefix: &Bytes) -> Result<(), StoreError> {
        self.delete_some(prefix, &mut { ALL }).map(drop)
    }

    /// Deletes up to `rows` rows whose keys begin with `prefix`, and releases the shared values of state entries and
    /// promises among them. Returns `true` if no such row remains.
    pub(crate) fn delete_some(&mut self, prefix: &Bytes, rows: &mut usize) -> Result<bool, StoreError> {
        let mut found = Vec::new();
        let mut complete = true;
        self.store.scan(prefix, &keys::prefix_end(prefix), &mut |key, _| {
            if found.len() == *rows {
                complete = false;
                return ControlFlow::Break(());
            }
            found.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        })?;
        *rows -= found.len();
        for row in found {
            match row[0] {
                table if table == Table::State as u8 => self.delete_state(row)?,
                table if table == Table::Promise as u8 => self.delete_promise(row)?,
                _ => self.store.delete(row),
            }
        }
        Ok(complete)
    }
}

/// Returns the service and the key of the workflow that the invocation has run. Returns `None` if it is not the run of
/// a workflow, or if the state and promises of this run are deleted already.
pub(super) fn workflow_of(invocation: &Invocation) -> Option<(Cow<'_, str>, &str)> {
    let target = invocation.target.as_ref()?;
    if target.handler_kind() != proto::HandlerKind::Run || invocation.workflow_deleted {
        return None;
    }
    let service = keys::service_in(invocation.concurrency_scope.as_deref(), &target.service);
    Some((service, target.key.as_deref().unwrap_or_default()))
}

/// The tables with the rows of a workflow that expire with its `run`.
pub(super) fn workflow_tables(run: &Invocation) -> &'static [Table] {
    if run.is_state_taken {
        &[Table::Promise, Table::PromiseWaiter]
    } else {
        &[Table::State, Table::Promise, Table::PromiseWaiter]
    }
}

/// When the journal of a completed invocation can be deleted.
pub fn journal_expires_at(invocation: &Invocation) -> Timestamp {
    retained_until(invocation, invocation.journal_retention_ms)
}
