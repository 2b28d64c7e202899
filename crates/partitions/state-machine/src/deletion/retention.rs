//! Deletes completed invocations, and the state and promises of workflows, when their retention has
//! passed.
//!
//! A command deletes a limited number of rows, because the partition does nothing else meanwhile.
//! [`crate::deletion::expiry`] knows which are due. Start at [`Transaction::forget_within`].

use std::borrow::Cow;
use std::ops::ControlFlow;

use abide_types::{Feature, InvocationId, Timestamp};
use bytes::Bytes;

use crate::apply::Transaction;
use crate::invocations::lifecycle::{expires_at, listed_status, retained_until};
use crate::keys::{self, Table, TimerKey, TimerKind};
use crate::proto::{self, Invocation, Status};
use crate::store::StoreError;

/// The number of rows that a timer or an effect deletes. Another one deletes the rest.
pub(crate) const EXPIRED_ROWS_MAX: usize = 10_000;
/// No limit.
const ALL: usize = usize::MAX;

impl Transaction<'_> {
    /// Orders upkeep, or deletes the invocations that a leader before version 7 has found. It read an earlier state, so
    /// each one is checked again.
    pub(crate) fn clean_up(&mut self, cleanup: &proto::Cleanup) -> Result<(), StoreError> {
        if cleanup.completes_names {
            self.complete_names();
        }
        if cleanup.expired.is_empty() && 0 < cleanup.rows_max {
            self.allowance.rows += cleanup.rows_max as usize;
            self.note_seen(cleanup.seen);
        }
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
                || self.expiry() < due
            {
                continue;
            }
            if expired.journal_only {
                self.shorten_journal(&id, &mut invocation, &mut rows)?;
                self.save(&id, &mut invocation);
            } else {
                self.forget_within(&id, invocation, &mut rows)?;
            }
        }
        Ok(())
    }

    /// Deletes all rows of a completed invocation, because a new one takes its id.
    pub(crate) fn forget(&mut self, id: &InvocationId, invocation: Invocation) -> Result<(), StoreError> {
        self.forget_within(id, invocation, &mut { ALL }).map(drop)
    }

    /// Deletes up to `rows` rows of a completed invocation, its own row last. Returns whether all are deleted.
    pub(crate) fn forget_within(
        &mut self,
        id: &InvocationId,
        mut invocation: Invocation,
        rows: &mut usize,
    ) -> Result<bool, StoreError> {
        self.shorten_journal(id, &mut invocation, rows)?;
        if invocation.journal_length > 0 || !self.delete_workflow(&invocation, rows)? {
            self.save(id, &mut invocation);
            return Ok(false);
        }
        *rows = rows.saturating_sub(1);
        if let Some(timer) = self.expiry_of_workflow(id, &invocation) {
            self.disarm_timer(&timer);
        }
        self.report_status(id, &invocation, listed_status(&invocation), None);
        self.report_trouble(id, None);
        self.remove_names(id, &invocation);
        self.release_awakeables(id, &invocation);
        self.uncount(id, &invocation)?;
        self.release_outcome(&mut invocation)?;
        self.store.delete(keys::invocation(id));
        Ok(true)
    }

    /// Deletes the journal and the events, as far as the record has room. The caller saves the invocation.
    pub(crate) fn delete_journal(&mut self, id: &InvocationId, invocation: &mut Invocation) -> Result<(), StoreError> {
        self.with_journal_rows(|this, rows| this.shorten_journal(id, invocation, rows))
    }

    /// Deletes the state and promises of a workflow when its retention has passed.
    pub(crate) fn expire_workflow_later(&mut self, id: &InvocationId, invocation: &Invocation) {
        if let Some(timer) = self.expiry_of_workflow(id, invocation) {
            self.arm_timer(timer, invocation);
        }
    }

    /// The timer that deletes the state and promises of a completed workflow, if they still belong to
    /// it.
    fn expiry_of_workflow(&self, id: &InvocationId, invocation: &Invocation) -> Option<TimerKey> {
        workflow_of(invocation).filter(|_| self.has(Feature::Terms))?;
        Some(TimerKey {
            due: retained_until(invocation, invocation.completion_retention_ms),
            kind: TimerKind::Expire,
            invocation: *id,
            completion_id: 0,
        })
    }

    /// Deletes the state and promises of a workflow. What follows belongs to its next run.
    pub(crate) fn expire_workflow(&mut self, timer: TimerKey, mut invocation: Invocation) -> Result<(), StoreError> {
        // If the clock is in doubt, the rows remain until the invocation is purged.
        let is_early = self.has(Feature::WrongClocks) && self.expiry() < timer.due;
        if invocation.status() != Status::Completed || is_early {
            return Ok(());
        }
        if self.delete_workflow(&invocation, &mut { EXPIRED_ROWS_MAX })? {
            invocation.workflow_deleted = true;
            self.save_unmodified(&timer.invocation, &invocation);
        } else {
            self.arm_timer(timer, &invocation);
        }
        Ok(())
    }

    /// Deletes up to `rows` rows of the invocation's workflow. Returns whether all are deleted.
    fn delete_workflow(&mut self, invocation: &Invocation, rows: &mut usize) -> Result<bool, StoreError> {
        let Some((service, key)) = workflow_of(invocation) else {
            return Ok(true);
        };
        for table in [Table::State, Table::Promise, Table::PromiseWaiter] {
            if !self.delete_some(&keys::object_of(table, &service, key), rows)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Deletes all rows with a prefix.
    pub(crate) fn delete_prefix(&mut self, prefix: &Bytes) -> Result<(), StoreError> {
        self.delete_some(prefix, &mut { ALL }).map(drop)
    }

    /// Deletes up to `rows` rows with a prefix. Returns whether all are deleted.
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

/// The service and key of the workflow that this invocation has run, if its rows still belong to
/// it.
fn workflow_of(invocation: &Invocation) -> Option<(Cow<'_, str>, &str)> {
    let target = invocation.target.as_ref()?;
    if target.handler_kind() != proto::HandlerKind::Run || invocation.workflow_deleted {
        return None;
    }
    let service = keys::service_in(invocation.concurrency_scope.as_deref(), &target.service);
    Some((service, target.key.as_deref().unwrap_or_default()))
}

/// When the journal of a completed invocation can be deleted.
pub fn journal_expires_at(invocation: &Invocation) -> Timestamp {
    retained_until(invocation, invocation.journal_retention_ms)
}
