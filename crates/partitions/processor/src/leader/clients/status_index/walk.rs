//! Counts and lists the stored invocations of a partition in small steps, while commands continue to change them.
//!
//! If the state machine's index is complete, a walk reads the tallies, the unfinished invocations, and the latest
//! completed ones of each service. The number of other completed invocations then does not matter. Without the index, a
//! walk reads the rows of all invocations. Start at [`Walk::step`].

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_partition_client::summary::Listed;
use abide_state_machine::keys::{self, Table, TallyId};
use abide_state_machine::proto::{self as state, PageLink, Status};
use abide_state_machine::{
    Ended, Resting, Store, StoreError, Trouble, counted_until, decode_tally, is_indexed, listed_status, read_page,
};
use abide_types::{InvocationId, PartitionKey, Timestamp};
use bytes::Bytes;
use prost::Message as _;

use super::destinations::Destinations;
use super::lists::{LATEST_MAX, Services};
use crate::leader::clients::troubles::Troubles;

/// Rows that are read in one step. The partition does nothing else meanwhile.
pub(super) const ROWS_A_STEP: usize = 500;
/// A step ends early after this many bytes: rows can contain the results of their invocations.
pub(super) const BYTES_A_STEP: usize = 1 << 20;

/// What a walk reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The first step decides: it uses the index if that covers all invocations, and the rows otherwise.
    Undecided,
    Index,
    /// The rows of all invocations.
    Rows,
}

/// What a walk has counted, and where it continues.
pub(super) struct Walk {
    pub(super) counted: Services,
    pub(super) troubles: Troubles,
    pub(super) destinations: Destinations,
    /// The completed invocations that were read, until the index takes them.
    pub(super) completed: Vec<Ended>,
    /// The same for the resting ones.
    pub(super) resting: Vec<(InvocationId, Resting)>,
    source: Source,
    /// The expiry time of the first tallies that are not read yet. `None` if no tallies remain to be read.
    next_tallies: Option<Timestamp>,
    /// The ID at which the reading of invocations continues. `None` after the last invocation.
    next: Option<InvocationId>,
    /// The pages that remain to be read, by service.
    pages: BTreeMap<String, Pages>,
}

/// The progress of a walk through the pages that list the completed invocations of one service.
#[derive(Default)]
struct Pages {
    /// For each tally, its latest unread page and the number of its invocations that are not found yet. Ordered by
    /// [`PageLink::created_until`], so that the page with the latest invocations is read first.
    unread: BTreeMap<(u64, TallyId), (PageLink, u64)>,
    /// The highest [`PageLink::created_until`] of a page that had already been deleted. Each page links to the one
    /// before it, so the earlier pages of its tally cannot be found.
    lost_until: u64,
    /// The number of invocations on the pages that were read.
    examined: usize,
}

/// What a step has read.
#[derive(Default)]
struct Cost {
    rows: usize,
    bytes: usize,
}

impl Cost {
    fn add(&mut self, bytes: usize) {
        self.rows += 1;
        self.bytes += bytes;
    }

    fn is_reached(&self) -> bool {
        self.rows >= ROWS_A_STEP || self.bytes >= BYTES_A_STEP
    }
}

impl Walk {
    pub(super) fn new(source: Source) -> Self {
        Self {
            counted: Services::default(),
            troubles: Troubles::default(),
            destinations: Destinations::default(),
            completed: Vec::new(),
            resting: Vec::new(),
            source,
            next_tallies: None,
            next: Some(InvocationId::new(PartitionKey(0), [0; 16])),
            pages: BTreeMap::new(),
        }
    }

    /// Whether the walk has passed the position at which it counts an invocation. For a completed invocation, `until`
    /// is the end of its retention, which is the position of its tally.
    pub(super) fn has_passed(&self, id: &InvocationId, until: Option<Timestamp>) -> bool {
        match until.filter(|_| self.source == Source::Index) {
            Some(until) => self.next_tallies.is_none_or(|next| until < next),
            None => self.next.is_none_or(|next| *id < next),
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.next.is_none() && self.pages.is_empty()
    }

    /// Whether a walk that has ended has seen each completed invocation.
    pub(super) fn has_read_all(&self) -> bool {
        self.source == Source::Rows || self.counted.lists_all_completed()
    }

    /// Reads the next rows, and returns their number.
    pub(super) fn step(&mut self, store: &dyn Store) -> Result<usize, StoreError> {
        if self.source == Source::Undecided {
            self.source = Source::Rows;
            if is_indexed(store)? {
                self.source = Source::Index;
                // Skip the tallies at time 0, which count the invocations without a retention.
                self.next_tallies = Some(Timestamp(1));
            }
        }
        let mut cost = Cost::default();
        while !cost.is_reached() && !self.has_ended() {
            match (self.next_tallies, self.next) {
                (Some(from), _) => self.read_tallies(store, from, &mut cost)?,
                (None, Some(from)) => self.read_invocations(store, &from, &mut cost)?,
                (None, None) => self.read_next_page(store, &mut cost)?,
            }
        }
        Ok(cost.rows)
    }

    /// Counts the tallies from the time `from` on. Never stops between two tallies with the same time, so that
    /// [`Self::has_passed`] needs to compare only times.
    fn read_tallies(&mut self, store: &dyn Store, from: Timestamp, cost: &mut Cost) -> Result<(), StoreError> {
        let mut rows = Vec::new();
        let mut last = None;
        self.next_tallies = None;
        store.scan(&keys::tallies_until(from), &keys::table_end(Table::Tally), &mut |key, row| {
            let until = keys::number_in(key);
            if cost.is_reached() && until != last {
                self.next_tallies = until.map(Timestamp);
                return ControlFlow::Break(());
            }
            last = until;
            cost.add(row.len());
            rows.push(decode_tally(key, row.clone()));
            ControlFlow::Continue(())
        })?;
        for row in rows {
            let (id, tally) = row?;
            self.counted.count_completed(&tally.service, id.until, tally.count);
            self.troubles.add_tally(id.until, &tally);
            let unread = &mut self.pages.entry(tally.service).or_default().unread;
            unread.extend(tally.last.map(|last| ((last.created_until, id), (last, tally.count))));
        }
        Ok(())
    }

    fn read_invocations(&mut self, store: &dyn Store, from: &InvocationId, cost: &mut Cost) -> Result<(), StoreError> {
        let is_indexed = self.source == Source::Index;
        let (from, to) = if is_indexed {
            (keys::unfinished(from), keys::table_end(Table::Unfinished))
        } else {
            (keys::invocation(from), keys::table_end(Table::Invocation))
        };
        let mut failure = None;
        self.next = None;
        store.scan(&from, &to, &mut |key, row| {
            let Some(id) = keys::parse_invocation(key) else {
                return ControlFlow::Continue(());
            };
            if cost.is_reached() {
                self.next = Some(id);
                return ControlFlow::Break(());
            }
            cost.add(row.len());
            let row = if is_indexed { read_row(store, &id, cost) } else { Ok(decode(row.clone())) };
            match row {
                Ok(row) => row.into_iter().for_each(|row| self.count(id, row)),
                Err(error) => failure = Some(error),
            }
            ControlFlow::Continue(())
        })?;
        failure.map_or(Ok(()), Err)
    }

    fn count(&mut self, id: InvocationId, row: state::Invocation) {
        self.troubles.change(None, Trouble::of(&row).as_ref());
        self.completed.extend(Ended::of(id, &row));
        if let Some(resting) = Resting::of(&row) {
            self.destinations.change(None, Some(&resting));
            self.resting.push((id, resting));
        }
        let created_at = Timestamp(row.created_at);
        let status = listed_status(&row);
        let until = counted_until(&row);
        let service = row.target.map(|target| target.service);
        let listed = Listed { created_at, id };
        self.counted.change(service.unwrap_or_default(), listed, until, None, status);
    }

    /// Reads the unread page that can have the latest invocations of one service, and lists them. Finishes the service
    /// when it has no more pages, or [`LATEST_MAX`] invocations were examined.
    fn read_next_page(&mut self, store: &dyn Store, cost: &mut Cost) -> Result<(), StoreError> {
        let Some((service, mut pages)) = self.pages.pop_first() else {
            return Ok(());
        };
        let next = pages.unread.pop_last();
        let Some(((_, tally), (link, mut missing))) = next.filter(|_| pages.examined < LATEST_MAX) else {
            let until = next.map_or(0, |(_, (link, _))| link.created_until);
            self.counted.forget_completed(&service, Timestamp(until.max(pages.lost_until)));
            return Ok(());
        };
        cost.add(0);
        match read_page(store, tally, &link)? {
            None => pages.lost_until = pages.lost_until.max(link.created_until),
            Some(page) => {
                pages.examined += page.invocations().count();
                for id in page.invocations().filter_map(|id| InvocationId::from_bytes(id)) {
                    // An operator may have purged the invocation, and a new invocation may have the same ID.
                    let is_listed = |row: &state::Invocation| {
                        listed_status(row) == Some(Status::Completed)
                            && row.target.as_ref().is_some_and(|target| target.service == service)
                    };
                    if let Some(row) = read_row(store, &id, cost)?.filter(is_listed) {
                        let created_at = Timestamp(row.created_at);
                        self.counted.remember_completed(&service, Listed { created_at, id });
                        self.completed.extend(Ended::of(id, &row));
                        missing = missing.saturating_sub(1);
                    }
                }
                // Follow the link only while invocations are missing. If journals expire before results, the earlier
                // pages of a tally are gone, and their invocations are on later pages.
                if let Some(link) = page.previous.filter(|_| missing > 0) {
                    pages.unread.insert((link.created_until, tally), (link, missing));
                }
            }
        }
        self.pages.insert(service, pages);
        Ok(())
    }
}

fn read_row(store: &dyn Store, id: &InvocationId, cost: &mut Cost) -> Result<Option<state::Invocation>, StoreError> {
    let row = store.get(&keys::invocation(id))?;
    cost.add(row.as_ref().map_or(0, Bytes::len));
    Ok(row.and_then(decode))
}

/// A damaged row is skipped here. It stops the partition when it is used.
fn decode(row: Bytes) -> Option<state::Invocation> {
    state::Invocation::decode(row).ok()
}
