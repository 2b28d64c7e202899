//! Checks that the list of unfinished invocations, the tallies and the expiry pages agree with the invocations.

use std::collections::{BTreeMap, BTreeSet};

use super::{Check, CheckError, ensure};
use crate::action::Trouble;
use crate::deletion::expiry::{decode_page, page_time};
use crate::deletion::retention::journal_expires_at;
use crate::deletion::tallies::decode_tally;
use crate::invocations::retention::expires_at;
use crate::keys::{self, Table, TallyId};
use crate::legacy::indexed::Indexed;
use crate::proto::Status;

impl Check<'_> {
    pub(super) fn history(&mut self) -> Result<(), CheckError> {
        let indexed = Indexed::read(self.store)?;
        let mut expiring = BTreeSet::new();
        for (key, row) in self.rows(Table::Expiry)? {
            let ids = decode_page(&key, row)?.ids;
            ensure!(!ids.is_empty(), "the page {key:x?} is empty");
            expiring.extend(ids.into_iter().map(|id| (keys::number_in(&key), id)));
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
        Ok(())
    }
}
