//! Limits the connections of a server, which can have a port and a socket.
//!
//! The limit applies to connections with requests in progress. A few more can be open, so that further clients get a
//! response and health checks succeed. Start at [`ConnectionLimit::new`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The range of the number of spare connections.
const SPARE: (usize, usize) = (4, 1024);
/// How long a refusal counts as recent.
const RECENT: Duration = Duration::from_secs(10);
/// Refusals within this time are counted together.
const RESOLUTION: Duration = Duration::from_secs(1);

/// The maximum number of connections of a server. Clones share the counts.
#[derive(Debug, Clone)]
pub struct ConnectionLimit(Arc<Counts>);

#[derive(Debug)]
struct Counts {
    max: usize,
    /// Connections of clients, including those that are closing.
    open: AtomicUsize,
    /// Connections with requests in progress.
    busy: AtomicUsize,
    /// When requests were refused, and how many. Oldest first.
    refused: Mutex<VecDeque<(Instant, u64)>>,
}

impl ConnectionLimit {
    /// Allows requests in progress on `max` connections.
    pub fn new(max: usize) -> Self {
        Self(Arc::new(Counts { max, open: AtomicUsize::new(0), busy: AtomicUsize::new(0), refused: Mutex::default() }))
    }

    /// The highest maximum whose connections need no more than `descriptors`.
    pub fn max_within(descriptors: usize) -> usize {
        // Spare connections are a sixteenth of the maximum, twice.
        let spare = (descriptors / 18).clamp(SPARE.0, SPARE.1);
        descriptors.saturating_sub(2 * spare).max(1)
    }

    /// The maximum number of connections with requests in progress.
    pub fn max(&self) -> usize {
        self.0.max
    }

    /// The number of further connections that can have requests in progress.
    pub fn free(&self) -> usize {
        self.max().saturating_sub(self.0.busy.load(Ordering::Relaxed))
    }

    /// The number of requests that were refused in the last ten seconds.
    pub fn refused_recently(&self) -> u64 {
        self.refused_before(Instant::now())
    }

    fn refused_before(&self, now: Instant) -> u64 {
        let refused = self.0.refused.lock();
        let recent = refused.iter().filter(|(at, _)| now < *at + RECENT);
        recent.map(|(_, count)| count).sum()
    }

    /// With more connections, idle ones are closed.
    pub(crate) fn kept_max(&self) -> usize {
        self.max().saturating_add(self.spare())
    }

    /// With this many connections, new ones wait in the queue of the operating system.
    pub(crate) fn open_max(&self) -> usize {
        self.kept_max().saturating_add(self.spare())
    }

    fn spare(&self) -> usize {
        (self.max() / 16).clamp(SPARE.0, SPARE.1)
    }

    pub(crate) fn open(&self) -> usize {
        self.0.open.load(Ordering::Relaxed)
    }

    pub(crate) fn on_open(&self) {
        self.0.open.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn on_close(&self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn on_busy(&self) {
        self.0.busy.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn on_idle(&self) {
        self.0.busy.fetch_sub(1, Ordering::Relaxed);
    }

    /// Counts a request that was refused for lack of connections.
    pub fn on_refused(&self, now: Instant) {
        let mut refused = self.0.refused.lock();
        if let Some((at, count)) = refused.back_mut()
            && now < *at + RESOLUTION
        {
            *count += 1;
            return;
        }
        refused.retain(|(at, _)| now < *at + RECENT);
        let is_first = refused.is_empty();
        refused.push_back((now, 1));
        drop(refused);
        if is_first {
            let max = self.max();
            tracing::warn!(max, "rejecting requests for lack of connections");
        }
    }
}

impl Default for ConnectionLimit {
    fn default() -> Self {
        Self::new(4096)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_connections_fit_into_the_descriptors() {
        for descriptors in (9..40_000).chain([1 << 20]) {
            let limit = ConnectionLimit::new(ConnectionLimit::max_within(descriptors));
            assert!(limit.open_max() <= descriptors + 2, "{descriptors}");
            assert!(descriptors <= limit.open_max() + 2, "{descriptors}");
        }
    }

    #[test]
    fn refusals_are_forgotten() {
        let limit = ConnectionLimit::new(1);
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        for seconds in [0, 0, 5] {
            limit.on_refused(at(seconds));
        }
        let counts = [5, 10, 15].map(|seconds| limit.refused_before(at(seconds)));
        assert_eq!(counts, [3, 1, 0]);
    }
}
