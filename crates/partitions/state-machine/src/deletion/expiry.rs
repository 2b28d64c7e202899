//! The index of completed invocations by the time at which they expire.
//!
//! One index row for each invocation would be expensive, because each row has a fixed cost. A row of this index is
//! therefore a *page*: it lists invocations of one [tally](crate::deletion::tallies) that expire in the same second.
//! Pages are sorted by that time. A purge does not remove an id from its page, so the invocation is checked again when
//! the page is due. For most invocations, the page has a [row list](super::row_lists) instead of the id, and needs no
//! such check.
//!
//! The journal of an invocation can expire before its result. The id is then on two pages: a *journal page* for the
//! earlier time, and an ordinary page for the later time. For example, an invocation completes at 12:00:00.3, and
//! retains its journal for an hour and its result for a day. Its journal page is due at 13:00:01, and its ordinary page
//! at 12:00:01 on the next day.
//!
//! Each ordinary page links to the previous page of its tally. A new leader follows these links to find the invocations
//! that completed last. Journal pages are not linked. Start at [`Transaction::enqueue`], which adds an id, and
//! [`Transaction::expire_due`], which deletes what is due.

use abide_types::{Feature, InvocationId, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use crate::apply::Transaction;
use crate::deletion::retention::journal_expires_at;
use crate::invocations::retention::{expires_at, first_deletion_at};
use crate::keys::{self, TallyId};
use crate::proto::{ExpiryPage, Invocation, PageLink, RowList, Status, Tally};
use crate::store::{Store, StoreError};

/// A page of this size is full. Pages are kept small, because adding an invocation copies the whole page.
const PAGE_BYTES_MAX: usize = 1500;

/// Returns the due time of the pages for rows that expire `at`: that time, rounded up to a whole second.
pub(crate) fn page_time(at: Timestamp) -> u64 {
    at.0.div_ceil(1000).saturating_mul(1000)
}

/// Reads the page of `tally` to which `link` points. Returns `None` if the page has expired and was deleted.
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

impl ExpiryPage {
    /// The ids of all invocations on the page, with and without row lists.
    pub fn invocations(&self) -> impl Iterator<Item = &Bytes> {
        self.ids.iter().chain(self.row_lists.iter().map(|list| &list.id))
    }
}

impl Transaction<'_> {
    /// Adds a completed invocation to the pages for the times at which its rows expire, and returns the last of them.
    /// That page gets `list` if there is one, and otherwise the id. Updates the links in `tally`, which the caller must
    /// save.
    pub(crate) fn enqueue(
        &mut self,
        id: &InvocationId,
        invocation: &Invocation,
        list: Option<RowList>,
        (tally_id, tally): (TallyId, &mut Tally),
    ) -> Result<PageLink, StoreError> {
        let only_id = || ExpiryPage { ids: vec![Bytes::from(id)], ..ExpiryPage::default() };
        let mut due = page_time(first_deletion_at(invocation));
        let mut last_due = page_time(expires_at(invocation));
        if !self.has(Feature::BoundedHistory) {
            // Without journal pages, `enqueue_again` adds the id for the later time when the journal is deleted.
            last_due = due;
        }
        if due < last_due {
            let hash = !tally_id.hash;
            let pages = (TallyId { hash, ..tally_id }, tally.last_journals);
            let first = ExpiryPage { is_for_journals: true, ..ExpiryPage::default() };
            tally.last_journals = Some(self.add_to_page(only_id(), invocation, due, pages, first)?);
            due = last_due;
        }
        let addition = match list {
            Some(list) => {
                ExpiryPage { row_lists: vec![list], counted_until: tally_id.until.0, ..ExpiryPage::default() }
            }
            None => only_id(),
        };
        let first = ExpiryPage { previous: tally.last, ..ExpiryPage::default() };
        let link = self.add_to_page(addition, invocation, due, (tally_id, tally.last), first)?;
        tally.last = Some(link);
        Ok(link)
    }

    /// Adds the content of `addition` to a page with the time `due`, and returns the link to that page.
    ///
    /// `previous` is the page that the tally has used last. It gets the addition if it has the same time and is not
    /// full. Otherwise the next page with room does. If that page has to be created, its links and its kind are taken
    /// from `first`.
    fn add_to_page(
        &mut self,
        addition: ExpiryPage,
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
        loop {
            let key = keys::expiry(tally_id, &link);
            match self.store.get(&key)? {
                Some(page) if page.len() >= PAGE_BYTES_MAX => link.number = link.number.wrapping_add(1),
                // Protobuf decodes concatenated messages as one, so appending the bytes appends the invocation.
                Some(page) => {
                    break self.store.put(key, [&page[..], &addition.encode_to_vec()].concat().into());
                }
                None => {
                    let page =
                        ExpiryPage { previous: first.previous, is_for_journals: first.is_for_journals, ..addition };
                    self.heads.expiry.note(&key);
                    break self.store.create(key, page.encode_to_vec().into());
                }
            }
        }
        Ok(link)
    }

    /// Deletes up to `rows` rows of the invocations on the pages that are due, beginning with the earliest page.
    /// Returns the number of invocations that are now deleted completely.
    ///
    /// An id leaves its page when nothing remains to be done for it, and a page is deleted with its last id.
    pub(crate) fn expire_due(&mut self, mut rows: usize) -> Result<u64, StoreError> {
        let time = self.expiry_cutoff();
        let mut deleted = 0;
        while rows > 0
            && let Some((key, row)) = self.heads.expiry.first(self.store, time.0)?
        {
            let mut page = decode_page(&key, row)?;
            let due = keys::number_in(&key).unwrap_or_default();
            // The lists come first. A purged run can have left its id on the page that has the list of the next run.
            // That id would delete the run, and the list would then subtract it from its tally again.
            deleted += self.delete_row_lists(&key, &mut page, &mut rows)?;
            while let Some(id) = page.ids.last().filter(|_| rows > 0) {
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
            if page.invocations().next().is_none() {
                self.store.delete(key);
            } else {
                self.store.put(key, page.encode_to_vec().into());
            }
        }
        Ok(deleted)
    }

    /// Processes one id of a page with the time `due`. Deletes the whole invocation if it has expired, or else its
    /// journal if the page is for that time.
    ///
    /// Deletes at most `rows` rows, and subtracts them from `rows`. An id for which there is nothing to delete counts
    /// as one row.
    pub(super) fn expire(
        &mut self,
        id: &InvocationId,
        due: u64,
        is_for_journals: bool,
        rows: &mut usize,
    ) -> Result<Step, StoreError> {
        match self.load(id)?.filter(|row| row.status() == Status::Completed) {
            Some(row) if expires_at(&row) <= self.expiry_cutoff() => {
                Ok(if self.delete_invocation_within(id, row, rows)? { Step::Deleted } else { Step::Unfinished })
            }
            Some(mut row) if page_time(journal_expires_at(&row)) == due => {
                *rows -= usize::from(row.journal_length == 0);
                self.shorten_journal(id, &mut row, rows)?;
                self.save_with_row_list(id, &mut row);
                if row.journal_length > 0 {
                    return Ok(Step::Unfinished);
                }
                if !is_for_journals {
                    self.enqueue_again(id, &row)?;
                }
                Ok(Step::Kept)
            }
            // The invocation was deleted earlier. If a new one has taken its id, that one gets its own page.
            _ => {
                *rows -= 1;
                Ok(Step::Kept)
            }
        }
    }
}

/// The result of processing one id of a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The invocation is deleted completely. The id leaves the page.
    Deleted,
    /// Only the journal had expired and is deleted, or there was nothing to delete. The id leaves the page.
    Kept,
    /// The allowance has run out. The id stays on the page, and a later record continues with it.
    Unfinished,
}
