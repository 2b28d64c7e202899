//! The values that `run` passes to the driver of an attempt, and the result that the driver returns.

use std::sync::Arc;

use abide_memory::Reservation;
use abide_types::Sent;
use tokio::sync::mpsc;

use crate::api::{Effect, Effects};
use crate::attempt::plan::Plan;
use crate::transport::exchange::Exchange;
use crate::transport::pool::Remote;

/// An attempt that has sent the head of its request.
pub(super) struct Started {
    pub(super) exchange: Exchange,
    pub(super) plan: Plan,
    pub(super) remote: Arc<Remote>,
    /// Set if a runner may keep the tail of the attempt.
    pub(super) origin: Option<abide_orphans::Origin>,
}

/// Sends effects of one attempt to the leader.
#[derive(Clone)]
pub(crate) struct Reporter {
    pub(crate) invocation: abide_types::InvocationId,
    pub(crate) attempt: crate::api::AttemptId,
    pub(crate) sender: mpsc::Sender<Effects>,
}

impl Reporter {
    /// Sends effects, if there are any. A leader that has ended needs none.
    pub(crate) async fn send(&self, effects: Vec<Effect>) {
        if !effects.is_empty() {
            let _ = self.sender.send(self.effects(effects)).await;
        }
    }

    pub(super) fn effects(&self, effects: Vec<Effect>) -> Effects {
        Effects {
            invocation: self.invocation,
            attempt: self.attempt,
            effects,
            memory: Reservation::default(),
            sent: Sent::default(),
            has_request_ended: false,
        }
    }
}

/// What to do with the stream of an attempt that has ended.
#[derive(Clone, Copy)]
pub(super) enum StreamEnd {
    /// The last effect was delivered. Wait for the end of the response.
    Drain,
    /// The handler may still finish its step. Keep the stream open until the response ends. Reset it after the drain
    /// timeout, or when the next attempt of the invocation starts.
    Unfinished,
    /// Reset the stream at once: the leader aborted the attempt, the stream failed, the journal was unreadable, or the
    /// attempt ended during its replay.
    Aborted,
}
