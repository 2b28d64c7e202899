//! Counts the rare paths that a simulation reaches, so that it can tell which ones it never tests.
//!
//! Code calls [`reached`] on such a path, and the simulation calls [`take`] after a run. On a thread without a
//! simulated clock nothing is counted. [`flaw`] lets the simulation turn deliberate defects on.

pub mod flaw;

use std::cell::RefCell;
use std::collections::BTreeMap;

use abide_clock::simulated;

thread_local! {
    static COUNTS: RefCell<BTreeMap<Probe, u64>> = const { RefCell::new(BTreeMap::new()) };
}

macro_rules! probes {
    ($($(#[$doc:meta])+ $probe:ident,)+) => {
        /// A rare path.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Probe {
            $($(#[$doc])+ $probe,)+
        }

        impl Probe {
            /// All probes.
            pub const ALL: &[Self] = &[$(Self::$probe),+];

            /// The name of the variant.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$probe => stringify!($probe),)+
                }
            }
        }
    };
}

probes! {
    /// A takeover has copied records that were not known to be committed.
    SuffixCopied,
    /// A takeover has failed, and its node requests another epoch.
    TakeoverRepeated,
    /// The metadata had lost a log's chain, and log servers had a copy.
    LostChainRestored,
    /// A log server has told a leader about its successor.
    SequencerFenced,
    /// A replica has missed records, and the sequencer sends them again.
    GapRepaired,
    /// A replica lacked records that the sequencer no longer had in memory.
    ReplicaServedFromLog,
    /// A replica with a new disk has become a voter.
    VoterPromoted,
    /// The first replica did not return a record, and another one did.
    ReaderUsedOtherReplica,
    /// A reader has asked for records that were trimmed.
    ReaderMetTrim,
    /// A log server has deleted records.
    LogTrimmed,
    /// A log server has refused records, because its disk is full.
    LogDiskFull,
    /// A log server no longer had the requested records in memory.
    LogReadFromDisk,
    /// A log server has kept a full write-ahead log file, and stored its index.
    LogFileSealed,
    /// A log server has looked up records in the index of a sealed file.
    SealedFileRead,
    /// A log server has copied the last records of a sealed file.
    SealedFileCopied,
    /// A log server has found sealed files at its start.
    StartedWithSealedFiles,
    /// A log server could not read a record from its journal.
    LogFileDamaged,
    /// A partition store was replaced with the rows of another replica.
    RebuiltFromPeer,
    /// A partition store was replaced with a snapshot or a backup.
    RestoredFromSnapshot,
    /// A leader has stored a snapshot.
    SnapshotUploaded,
    /// A timer stayed in the store, because too many are in memory.
    TimerWindowFull,
    /// A leader has read further timers from the store.
    TimerWindowRefilled,
    /// A message stayed in the store, because too many are in memory.
    OutboxWindowFull,
    /// A leader has read messages from the store.
    OutboxWindowRefilled,
    /// Messages were not acknowledged in time.
    OutboxResent,
    /// A message has arrived before its predecessor.
    MessageOutOfOrder,
    /// A message has arrived that was proposed or stored before.
    DuplicateMessageDropped,
    /// An attempt was restarted, because it did not keep up with its notifications.
    NotificationQueueFull,
    /// An attempt has reported effects after it was replaced or ended.
    SupersededEffectsIgnored,
    /// A new leader has waited for the attempt of an earlier one.
    InvocationHeld,
    /// A leader has taken a message of such an attempt.
    ForwardedFrameTaken,
    /// The node with such an attempt has stopped answering.
    ForwarderLost,
    /// An attempt could not start, because effects of the previous one were not applied.
    WaitedForEffects,
    /// An attempt could not start, because the invoker had no free slot.
    WaitedForSlot,
    /// The state of an object did not fit into the start of an attempt.
    EagerStatePartial,
    /// An invocation has used up the attempts of its retry policy.
    RetriesExhausted,
    /// A request or a message was refused, because the queue of its partition was full.
    EventQueueFull,
    /// A leader has stopped taking in requests, because too many commands wait.
    ProposalsFull,
    /// The waiting commands did not fit into one record.
    RecordSplit,
    /// A leader has committed a record before it answered a query.
    LeadershipConfirmed,
    /// An invocation has waited for a limit on concurrency.
    HeldByConcurrency,
    /// An invocation has waited for a rate.
    HeldByRate,
    /// A schedule has skipped times that were too long ago.
    ScheduleMissedTimes,
    /// A leader has proposed to delete expired invocations.
    CleanupProposed,
    /// A leader has left pieces of a large value out of a command, because the partition has them.
    PiecesLeftOut,
    /// The state of an unused object was deleted.
    StateExpired,
    /// A waiting invocation has moved from the leader's memory to the backlog.
    InvocationDeferred,
    /// A leader has read an invocation from the backlog.
    BacklogRead,
    /// A retry waits, because its handler has used up its share of attempts.
    RetriesLimited,
    /// A client has repeated a request that no leader had answered.
    RequestRetried,
}

/// Counts that this thread has reached a path, if its clock is simulated.
#[inline]
pub fn reached(probe: Probe) {
    if simulated::is_active() {
        count(probe);
    }
}

/// Returns how often this thread has reached each path since the last call. Paths that it has not reached are missing.
pub fn take() -> BTreeMap<Probe, u64> {
    COUNTS.take()
}

#[cold]
fn count(probe: Probe) {
    COUNTS.with_borrow_mut(|counts| *counts.entry(probe).or_default() += 1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use abide_clock::simulated::Simulated;

    #[test]
    fn paths_are_counted_only_while_the_clock_is_simulated() {
        reached(Probe::LogTrimmed);
        let clock = Simulated::begin();
        reached(Probe::GapRepaired);
        reached(Probe::GapRepaired);
        drop(clock);
        reached(Probe::GapRepaired);
        assert_eq!(take(), BTreeMap::from([(Probe::GapRepaired, 2)]));
        assert_eq!(take(), BTreeMap::new());
    }
}
