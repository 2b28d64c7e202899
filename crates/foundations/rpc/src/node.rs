//! The state of another node. Start at [`Node`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use abide_types::Generation;
use parking_lot::Mutex;

use crate::outbox::Outbox;
use crate::status::LastReceived;

/// State of another node, shared by its inbound and outbound connection.
pub(crate) struct Node {
    pub heard: Arc<LastReceived>,
    /// The highest generation in the metadata. What a connecting node claims is not recorded: after
    /// one false claim, the real node could not connect any more.
    generation: AtomicU32,
    pub inbound: Mutex<Option<Inbound>>,
    /// Held by the inbound connection that delivers messages. A new connection waits until the
    /// previous one has ended, so that their messages do not interleave.
    pub turn: tokio::sync::Mutex<()>,
}

/// The connection opened by the other node.
pub(crate) struct Inbound {
    pub generation: Generation,
    pub outbox: Arc<Outbox>,
}

impl Node {
    /// A node that has not sent anything yet. Times are relative to `origin`.
    pub fn new(origin: Instant) -> Self {
        Self {
            heard: Arc::new(LastReceived::new(origin)),
            generation: AtomicU32::new(0),
            inbound: Mutex::new(None),
            turn: tokio::sync::Mutex::new(()),
        }
    }

    pub fn generation(&self) -> Generation {
        Generation(self.generation.load(Ordering::Acquire))
    }

    /// The lowest generation that may connect: that in the metadata, or that of the open
    /// connection if the metadata of this node is outdated.
    pub fn connectable(&self) -> Generation {
        let inbound = self.inbound.lock();
        let open = inbound.as_ref().filter(|connection| connection.outbox.is_open());
        open.map_or(self.generation(), |open| open.generation.max(self.generation()))
    }

    /// Records the generation in the metadata, and closes the connection of an earlier one.
    pub fn learn(&self, generation: Generation) {
        self.generation.fetch_max(generation.0, Ordering::AcqRel);
        let inbound = self.inbound.lock();
        if let Some(inbound) = &*inbound
            && inbound.generation < generation
        {
            inbound.outbox.close();
        }
    }
}
