//! The times at which the parts of the leader have work. The earliest one is the next wake-up of the leader.
//!
//! Code that gives a part work, or an earlier deadline, must call [`Deadlines::touch`]. The loop then runs the part,
//! asks it for its next deadline, and leaves it alone until then. The checks in `invariants` detect a missing `touch`.
//!
//! To add a deadline, add a variant to [`Deadline`] and to [`Deadline::ALL`]. The compiler then names the two places in
//! `event_loop` that must handle it.

use abide_clock::Instant;

/// A part of the leader that has work at certain times. A pass runs them in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deadline {
    /// A stored timer is due.
    Timers,
    /// A client has waited long enough for a result.
    Waiters,
    /// An invocation is ready, its back-off ends, a limit allows its start, or the backlog has to be read.
    Attempts,
    /// The keeper has to be asked for starts, or needs a report.
    Keeper,
    /// Messages to other partitions are new, or count as lost.
    Outbox,
    /// Messages from other partitions are stored and have to be acknowledged.
    Acknowledgements,
    /// A node has waited long enough for changes of instances.
    InstanceFollowers,
    /// A node has waited long enough for an append to a stream.
    StreamReaders,
    /// The leases of service instances have to be checked for missing heartbeats.
    Leases,
    /// The next step of counting the stored invocations is due.
    StatusIndex,
    /// The leader has to check for expired invocations.
    Retention,
    /// The next step of the search for expired state is due.
    StateExpiry,
    /// The hold of a backup takes effect or expires.
    Backup,
    /// The leader has to check whether to take a snapshot or trim the log.
    SnapshotCheck,
    /// Lazy commands have waited long enough, or log servers lack records or the commit position.
    Log,
}

impl Deadline {
    /// All variants, in their order.
    pub(crate) const ALL: [Self; Self::Log as usize + 1] = [
        Self::Timers,
        Self::Waiters,
        Self::Attempts,
        Self::Keeper,
        Self::Outbox,
        Self::Acknowledgements,
        Self::InstanceFollowers,
        Self::StreamReaders,
        Self::Leases,
        Self::StatusIndex,
        Self::Retention,
        Self::StateExpiry,
        Self::Backup,
        Self::SnapshotCheck,
        Self::Log,
    ];
}

/// The next deadline of each part. A deadline may be earlier than necessary, but never later.
#[derive(Debug)]
pub(crate) struct Deadlines {
    at: [Option<Instant>; Deadline::ALL.len()],
    /// A time in the past, which lets `touch` make a part due without reading the clock.
    past: Instant,
}

impl Deadlines {
    /// A table without deadlines.
    pub(crate) fn new(now: Instant) -> Self {
        Self { at: [None; _], past: now }
    }

    /// Makes a part due at once.
    pub(crate) fn touch(&mut self, deadline: Deadline) {
        self.set(deadline, Some(self.past));
    }

    pub(crate) fn set(&mut self, deadline: Deadline, at: Option<Instant>) {
        self.at[deadline as usize] = at;
    }

    pub(crate) fn get(&self, deadline: Deadline) -> Option<Instant> {
        self.at[deadline as usize]
    }

    pub(crate) fn is_due(&self, deadline: Deadline, now: Instant) -> bool {
        self.get(deadline).is_some_and(|at| at <= now)
    }

    /// The earliest deadline.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.at.iter().flatten().min().copied()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn all_lists_the_variants_in_their_order() {
        let numbers = Deadline::ALL.map(|deadline| deadline as usize);
        assert_eq!(numbers, std::array::from_fn(|index| index));
    }

    #[test]
    fn the_next_wake_up_is_the_earliest_deadline() {
        let now = abide_clock::now();
        let after = |seconds| Some(now + Duration::from_secs(seconds));
        let mut deadlines = Deadlines::new(now);
        assert_eq!(deadlines.next(), None);
        deadlines.set(Deadline::Timers, after(5));
        deadlines.set(Deadline::Outbox, after(2));
        assert_eq!(deadlines.next(), after(2));
        deadlines.touch(Deadline::Timers);
        assert!(deadlines.is_due(Deadline::Timers, now));
        assert!(!deadlines.is_due(Deadline::Outbox, now));
        assert_eq!(deadlines.next(), Some(now));
    }
}
