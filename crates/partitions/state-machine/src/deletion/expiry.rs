//! The index of completed invocations by the time when they expire.
//!
//! A row costs more than its bytes, so a *page* has the ids of many invocations: those of one [tally](crate::deletion::tallies)
//! that expire in the same second. An id stays on its page if the invocation is deleted earlier, so each is checked
//! when it is due.
//!
//! The pages of a tally link to each other in the order of their completions, so that a new leader finds the latest
//! invocations. An invocation whose journal expires first is on a second page for that time, which is outside of this
//! order. Start at [`Transaction::enqueue`] and [`Transaction::expire_due`].

use abide_types::{Feature, InvocationId, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use crate::apply::Transaction;
use crate::deletion::retention::journal_expires_at;
use crate::invocations::lifecycle::{expires_at, first_deletion_at};
use crate::keys::{self, TallyId};
use crate::proto::{ExpiryPage, Invocation, PageLink, Status, Tally};
use crate::store::{Store, StoreError};

/// The size up to which a page grows. Each append copies it.
const PAGE_BYTES_MAX: usize = 1500;

/// The time of the pages for what expires `at`.
pub(crate) fn page_time(at: Timestamp) -> u64 {
    at.0.div_ceil(1000).saturating_mul(1000)
}

/// Reads a page of a tally, unless it has expired.
///
/// # Errors
/// The row cannot be read.
pub fn read_page(store: &dyn Store, tally: TallyId, link: &PageLink) -> Result<Option<ExpiryPage>, StoreError> {
    let key = keys::expiry(tally, link);
    store.get(&key)?.map(|row| decode_page(&key, row)).transpose()
}

pub(crate) fn decode_page(key: &[u8], row: Bytes) -> Result<ExpiryPage, StoreError> {
    ExpiryPage::decode(row).map_err(|_| StoreError::contradiction("decode expiring invocations", key))
}

impl Transaction<'_> {
    /// Adds a completed invocation to the pages of its tally, for the times when its rows expire. The caller saves the
    /// tally.
    pub(crate) fn enqueue(
        &mut self,
        id: &InvocationId,
        invocation: &Invocation,
        (tally_id, tally): (TallyId, &mut Tally),
    ) -> Result<(), StoreError> {
        let mut due = page_time(first_deletion_at(invocation));
        let last_due = page_time(expires_at(invocation));
        if due < last_due && self.has(Feature::BoundedHistory) {
            let hash = !tally_id.hash;
            let pages = (TallyId { hash, ..tally_id }, tally.last_journals);
            let first = ExpiryPage { is_for_journals: true, ..ExpiryPage::default() };
            tally.last_journals = Some(self.add_to_page(id, invocation, due, pages, first)?);
            due = last_due;
        }
        let first = ExpiryPage { previous: tally.last, ..ExpiryPage::default() };
        tally.last = Some(self.add_to_page(id, invocation, due, (tally_id, tally.last), first)?);
        Ok(())
    }

    /// Adds an invocation to the page `previous` or to a later one, and returns that page. A new page begins as
    /// `first`.
    fn add_to_page(
        &mut self,
        id: &InvocationId,
        invocation: &Invocation,
        due: u64,
        (tally_id, previous): (TallyId, Option<PageLink>),
        first: ExpiryPage,
    ) -> Result<PageLink, StoreError> {
        let mut link = PageLink {
            due,
            number: previous.map_or(0, |last| last.number.wrapping_add((last.due != due).into())),
            created_until: previous.map_or(0, |last| last.created_until).max(invocation.created_at),
        };
        let addition = ExpiryPage { ids: vec![Bytes::from(id)], ..ExpiryPage::default() };
        loop {
            let key = keys::expiry(tally_id, &link);
            match self.store.get(&key)? {
                Some(page) if PAGE_BYTES_MAX <= page.len() => link.number = link.number.wrapping_add(1),
                // Concatenated messages decode as one.
                Some(page) => {
                    break self.store.put(key, [&page[..], &addition.encode_to_vec()].concat().into());
                }
                None => {
                    let ids = addition.ids;
                    self.heads.expiry.note(&key);
                    break self.store.create(key, ExpiryPage { ids, ..first }.encode_to_vec().into());
                }
            }
        }
        Ok(link)
    }

    /// Deletes up to `rows` rows that have expired. Returns the number of deleted invocations.
    pub(crate) fn expire_due(&mut self, mut rows: usize) -> Result<u64, StoreError> {
        let (time, mut deleted) = (self.expiry(), 0);
        while 0 < rows
            && let Some((key, row)) = self.heads.expiry.first(self.store, time.0)?
        {
            let (mut page, due) = (decode_page(&key, row)?, keys::number_in(&key).unwrap_or_default());
            while let Some(id) = page.ids.last().filter(|_| 0 < rows) {
                let step = match InvocationId::from_bytes(id) {
                    Some(id) => self.expire(&id, due, page.is_for_journals, &mut rows)?,
                    None => {
                        return Err(StoreError::contradiction("decode expiring invocations", &key));
                    }
                };
                deleted += u64::from(step == Step::Deleted);
                if step != Step::Unfinished {
                    page.ids.pop();
                }
            }
            if page.ids.is_empty() { self.store.delete(key) } else { self.store.put(key, page.encode_to_vec().into()) }
        }
        Ok(deleted)
    }

    /// Deletes the expired rows of an invocation on a page with the time `due`, or `rows` of them.
    fn expire(
        &mut self,
        id: &InvocationId,
        due: u64,
        is_for_journals: bool,
        rows: &mut usize,
    ) -> Result<Step, StoreError> {
        match self.load(id)?.filter(|row| row.status() == Status::Completed) {
            Some(row) if expires_at(&row) <= self.expiry() => {
                Ok(if self.forget_within(id, row, rows)? { Step::Deleted } else { Step::Unfinished })
            }
            Some(mut row) if page_time(journal_expires_at(&row)) == due => {
                *rows -= usize::from(row.journal_length == 0);
                self.shorten_journal(id, &mut row, rows)?;
                self.save(id, &mut row);
                if 0 < row.journal_length {
                    return Ok(Step::Unfinished);
                }
                if !is_for_journals {
                    self.enqueue_again(id, &row)?;
                }
                Ok(Step::Passed)
            }
            // It was deleted earlier. Another invocation with its id is on another page.
            _ => {
                *rows -= 1;
                Ok(Step::Passed)
            }
        }
    }
}

/// What has become of an id on a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Its invocation is deleted.
    Deleted,
    /// Nothing else of it has expired.
    Passed,
    /// The next record continues with it.
    Unfinished,
}
