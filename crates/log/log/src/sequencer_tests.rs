#![allow(clippy::unwrap_used, reason = "tests")]

use std::collections::BTreeMap;

use super::*;
use crate::message::Refusal;
use crate::replica::{Admission, ReplicaLog};
use proptest::prelude::*;

const LOG: PartitionId = PartitionId(7);
const EPOCH: Epoch = Epoch(3);

fn storage(node: NodeId) -> StorageId {
    StorageId(u64::from(node.0) * 10)
}

fn segment(nodes: u32, write_quorum: usize) -> Segment {
    let member = |node| SegmentReplica { node: NodeId(node), storage: Some(storage(NodeId(node))) };
    Segment::open(EPOCH, Lsn(5), (1..=nodes).map(member).collect(), write_quorum).unwrap()
}

fn reply(node: u32, outcome: AppendOutcome) -> (NodeId, AppendReply) {
    let node = NodeId(node);
    let reply = AppendReply { partition: LOG, epoch: EPOCH, storage: storage(node), is_full: false, outcome };
    (node, reply)
}

fn stored(node: u32, tail: u64) -> (NodeId, AppendReply) {
    reply(node, AppendOutcome::Stored { tail: Lsn(tail) })
}

fn ack(sequencer: &mut Sequencer, (node, reply): (NodeId, AppendReply)) -> bool {
    let has_advanced = sequencer.on_ack(node, reply).unwrap();
    sequencer.check_invariants();
    has_advanced
}

/// A published, empty segment with three replicas and a write quorum of two.
fn leader(limits: SequencerLimits) -> Sequencer {
    let mut sequencer = Sequencer::new(LOG, &segment(3, 2), Vec::new(), limits);
    sequencer.poll_send(&mut Vec::new());
    for node in 1..=3 {
        ack(&mut sequencer, stored(node, 5));
    }
    sequencer.on_published();
    sequencer
}

/// The sent appends: node, first LSN, number of records, commit position.
fn sent(sequencer: &mut Sequencer) -> Vec<(u32, u64, usize, u64)> {
    let mut out = Vec::new();
    sequencer.poll_send(&mut out);
    sequencer.check_invariants();
    out.iter().map(|(node, append)| (node.0, append.first.0, append.records.len(), append.committed.0)).collect()
}

#[test]
fn a_write_quorum_commits() {
    let mut sequencer = leader(SequencerLimits::default());
    assert_eq!(sequencer.append("a".into()), Lsn(5));
    assert_eq!(sequencer.append("b".into()), Lsn(6));
    assert_eq!(sent(&mut sequencer), [(1, 5, 2, 5), (2, 5, 2, 5), (3, 5, 2, 5)]);
    assert_eq!(sent(&mut sequencer), []);
    assert!(!ack(&mut sequencer, stored(1, 7)));
    assert!(ack(&mut sequencer, stored(2, 6)));
    assert_eq!(sequencer.committed(), Lsn(6));
    assert!(sequencer.owes_commit());
    sequencer.append("c".into());
    assert_eq!(sent(&mut sequencer), [(1, 7, 1, 6), (2, 7, 1, 6), (3, 7, 1, 6)]);
    assert!(!sequencer.owes_commit(), "the record carried it");
    assert!(ack(&mut sequencer, stored(3, 8)));
    assert_eq!(sequencer.committed(), Lsn(7));
    let mut out = Vec::new();
    sequencer.poll_commit(&mut out);
    assert!(out.iter().all(|(_, notice)| notice.records.is_empty() && !notice.probe));
    assert_eq!(out.len(), 3);
    assert!(!sequencer.owes_commit());
}

#[test]
fn nothing_is_committed_before_the_segment_is_published() {
    let record = |lsn| Record::new(LOG, EPOCH, Lsn(lsn), "x".into());
    let suffix = vec![record(5), record(6)];
    let mut sequencer = Sequencer::new(LOG, &segment(3, 2), suffix, SequencerLimits::default());
    assert_eq!(sent(&mut sequencer), [(1, 5, 2, 5), (2, 5, 2, 5), (3, 5, 2, 5)]);
    assert!(!ack(&mut sequencer, stored(1, 7)));
    assert!(!sequencer.is_safe_to_publish());
    assert!(!ack(&mut sequencer, stored(2, 7)));
    assert!(sequencer.is_safe_to_publish());
    assert_eq!(sequencer.committed(), Lsn(5));
    sequencer.on_published();
    assert_eq!(sequencer.committed(), Lsn(7));
}

#[test]
fn a_fenced_leader_steps_down() {
    let mut sequencer = leader(SequencerLimits::default());
    let fenced = |promised| reply(2, AppendOutcome::Fenced { promised });
    let (node, lower) = fenced(Epoch(2));
    assert!(sequencer.on_ack(node, lower).is_ok(), "a lower promised epoch has no effect");
    let (node, higher) = fenced(Epoch(9));
    let deposed = sequencer.on_ack(node, higher).unwrap_err();
    assert_eq!(deposed.to_string(), "log 7 was fenced by e9");
}

#[test]
fn gaps_and_reconnections_restart_the_stream() {
    let mut sequencer = leader(SequencerLimits::default());
    for _ in 0..4 {
        sequencer.append("x".into());
        sent(&mut sequencer);
    }
    ack(&mut sequencer, gap(2, 6));
    assert_eq!(sent(&mut sequencer), [(2, 6, 3, 5)]);
    ack(&mut sequencer, gap(2, 6));
    assert_eq!(sent(&mut sequencer), [], "a loss is handled once");
    sequencer.on_disconnected(NodeId(3));
    sequencer.append("y".into());
    assert_eq!(sent(&mut sequencer), [(1, 9, 1, 6), (2, 9, 1, 6)].map(|(n, f, c, _)| (n, f, c, 5)));
    sequencer.on_connected(NodeId(3));
    assert_eq!(sent(&mut sequencer), [(3, 5, 5, 5)]);
    ack(&mut sequencer, reply(1, AppendOutcome::Refused(Refusal::DiskFull)));
    sequencer.append("z".into());
    assert_eq!(sent(&mut sequencer), [(2, 10, 1, 5), (3, 10, 1, 5)]);
    sequencer.tick();
    assert!(sent(&mut sequencer).contains(&(1, 5, 6, 5)), "retried after a tick");
}

#[test]
fn a_replica_resumes_although_its_disconnection_was_not_noticed() {
    let mut sequencer = leader(SequencerLimits::default());
    sequencer.follow_connections(|_| Some(1));
    sequencer.append("x".into());
    // The append could not be sent, but the connection is open again before the next check.
    sequencer.on_disconnected(NodeId(3));
    assert_eq!(sent(&mut sequencer).len(), 2);
    sequencer.follow_connections(|_| Some(1));
    assert_eq!(sent(&mut sequencer), [(3, 5, 1, 5)]);
    for node in 1..=3 {
        ack(&mut sequencer, stored(node, 6));
    }
    // Everything is sent, but the last commit position may be lost with the connection.
    sequencer.poll_commit(&mut Vec::new());
    sequencer.follow_connections(|node| Some(u64::from(node.0)));
    assert_eq!(sent(&mut sequencer), [(2, 6, 0, 6), (3, 6, 0, 6)]);
    sequencer.follow_connections(|node| (node != NodeId(2)).then_some(3));
    let connected = sequencer.replicas().map(|found| found.1);
    assert_eq!(connected.collect::<Vec<_>>(), [true, false, true]);
}

#[test]
fn a_probe_detects_lost_appends() {
    let mut sequencer = leader(SequencerLimits::default());
    sequencer.append("x".into());
    sent(&mut sequencer);
    ack(&mut sequencer, stored(1, 6));
    ack(&mut sequencer, stored(2, 6));
    assert!(!sequencer.is_settled());
    sequencer.tick();
    let mut out = Vec::new();
    sequencer.poll_send(&mut out);
    assert_eq!(out.len(), 1);
    assert!(out[0].0 == NodeId(3) && out[0].1.probe && out[0].1.first == Lsn(6));
    ack(&mut sequencer, reply(3, AppendOutcome::Gap { tail: Lsn(5) }));
    assert_eq!(sent(&mut sequencer), [(3, 5, 1, 6)]);
    ack(&mut sequencer, stored(3, 6));
    assert!(sequencer.is_settled());
}

#[test]
fn a_replica_below_the_window_is_served_from_a_log_server() {
    let mut sequencer = leader(SequencerLimits::default());
    sequencer.on_disconnected(NodeId(3));
    for _ in 0..10 {
        sequencer.append("x".into());
    }
    sent(&mut sequencer);
    ack(&mut sequencer, stored(1, 15));
    ack(&mut sequencer, stored(2, 15));
    assert!(sequencer.record(Lsn(14)).is_none(), "no connected replica needs it");
    sequencer.on_connected(NodeId(3));
    assert_eq!(sent(&mut sequencer), [(3, 5, 0, 15)], "only a probe");
    let mut reads = Vec::new();
    sequencer.poll_reads(&mut reads);
    let lacking = CatchUp { node: NodeId(3), from: Lsn(5), end: Lsn(15) };
    assert_eq!(reads, [lacking]);
    let record = |lsn| Record::new(LOG, EPOCH, Lsn(lsn), "x".into());
    sequencer.on_read(NodeId(3), (5..9).map(record).collect());
    assert_eq!(sent(&mut sequencer), [(3, 5, 4, 15)]);
    reads.clear();
    sequencer.poll_reads(&mut reads);
    assert_eq!(reads, [], "the next read waits for the acknowledgement");
    ack(&mut sequencer, stored(3, 9));
    sequencer.poll_reads(&mut reads);
    assert_eq!(reads.len(), 1);
    // The missing records were trimmed in the meantime: the replica continues at the trim point.
    sequencer.on_read_trimmed(NodeId(3), Lsn(12));
    let mut out = Vec::new();
    sequencer.poll_send(&mut out);
    assert_eq!(out.len(), 1);
    let first = out[0].1.first;
    let trimmed = out[0].1.trimmed;
    assert_eq!((first, trimmed, out[0].1.probe), (Lsn(12), Lsn(12), true));
    ack(&mut sequencer, stored(3, 12));
    reads.clear();
    sequencer.poll_reads(&mut reads);
    assert_eq!((reads[0].from, reads[0].end), (Lsn(12), Lsn(15)));
    sequencer.on_read(NodeId(3), (12..15).map(record).collect());
    assert_eq!(sent(&mut sequencer), [(3, 12, 3, 15)]);
    ack(&mut sequencer, stored(3, 15));
    assert!(sequencer.is_settled());
}

#[test]
fn a_replica_that_reaches_the_trim_point_during_a_read_receives_further_records() {
    let mut sequencer = leader(SequencerLimits::default());
    sequencer.on_disconnected(NodeId(3));
    sequencer.append("x".into());
    sent(&mut sequencer);
    ack(&mut sequencer, stored(1, 6));
    ack(&mut sequencer, stored(2, 6));
    sequencer.on_trimmed(Lsn(6));
    sequencer.on_connected(NodeId(3));
    assert_eq!(sent(&mut sequencer), [(3, 5, 0, 6)], "only a probe");
    let mut reads = Vec::new();
    sequencer.poll_reads(&mut reads);
    assert_eq!(reads.len(), 1);
    // The probe has told the replica the trim point.
    ack(&mut sequencer, stored(3, 6));
    sequencer.on_read_trimmed(NodeId(3), Lsn(6));
    sequencer.tick();
    sequencer.append("y".into());
    assert!(sent(&mut sequencer).contains(&(3, 6, 1, 6)));
}

#[test]
fn a_new_disk_does_not_count_until_it_is_promoted() {
    let mut sequencer = leader(SequencerLimits::default());
    sequencer.on_disconnected(NodeId(2));
    let lsn = sequencer.append("x".into());
    sent(&mut sequencer);
    let (node, mut other) = stored(3, 6);
    other.storage = StorageId(999);
    assert!(!sequencer.on_ack(node, other).unwrap());
    ack(&mut sequencer, stored(1, 6));
    assert_eq!(sequencer.committed(), lsn, "a replica without a vote does not complete a quorum");
    assert_eq!(sequencer.promotable(), [(node, StorageId(999))]);
    assert!(sequencer.on_promoted(&[(node, StorageId(999))]));
    assert_eq!(sequencer.committed(), lsn.next());
}

#[test]
fn a_replaced_disk_is_noticed_although_the_first_reply_is_lost() {
    let mut sequencer = leader(SequencerLimits::default());
    sequencer.follow_connections(|_| Some(1));
    sent(&mut sequencer);
    sequencer.append("x".into());
    sent(&mut sequencer);
    for node in 1..=3 {
        ack(&mut sequencer, stored(node, 6));
    }
    assert!(sequencer.is_settled());

    // The node restarts with an empty disk while no records are appended.
    sequencer.follow_connections(|node| Some(u64::from(node == NodeId(3)) + 1));
    ack(&mut sequencer, stored(3, 6));
    assert_eq!(sent(&mut sequencer), [(3, 6, 0, 6)]);
    assert!(!sequencer.is_settled(), "the reply came from the old disk");
    sequencer.tick();
    assert_eq!(sent(&mut sequencer), [(3, 6, 0, 6)], "the reply was lost");
    let (node, mut empty) = reply(3, AppendOutcome::Gap { tail: Lsn(5) });
    empty.storage = StorageId(999);
    sequencer.on_ack(node, empty).unwrap();
    let mut reads = Vec::new();
    sequencer.poll_reads(&mut reads);
    assert_eq!((reads[0].node, reads[0].from), (node, Lsn(5)));
}

#[derive(Debug, Clone)]
enum Event {
    Append,
    Send,
    Deliver(usize, bool),
    Answer(usize, bool),
    Disconnect(u32),
    Connect(u32),
    Tick,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => Just(Event::Append),
        4 => Just(Event::Send),
        8 => (any::<usize>(), any::<bool>()).prop_map(|(which, again)| Event::Deliver(which, again)),
        8 => (any::<usize>(), any::<bool>()).prop_map(|(which, again)| Event::Answer(which, again)),
        1 => (1u32..=3).prop_map(Event::Disconnect),
        1 => (1u32..=3).prop_map(Event::Connect),
        1 => Just(Event::Tick),
    ]
}

/// Log servers, and a network that loses, repeats and reorders messages.
struct Simulation {
    sequencer: Sequencer,
    replicas: BTreeMap<NodeId, ReplicaLog>,
    appends: Vec<(NodeId, AppendRequest)>,
    replies: Vec<(NodeId, AppendReply)>,
}

impl Simulation {
    fn deliver(&mut self, node: NodeId, append: &AppendRequest) {
        let log = self.replicas.get_mut(&node).unwrap();
        let base = append.base;
        let first = append.first;
        let outcome = match log.append(EPOCH, base, first, append.records.len(), append.committed) {
            Admission::Answer(outcome) => outcome,
            Admission::Store { tail, .. } => AppendOutcome::Stored { tail },
        };
        self.replies.push(reply(node.0, outcome));
    }

    fn take<T: Clone>(from: &mut Vec<T>, which: usize, again: bool) -> Option<T> {
        let index = which.checked_rem(from.len())?;
        if again { Some(from[index].clone()) } else { Some(from.swap_remove(index)) }
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Append => {
                self.sequencer.append("payload".into());
            }
            Event::Send => {
                self.sequencer.poll_send(&mut self.appends);
                self.sequencer.poll_commit(&mut self.appends);
                let mut reads = Vec::new();
                self.sequencer.poll_reads(&mut reads);
                for read in reads {
                    let lsns = read.from.0..read.end.0.min(read.from.0 + 3);
                    let record = |lsn| Record::new(LOG, EPOCH, Lsn(lsn), "payload".into());
                    self.sequencer.on_read(read.node, lsns.map(record).collect());
                }
            }
            Event::Deliver(which, again) => {
                if let Some((node, append)) = Self::take(&mut self.appends, which, again) {
                    self.deliver(node, &append);
                }
            }
            Event::Answer(which, again) => {
                if let Some((node, reply)) = Self::take(&mut self.replies, which, again) {
                    self.sequencer.on_ack(node, reply).unwrap();
                }
            }
            Event::Disconnect(node) => {
                self.appends.retain(|(to, _)| to.0 != node);
                self.sequencer.on_disconnected(NodeId(node));
            }
            Event::Connect(node) => self.sequencer.on_connected(NodeId(node)),
            Event::Tick => self.sequencer.tick(),
        }
    }

    /// Committed records are on two of three disks.
    fn check(&self) {
        self.sequencer.check_invariants();
        self.replicas.values().for_each(ReplicaLog::check_invariants);
        let tails = self.replicas.values().filter_map(|log| log.tail(EPOCH));
        let mut tails: Vec<Lsn> = tails.collect();
        let safe = quorum_tail(&mut tails, 2).unwrap_or(Lsn(5));
        assert!(self.sequencer.committed() <= safe);
        let mut lsn = self.sequencer.committed();
        while lsn < self.sequencer.next() {
            assert!(self.sequencer.record(lsn).is_some(), "uncommitted records stay in memory");
            lsn = lsn.next();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn commits_are_safe_and_replicas_converge(events in prop::collection::vec(event(), 0..200), flight in 100usize..1000) {
        let limits = SequencerLimits { flight_bytes_max: flight, append_bytes_max: flight / 2, window_bytes_max: 300 };
        let mut simulation = Simulation {
            sequencer: leader(limits),
            replicas: (1..=3).map(|node| (NodeId(node), ReplicaLog::default())).collect(),
            appends: Vec::new(),
            replies: Vec::new(),
        };
        for replica in simulation.replicas.values_mut() {
            replica.append(EPOCH, Lsn(5), Lsn(5), 0, Lsn(5));
        }
        for event in events {
            simulation.step(event);
            simulation.check();
        }
        // No more messages are lost from here on, so all replicas receive all records.
        for node in 1..=3 {
            simulation.step(Event::Connect(node));
        }
        for _ in 0..2000 {
            if simulation.sequencer.is_settled() && simulation.appends.is_empty() && simulation.replies.is_empty() {
                break;
            }
            simulation.step(Event::Send);
            for (node, append) in std::mem::take(&mut simulation.appends) {
                simulation.deliver(node, &append);
            }
            for (node, reply) in std::mem::take(&mut simulation.replies) {
                simulation.sequencer.on_ack(node, reply).unwrap();
            }
            simulation.step(Event::Tick);
            simulation.check();
        }
        prop_assert!(simulation.sequencer.is_settled());
        prop_assert_eq!(simulation.sequencer.committed(), simulation.sequencer.next());
        for replica in simulation.replicas.values() {
            prop_assert_eq!(replica.tail(EPOCH), Some(simulation.sequencer.next()));
        }
    }
}

fn full((node, reply): (NodeId, AppendReply)) -> (NodeId, AppendReply) {
    let is_full = true;
    (node, AppendReply { is_full, ..reply })
}

/// The replicas that get records for their reserve after a tick.
fn sent_to_reserve(sequencer: &mut Sequencer) -> Vec<u32> {
    let mut out = Vec::new();
    sequencer.tick();
    sequencer.poll_send(&mut out);
    out.retain(|(_, append)| append.reserve && !append.records.is_empty());
    out.iter().map(|(node, _)| node.0).collect()
}

#[test]
fn the_reserve_is_used_only_while_a_quorum_needs_a_full_disk() {
    let mut sequencer = leader(SequencerLimits::default());
    sequencer.append("x".into());
    sent(&mut sequencer);
    let refused = |node| reply(node, AppendOutcome::Refused(Refusal::DiskFull));
    ack(&mut sequencer, refused(1));
    assert!(!sequencer.lacks_space());
    assert_eq!(sent_to_reserve(&mut sequencer), [0; 0]);

    sequencer.on_disconnected(NodeId(3));
    assert!(sequencer.lacks_space(), "one is full and one is down");
    ack(&mut sequencer, refused(1));
    assert_eq!(sent_to_reserve(&mut sequencer), [1]);
    ack(&mut sequencer, full(stored(1, 6)));
    assert!(ack(&mut sequencer, stored(2, 6)));

    assert!(sequencer.lacks_space() && !sequencer.is_settled());
    sequencer.tick();
    assert_eq!(sent(&mut sequencer), [(1, 6, 0, 6)], "it asks for space");
    ack(&mut sequencer, stored(1, 6));
    assert!(!sequencer.lacks_space() && sequencer.is_settled());
}

/// A leader that has sent the records 5 and 6. Only node 1 has acknowledged them.
fn one_vote_short() -> Sequencer {
    let mut sequencer = leader(SequencerLimits::default());
    sequencer.append("a".into());
    sequencer.append("b".into());
    sent(&mut sequencer);
    ack(&mut sequencer, stored(1, 7));
    sequencer
}

fn gap(node: u32, tail: u64) -> (NodeId, AppendReply) {
    reply(node, AppendOutcome::Gap { tail: Lsn(tail) })
}

fn on_disk(storage: u64, (node, reply): (NodeId, AppendReply)) -> (NodeId, AppendReply) {
    (node, AppendReply { storage: StorageId(storage), ..reply })
}

#[test]
fn replies_about_another_segment_commit_nothing() {
    for (node, own) in [stored(2, 7), gap(2, 7)] {
        let mut sequencer = one_vote_short();
        assert!(!ack(&mut sequencer, (node, AppendReply { epoch: Epoch(2), ..own })));
        assert!(!ack(&mut sequencer, (node, AppendReply { epoch: Epoch(4), ..own })));
        assert!(!ack(&mut sequencer, (node, AppendReply { partition: PartitionId(8), ..own })));
        assert!(!ack(&mut sequencer, (NodeId(4), own)));
        assert!(ack(&mut sequencer, (node, own)));
    }
}

#[test]
fn refusals_repetitions_and_impossible_tails_commit_nothing() {
    let refusals = [Refusal::DiskFull, Refusal::Overloaded, Refusal::BaseConflict, Refusal::Corrupt];
    let refused = refusals.map(|refusal| reply(2, AppendOutcome::Refused(refusal)));
    for reply in refused.into_iter().chain([stored(1, 7), stored(2, 8), gap(2, 8), gap(2, 5)]) {
        let mut sequencer = one_vote_short();
        assert!(!ack(&mut sequencer, reply), "{reply:?}");
        assert!(ack(&mut sequencer, stored(2, 7)));
    }
}

#[test]
fn the_records_of_a_replaced_disk_do_not_count_for_its_successor() {
    let mut sequencer = one_vote_short();
    ack(&mut sequencer, on_disk(99, gap(1, 5)));
    assert!(!ack(&mut sequencer, stored(2, 7)));
    assert!(!sequencer.on_promoted(&[(NodeId(1), StorageId(99))]));
    assert!(ack(&mut sequencer, on_disk(99, stored(1, 7))));
}

#[test]
fn a_new_disk_is_promoted_only_when_it_has_all_committed_records() {
    let mut sequencer = one_vote_short();
    ack(&mut sequencer, stored(2, 7));
    ack(&mut sequencer, on_disk(99, stored(2, 6)));
    assert_eq!(sequencer.committed(), Lsn(7), "the loss of a disk takes no commit back");
    assert_eq!(sequencer.promotable(), []);
    ack(&mut sequencer, on_disk(99, stored(2, 7)));
    assert_eq!(sequencer.promotable(), [(NodeId(2), StorageId(99))]);
}

#[test]
fn a_disk_that_is_replaced_during_its_promotion_passes_no_vote_on() {
    let mut sequencer = one_vote_short();
    ack(&mut sequencer, on_disk(98, stored(2, 7)));
    let voters = sequencer.promotable();
    ack(&mut sequencer, on_disk(99, stored(2, 7)));
    assert!(!sequencer.on_promoted(&voters));
    assert!(sequencer.on_promoted(&[(NodeId(2), StorageId(99))]));
}

#[test]
fn the_write_quorum_holds_above_a_majority_and_without_connections() {
    let suffix = (5..7).map(|lsn| Record::new(LOG, EPOCH, Lsn(lsn), "x".into())).collect();
    let mut sequencer = Sequencer::new(LOG, &segment(3, 3), suffix, SequencerLimits::default());
    for reply in [stored(1, 7), stored(2, 7), stored(3, 6)] {
        ack(&mut sequencer, reply);
        assert!(!sequencer.is_safe_to_publish());
    }
    ack(&mut sequencer, stored(3, 7));
    sequencer.on_published();
    sequencer.append("y".into());
    sequencer.on_disconnected(NodeId(3));
    assert!(!ack(&mut sequencer, stored(1, 8)));
    assert!(!ack(&mut sequencer, stored(2, 8)));
    assert!(ack(&mut sequencer, stored(3, 8)));
}

#[test]
fn replicas_may_trim_only_committed_records_that_the_leader_has_released() {
    let announced = |sequencer: &mut Sequencer| {
        let mut out = Vec::new();
        sequencer.append("x".into());
        sequencer.poll_send(&mut out);
        out[0].1.trimmed
    };
    let mut sequencer = one_vote_short();
    ack(&mut sequencer, stored(2, 6));
    assert_eq!(announced(&mut sequencer), Lsn::ZERO);
    sequencer.on_trimmed(Lsn(7));
    assert_eq!(announced(&mut sequencer), Lsn(6));
    sequencer.on_trimmed(Lsn(5));
    assert_eq!(announced(&mut sequencer), Lsn(6));
}

/// A leader that has read `records` for node 3, which lacks the committed records 5 and 6.
fn catching_up(records: [(Epoch, u64); 2]) -> Sequencer {
    let mut sequencer = one_vote_short();
    sequencer.on_disconnected(NodeId(3));
    ack(&mut sequencer, stored(2, 7));
    sequencer.on_connected(NodeId(3));
    sent(&mut sequencer);
    sequencer.poll_reads(&mut Vec::new());
    let records = records.map(|(epoch, lsn)| Record::new(LOG, epoch, Lsn(lsn), "x".into()));
    sequencer.on_read(NodeId(3), records.into());
    sequencer
}

#[test]
fn a_replica_catches_up_only_with_the_next_records_of_its_segment() {
    assert_eq!(sent(&mut catching_up([(EPOCH, 5), (EPOCH, 6)])), [(3, 5, 2, 7)]);
    assert_eq!(sent(&mut catching_up([(EPOCH, 5), (Epoch(2), 6)])), []);
    assert_eq!(sent(&mut catching_up([(EPOCH, 5), (EPOCH, 7)])), []);
    assert_eq!(sent(&mut catching_up([(EPOCH, 4), (EPOCH, 5)])), []);
}

#[test]
fn old_records_do_not_use_the_reserve() {
    let mut sequencer = catching_up([(EPOCH, 5), (EPOCH, 6)]);
    ack(&mut sequencer, full(stored(2, 7)));
    ack(&mut sequencer, full(stored(3, 5)));
    assert!(sequencer.lacks_space());
    assert_eq!(sent_to_reserve(&mut sequencer), [0; 0]);
    sequencer.append("deletion".into());
    assert_eq!(sent_to_reserve(&mut sequencer), [1, 2, 3]);
}

#[test]
fn the_space_of_a_replica_without_a_vote_does_not_count() {
    let mut sequencer = one_vote_short();
    ack(&mut sequencer, full(stored(2, 5)));
    assert!(!sequencer.lacks_space());
    ack(&mut sequencer, on_disk(99, stored(3, 5)));
    assert!(sequencer.lacks_space());
}

#[test]
fn a_late_reply_takes_no_acknowledgement_back() {
    for late in [stored(1, 6), gap(1, 6)] {
        let mut sequencer = one_vote_short();
        ack(&mut sequencer, late);
        ack(&mut sequencer, stored(2, 7));
        assert_eq!(sequencer.committed(), Lsn(7));
    }
}

#[test]
fn a_full_window_drops_only_committed_records() {
    let mut sequencer = leader(SequencerLimits { window_bytes_max: 1, ..SequencerLimits::default() });
    sequencer.append("a".into());
    sequencer.append("b".into());
    ack(&mut sequencer, stored(1, 7));
    ack(&mut sequencer, stored(2, 6));
    assert_eq!(sequencer.held().map(Record::lsn).collect::<Vec<_>>(), [Lsn(6)]);
}

/// A takeover that copies the records 5 and 6. Only node 1 has acknowledged them.
fn unpublished() -> Sequencer {
    let suffix = (5..7).map(|lsn| Record::new(LOG, EPOCH, Lsn(lsn), "x".into())).collect();
    let mut sequencer = Sequencer::new(LOG, &segment(3, 2), suffix, SequencerLimits::default());
    sent(&mut sequencer);
    ack(&mut sequencer, stored(1, 7));
    sequencer
}

#[test]
fn a_disk_that_is_replaced_before_the_publication_needs_the_suffix_again() {
    let mut sequencer = unpublished();
    ack(&mut sequencer, on_disk(99, gap(1, 5)));
    ack(&mut sequencer, stored(2, 7));
    assert!(!sequencer.is_safe_to_publish());
    ack(&mut sequencer, on_disk(99, stored(1, 7)));
    assert!(sequencer.is_safe_to_publish());
}

#[test]
fn replies_about_other_records_do_not_complete_the_suffix() {
    let (node, own) = stored(2, 7);
    for reply in [(node, AppendReply { epoch: Epoch(2), ..own }), stored(2, 8), gap(2, 8)] {
        let mut sequencer = unpublished();
        ack(&mut sequencer, reply);
        assert!(!sequencer.is_safe_to_publish(), "{reply:?}");
    }
}

#[test]
fn a_refusal_of_a_new_disk_also_cancels_the_acknowledgements_of_the_old_one() {
    let mut sequencer = one_vote_short();
    ack(&mut sequencer, stored(2, 7));
    ack(&mut sequencer, on_disk(99, reply(2, AppendOutcome::Refused(Refusal::Overloaded))));
    assert_eq!(sequencer.promotable(), []);
}

#[test]
fn each_new_disk_begins_without_acknowledgements() {
    let mut members = segment(3, 2).members().to_vec();
    members[2].storage = None;
    let segment = Segment::open(EPOCH, Lsn(5), members, 2).unwrap();
    let suffix = vec![Record::new(LOG, EPOCH, Lsn(5), "x".into())];
    let mut sequencer = Sequencer::new(LOG, &segment, suffix, SequencerLimits::default());
    ack(&mut sequencer, stored(1, 6));
    ack(&mut sequencer, stored(2, 6));
    sequencer.on_published();
    for disk in 97..100 {
        ack(&mut sequencer, on_disk(disk, gap(3, 5)));
        assert_eq!(sequencer.promotable(), []);
        ack(&mut sequencer, on_disk(disk, stored(3, 6)));
        assert_eq!(sequencer.promotable(), [(NodeId(3), StorageId(disk))]);
    }
}

#[test]
fn a_voter_that_first_replies_after_the_publication_needs_its_recorded_disk() {
    let mut sequencer = unpublished();
    ack(&mut sequencer, stored(2, 7));
    sequencer.on_published();
    sequencer.append("y".into());
    ack(&mut sequencer, stored(1, 8));
    assert!(!ack(&mut sequencer, on_disk(99, stored(3, 8))));
}

#[test]
fn a_probe_announces_only_the_commit_position() {
    let mut sequencer = one_vote_short();
    sequencer.tick();
    assert_eq!(sent(&mut sequencer), [(2, 7, 0, 5), (3, 7, 0, 5)]);
}

#[test]
fn a_trim_point_from_a_read_releases_only_committed_records() {
    let mut sequencer = one_vote_short();
    ack(&mut sequencer, stored(2, 6));
    sequencer.on_read_trimmed(NodeId(3), Lsn(7));
    sequencer.append("x".into());
    let mut out = Vec::new();
    sequencer.poll_send(&mut out);
    assert_eq!(out[0].1.trimmed, Lsn(6));
}

#[test]
fn appends_without_records_announce_the_recovery_too() {
    let recovery = Some(RecoveryMark { epoch: Epoch(2), at: Lsn(5) });
    let mut sequencer = Sequencer::new(LOG, &segment(3, 2), Vec::new(), SequencerLimits::default()).after(recovery);
    let mut out = Vec::new();
    sequencer.poll_send(&mut out);
    assert_eq!(out[0].1.recovery, recovery);
}
