//! Decides what may be written when the disk is nearly full.
//!
//! The last `min-free-space` bytes of the disk are a *reserve*, which ordinary records may not use. Deleting data takes
//! space too, for a record and for a compaction, so deletions may use the reserve. The last part of the reserve, the
//! *floor*, always stays free for the metadata and for the next file of the write-ahead log. With the defaults, the
//! reserve is 512 MiB and the floor 64 MiB. Start at [`Space::admits`].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_clock::{Instant, now};
use parking_lot::Mutex;

/// Returns the free space of the disk that contains a directory.
pub(crate) type FreeSpace = Arc<dyn Fn(&Path) -> io::Result<u64> + Send + Sync>;

/// Queries the operating system.
pub(crate) fn free_space() -> FreeSpace {
    Arc::new(|path| {
        let found = rustix::fs::statvfs(path)?;
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    })
}

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_BYTES: u64 = 64 << 20;
/// For this time after a record was stored in the reserve, the replicas on this node may use the reserve too, to apply
/// that record.
const APPLY_WITHIN: Duration = Duration::from_secs(60);

/// The free space of one disk.
pub(crate) struct Space {
    directory: PathBuf,
    free: FreeSpace,
    reserve: u64,
    floor: u64,
    is_full: AtomicBool,
    /// The result of the last check of the disk. The lock is not held while the disk is queried.
    last: Mutex<LastCheck>,
}

#[derive(Default)]
struct LastCheck {
    at: Option<Instant>,
    free: u64,
    written_since: u64,
    reserve_used_at: Option<Instant>,
}

impl Space {
    pub(crate) fn new(directory: PathBuf, free: FreeSpace, reserve: u64, file_bytes: u64) -> Self {
        Self {
            directory,
            free,
            reserve,
            // A full file of the write-ahead log needs room for its successor, and for the copy of its records in the
            // database.
            floor: (reserve / 8).max((2 * file_bytes).min(reserve / 2)),
            is_full: AtomicBool::new(false),
            last: Mutex::default(),
        }
    }

    /// Whether records may be stored. `bytes` is their size and that of the writes which wait in front of them.
    pub(crate) fn admits(&self, may_use_reserve: bool, bytes: usize) -> bool {
        if !self.refresh() {
            return true;
        }
        let fits = may_use_reserve && bytes as u64 <= self.room();
        if fits {
            self.last.lock().reserve_used_at = Some(now());
        }
        fits
    }

    /// Counts written bytes, so that the disk is checked again after [`CHECK_BYTES`].
    pub(crate) fn wrote(&self, bytes: usize) {
        self.last.lock().written_since += bytes as u64;
    }

    /// Whether only the reserve was left at the last check.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Whether only the reserve is left. Checks the disk once per second and after every 64 MiB.
    pub(crate) fn refresh(&self) -> bool {
        let last = self.last.lock();
        let is_stale = last.at.is_none_or(|at| now() - at >= CHECK_INTERVAL) || last.written_since >= CHECK_BYTES;
        drop(last);
        if is_stale {
            self.check();
        }
        self.is_full()
    }

    /// Checks the disk, and returns the free bytes above the floor; `u64::MAX` if the free space is unknown.
    pub(crate) fn room(&self) -> u64 {
        self.check().map_or(u64::MAX, |free| free.saturating_sub(self.floor))
    }

    /// See [`crate::LogServer::has_room_to_apply`].
    pub(crate) fn has_room_to_apply(&self) -> bool {
        if !self.is_full() {
            return true;
        }
        let last = self.last.lock();
        let is_deleting = last.reserve_used_at.is_some_and(|at| now() < at + APPLY_WITHIN);
        if is_deleting { self.floor < last.free } else { self.reserve / 2 < last.free }
    }

    /// Queries the disk and updates `is_full`. Returns the free space, or `None` if the query fails.
    fn check(&self) -> Option<u64> {
        let free = (self.free)(&self.directory);
        let mut last = self.last.lock();
        last.at = Some(now());
        last.written_since = 0;
        let directory = self.directory.display();
        let free =
            free.inspect_err(|error| tracing::warn!(%directory, %error, "cannot determine free disk space")).ok()?;
        last.free = free;
        let is_full = free < self.reserve;
        let needed = self.reserve;
        match (self.is_full.swap(is_full, Ordering::Relaxed), is_full) {
            (false, true) => {
                tracing::error!(%directory, free, needed, "disk nearly full; rejecting appends")
            }
            (true, false) => {
                tracing::info!(%directory, free, needed, "disk has enough free space; accepting appends")
            }
            _ => {}
        }
        Some(free)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;

    #[test]
    fn deletions_use_the_reserve_down_to_the_floor() {
        let free = Arc::new(AtomicU64::new(0));
        let read = free.clone();
        let read: FreeSpace = Arc::new(move |_| Ok(read.load(Ordering::Relaxed)));
        let space = Space::new(PathBuf::new(), read, 512, 32);
        let set = |bytes| {
            free.store(bytes, Ordering::Relaxed);
            space.room()
        };
        assert_eq!(set(512), 448);
        assert!(space.admits(false, 1) && space.has_room_to_apply());
        set(511);
        assert!(!space.admits(false, 1) && space.has_room_to_apply());
        set(100);
        assert!(!space.has_room_to_apply(), "other nodes add data without limit");
        assert!(!space.admits(true, 37) && space.admits(true, 36));
        assert!(space.has_room_to_apply(), "the leaders only delete");
        assert_eq!(set(64), 0);
        assert!(!space.admits(true, 1) && !space.has_room_to_apply());
    }
}
