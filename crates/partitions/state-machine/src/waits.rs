//! Evaluates the waits of suspended handlers, and remembers how far they are, so that a further
//! notification does not read the whole journal again.
//!
//! Remembering only saves time: each entry follows from rows, and can be dropped at any time.

use std::collections::BTreeMap;

use abide_service_protocol::awaiting::{IsFailure, Progress};
use abide_service_protocol::{Await, Notification, NotificationId, RawEntry};
use abide_types::InvocationId;
use bytes::Bytes;

use crate::proto::Invocation;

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
    pub(crate) next: u32,
    /// Whether the tree has a named signal that the handler has seen. It may need another one, or only the rest of the tree.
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

    /// Evaluates the next entry of the journal.
    pub(crate) fn add(&mut self, entry: &RawEntry) {
        let is_seen = self.next < self.replayed;
        self.next += 1;
        let notification = entry.is_notification().then(|| Notification::decode(entry));
        let Some(Ok(notification)) = notification else {
            return;
        };
        match &notification.id {
            id if !self.progress.awaits(id) => {}
            // These can arrive repeatedly. If one that the handler has consumed counted, it could never suspend again.
            id if is_seen && *id == NotificationId::CANCEL => {}
            NotificationId::NamedSignal(_) if is_seen => self.is_ambiguous = true,
            id => {
                self.progress
                    .complete(id, IsFailure(notification.is_failure()));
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
