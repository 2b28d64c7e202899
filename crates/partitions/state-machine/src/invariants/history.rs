//! Checks that the indexes of unfinished and of failed invocations, the tallies and the expiry pages agree with the
//! invocations.

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{InvocationId, Timestamp};

use super::{Check, CheckError, ensure};
use crate::action::Trouble;
use crate::deletion::expiry::{decode_page, page_time};
use crate::deletion::retention::journal_expires_at;
use crate::deletion::row_lists::page_with_list;
use crate::deletion::tallies::decode_tally;
use crate::invocations::failures::has_all_failures;
use crate::invocations::retention::{counted_until, expires_at, listed_status};
use crate::keys::{self, Table, TallyId};
use crate::legacy::indexed::Indexed;
use crate::proto::{ExpiryPage, RowList, Status};

impl Check<'_> {
    pub(super) fn history(&mut self) -> Result<(), CheckError> {
        let indexed = Indexed::read(self.store)?;
        let mut expiring = BTreeSet::new();
        for (key, row) in self.rows(Table::Expiry)? {
            let page = decode_page(&key, row)?;
            ensure!(page.invocations().next().is_some(), "the page {key:x?} is empty");
            self.row_lists(&key, &page)?;
            expiring.extend(page.invocations().map(|id| (keys::number_in(&key), id.clone())));
        }
        let mut unfinished = BTreeSet::new();
        let mut counts = BTreeMap::new();
        for (id, row) in self.invocations.iter().filter(|(id, _)| indexed.contains(id)) {
            if row.status() != Status::Completed {
                unfinished.insert(keys::unfinished(id));
                continue;
            }
            *counts.entry(TallyId::of(row, Trouble::of(row).as_ref())).or_default() += 1;
            let is_due_at = |at| expiring.contains(&(Some(page_time(at)), id.into()));
            ensure!(
                is_due_at(expires_at(row)) || is_due_at(journal_expires_at(row).min(expires_at(row))),
                "{id} will never expire"
            );
        }
        let mut found = self.rows(Table::Unfinished)?;
        found.remove(&keys::table_start(Table::Unfinished));
        let found: BTreeSet<_> = found.into_keys().collect();
        ensure!(found == unfinished, "the index has {found:x?} instead of {unfinished:x?}");
        let mut found = BTreeMap::new();
        for (key, row) in self.rows(Table::Tally)? {
            let (id, tally) = decode_tally(&key, row)?;
            found.insert(id, tally.count);
        }
        ensure!(found == counts, "the tallies are {found:?} instead of {counts:?}");
        self.failures(indexed)
    }

    /// Checks that the index of failures has only failures, and all that outlast the time from which it is complete.
    fn failures(&mut self, indexed: Indexed) -> Result<(), CheckError> {
        let mut found = self.rows(Table::Failed)?;
        let is_begun = found.remove(&keys::table_start(Table::Failed)).is_some();
        for (id, row) in
            self.invocations.iter().filter(|(id, row)| is_begun && indexed.contains(id) && row.has_failed())
        {
            let is_found = found.remove(&keys::failed(id)).is_some();
            let last_moment = Timestamp(counted_until(row).0.saturating_sub(1));
            let is_needed = listed_status(row).is_some() && has_all_failures(self.store, last_moment)?;
            ensure!(is_found || !is_needed, "the index of failures lacks {id}");
        }
        ensure!(found.is_empty(), "the index of failures has the other rows {found:x?}");
        Ok(())
    }

    /// Checks that each row list of a page belongs to a completed invocation that links to it, and names all its rows. A
    /// list may name rows that were deleted since.
    fn row_lists(&self, key: &[u8], page: &ExpiryPage) -> Result<(), CheckError> {
        let mut seen = BTreeSet::new();
        for list in &page.row_lists {
            let owner = InvocationId::from_bytes(&list.id).and_then(|id| self.invocations.get_key_value(&id));
            let Some((id, row)) = owner.filter(|(_, row)| row.status() == Status::Completed) else {
                return Err(CheckError::Violated(format!("no completed invocation has the row list {list:?}")));
            };
            ensure!(seen.insert(id), "{id} has two row lists");
            let is_linked = page_with_list(row)
                .is_some_and(|(tally, link)| keys::expiry(tally, &link) == key && tally.until.0 == page.counted_until);
            ensure!(is_linked && list.created_at == row.created_at, "{id} does not link to its row list {list:?}");
            let is_indexed_failure = self.store.get(&keys::failed(id))?.is_some();
            ensure!(list.is_indexed_failure == is_indexed_failure, "{id} has the wrong row list {list:?}");
            let listed: BTreeSet<_> = list.keys(id).collect();
            let present = RowList::of(self.store, id, row)?;
            ensure!(
                present.as_ref().is_some_and(|present| present.keys(id).all(|key| listed.contains(&key))),
                "{id} has the row list {list:?} instead of {present:?}"
            );
        }
        Ok(())
    }
}
