//! The link to one peer. [`crate::outbound`] connects it. Start at [`Link`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use abide_types::NodeId;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::clocks::PeerClock;
use crate::frame::{ERROR_REFUSED, Header, Kind};
use crate::node::Node;
use crate::options::Peer;
use crate::outbox::{CallError, Limits, Outbox};

/// The outbound link to one peer. It persists across reconnections.
pub(crate) struct Link {
    pub node: NodeId,
    pub peer: Peer,
    pub known: Arc<Node>,
    pub outbox: Arc<Outbox>,
    pub clock: Mutex<PeerClock>,
    /// The generation of the current or last connection.
    pub connected_generation: AtomicU32,
    /// Signals that the peer is reachable, so that the link reconnects immediately.
    pub kick: Notify,
    /// See [`crate::Fabric::set_departed`].
    has_departed: AtomicBool,
    pub stop: CancellationToken,
}

impl Link {
    pub fn new(node: NodeId, peer: Peer, known: Arc<Node>, limits: Limits) -> Self {
        Self {
            node,
            peer,
            known,
            outbox: Outbox::new(limits),
            clock: Mutex::default(),
            connected_generation: AtomicU32::new(0),
            kick: Notify::new(),
            has_departed: AtomicBool::new(false),
            stop: CancellationToken::new(),
        }
    }

    /// Whether this link connects to `peer` or to a later generation of it.
    pub fn serves(&self, peer: &Peer) -> bool {
        let generation = self.connected_generation.load(Ordering::Acquire);
        self.peer.address == peer.address && peer.generation.0 <= self.peer.generation.0.max(generation)
    }

    /// Notes whether the peer has departed. If it has returned, the link reconnects immediately.
    pub fn set_departed(&self, has_departed: bool) {
        let had_departed = self.has_departed.swap(has_departed, Ordering::AcqRel);
        if had_departed && !has_departed {
            self.kick.notify_one();
        }
    }

    pub fn has_departed(&self) -> bool {
        self.has_departed.load(Ordering::Acquire)
    }

    /// Stops the link. Its pending calls fail immediately.
    pub fn stop(&self) {
        self.stop.cancel();
        self.outbox.close();
    }

    pub fn is_stopped(&self) -> bool {
        self.stop.is_cancelled()
    }

    pub fn on_frame(&self, header: Header, payload: Bytes) -> Result<(), &'static str> {
        match header.kind {
            Kind::Reply => self.outbox.answered(header.correlation, Ok(payload)),
            Kind::Error if header.service == ERROR_REFUSED => {
                let reason = String::from_utf8_lossy(&payload).into_owned();
                let answer = Err(CallError::Refused(reason));
                self.outbox.answered(header.correlation, answer);
            }
            Kind::Error => self.outbox.answered(header.correlation, Err(CallError::Broken)),
            Kind::Pong => {
                if let Some(asked) = self.outbox.pinged_at(header.correlation) {
                    self.clock.lock().record(asked, &payload);
                }
            }
            Kind::Ping => self.outbox.answer(Kind::Pong, 0, 0, Bytes::new()),
            Kind::Message | Kind::Call | Kind::Hello => {
                return Err("unexpected frame from the accepting node");
            }
        }
        Ok(())
    }
}
