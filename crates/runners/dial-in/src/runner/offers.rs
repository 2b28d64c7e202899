//! The tails that a runner offers to leaders. Start at [`Offers::add`].
//!
//! A runner names its long attempts to each holder while they run, so that a leader finds them without asking it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_memory::MemoryPool;
use abide_orphans::{Chunk, Order, Origin, Tail, Verb};
use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::Response;
use prost::Message as _;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::http2;
use crate::wire::{NAMED_MAX, Named};

/// The memory for the tails of all attempts.
const MEMORY_BYTES: usize = 256 << 20;
const ORDER_BYTES_MAX: usize = 1024;
/// The least time between two lines to a holder, each of which compares all names.
const NAMING_INTERVAL: Duration = Duration::from_millis(20);

/// The tails of a runner.
pub(super) struct Offers {
    pub(super) memory: MemoryPool,
    entries: watch::Sender<BTreeMap<Origin, Entry>>,
}

#[derive(Clone)]
pub(super) struct Entry {
    tail: Arc<Tail>,
    /// Cancelled when a leader has no more use for the tail.
    pub(super) released: CancellationToken,
    /// Cancelled when a leader also wants to interrupt the step.
    pub(super) aborted: CancellationToken,
}

/// Offers a tail until it is dropped.
pub(super) struct Offer<'a> {
    offers: &'a Offers,
    origin: Origin,
    pub(super) entry: Entry,
}

impl Offers {
    pub(super) fn new() -> Self {
        Self { memory: MemoryPool::new("tails", MEMORY_BYTES), entries: watch::Sender::default() }
    }

    /// `None` if too many are offered.
    pub(super) fn add(&self, origin: Origin, tail: Arc<Tail>) -> Option<Offer<'_>> {
        let aborted = CancellationToken::new();
        let entry = Entry { tail, released: aborted.child_token(), aborted };
        let is_added = self.entries.send_if_modified(|entries| {
            let has_room = entries.len() < NAMED_MAX;
            if has_room {
                entries.insert(origin, entry.clone());
            }
            has_room
        });
        is_added.then(|| Offer { offers: self, origin, entry })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.borrow().is_empty()
    }

    /// Whether at least half of the names and of the memory is free.
    pub(super) fn has_ample_room(&self) -> bool {
        self.entries.borrow().len() < NAMED_MAX / 2 && self.memory.used() < MEMORY_BYTES / 2
    }

    /// Serves [`crate::wire::ATTEMPTS`].
    pub(super) async fn send_names(&self, mut respond: SendResponse<Bytes>) -> Option<()> {
        let mut body = respond.send_response(Response::new(()), false).ok()?;
        let mut changes = self.entries.subscribe();
        let mut sent = BTreeSet::new();
        loop {
            let current: BTreeSet<Origin> = changes.borrow_and_update().keys().copied().collect();
            let named = Named {
                added: current.difference(&sent).map(Origin::to_string).collect(),
                removed: sent.difference(&current).map(Origin::to_string).collect(),
            };
            http2::send_line(&mut body, &named).await.ok()?;
            sent = current;
            sleep(NAMING_INTERVAL).await;
            tokio::select! {
                biased;
                () = http2::until_reset(&mut body) => return None,
                _ = changes.changed() => {}
            }
        }
    }

    /// Serves [`crate::wire::ORPHAN`].
    pub(super) async fn obey(&self, body: RecvStream, mut respond: SendResponse<Bytes>) -> Option<()> {
        let order: Order = http2::receive_message(body, ORDER_BYTES_MAX).await?;
        let origin = Origin::parse(&order.origin)?;
        let entry = self.entries.borrow().get(&origin).cloned();
        let mut chunk = Chunk::default();
        if let Some(entry) = entry {
            match order.verb() {
                Verb::Read | Verb::Wait if entry.released.is_cancelled() => {}
                Verb::Read | Verb::Wait => chunk = entry.tail.read(&order).await,
                Verb::Release => entry.released.cancel(),
                Verb::Abort => entry.aborted.cancel(),
            }
        }
        let mut body = respond.send_response(Response::new(()), false).ok()?;
        http2::send(&mut body, chunk.encode_to_vec().into(), true).await.ok()
    }
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.entry.tail.end();
        self.offers.entries.send_if_modified(|entries| entries.remove(&self.origin).is_some());
    }
}
