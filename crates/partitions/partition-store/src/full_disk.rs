//! The state that the stores of a node share while their disk is full; see [`crate::reclaim`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// While the disk is full, changes are flushed within this time.
const FLUSH_WITHIN: Duration = Duration::from_secs(2);

/// What the stores of a node share about a full disk.
#[derive(Default)]
pub(crate) struct FullDisk {
    is_full: AtomicBool,
    /// Held during the compactions of [`crate::reclaim`] and [`crate::erase`], because two concurrent ones would count on
    /// the same free space.
    pub(crate) reclaiming: Mutex<()>,
}

impl FullDisk {
    pub(crate) fn set(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// The time within which changes must be flushed while the disk is full. `None` if it is not full.
    pub(crate) fn flush_limit(&self) -> Option<Duration> {
        self.is_full().then_some(FLUSH_WITHIN)
    }
}
