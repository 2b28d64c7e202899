//! Evaluates the waits of suspended handlers, and remembers how far they are, so that a further
//! notification does not read the whole journal again.
//!
//! Remembering only saves time: each entry follows from rows, and can be dropped at any time.

use std::collections::BTreeMap;

use abide_service_protocol::awaiting::{IsFailure, Progress};
use abide_service_protocol::{Await, Notification, NotificationId};
use abide_types::InvocationId;
use bytes::Bytes;

use crate::journal::notification_index::{INDEXED_FROM, first_arrival};
use crate::journal::reads::visit_journal;
use crate::proto::Invocation;
use crate::store::{Store, StoreError};

/// Waits with shorter journals are evaluated quickly.
const JOURNAL_LENGTH_MIN: u32 = 64;
/// The number of notifications that all waits together may name. A single wait may exceed it.
const LEAVES_MAX: usize = 32 * 1024;

/// A wait, and the part of the journal that it has seen.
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
    /// Whether the tree has a named signal that the handler has seen. It may need another one, or only the rest of the
    /// tree.
    is_ambiguous: bool,
    /// Whether any other awaited notification has arrived.
    has_news: bool,
}

impl Wait {
    /// The stored wait of an invocation. `None` if it is invalid.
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

    /// Evaluates the entries of the journal that it has not seen. Reading them and looking the awaited ones up in the
    /// [index](crate::journal::notification_index) have the same result, so it does whichever costs less.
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
            first if 0 < invocation.indexed_from && lookups < (first..length).len() => first,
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
            // A signal can arrive often. Only the first one that the handler has seen and the first later one matter.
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
            // These can arrive repeatedly. If one that the handler has consumed counted, it could never suspend again.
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

/// The waits of the last notified handlers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Waits {
    waits: BTreeMap<InvocationId, Wait>,
    leaves: usize,
}

impl Waits {
    /// Removes the wait of an invocation, if it is the stored one.
    pub(crate) fn take(&mut self, id: &InvocationId, invocation: &Invocation) -> Option<Wait> {
        let wait = self.waits.remove(id)?;
        self.leaves -= wait.progress.len();
        Some(wait).filter(|wait| {
            wait.incarnation == invocation.incarnation
                && wait.awaiting == invocation.awaiting
                && wait.replayed == invocation.replayed
        })
    }

    /// Remembers a wait that is not satisfied.
    pub(crate) fn put(&mut self, id: InvocationId, wait: Wait) {
        if wait.next < JOURNAL_LENGTH_MIN {
            return;
        }
        let leaves = wait.progress.len();
        while LEAVES_MAX < self.leaves + leaves
            && let Some((_, dropped)) = self.waits.pop_first()
        {
            self.leaves -= dropped.progress.len();
        }
        self.leaves += leaves;
        self.waits.insert(id, wait);
    }
}
