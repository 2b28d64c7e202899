//! The counts of the current minute, apart for each thread, so that leaders share no lock when invocations complete.
//!
//! The book takes them over after the minute, and before it is read. Start at [`Shards::of_this_thread`].

use std::sync::atomic::{AtomicUsize, Ordering};

use abide_types::{DeploymentId, Timestamp};
use parking_lot::Mutex;

use crate::report::Period;
use crate::series::{MINUTE_MS, Names};

/// Further threads share the shards.
const SHARDS: usize = 32;
/// A shard with so many periods is emptied early.
const PERIODS_MAX: usize = 512;

/// The recent counts of all threads.
#[derive(Debug, Default)]
pub(crate) struct Shards([Shard; SHARDS]);

/// Has its own cache line.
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
    /// Sorted by their names.
    periods: Vec<(Names, Period)>,
}

impl Recent {
    /// Whether something can be counted at `now`. Otherwise [`Self::take`] must come first.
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
