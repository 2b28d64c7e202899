//! Lets a client read a refusal that precedes the end of its request's body.
//!
//! A server that drops an unread body resets the connection, or the stream in HTTP/2. A client that is still sending
//! then sees a network error instead of 401 or 413, and may retry. The server therefore gets the rest of each body back
//! from its handler, and discards it. Start at [`RequestBody::lend`].

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// Discarding ends after this many bytes, after this time, or when the client sends nothing for [`SILENCE_MAX`].
const DISCARDED_BYTES_MAX: usize = 256 << 20;
const DISCARDING_MAX: Duration = Duration::from_secs(30);
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// The body of a request. If a handler drops it before its end, the server discards the rest.
pub struct RequestBody(Option<(Incoming, oneshot::Sender<Incoming>)>);

impl RequestBody {
    /// Wraps a body. The receiver gets it back if it is dropped before its end.
    pub(crate) fn lend(body: Incoming) -> (Self, oneshot::Receiver<Incoming>) {
        let (sender, receiver) = oneshot::channel();
        (Self(Some((body, sender))), receiver)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some((body, _)) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        if !matches!(frame, Some(Ok(_))) {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(|| SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some((body, server)) = self.0.take().filter(|(body, _)| !body.is_end_stream()) {
            // This fails if the client has left, or if the response has begun while the handler still had the body.
            let _ = server.send(body);
        }
    }
}

/// Reads the rest of a body without keeping it, within the limits above.
pub(crate) async fn discard(mut body: Incoming) {
    let until = Instant::now() + DISCARDING_MAX;
    let mut bytes = 0;
    while bytes <= DISCARDED_BYTES_MAX
        && let Ok(Some(Ok(frame))) = timeout_at(until.min(Instant::now() + SILENCE_MAX), body.frame()).await
    {
        bytes += frame.data_ref().map_or(0, Bytes::len);
    }
}
