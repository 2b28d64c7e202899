//! Exhaustive check of the takeover protocol within a bounded state space.
//!
//! The rules are those of the crate: [`Takeover`], [`Sequencer`], [`ReplicaLog`] and [`LogChain`]
//! run unchanged. The model simulates only the network, the disks and the metadata plane. It
//! explores these behaviours:
//!
//! - A leader and two candidates. Each of them may stop forever at any point, which is a crash, and
//!   may continue after any steps of the others, which is a delay.
//! - A request reaches a replica at any later time, repeatedly, or never. A writer can always
//!   repeat its previous request, so the model does not store requests. An append contains one
//!   record (a longer one equals several in a row) and no commit position. Commit notices are
//!   separate and may be lost.
//! - Replies arrive immediately. Delaying them adds no behaviour: acknowledged records stay stored,
//!   a fenced segment does not change, and a writer may act later anyway. Losing a refusal or a
//!   promise only prevents steps that are optional.
//! - The reply to a compare-and-set may be lost. The writer then retries.
//! - Replicas are symmetric: if all segments have the same three, they are numbered in the order in
//!   which they receive the first record.
//! - A replica may restart, which forgets its commit positions. It keeps all records, because it
//!   does not reply, or show a record to others, before the record is synced. Losing an unsynced
//!   record therefore equals never receiving it. In some spaces a replica may also lose its disk,
//!   which deletes everything and creates a new storage ID.
//! - In some spaces, replicas trim committed records, a copy of a record becomes unreadable, and
//!   candidates do not reach all replicas when they read.
//! - A learner is in no segment. At any time, it may read from any replica what that replica knows to be committed.
//! - If too many disks are lost for a takeover, an operator may recover the log: fence the remaining replicas, and later
//!   cut the chain with [`LogChain::continued`]. Records beyond the cut no longer count as committed.
//! - A stored chain may contain a recovery order instead, which lets the next takeover make that cut.
//!
//! In small spaces, the model also checks progress: in each state, a new candidate that reaches all
//! replicas takes over.
//!
//! Each property has a mutation that violates it, which proves that the checker detects violations.
//!
//! This file has the states and the tests, `steps.rs` the actions, `recovery.rs` those of an operator, and
//! `exploration.rs` the properties.

mod exploration;
mod recovery;
mod steps;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Instant;

use abide_log::{LogChain, Record, ReplicaLog, Segment, SegmentReplica, Sequencer, StorageId, Takeover};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};
use stateright::{Checker, Model};

/// Allocation takes a third of the run time with the default allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const LOG: PartitionId = PartitionId(0);

/// A deliberate defect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mutation {
    None,
    /// The fence counts one missing reply: *N−R* replicas suffice.
    FenceOneShort,
    /// The suffix counts one missing acknowledgement.
    PublishWithoutQuorum,
    /// A wiped disk keeps its old storage ID.
    WipeUnnoticed,
    /// A restart forgets the promised epoch.
    PromiseNotDurable,
    /// A restart forgets the last acknowledged record.
    RecordNotDurable,
    /// Replicas trim records that are not committed.
    TrimUncommitted,
    /// A candidate leaves out an unreadable record although a silent replica may have it.
    UnreadableDropped,
    /// A candidate reads the suffix from the wrong epoch, as if segments were not stored
    /// separately.
    EpochsMixed,
    /// The first leader counts the acknowledgements of its last replica, which the chain does not name.
    LearnerVotes,
    /// A candidate counts a new replica whose first reply arrives after the chain was published.
    LateReplicaVotes,
    /// A learner reads all records of a replica, also those that are not known to be committed.
    LearnerReadsAhead,
    /// A recovery does not fence the remaining replicas.
    RecoveryWithoutFence,
    /// A recovery keeps one record more than the remaining replicas have.
    RecoveryKeepsLostRecord,
}

/// The bounds of a check.
#[derive(Debug, Clone)]
struct Space {
    /// Replica sets of the segments of epochs 1, 2 and 3.
    sets: [Vec<usize>; 3],
    /// The number of candidates, one or two.
    candidates: usize,
    /// The number of records that each epoch may propose.
    proposals: [usize; 3],
    restarts: usize,
    wipes: usize,
    /// The number of times that an operator may recover the log.
    recoveries: usize,
    /// The number of recovery orders that may be stored in the chain.
    orders: usize,
    /// The number of times that a replica may trim its records.
    trims: usize,
    /// The number of copies of records that may become unreadable.
    corruptions: usize,
    /// Whether a candidate may fail to reach replicas that have replied to its fence.
    unreachable: bool,
    /// Whether to check that a new candidate can always take over.
    progress: bool,
    write_quorum: usize,
    /// Replicas whose storage the first segment does not record.
    unrecorded: Vec<usize>,
    mutation: Mutation,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    /// Shared between states, because a step changes only one replica and one writer.
    replicas: Vec<Arc<Replica>>,
    writers: Vec<Arc<Writer>>,
    chain: LogChain,
    version: u64,
    /// The records that a writer considered committed: LSN and the epoch that proposed it.
    committed: BTreeMap<Lsn, u8>,
    /// Committed records that a recovery discarded. Their deposed leader still considers them
    /// committed.
    discarded: BTreeMap<Lsn, u8>,
    restarts: usize,
    wipes: usize,
    recoveries: usize,
    /// The open segment that a recovery in progress has fenced.
    fenced: Option<Segment>,
    orders: usize,
    trims: usize,
    corruptions: usize,
    /// All records below were trimmed on some replica.
    trimmed: Lsn,
    violation: Option<&'static str>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Replica {
    log: ReplicaLog,
    records: BTreeMap<(Epoch, Lsn), u8>,
    storage: StorageId,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Writer {
    epoch: Epoch,
    proposed: usize,
    phase: Phase,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
    Idle,
    Taking(Box<Takeover>),
    Leading(Box<Sequencer>),
    Over,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Action {
    Load(usize),
    FenceAt(usize, usize),
    Read(usize),
    Propose(usize),
    AppendAt(usize, usize),
    NoticeAt(usize, usize),
    Publish(usize),
    Promote(usize),
    Restart(usize),
    Wipe(usize),
    FenceRemaining,
    /// Recovers the log from a partition store that has applied the records below this LSN.
    Recover(Lsn),
    Order,
    Trim(usize, Lsn),
    Corrupt(usize, Epoch, Lsn),
    /// No replica that a candidate reaches can return the next record.
    GiveUp(usize),
}

fn node(replica: usize) -> NodeId {
    NodeId(replica as u32)
}

fn storage(replica: usize) -> StorageId {
    StorageId(100 + replica as u64)
}

fn value(record: &Record) -> u8 {
    record.payload()[0]
}

impl Writer {
    fn sequencer(&mut self) -> Option<&mut Sequencer> {
        match &mut self.phase {
            Phase::Taking(takeover) => takeover.sequencer(),
            Phase::Leading(sequencer) => Some(sequencer),
            Phase::Idle | Phase::Over => None,
        }
    }

    fn begun(&self) -> bool {
        !matches!(self.phase, Phase::Idle)
    }
}

impl State {
    /// The writer of `epoch` considers the records committed. A deposed leader may learn late that
    /// its record has a quorum, but then the next segment must contain that record as well.
    fn mark_committed(&mut self, epoch: Epoch, records: impl IntoIterator<Item = (Lsn, u8)>) {
        for (lsn, value) in records {
            if epoch < self.chain.epoch() && self.discarded.get(&lsn) == Some(&value) {
                continue;
            }
            if epoch < self.chain.epoch() && !self.committed.contains_key(&lsn) {
                self.violation = Some("a deposed leader committed a new record");
            }
            if *self.committed.entry(lsn).or_insert(value) != value {
                self.violation = Some("two records were committed at one LSN");
            }
        }
    }

    /// The replicas of a segment that store a record of it and cannot lose it.
    fn copies(&self, segment: &Segment, lsn: Lsn) -> usize {
        let holds = |member: &&SegmentReplica| {
            let replica = &self.replicas[member.node.0 as usize];
            replica.records.contains_key(&(segment.epoch(), lsn))
        };
        segment.members().iter().filter(holds).count()
    }
}

fn cores() -> usize {
    available_parallelism().map_or(1, usize::from)
}

fn check(name: &str, space: Space) {
    let started = Instant::now();
    let checker = space.clone().checker().threads(cores()).spawn_bfs().join();
    println!(
        "{name}: {} states ({} steps), depth {}, {:.1?}\n  {space:?}",
        checker.unique_state_count(),
        checker.state_count(),
        checker.max_depth(),
        started.elapsed(),
    );
    checker.assert_properties();
}

/// Checks that the checker finds a counterexample for a defect.
fn refute(mutation: Mutation, space: Space) {
    let space = Space { mutation, ..space };
    let started = Instant::now();
    let failures = stateright::HasDiscoveries::AnyFailures;
    let checker = space.checker().threads(cores()).finish_when(failures).spawn_bfs().join();
    let found = checker.discoveries();
    let mut failed = found.iter().filter(|(property, _)| !property.contains("wins"));
    let (property, path) = failed.next().expect("the mutation must violate a property");
    println!(
        "{mutation:?}: not \"{property}\", found after {} states, {:.1?}:\n  {:?}",
        checker.unique_state_count(),
        started.elapsed(),
        path.clone().into_actions(),
    );
}

fn three() -> Vec<usize> {
    vec![0, 1, 2]
}

/// A leader and two candidates with the same three replicas. The leader proposes `first` records,
/// the first candidate `second`.
fn space(first: usize, second: usize) -> Space {
    Space {
        sets: [three(), three(), three()],
        candidates: 2,
        proposals: [first, second, 0],
        restarts: 0,
        wipes: 0,
        recoveries: 0,
        orders: 0,
        trims: 0,
        corruptions: 0,
        unreachable: false,
        progress: false,
        write_quorum: 2,
        unrecorded: Vec::new(),
        mutation: Mutation::None,
    }
}

#[test]
fn concurrent_takeovers_never_lose_or_fork_the_log() {
    check("two candidates", space(1, 1));
}

#[test]
fn replicas_may_restart_at_any_time() {
    check("one restart", Space { restarts: 1, ..space(1, 0) });
    check("two restarts, one candidate", Space { restarts: 2, candidates: 1, ..space(2, 1) });
}

#[test]
fn one_lost_disk_loses_nothing() {
    check("one lost disk, one candidate", Space { wipes: 1, candidates: 1, ..space(1, 1) });
}

/// Two of three disks may be lost, and an operator may recover the log.
fn with_recovery(first: usize, second: usize) -> Space {
    Space { wipes: 2, recoveries: 1, candidates: 1, ..space(first, second) }
}

#[test]
fn a_recovery_keeps_the_records_of_the_last_disk() {
    check("two lost disks, a recovery", with_recovery(1, 0));
}

#[test]
fn a_recovery_may_cut_between_two_records() {
    let sets = [vec![0, 1], vec![0, 1], vec![0, 1]];
    check("one of two disks lost, a recovery", Space { sets, write_quorum: 1, wipes: 1, ..with_recovery(2, 1) });
}

#[test]
fn a_recovery_must_fence_the_remaining_replicas() {
    refute(Mutation::RecoveryWithoutFence, with_recovery(1, 0));
}

#[test]
fn a_recovery_must_keep_only_stored_records() {
    refute(Mutation::RecoveryKeepsLostRecord, with_recovery(1, 0));
}

#[test]
fn a_stored_order_keeps_the_records_of_the_last_disk() {
    check("two lost disks, one candidate", Space { wipes: 2, orders: 1, candidates: 1, ..space(1, 0) });
}

#[test]
fn replica_sets_may_change() {
    let sets = [three(), vec![1, 2, 3], vec![0, 2, 3]];
    check("changing replicas", Space { sets: sets.clone(), candidates: 1, ..space(1, 1) });
}

/// A move with a learner replaces a voter in one epoch. A move without one needs two.
#[test]
fn moves_with_and_without_learners_lose_nothing() {
    let moves = [
        (1, [vec![0], vec![1], vec![1]], 2),
        (1, [vec![0], vec![0, 1], vec![1]], 2),
        (1, [vec![0, 1], vec![1], vec![2]], 2),
        (2, [vec![0, 1, 2, 3], vec![0, 1, 3], vec![0, 1, 3]], 1),
    ];
    for (write_quorum, sets, candidates) in moves {
        check(
            &format!("a move through {sets:?}"),
            Space { sets, write_quorum, candidates, progress: true, ..space(1, 1) },
        );
    }
}

#[test]
fn a_learner_must_not_count_before_the_chain_names_it() {
    let sets = [vec![0, 1, 2, 3], three(), three()];
    refute(Mutation::LearnerVotes, Space { sets, ..space(1, 0) });
}

#[test]
fn a_replica_that_replies_after_the_chain_was_published_must_not_count() {
    let space = Space { sets: [vec![0], vec![0, 1], vec![1]], write_quorum: 1, ..space(1, 1) };
    refute(Mutation::LateReplicaVotes, space);
}

#[test]
fn a_learner_must_read_only_committed_records() {
    refute(Mutation::LearnerReadsAhead, space(1, 0));
}

#[test]
fn a_promoted_replica_votes() {
    check("one replica without a vote, one candidate", Space { unrecorded: vec![2], candidates: 1, ..space(2, 0) });
}

#[test]
fn any_number_of_replicas_works() {
    for (replicas, write_quorum) in [(1, 1), (2, 1), (2, 2), (3, 1), (3, 3), (4, 2)] {
        let set: Vec<usize> = (0..replicas).collect();
        check(
            &format!("{write_quorum} of {replicas} replicas"),
            Space { sets: [set.clone(), set.clone(), set], write_quorum, candidates: 1, progress: true, ..space(1, 1) },
        );
    }
}

#[test]
fn committed_records_may_be_trimmed_at_any_time() {
    check(
        "two trims, one candidate",
        Space { trims: 2, candidates: 1, unreachable: true, progress: true, ..space(2, 0) },
    );
}

#[test]
fn unreadable_records_neither_get_lost_nor_stop_a_takeover() {
    check(
        "one unreadable copy, one candidate",
        Space { corruptions: 1, candidates: 1, unreachable: true, progress: true, ..space(2, 0) },
    );
}

#[test]
fn a_fence_needs_a_quorum() {
    refute(Mutation::FenceOneShort, space(1, 1));
}

#[test]
fn publishing_needs_the_suffix_on_a_quorum() {
    refute(Mutation::PublishWithoutQuorum, space(1, 1));
}

#[test]
fn a_promise_must_be_durable() {
    refute(Mutation::PromiseNotDurable, Space { restarts: 1, ..space(1, 1) });
}

#[test]
fn an_acknowledged_record_must_be_durable() {
    refute(Mutation::RecordNotDurable, Space { restarts: 1, ..space(1, 1) });
}

#[test]
fn only_committed_records_may_be_trimmed() {
    refute(Mutation::TrimUncommitted, Space { trims: 1, ..space(1, 1) });
}

#[test]
fn an_unreadable_record_must_not_be_dropped_without_proof() {
    refute(Mutation::UnreadableDropped, Space { unreachable: true, ..space(1, 1) });
}

#[test]
fn a_wiped_disk_must_not_count() {
    refute(Mutation::WipeUnnoticed, Space { wipes: 1, ..space(1, 1) });
}

#[test]
fn records_of_different_epochs_must_stay_apart() {
    refute(Mutation::EpochsMixed, space(1, 1));
}
