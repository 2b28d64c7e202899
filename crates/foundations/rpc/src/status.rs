//! States of the connections to peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use abide_types::Generation;

use crate::proto::cluster::link_failure::Answer;

/// The state of the connection to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerState {
    /// The generation of the last connection, or the one in the metadata.
    pub generation: Generation,
    /// Whether messages can be sent.
    pub connected: bool,
    /// When the peer last sent data before this entry changed. See `Fabric::last_heard` for the
    /// current value.
    pub last_heard: Option<Instant>,
    /// Whether the peer refused the last connection attempt, which means that its process is not
    /// running.
    pub refused: bool,
    /// Why the last connection attempt failed.
    pub problem: Option<Arc<str>>,
    /// What the last failed attempt found at the address of the peer.
    pub answer: Answer,
}

/// The states of all peers. Replaced as a whole.
pub(crate) type PeerStates = Arc<BTreeMap<abide_types::NodeId, PeerState>>;

/// When a node last sent data, on any connection.
pub(crate) struct LastReceived {
    origin: Instant,
    /// Nanoseconds since `origin`, or 0 for never.
    nanos: AtomicU64,
}

impl LastReceived {
    pub fn new(origin: Instant) -> Self {
        Self { origin, nanos: AtomicU64::new(0) }
    }

    pub fn now(&self) {
        let nanos = u64::try_from((abide_clock::now().into_std() - self.origin).as_nanos()).unwrap_or(u64::MAX);
        self.nanos.store(nanos.max(1), Ordering::Relaxed);
    }

    pub fn last(&self) -> Option<Instant> {
        match self.nanos.load(Ordering::Relaxed) {
            0 => None,
            nanos => Some(self.origin + Duration::from_nanos(nanos)),
        }
    }
}
