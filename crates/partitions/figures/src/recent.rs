//! The counts of the current minute. Start at [`Shards::of_this_thread`].
//!
//! Each thread counts in a *shard* of its own, so that leaders do not compete for a lock when invocations complete. The
//! counts of a shard move to the book at its first count in a later minute, and before the book is read.

use std::sync::atomic::{AtomicUsize, Ordering};

use abide_types::{DeploymentId, Timestamp};
use parking_lot::Mutex;

use crate::report::Period;
use crate::series::{MINUTE_MS, Names};

/// The number of shards. If there are more threads, some of them share a shard.
const SHARDS: usize = 32;
/// The maximum number of periods in a shard. A full shard moves its counts to the book before the minute ends.
const PERIODS_MAX: usize = 512;

/// The recent counts of all threads.
#[derive(Debug, Default)]
pub(crate) struct Shards([Shard; SHARDS]);

/// The counts of one thread, aligned so that no two shards share a cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Shard(Mutex<Recent>);

impl Shards {
    pub(crate) fn of_this_thread(&self) -> &Mutex<Recent> {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local! {
            static INDEX: usize = THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS;
        }
        &self.0[INDEX.with(|index| *index)].0
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Mutex<Recent>> {
        self.0.iter().map(|shard| &shard.0)
    }
}

/// Counts of one minute.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    /// The time of the last count.
    at: Timestamp,
    /// The counts of each series, sorted by service, handler and deployment.
    periods: Vec<(Names, Period)>,
}

impl Recent {
    /// Whether the shard can take a count at `now`. If its minute has ended or it is full, [`Self::take`] must empty it
    /// first.
    pub(crate) fn has_room(&self, now: Timestamp) -> bool {
        let is_same_minute = self.at.0 / MINUTE_MS == now.0 / MINUTE_MS;
        self.periods.is_empty() || is_same_minute && self.periods.len() < PERIODS_MAX
    }

    /// The counts of a service, handler and deployment.
    pub(crate) fn period(&mut self, wanted: (&str, &str, Option<DeploymentId>), now: Timestamp) -> &mut Period {
        self.at = now;
        let position =
            self.periods.binary_search_by(|((service, handler, id), _)| (&**service, &**handler, *id).cmp(&wanted));
        let index = position.unwrap_or_else(|index| {
            let names = (wanted.0.to_owned(), wanted.1.to_owned(), wanted.2);
            self.periods.insert(index, (names, Period::default()));
            index
        });
        &mut self.periods[index].1
    }

    /// Removes the counts, and returns them with a time in their minute.
    pub(crate) fn take(&mut self) -> (Timestamp, Vec<(Names, Period)>) {
        (self.at, std::mem::take(&mut self.periods))
    }
}
