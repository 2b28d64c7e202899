//! The index of the invocations that have completed with a failure, a cancellation or a kill.
//!
//! Failures are few, and operators look for them most. The index has an invocation while its
//! [tally](crate::deletion::tallies) counts it. It lacks the failures of versions before 13, so it is complete only when
//! those have expired. Start at [`has_all_failures`].

use std::ops::ControlFlow;

use abide_types::{Feature, InvocationId, Timestamp};
use bytes::Bytes;

use crate::apply::Transaction;
use crate::keys::{self, Table};
use crate::legacy::indexed::is_indexed;
use crate::proto::outcome::Outcome;
use crate::proto::{Invocation, Status};
use crate::store::{Lookup, StoreError};

/// Whether [`Table::Failed`] has all failures that are still retained `at` this time.
///
/// # Errors
/// A row cannot be read.
pub fn has_all_failures(store: &(impl Lookup + ?Sized), at: Timestamp) -> Result<bool, StoreError> {
    let Some(row) = store.row(&keys::table_start(Table::Failed))? else {
        return Ok(false);
    };
    let invalid = |_| StoreError::contradiction("decode the start of the index of failures", &row);
    let complete_from = u64::from_be_bytes(row[..].try_into().map_err(invalid)?);
    Ok(complete_from <= at.0 && is_indexed(store)?)
}

impl Invocation {
    /// Whether it has completed with a failure, a cancellation or a kill.
    pub fn has_failed(&self) -> bool {
        self.status() == Status::Completed
            && self.outcome.as_ref().is_some_and(|stored| matches!(stored.outcome, Some(Outcome::Failure(_))))
    }
}

impl Transaction<'_> {
    /// Creates the index when version 13 or later is announced for the first time.
    pub(crate) fn begin_failures(&mut self) -> Result<(), StoreError> {
        let key = keys::table_start(Table::Failed);
        if self.has(Feature::FailureIndex) && self.store.get(&key)?.is_none() {
            let complete_from = self.last_tally_time()?;
            self.store.put(key, Bytes::copy_from_slice(&complete_from.0.to_be_bytes()));
        }
        Ok(())
    }

    /// Whether a completed invocation belongs into the index.
    pub(crate) fn is_indexed_failure(&self, row: &Invocation) -> bool {
        self.has(Feature::FailureIndex) && row.has_failed()
    }

    pub(crate) fn add_failure(&mut self, id: &InvocationId, row: &Invocation) {
        if self.is_indexed_failure(row) {
            self.store.put(keys::failed(id), Bytes::new());
        }
    }

    pub(crate) fn remove_failure(&mut self, id: &InvocationId, row: &Invocation) {
        if self.is_indexed_failure(row) {
            self.store.delete(keys::failed(id));
        }
    }

    /// The time by which the retention of all counted invocations has ended. A store cannot be read backwards, so this
    /// searches for one bit after the other.
    fn last_tally_time(&self) -> Result<Timestamp, StoreError> {
        let mut last = 0;
        if self.has_tally_from(Timestamp(1))? {
            for bit in (0..u64::BITS).rev() {
                let later = last | 1 << bit;
                if self.has_tally_from(Timestamp(later))? {
                    last = later;
                }
            }
        }
        Ok(Timestamp(last))
    }

    fn has_tally_from(&self, time: Timestamp) -> Result<bool, StoreError> {
        let mut exists = false;
        self.store.scan(&keys::tallies_until(time), &keys::table_end(Table::Tally), &mut |_, _| {
            exists = true;
            ControlFlow::Break(())
        })?;
        Ok(exists)
    }
}
