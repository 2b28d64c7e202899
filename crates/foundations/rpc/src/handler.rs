//! Services, and the handlers of their messages and calls. Start at [`Handler`].

use abide_types::NodeId;
use bytes::Bytes;

use crate::outbox::{CallError, Return};

/// The recipient of a message. The numbers are part of the protocol.
#[repr(u8)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Service {
    /// Log servers and their clients.
    Log = 1,
    /// Partition processors.
    Partition = 2,
    /// Cluster management.
    Cluster = 3,
    /// The figures of handlers.
    Figures = 4,
    /// The counts of ingresses.
    IngressRates = 5,
    /// Attempts that have lost their leader.
    Orphans = 6,
}

/// The highest service number plus one.
pub(crate) const SERVICES: usize = 7;

/// Processes the messages and calls for one service. Both methods run on the task that reads the
/// connection (or on the sending task, if a node sends to itself), so they must not block.
pub trait Handler: Send + Sync + 'static {
    /// Processes a message. Messages of one node arrive in the order in which they were sent.
    fn on_message(&self, from: NodeId, payload: Bytes);

    /// Processes a call. The response may be sent to `reply` later.
    fn on_call(&self, from: NodeId, payload: Bytes, reply: Reply);
}

/// Sends the response to a call. If it is dropped, the caller receives [`CallError::Dropped`].
pub struct Reply(Option<Return>);

impl Reply {
    pub(crate) fn new(to: Return) -> Self {
        Self(Some(to))
    }

    /// Sends the response.
    pub fn send(self, payload: Bytes) {
        self.give(Ok(payload));
    }

    /// Rejects the call. The caller can rely on it not having been executed.
    pub fn refuse(self, reason: impl Into<String>) {
        self.give(Err(CallError::Refused(reason.into())));
    }

    fn give(mut self, answer: Result<Bytes, CallError>) {
        if let Some(to) = self.0.take() {
            to.give(answer);
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if let Some(to) = self.0.take() {
            to.give(Err(CallError::Dropped));
        }
    }
}

/// Reason for rejecting a call to a service without a handler.
pub(crate) const NO_HANDLER: &str = "this node does not provide the service";
