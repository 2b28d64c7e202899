//! Counts completed invocations and lists unfinished ones, so that a new leader need not read all invocations.
//!
//! A *tally* is a row that counts the completed invocations of one service whose retention ends at about the same time.
//! That time is rounded up to a thousandth of the retention, and to at least a second. With a retention of one day, a
//! service thus begins a new tally every 86.4 seconds. The tally also points to the latest of the pages on which its
//! invocations wait for their [expiry](crate::deletion::expiry).
//!
//! Failed invocations have separate tallies for each handler, deployment, code and [cause](crate::cause_of). Error
//! messages can contain names, which would give each failure a tally of its own. A handler therefore has at most
//! [`CAUSES_MAX`] such tallies for each time, and one more tally counts its other failures.
//!
//! Start at [`Transaction::index_completion`]. `legacy::backfill` adds the invocations of earlier versions.

use std::ops::ControlFlow;

use abide_types::{Feature, InvocationId, Timestamp};
use bytes::Bytes;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_128;

use crate::action::Trouble;
use crate::apply::Transaction;
use crate::cause_of;
use crate::invocations::retention::{counted_until, listed_status};
use crate::keys::{self, TallyId};
use crate::proto::{Failures, Invocation, PageLink, RowList, Tally, TallyKind};
use crate::store::StoreError;

/// The most causes of failure that get their own tallies, for one handler and one rounded end of the retention.
pub const CAUSES_MAX: usize = 32;

impl TallyId {
    /// Returns the id of the tally that counts a completed invocation. `trouble` is the [`Trouble::of`] its row.
    pub(crate) fn of(row: &Invocation, trouble: Option<&Trouble>) -> Self {
        let until = listed_status(row).map_or(Timestamp(0), |_| counted_until(row));
        let service = row.target.as_ref().map_or("", |target| &target.service);
        let mut group = [&until.0.to_be_bytes(), service.as_bytes()].concat();
        let Some((trouble, (code, message))) = trouble.and_then(|trouble| Some((trouble, trouble.failure.as_ref()?)))
        else {
            let hash = xxh3_128(&group);
            return Self { until, hash };
        };
        group.extend(format!("\n{}", trouble.handler).bytes());
        // The upper half of the hash depends only on the time, the service and the handler. The tallies of a handler
        // are thus adjacent, and `choose_tally` can count them with one scan.
        let of_handler = xxh3_128(&group) << 64;
        let deployment = trouble.deployment.map_or(0, |id| id.0);
        group.extend(format!("\n{deployment}\n{code}\n{}", cause_of(message)).bytes());
        let hash = match row.tally_kind() {
            TallyKind::Unlimited => xxh3_128(&group),
            TallyKind::OwnCause => of_handler | xxh3_128(&group) >> 64,
            TallyKind::OtherCauses => of_handler,
        };
        Self { until, hash }
    }
}

/// Decodes a row of [`Table::Tally`](keys::Table::Tally).
///
/// # Errors
/// The row is invalid.
pub fn decode_tally(key: &[u8], row: Bytes) -> Result<(TallyId, Tally), StoreError> {
    let tally = keys::parse_tally(key).zip(Tally::decode(row).ok());
    tally.ok_or_else(|| StoreError::contradiction("decode a tally", key))
}

impl Failures {
    fn add(&mut self, trouble: &Trouble) {
        let message = trouble.failure.as_ref().map(|(_, message)| message);
        self.messages_differ |= message != Some(&self.message);
        self.since = self.since.min(trouble.since.0);
        self.latest = self.latest.max(trouble.since.0);
    }

    fn of(trouble: &Trouble) -> Self {
        let (code, message) = trouble.failure.clone().unwrap_or_default();
        Self {
            handler: trouble.handler.clone(),
            deployment: trouble.deployment.map(Bytes::from).unwrap_or_default(),
            code,
            message,
            messages_differ: false,
            since: trouble.since.0,
            latest: trouble.since.0,
        }
    }
}

impl Transaction<'_> {
    /// Lists a new invocation as unfinished, unless the index does not cover its id yet.
    pub(crate) fn index_creation(&mut self, id: &InvocationId) {
        if self.indexed.contains(id) {
            self.store.create(keys::unfinished(id), Bytes::new());
        }
    }

    /// Moves an invocation that has just completed from the list of unfinished invocations to its tally. The caller must
    /// [save it with its row list](Self::save_with_row_list).
    pub(crate) fn index_completion(&mut self, id: &InvocationId, row: &mut Invocation) -> Result<(), StoreError> {
        if !self.indexed.contains(id) {
            return Ok(());
        }
        self.store.delete(keys::unfinished(id));
        if !self.has(Feature::RowLists) {
            return self.count(id, row);
        }
        let list = RowList::of(self.store, id, row)?;
        let list = list.map(|list| RowList { is_indexed_failure: self.is_indexed_failure(row), ..list });
        let has_list = list.is_some();
        let page = self.add_to_tally(id, row, list)?;
        row.row_list_page = has_list.then_some(page.number);
        Ok(())
    }

    /// Sets `tally_kind` for an invocation that has just failed. The failure gets the tally of its own cause if that
    /// exists, or if the handler has fewer than [`CAUSES_MAX`] tallies for this time. Otherwise it is counted with the
    /// other causes.
    pub(crate) fn choose_tally(&self, row: &mut Invocation) -> Result<(), StoreError> {
        if !self.has(Feature::BoundedHistory) {
            return Ok(());
        }
        let Some(trouble) = Trouble::of(row) else {
            return Ok(());
        };
        row.set_tally_kind(TallyKind::OwnCause);
        let own = keys::tally(TallyId::of(row, Some(&trouble)));
        if self.store.get(&own)?.is_some() {
            return Ok(());
        }
        let of_handler = &own[..own.len() - size_of::<u64>()];
        let mut causes = 0;
        self.store.scan(of_handler, &keys::prefix_end(of_handler), &mut |_, _| {
            causes += 1;
            ControlFlow::Continue(())
        })?;
        if causes >= CAUSES_MAX {
            row.set_tally_kind(TallyKind::OtherCauses);
        }
        Ok(())
    }

    /// Adds a completed invocation to its tally and to the pages of that tally. Does nothing if the index does not
    /// cover its id yet.
    pub(crate) fn count(&mut self, id: &InvocationId, row: &Invocation) -> Result<(), StoreError> {
        if self.indexed.contains(id) {
            self.add_to_tally(id, row, None)?;
        }
        Ok(())
    }

    /// Returns the page that now has the invocation.
    fn add_to_tally(
        &mut self,
        id: &InvocationId,
        row: &Invocation,
        list: Option<RowList>,
    ) -> Result<PageLink, StoreError> {
        let trouble = Trouble::of(row);
        let tally_id = TallyId::of(row, trouble.as_ref());
        let mut tally = self.load_tally(tally_id)?.unwrap_or_else(|| Tally {
            service: row.target.as_ref().map_or_else(String::new, |target| target.service.clone()),
            failures: trouble.as_ref().map(Failures::of),
            has_other_causes: trouble.is_some() && row.tally_kind() == TallyKind::OtherCauses,
            ..Tally::default()
        });
        tally.count += 1;
        if let Some((failures, trouble)) = tally.failures.as_mut().zip(trouble) {
            failures.add(&trouble);
        }
        let page = self.enqueue(id, row, list, (tally_id, &mut tally))?;
        self.save_tally(tally_id, &tally);
        self.add_failure(id, row);
        Ok(page)
    }

    /// Subtracts a completed invocation from its tally, which is deleted when it reaches zero. The id stays on its
    /// page.
    pub(crate) fn uncount(&mut self, id: &InvocationId, row: &Invocation) -> Result<(), StoreError> {
        if self.indexed.contains(id) {
            let (tally_id, mut tally) = self.tally_with(id, row)?;
            tally.count = tally.count.saturating_sub(1);
            self.save_tally(tally_id, &tally);
            self.remove_failure(id, row);
        }
        Ok(())
    }

    /// Adds an invocation whose journal has expired to the page for the end of its retention. Only invocations that
    /// version 7 has counted need this, because that version adds an id to one page at a time.
    pub(crate) fn enqueue_again(&mut self, id: &InvocationId, row: &Invocation) -> Result<(), StoreError> {
        let (tally_id, mut tally) = self.tally_with(id, row)?;
        self.enqueue(id, row, None, (tally_id, &mut tally))?;
        self.save_tally(tally_id, &tally);
        Ok(())
    }

    /// Loads the tally that counts the invocation. A missing tally is an error.
    fn tally_with(&self, id: &InvocationId, row: &Invocation) -> Result<(TallyId, Tally), StoreError> {
        let tally_id = TallyId::of(row, Trouble::of(row).as_ref());
        let tally = self.load_tally(tally_id)?;
        let tally =
            tally.ok_or_else(|| StoreError::contradiction("find the tally of an invocation", &id.to_bytes()))?;
        Ok((tally_id, tally))
    }

    pub(super) fn load_tally(&self, id: TallyId) -> Result<Option<Tally>, StoreError> {
        let key = keys::tally(id);
        let row = self.store.get(&key)?;
        row.map(|row| Ok(decode_tally(&key, row)?.1)).transpose()
    }

    pub(super) fn save_tally(&mut self, id: TallyId, tally: &Tally) {
        match tally.count {
            0 => self.store.delete(keys::tally(id)),
            _ => self.store.put(keys::tally(id), tally.encode_to_vec().into()),
        }
    }
}
