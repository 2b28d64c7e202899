//! Sends requests over an HTTP/2 connection that can stay open for months. Start at [`Requests`].
//!
//! A connection has stream IDs for 2^30 requests, which last twelve days at 1,000 requests a second. It *retires* when
//! half of them are used, and its owner then replaces it. The other half serves the attempts that still run on it. For
//! example, an attempt that begins to await a call needs another stream to lend its slot.

#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{Request, Response};
use tokio_util::sync::CancellationToken;

use crate::http2;

/// The highest stream ID (RFC 9113, section 5.1.1). In the tests of this crate, a connection has 100 requests.
const STREAM_ID_MAX: u32 = if cfg!(test) { 199 } else { (1 << 31) - 1 };

/// Opens the streams of one connection. The connection closes when all clones and all streams are dropped.
#[derive(Clone)]
pub(crate) struct Requests {
    sender: SendRequest<Bytes>,
    retirement: Arc<Retirement>,
}

#[derive(Default)]
struct Retirement {
    /// The stream ID at which the connection retires. The first request sets it.
    stream_id: OnceLock<u32>,
    reached: CancellationToken,
}

impl Requests {
    pub(crate) fn new(sender: SendRequest<Bytes>) -> Self {
        Self { sender, retirement: Arc::default() }
    }

    /// Sends the head of a request, which has no body if `is_complete`. After an error, nothing was sent.
    pub(crate) fn send_request(
        &mut self,
        request: Request<()>,
        is_complete: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        let (response, body) = self.sender.send_request(request, is_complete)?;
        let stream_id = body.stream_id().as_u32();
        let retires_at = self.retirement.stream_id.get_or_init(|| stream_id.midpoint(STREAM_ID_MAX));
        if stream_id >= *retires_at {
            self.retirement.reached.cancel();
        }
        Ok((response, body))
    }

    /// Sends a request without a body, and waits for the head of its response.
    pub(crate) async fn fetch(&self, request: Request<()>) -> Result<Response<RecvStream>, h2::Error> {
        let (response, _) = self.clone().send_request(request, true)?;
        response.await
    }

    /// Whether new work needs another connection.
    pub(crate) fn is_retired(&self) -> bool {
        self.retirement.reached.is_cancelled()
    }

    pub(crate) async fn until_retired(&self) {
        self.retirement.reached.cancelled().await;
    }

    /// Whether the connection takes no further requests.
    pub(crate) fn has_ended(&self) -> bool {
        http2::has_ended(&self.sender)
    }
}
