//! Which copies of its last record prove a former store, and which do not.

use abide_log::SegmentReplica;
use futures::FutureExt as _;

use super::*;

/// The node with the former store.
const OWN: NodeId = NodeId(1);
/// The store's last record, and the leader that wrote it.
const LAST: Lsn = Lsn(5);
const AUTHOR: Epoch = Epoch(1);
const DISK: StorageId = StorageId(1);

/// A record on a log server.
#[derive(Clone, Copy)]
struct Stored {
    node: NodeId,
    epoch: Epoch,
    lsn: Lsn,
    payload: &'static str,
    storage: StorageId,
    /// Whether the log server knows that it is committed.
    is_committed: bool,
}

impl LogServers for &[Stored] {
    async fn first_record(&self, node: NodeId, request: ReadRequest) -> Option<RecordCopy> {
        let place = (node, request.epoch, request.from);
        let stored = self.iter().find(|stored| (stored.node, stored.epoch, stored.lsn) == place)?;
        let is_visible = request.end.map_or(stored.is_committed, |end| stored.lsn < end);
        is_visible.then(|| RecordCopy { storage: stored.storage, payload: stored.payload.into() })
    }
}

/// The store's last record on `node`, which does not know whether it is committed.
fn on(node: u32) -> Stored {
    Stored { node: NodeId(node), epoch: AUTHOR, lsn: LAST, payload: "own", storage: DISK, is_committed: false }
}

fn voter(node: u32) -> SegmentReplica {
    SegmentReplica { node: NodeId(node), storage: Some(DISK) }
}

/// The chain whose only segment is the open one of the store's last leader.
fn open(members: impl IntoIterator<Item = SegmentReplica>, write_quorum: usize) -> LogChain {
    let segment = Segment::open(AUTHOR, Lsn::FIRST, members.into_iter().collect(), write_quorum);
    LogChain::default().extended(segment.expect("a valid segment"))
}

fn two_of_three() -> LogChain {
    open([1, 2, 3].map(voter), 2)
}

/// The chain after a takeover whose segment begins at `base`.
fn taken_over(base: Lsn) -> LogChain {
    let segment = Segment::open(AUTHOR.next(), base, [2, 3, 4].map(voter).into(), 2);
    two_of_three().extended(segment.expect("a valid segment"))
}

fn end() -> End {
    End { partition: PartitionId(0), applied: LAST, last_recovery: Epoch(0), author: None, epoch: Some(AUTHOR) }
}

fn proves(chain: &LogChain, records: &[Stored]) -> bool {
    end().matches(&records, OWN, chain).now_or_never().expect("nothing waits")
}

#[test]
fn a_write_quorum_proves_a_store_and_fewer_copies_do_not() {
    assert!(proves(&two_of_three(), &[on(1), on(2)]));
    assert!(!proves(&two_of_three(), &[on(1)]));
    let three_of_five = open([1, 2, 3, 4, 5].map(voter), 3);
    assert!(proves(&three_of_five, &[on(1), on(2), on(5)]));
    assert!(!proves(&three_of_five, &[on(1), on(2)]));
}

#[test]
fn a_copy_on_a_replaced_disk_does_not_count() {
    let replaced = |node| Stored { storage: StorageId(2), ..on(node) };
    assert!(!proves(&two_of_three(), &[on(1), replaced(2)]));
    assert!(!proves(&two_of_three(), &[replaced(1), on(2)]));
    assert!(proves(&two_of_three(), &[on(1), replaced(2), on(3)]));
}

#[test]
fn a_copy_without_a_vote_does_not_count() {
    let without_vote = SegmentReplica { storage: None, ..voter(2) };
    assert!(!proves(&open([voter(1), without_vote, voter(3)], 2), &[on(1), on(2)]));
    assert!(!proves(&open([2, 3, 4].map(voter), 2), &[on(1), on(2)]), "the segment lacks the own node");
}

#[test]
fn another_record_at_the_same_position_does_not_count() {
    let other = |node| Stored { payload: "other", ..on(node) };
    assert!(!proves(&two_of_three(), &[on(1), other(2), other(3)]));
    assert!(!proves(&two_of_three(), &[on(1), Stored { is_committed: true, ..other(2) }, on(3)]));
}

#[test]
fn the_own_copy_suffices_only_if_the_segment_has_no_other() {
    let committed = Stored { is_committed: true, ..on(1) };
    assert!(proves(&open([voter(1)], 1), &[on(1)]));
    assert!(!proves(&open([1, 2].map(voter), 1), &[committed]));
}

#[test]
fn one_committed_copy_on_another_node_suffices() {
    let three_of_five = open([1, 2, 3, 4, 5].map(voter), 3);
    assert!(proves(&three_of_five, &[on(1), Stored { is_committed: true, ..on(2) }]));
    assert!(proves(&taken_over(LAST.next()), &[on(1), on(2)]), "a closed segment has only committed records");
    assert!(!proves(&taken_over(LAST.next()), &[on(1)]));
}

#[test]
fn after_a_takeover_only_the_copies_in_its_segment_count() {
    let copied = Stored { epoch: AUTHOR.next(), ..on(4) };
    assert!(proves(&taken_over(LAST), &[on(1), copied]));
    assert!(!proves(&taken_over(LAST), &[on(1), on(2), on(3)]));
    assert!(!proves(&taken_over(LAST), &[on(1), Stored { payload: "other", ..copied }]));
}

#[test]
fn the_own_log_server_must_have_the_last_record_or_the_next_one() {
    let next = |node| Stored { lsn: LAST.next(), ..on(node) };
    assert!(!proves(&two_of_three(), &[on(2), on(3)]));
    assert!(proves(&two_of_three(), &[next(1), next(2)]));
}

#[test]
fn a_store_needs_a_known_leader_and_a_segment() {
    let records: &[Stored] = &[on(1), on(2), on(3)];
    let without_epoch = End { epoch: None, ..end() };
    assert_eq!(without_epoch.matches(&records, OWN, &two_of_three()).now_or_never(), Some(false));
    assert!(!proves(&LogChain::default(), records));
}
