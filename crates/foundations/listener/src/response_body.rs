//! The body of a response, which keeps its request in progress until it is sent.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http_body::{Body, Frame, SizeHint};
use pin_project_lite::pin_project;

use crate::connection::Slot;

/// Counts a request as in progress until dropped. A connection that has left HTTP, such as a WebSocket, is a request.
pub struct InProgress {
    slot: Arc<Slot>,
    /// Whether the client has not accepted the last piece of the body yet.
    unsent: bool,
}

impl InProgress {
    /// Begins a request on a connection.
    pub fn new(slot: Arc<Slot>) -> Self {
        if slot.activity.on_request() {
            slot.connections.limit().on_busy();
        }
        Self { slot, unsent: false }
    }

    fn set_unsent(&mut self, unsent: bool) {
        match (self.unsent, unsent) {
            (false, true) => self.slot.activity.on_unsent(),
            (true, false) => {
                self.slot.activity.on_sent();
                self.slot.activity.on_progress();
            }
            (true, true) | (false, false) => {}
        }
        self.unsent = unsent;
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.set_unsent(false);
        if self.slot.activity.on_response_end() {
            *self.slot.share.lock() = None;
            self.slot.connections.limit().on_idle();
        }
    }
}

pin_project! {
    /// The body of a response, which keeps its request in progress until it is sent.
    pub struct ResponseBody<B> {
        #[pin]
        body: B,
        // `None` for a refusal, which does not count towards the limit of connections.
        request: Option<InProgress>,
    }
}

impl<B> ResponseBody<B> {
    pub(crate) fn new(body: B, request: Option<InProgress>) -> Self {
        Self { body, request }
    }
}

impl<B: Body> Body for ResponseBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let this = self.project();
        let mut body = this.body;
        let polled = body.as_mut().poll_frame(cx);
        // The server asks for the next piece only after the client has accepted this one.
        let unsent = matches!(polled, Poll::Ready(Some(Ok(_)))) && !body.is_end_stream();
        if let Some(request) = this.request {
            request.set_unsent(false);
            request.set_unsent(unsent);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
