//! The activity of one connection, which its task records and the regular check reads.
//!
//! Only atomics, because this is in the path of every request: a timer per deadline would cost more.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use std::task::Poll;

use futures::task::AtomicWaker;

/// Number of bytes that determine the HTTP version: the length of the HTTP/2 preface.
const PREFACE_BYTES: u32 = 24;

/// What a connection has to do. Later orders replace earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Order {
    /// Complete the requests in progress, then close.
    Finish = 1,
    /// Close.
    Abort,
}

#[derive(Default)]
pub(crate) struct Activity {
    /// Received bytes, counted up to [`PREFACE_BYTES`].
    received: AtomicU32,
    /// Requests in progress, including those whose response is being sent.
    requests: AtomicU32,
    /// Total number of requests.
    started: AtomicU32,
    /// Responses with data that the client does not accept yet.
    unsent: AtomicU32,
    /// Whether the last write had to wait.
    write_waits: AtomicBool,
    /// Number of times that data was written or taken from a response.
    progress: AtomicU32,
    /// Whether another node uses the connection.
    is_peer: AtomicBool,
    /// The last [`Order`], or 0.
    order: AtomicU8,
    waker: AtomicWaker,
}

/// A summary of the activity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Observed {
    pub(crate) has_protocol: bool,
    pub(crate) requests: u32,
    pub(crate) started: u32,
    /// Whether the client has to read before the connection can continue.
    pub(crate) waits_for_reader: bool,
    pub(crate) progress: u32,
    pub(crate) is_peer: bool,
}

impl Activity {
    pub(crate) fn observe(&self) -> Observed {
        Observed {
            has_protocol: self.received.load(Ordering::Relaxed) >= PREFACE_BYTES,
            requests: self.requests.load(Ordering::Relaxed),
            started: self.started.load(Ordering::Relaxed),
            waits_for_reader: self.write_waits.load(Ordering::Relaxed) || self.unsent.load(Ordering::Relaxed) > 0,
            progress: self.progress.load(Ordering::Relaxed),
            is_peer: self.is_peer.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn on_read(&self, bytes: usize) {
        let received = self.received.load(Ordering::Relaxed);
        // Only the task of the connection writes this field.
        if received < PREFACE_BYTES {
            let bytes = u32::try_from(bytes).unwrap_or(PREFACE_BYTES);
            let received = received.saturating_add(bytes);
            self.received.store(received, Ordering::Relaxed);
        }
    }

    pub(crate) fn on_write(&self, waits: bool) {
        if self.write_waits.load(Ordering::Relaxed) != waits {
            self.write_waits.store(waits, Ordering::Relaxed);
        }
        if !waits {
            self.on_progress();
        }
    }

    pub(crate) fn on_progress(&self) {
        self.progress.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.requests.load(Ordering::Relaxed) == 0
    }

    /// Returns whether the connection was idle.
    pub(crate) fn on_request(&self) -> bool {
        self.started.fetch_add(1, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed) == 0
    }

    /// Returns whether the connection is idle now.
    pub(crate) fn on_response_end(&self) -> bool {
        self.requests.fetch_sub(1, Ordering::Relaxed) == 1
    }

    pub(crate) fn on_unsent(&self) {
        self.unsent.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn on_sent(&self) {
        self.unsent.fetch_sub(1, Ordering::Relaxed);
    }

    /// Returns whether the mark is new.
    pub(crate) fn mark_as_peer(&self) -> bool {
        !self.is_peer.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn order(&self, order: Order) {
        self.order.fetch_max(order as u8, Ordering::Release);
        self.waker.wake();
    }

    /// Waits until the connection has to `order`, or more.
    pub(crate) async fn ordered(&self, order: Order) {
        poll_fn(|context| {
            self.waker.register(context.waker());
            if order as u8 <= self.order.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
