//! The state that the stores of a node share while their disk is full; see [`crate::reclaim`].

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// While the disk is full, changes are flushed within this time.
const FLUSH_WITHIN: Duration = Duration::from_secs(2);

/// What the stores of a node share about a full disk.
#[derive(Default)]
pub(crate) struct FullDisk {
    pub(crate) is_full: AtomicBool,
    /// Held during the compactions of [`crate::reclaim`] and [`crate::erase`], because two concurrent ones would count on
    /// the same free space.
    pub(crate) reclaiming: Mutex<()>,
    /// Counts the compactions of these modules that have rewritten blob files. Each leaves the garbage collection of its
    /// partition switched off.
    pub(crate) blob_rewrites: AtomicU64,
}

impl FullDisk {
    /// The time within which changes must be flushed while the disk is full. `None` if it is not full.
    pub(crate) fn flush_limit(&self) -> Option<Duration> {
        self.is_full.load(Ordering::Relaxed).then_some(FLUSH_WITHIN)
    }
}
