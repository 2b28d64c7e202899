//! The reports on which the leader trims the log, and on which the controller drops other replicas.

use abide_log::{LogChain, Segment, SegmentReplica, StorageId};
use abide_rpc::proto::partition::Progress;
use abide_types::{Epoch, Lsn, PartitionId};

use super::host;
use crate::event::Notice;
use crate::node::context::Context;
use crate::replica::assignment::Assignment;
use crate::replica::progress::{MAX_SETTLED_LAG_RECORDS, has_caught_up, has_complete_copy, report};
use crate::reporting::status::{LearnerTarget, PartitionRole, PartitionStatus};
use crate::test_node::{Disk, OWN, PARTITION, STORAGE, TestNode, chain, incarnation, nodes};

/// A change of the situation in [`holds_after`].
type Change = fn(&TestNode, &mut PartitionStatus);
type Report = fn(&Context, PartitionId, &PartitionStatus) -> bool;

/// A log whose open segment begins at record 10, and records `storage` for this node.
fn log_with(storage: Option<StorageId>) -> LogChain {
    let open = Segment::open(Epoch(2), Lsn(10), vec![SegmentReplica { node: OWN, storage }], 1);
    chain(&[(1, &[1])]).extended(open.unwrap())
}

/// Evaluates a report for a follower that has stored and applied the whole log up to record 10, except for `change`.
fn holds_after(report: Report, change: impl FnOnce(&TestNode, &mut PartitionStatus)) -> bool {
    let node = TestNode::new();
    node.set_chain(log_with(Some(STORAGE)));
    node.place(|entry| entry.replicas = nodes(&[1]));
    node.place(|entry| entry.epoch = Epoch(2));
    node.log.store(Epoch(1), 1..10, Lsn(10));
    node.log.store(Epoch(2), 10..11, Lsn(11));
    let new = PartitionStatus::new(abide_clock::now());
    let mut status = PartitionStatus { role: PartitionRole::Follower, epoch: Epoch(2), applied: Lsn(10), ..new };
    change(&node, &mut status);
    report(&node.context, PARTITION, &status)
}

#[tokio::test]
async fn a_voter_has_caught_up_only_if_it_could_replace_any_other() {
    assert!(holds_after(has_caught_up, |_, _| {}));
    let obstacles: [(&str, Change); 9] = [
        ("no vote", |node, _| node.set_chain(log_with(None))),
        ("no commit in the open segment", |node, _| node.log.store(Epoch(2), 10..11, Lsn(10))),
        ("far behind", |node, _| node.log.store(Epoch(2), 10..9999, Lsn(12 + MAX_SETTLED_LAG_RECORDS))),
        ("a takeover is due", |node, _| node.place(|entry| entry.epoch = Epoch(3))),
        ("an earlier epoch", |_, status| status.epoch = Epoch(1)),
        ("an earlier segment", |_, status| status.applied = Lsn(9)),
        ("stopped", |_, status| status.role = PartitionRole::Stopped),
        ("rebuilding", |_, status| status.role = PartitionRole::Rebuilding),
        ("damaged", |_, status| status.damage = Some(String::new())),
    ];
    for (name, obstacle) in obstacles {
        assert!(!holds_after(has_caught_up, obstacle), "{name}");
    }
}

#[tokio::test]
async fn a_learner_has_caught_up_only_at_its_target_and_with_room_on_its_disk() {
    for (required, is_full, expected) in [(11, false, true), (12, false, false), (11, true, false)] {
        let reported = holds_after(has_caught_up, |node, status| {
            status.learner = Some(LearnerTarget { committed: Lsn(12), required: Some(Lsn(required)) });
            node.set_disk_full(is_full);
        });
        assert_eq!(reported, expected, "{required} {is_full}");
    }
}

#[tokio::test]
async fn a_copy_is_complete_only_if_the_own_log_server_continues_an_intact_store() {
    let is_complete_at = |applied, change: Change| {
        holds_after(has_complete_copy, |node, status| {
            status.applied = Lsn(applied);
            change(node, status);
        })
    };
    assert!(is_complete_at(0, |_, _| {}));
    let without_record_9: [(&str, Change); 3] = [
        ("never received", |node, _| node.log.store(Epoch(1), 1..9, Lsn(9))),
        ("trimmed on the server", |node, _| *node.log.first.lock() = Lsn(10)),
        ("trimmed in the chain", |node, _| node.set_chain(log_with(Some(STORAGE)).trimmed(Lsn(10)))),
    ];
    for (name, gap) in without_record_9 {
        assert!(!is_complete_at(8, gap), "{name}");
        assert!(is_complete_at(9, gap), "{name}");
    }
    let obstacles: [(&str, Change); 5] = [
        ("no vote", |node, _| node.set_chain(log_with(None))),
        ("a replaced disk", |node, _| node.set_chain(log_with(Some(StorageId(2))))),
        ("stopped", |_, status| status.role = PartitionRole::Stopped),
        ("rebuilding", |_, status| status.role = PartitionRole::Rebuilding),
        ("damaged", |_, status| status.damage = Some(String::new())),
    ];
    for (name, obstacle) in obstacles {
        assert!(!is_complete_at(10, obstacle), "{name}");
    }
}

#[tokio::test]
async fn a_follower_reports_only_flushed_records_as_durable() {
    let mut node = TestNode::new();
    node.place(|entry| entry.leader = Some(incarnation(2)));
    let disk = Disk::new();
    let mut store = disk.store();
    store.set_applied(Lsn(3));
    store.flush().unwrap();
    store.set_applied(Lsn(5));
    store.spill().unwrap();
    store.maintain().unwrap();
    let mut leader = host(&node.connect(2).await, &store);
    report(&node.context, &store, Assignment::of(&node.context, PARTITION).as_ref());
    let notice = leader.notices.recv().await;
    assert!(matches!(notice, Some(Notice::Progress(OWN, Progress { applied: 5, durable: 3, .. }))));
}
