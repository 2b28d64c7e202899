//! Decides whether a suspended handler has received what it awaits.
//!
//! A handler awaits a combination of notifications, which its *await tree* describes. A [`Wait`] evaluates that tree
//! against the journal. [`Waits`] caches the evaluations, so that a further notification does not read the whole
//! journal again.
//!
//! The cache only saves time. Each wait can be computed again from the rows, so it can be dropped at any time.

use std::collections::BTreeMap;

use abide_service_protocol::awaiting::{IsFailure, Progress};
use abide_service_protocol::{Await, Notification, NotificationId};
use abide_types::InvocationId;
use bytes::Bytes;

use crate::journal::notification_index::{INDEXED_FROM, first_arrival};
use crate::journal::reads::visit_journal;
use crate::proto::Invocation;
use crate::store::{Store, StoreError};

/// The waits of shorter journals are not cached, because evaluating them again is cheap.
const JOURNAL_LENGTH_MIN: u32 = 64;
/// The most notifications that all cached waits together may await. A single wait may exceed this limit.
const LEAVES_MAX: usize = 32 * 1024;

/// The await tree of a suspended handler, evaluated against the journal up to the entry `next`.
#[derive(Debug, Clone)]
pub(crate) struct Wait {
    incarnation: u64,
    /// The encoded await tree.
    awaiting: Bytes,
    /// The number of entries that the handler has certainly seen.
    replayed: u32,
    pub(crate) progress: Progress,
    /// The first entry of the journal that is not evaluated.
    next: u32,
    /// Whether the tree awaits a named signal that the handler has already seen. The handler may be waiting for another
    /// signal of that name, or only for the rest of the tree. Any other awaited notification therefore resumes it.
    is_ambiguous: bool,
    /// Whether an awaited notification has arrived, apart from the seen signals and cancellations that are skipped.
    has_news: bool,
}

impl Wait {
    /// Creates the wait from the await tree in the row of an invocation. Returns `None` if the tree cannot be decoded.
    pub(crate) fn of(invocation: &Invocation) -> Option<Self> {
        Some(Self {
            incarnation: invocation.incarnation,
            awaiting: invocation.awaiting.clone(),
            replayed: invocation.replayed,
            progress: Progress::new(&Await::decode(invocation.awaiting.clone()).ok()?),
            next: 0,
            is_ambiguous: false,
            has_news: false,
        })
    }

    /// Evaluates the journal entries from `next` on. It either reads these entries, or looks up the awaited
    /// notifications in the [index](crate::journal::notification_index). Both give the same result, so it does
    /// whichever costs less.
    pub(crate) fn catch_up(
        &mut self,
        store: &dyn Store,
        id: &InvocationId,
        invocation: &Invocation,
    ) -> Result<(), StoreError> {
        let length = invocation.journal_length;
        let from = std::mem::replace(&mut self.next, length);
        let lookups = self.progress.len().max(INDEXED_FROM as usize);
        let read_until = match invocation.indexed_from.max(from) {
            first if invocation.indexed_from > 0 && lookups < (first..length).len() => first,
            _ => length,
        };
        let mut index = from;
        visit_journal(store, id, invocation, from..read_until, &mut |entry| {
            if entry.rest.is_notification()
                && let Ok(notification) = Notification::decode(&entry.outline())
            {
                let is_failure = IsFailure(notification.is_failure());
                self.add(&notification.id, index, is_failure);
            }
            index += 1;
        })?;
        if read_until == length {
            return Ok(());
        }
        for awaited in Vec::from_iter(self.progress.awaited().cloned()) {
            // The same signal can arrive many times. Only two arrivals matter: the first one, and the first one that
            // the handler has not seen.
            for from in [read_until, self.replayed.max(read_until)] {
                let Some((index, is_failure)) = first_arrival(store, id, &awaited, from)? else {
                    break;
                };
                self.add(&awaited, index, is_failure);
            }
        }
        Ok(())
    }

    /// Evaluates the notification at `index` of the journal.
    fn add(&mut self, id: &NotificationId, index: u32, is_failure: IsFailure) {
        let is_seen = index < self.replayed;
        match id {
            id if !self.progress.awaits(id) => {}
            // Cancellations and named signals can arrive repeatedly. Those that the handler has consumed must not
            // count, or it could never suspend again.
            id if is_seen && *id == NotificationId::CANCEL => {}
            NotificationId::NamedSignal(_) if is_seen => self.is_ambiguous = true,
            id => {
                self.progress.complete(id, is_failure);
                self.has_news = true;
            }
        }
    }

    /// Whether the handler has to resume.
    pub(crate) fn has_ended(&self) -> bool {
        self.progress.is_satisfied() || self.is_ambiguous && self.has_news
    }
}

/// Whether the entries of the attempt that is just suspending already give the handler what it awaits.
///
/// If each step is a request, a handler suspends on the result that it has just sent. This shortcut then saves reading
/// the rest of the journal. **Invariant:** if it returns `true`, a [`Wait`] has ended too.
pub(crate) fn is_ended_by_last_attempt(
    store: &dyn Store,
    id: &InvocationId,
    invocation: &Invocation,
    tree: &Await,
) -> Result<bool, StoreError> {
    let unseen = invocation.replayed..invocation.journal_length;
    // If the shortcut fails, these entries are read twice.
    if unseen.len() > invocation.replayed.min(INDEXED_FROM) as usize {
        return Ok(false);
    }
    let mut arrived = Vec::new();
    visit_journal(store, id, invocation, unseen, &mut |entry| {
        if entry.rest.is_notification() {
            arrived.extend(Notification::decode(&entry.outline()).map(|notification| notification.id));
        }
    })?;
    Ok(tree.is_settled_by(|id| arrived.contains(id)))
}

/// A cache of the waits of suspended handlers with long journals.
#[derive(Debug, Clone, Default)]
pub(crate) struct Waits {
    waits: BTreeMap<InvocationId, Wait>,
    leaves: usize,
}

impl Waits {
    /// Removes the cached wait of an invocation. Returns it only if it still matches the row of the invocation.
    pub(crate) fn take(&mut self, id: &InvocationId, invocation: &Invocation) -> Option<Wait> {
        let wait = self.waits.remove(id)?;
        self.leaves -= wait.progress.len();
        Some(wait).filter(|wait| {
            wait.incarnation == invocation.incarnation
                && wait.awaiting == invocation.awaiting
                && wait.replayed == invocation.replayed
        })
    }

    /// Caches a wait that has not ended, unless its journal is short. Evicts other waits to make room.
    pub(crate) fn put(&mut self, id: InvocationId, wait: Wait) {
        if wait.next < JOURNAL_LENGTH_MIN {
            return;
        }
        let leaves = wait.progress.len();
        while self.leaves + leaves > LEAVES_MAX
            && let Some((_, dropped)) = self.waits.pop_first()
        {
            self.leaves -= dropped.progress.len();
        }
        self.leaves += leaves;
        self.waits.insert(id, wait);
    }
}
