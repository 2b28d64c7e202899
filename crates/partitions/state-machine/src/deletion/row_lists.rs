//! Deletes an expired invocation without reading it.
//!
//! An expired invocation is a whole retention old, so each read of its rows would reach the disk. At its completion,
//! its [page](super::expiry) therefore gets a *row list*, which names all its rows. For example, the list of a workflow
//! names row 0 of its journal and its state entry `order`.
//!
//! A list is only a cache, and a stale one would delete the rows of a later run with the same id. The row of the
//! invocation therefore links to its page, and each change *discards* the list: the page keeps only the id, for which
//! [`super::retention`] reads the rows. Saving an invocation does that, and so do deleting it and changing the rows of
//! [its workflow](crate::state::access).
//!
//! Start at [`RowList::of`] and [`Transaction::delete_row_lists`].

use std::ops::ControlFlow;

use abide_types::{InvocationId, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use crate::action::{Action, Trouble};
use crate::apply::Transaction;
use crate::deletion::expiry::{page_time, read_page};
use crate::deletion::retention::{workflow_of, workflow_tables};
use crate::invocations::events::event_numbers;
use crate::invocations::names::names_of;
use crate::invocations::retention::expires_at;
use crate::journal::reads::journal_rows;
use crate::keys::{self, Table, TallyId};
use crate::proto::{ExpiryPage, Invocation, PageLink, Promise, RowList, Status};
use crate::store::{Store, StoreError};

/// The most bytes for the names of a workflow's rows. Higher: larger workflows expire without reads. Lower: a completion
/// scans fewer rows.
const WORKFLOW_BYTES_MAX: usize = 1024;

impl RowList {
    /// Lists the rows of a completed invocation. Returns `None` if deleting them takes more than their keys.
    pub(crate) fn of(store: &dyn Store, id: &InvocationId, row: &Invocation) -> Result<Option<Self>, StoreError> {
        if is_needed_for_deletion(row) {
            return Ok(None);
        }
        let names = names_of(row).into_iter().filter(|_| row.is_named);
        let mut list = Self {
            id: Bytes::from(id),
            created_at: row.created_at,
            journal: journal_rows(row).collect(),
            events: event_numbers(row).collect(),
            names: names.map(keys::name_hash).collect(),
            ..Self::default()
        };
        let is_whole = match workflow_of(row) {
            Some((service, key)) => list.add_workflow(store, workflow_tables(row), &service, key)?,
            None => true,
        };
        Ok(is_whole.then_some(list))
    }

    /// Adds the rows of a workflow. Returns `false` if they are too many, or if one refers to a shared value.
    fn add_workflow(
        &mut self,
        store: &dyn Store,
        tables: &[Table],
        service: &str,
        key: &str,
    ) -> Result<bool, StoreError> {
        let mut bytes = 0;
        for &table in tables {
            let prefix = keys::object_of(table, service, key);
            let mut is_whole = true;
            store.scan(&prefix, &keys::prefix_end(&prefix), &mut |key, value| {
                let rest = [&key[..1], &key[prefix.len()..]].concat();
                bytes += rest.len();
                is_whole = bytes <= WORKFLOW_BYTES_MAX && !may_share_value(table, value);
                self.workflow = prefix.slice(1..);
                self.workflow_rows.push(rest.into());
                if is_whole { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            if !is_whole {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The keys of all rows of the invocation `id`, which must be that of this list.
    pub(crate) fn keys(&self, id: &InvocationId) -> impl Iterator<Item = Bytes> {
        let journal = self.journal.iter().map(|index| keys::journal(id, *index));
        let events = self.events.iter().map(|number| keys::event(id, *number));
        let names = self.names.iter().map(|hash| keys::hashed_name(*hash, id));
        let workflow = self.workflow_rows.iter().filter_map(|row| {
            let (table, rest) = row.split_at_checked(1)?;
            Some(Bytes::from([table, &self.workflow, rest].concat()))
        });
        let failure = self.is_indexed_failure.then(|| keys::failed(id));
        journal.chain(events).chain(names).chain(workflow).chain(failure).chain([keys::invocation(id)])
    }

    /// How much of a record's allowance the deletion uses. As without a list, events and names are free.
    pub(super) fn allowance(&self) -> usize {
        1 + self.journal.len() + self.workflow_rows.len()
    }
}

/// Whether the deletion of a completed invocation has to read its row.
fn is_needed_for_deletion(row: &Invocation) -> bool {
    let is_in_incident = Trouble::of(row).is_some();
    let has_references = row.shares_values || row.shared_outcome.is_some() || row.awakeable_owner.is_some();
    let has_long_journal = row.indexed_from > 0 || row.next_callee > 0;
    let has_timer = workflow_of(row).is_some() && !row.expires_without_timer;
    is_in_incident || has_references || has_long_journal || has_timer
}

fn may_share_value(table: Table, row: &Bytes) -> bool {
    match table {
        Table::State => row.is_empty(),
        Table::Promise => !Promise::decode(row.clone()).is_ok_and(|promise| promise.shared_outcome.is_none()),
        _ => false,
    }
}

/// Returns the page that has received the row list of an invocation, or `None` if it never had a list.
pub(crate) fn page_with_list(row: &Invocation) -> Option<(TallyId, PageLink)> {
    let number = row.row_list_page?;
    let link = PageLink { due: page_time(expires_at(row)), number, created_until: 0 };
    Some((TallyId::of(row, None), link))
}

impl Transaction<'_> {
    /// Deletes the invocations with row lists on the due page with this `key`, and removes them from `page`. Subtracts
    /// their rows from `rows`, and stops at zero. Returns the number of deleted invocations.
    ///
    /// A list is short, so it is deleted at once even if that exceeds `rows`.
    pub(super) fn delete_row_lists(
        &mut self,
        key: &[u8],
        page: &mut ExpiryPage,
        rows: &mut usize,
    ) -> Result<u64, StoreError> {
        if page.row_lists.is_empty() {
            return Ok(0);
        }
        let invalid = || StoreError::contradiction("delete the listed rows of invocations", key);
        let counted_until = Timestamp(page.counted_until);
        let tally_id = keys::tally_of_page(key, counted_until).ok_or_else(invalid)?;
        let mut tally = self.load_tally(tally_id)?.ok_or_else(invalid)?;
        let mut deleted = 0;
        while let Some(list) = page.row_lists.pop_if(|_| *rows > 0) {
            let id = InvocationId::from_bytes(&list.id).ok_or_else(invalid)?;
            for row in list.keys(&id) {
                // Before version 13, an object that has replaced the workflow can store large values in the same rows.
                if row[0] == Table::State as u8 { self.delete_state(row)? } else { self.store.delete(row) }
            }
            *rows = rows.saturating_sub(list.allowance());
            deleted += 1;
            // The tally at time 0 has the invocations without a retention, which are not listed.
            if counted_until > Timestamp(0) {
                self.actions.push(Action::StatusChanged {
                    id,
                    service: tally.service.clone(),
                    created_at: Timestamp(list.created_at),
                    counted_until,
                    from: Some(Status::Completed),
                    to: None,
                });
            }
        }
        tally.count = tally.count.saturating_sub(deleted);
        self.save_tally(tally_id, &tally);
        Ok(deleted)
    }

    /// Replaces the row list of an invocation by its id. Does nothing if it has no list.
    pub(crate) fn discard_row_list(&mut self, id: &InvocationId, row: &Invocation) -> Result<(), StoreError> {
        let Some((tally_id, link)) = page_with_list(row) else {
            return Ok(());
        };
        let Some(mut page) = read_page(self.store, tally_id, &link)? else {
            return Ok(());
        };
        if let Some(position) = page.row_lists.iter().position(|list| list.id[..] == id.to_bytes()) {
            let list = page.row_lists.remove(position);
            page.ids.push(list.id);
            self.store.put(keys::expiry(tally_id, &link), page.encode_to_vec().into());
        }
        Ok(())
    }
}
