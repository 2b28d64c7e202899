//! Deliberate defects that the simulation can turn on, to prove that its checks find them.
//!
//! The simulation calls [`with`] around a run, and the code under test asks [`is_planted`] where the defect would be. A
//! program of a release has no debug assertions, so the compiler removes these branches from it. In other builds, a
//! flaw applies only to a thread with a simulated clock, which a server never has.

use std::cell::Cell;

use abide_clock::simulated;

thread_local! {
    static PLANTED: Cell<Option<Flaw>> = const { Cell::new(None) };
}

/// A deliberate defect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// A drain is accepted, and the metadata leader proposes the remaining voters, although most of them are down.
    VotersWithoutMajority,
    /// `config set --wait` returns as soon as the partition table has the new replicas.
    WaitIgnoresCopies,
    /// Status is healthy while a log depends on a removed node, and a removal counts that node against the next one.
    RemovedNodeStillCounts,
    /// A new replica votes while it copies.
    IncompleteCopyVotes,
    /// A new leader cuts a backup, although the hold has ended with its predecessor.
    CutWithoutHold,
    /// Each snapshot at the destination counts as one of this history.
    SnapshotOfAnyHistory,
    /// After a recovery of the metadata, the cluster's earlier snapshots count as those of another cluster.
    FormerFingerprintIsForeign,
    /// Replicas that share a zone stay where they are.
    LateZonesNeverSpread,
    /// A replica moves to a node whose disk has no room for it.
    MovesIgnoreRoom,
    /// The deletion of a backup also deletes the files of another one whose list of files it cannot read.
    SweepIgnoresFailedRead,
    /// A leader says that a page of a stream is up to date without confirming that it still leads.
    UnconfirmedStreamRead,
    /// A page from a node's cache of a stream is marked as up to date, although further appends follow.
    PartialPageIsUpToDate,
    /// A cancellation that a node repeats after a failover counts as a second one.
    CancellationWithoutId,
    /// Each attempt gets the code version that is registered now, instead of that of its invocation.
    RegisteredVersionInEachAttempt,
    /// The first entries of an orphan are stored with the code version that is registered when they are read.
    TailWithoutVersion,
}

impl Flaw {
    /// All defects.
    pub const ALL: [Self; 15] = [
        Self::VotersWithoutMajority,
        Self::WaitIgnoresCopies,
        Self::RemovedNodeStillCounts,
        Self::IncompleteCopyVotes,
        Self::CutWithoutHold,
        Self::SnapshotOfAnyHistory,
        Self::FormerFingerprintIsForeign,
        Self::LateZonesNeverSpread,
        Self::MovesIgnoreRoom,
        Self::SweepIgnoresFailedRead,
        Self::UnconfirmedStreamRead,
        Self::PartialPageIsUpToDate,
        Self::CancellationWithoutId,
        Self::RegisteredVersionInEachAttempt,
        Self::TailWithoutVersion,
    ];
}

/// Runs a simulation on this thread with a defect, or without any.
pub fn with<T>(flaw: Option<Flaw>, run: impl FnOnce() -> T) -> T {
    let former = PLANTED.replace(flaw);
    let outcome = run();
    PLANTED.set(former);
    outcome
}

/// Whether the simulation on this thread has turned a defect on.
#[inline]
pub fn is_planted(flaw: Flaw) -> bool {
    cfg!(debug_assertions) && simulated::is_active() && PLANTED.get() == Some(flaw)
}

#[cfg(test)]
mod tests {
    use abide_clock::simulated::Simulated;

    use super::*;

    #[test]
    fn a_flaw_applies_only_to_its_run_on_a_simulated_clock() {
        let flaw = Flaw::CutWithoutHold;
        assert!(!with(Some(flaw), || is_planted(flaw)));
        let _clock = Simulated::begin();
        assert_eq!(with(Some(flaw), || is_planted(flaw)), cfg!(debug_assertions));
        assert!(!with(Some(Flaw::WaitIgnoresCopies), || is_planted(flaw)));
        assert!(!is_planted(flaw));
    }
}
