//! Handlers that may still run although their attempt has ended.
//!
//! After a timeout or a pause, the stream stays open for a while, so that the running step can finish. If the next
//! attempt starts before that, it resets the stream first: two attempts of an invocation should not run at once.

use std::collections::HashMap;
use std::sync::Arc;

use abide_types::InvocationId;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The streams that are still open although their attempts have ended, by invocation.
#[derive(Default)]
pub(crate) struct Unfinished {
    streams: Mutex<HashMap<InvocationId, Arc<Stream>>>,
}

#[derive(Default)]
struct Stream {
    reset: CancellationToken,
    closed: CancellationToken,
}

impl Unfinished {
    /// Remembers a stream until the returned value is dropped.
    pub(crate) fn add(&self, invocation: InvocationId) -> OpenStream<'_> {
        let stream = Arc::new(Stream::default());
        let former = self.streams.lock().insert(invocation, Arc::clone(&stream));
        if let Some(former) = former {
            former.reset.cancel();
        }
        OpenStream { all: self, invocation, _closed: stream.closed.clone().drop_guard(), stream }
    }

    /// Resets the stream of the invocation's former attempt, if it is still open, and waits until it is closed.
    pub(crate) async fn reset(&self, invocation: &InvocationId) {
        let former = self.streams.lock().remove(invocation);
        if let Some(former) = former {
            former.reset.cancel();
            former.closed.cancelled().await;
        }
    }
}

/// The open stream of an attempt that has ended.
pub(crate) struct OpenStream<'a> {
    all: &'a Unfinished,
    invocation: InvocationId,
    stream: Arc<Stream>,
    _closed: DropGuard,
}

impl OpenStream<'_> {
    /// Waits until the next attempt starts.
    pub(crate) async fn until_reset(&self) {
        self.stream.reset.cancelled().await;
    }
}

impl Drop for OpenStream<'_> {
    fn drop(&mut self) {
        let mut streams = self.all.streams.lock();
        let own = streams.get(&self.invocation);
        if own.is_some_and(|own| Arc::ptr_eq(own, &self.stream)) {
            streams.remove(&self.invocation);
        }
    }
}
