//! Takeovers after a recovery. `takeover_tests.rs` describes the scripts.

use super::*;

#[test]
fn a_recovery_order_keeps_the_remaining_records() {
    // Two of three replicas are lost: their disks reply with other storage IDs.
    check(
        "segment 1 1 1,2,3
         take 2 1,2,3
         promised 3 9 6
         recover 1,2 -
         take 3 1,2,3
         promised 1- - 0
         promised 3 9 6
         records 1 6 3
         stored 3 9
         stored 1- 9
         published",
        expect![[r#"
            take 2 1,2,3 -> fence e1 at 1,2,3
            promised 3 9 6 -> fence e1 at 1,2
            take 3 1,2,3 -> fence e1 at 1,2,3
            promised 1- - 0 -> fence e1 at 1,2,3
            promised 3 9 6 -> read e1 [6..9) from 3,1,2
            records 1 6 3 -> write [6..9)
            stored 3 9 -> write [6..9)
            stored 1- 9 -> publish on 1: e1[1..6]@1,2,3 e3[6..]@1-,2?,3 recovered by e3 at 9
            committed 9
            published -> nothing
        "#]],
    );
}

#[test]
fn a_recovery_order_waits_for_voters_that_are_not_lost() {
    check(
        "segment 1 1 1,2,3,4,5
         recover 1,2,3 -
         take 2 1,2,3,4,5
         promised 4 7 5
         promised 5 9 6",
        expect![[r#"
            take 2 1,2,3,4,5 -> fence e1 at 1,2,3,4,5
            promised 4 7 5 -> fence e1 at 1,2,3,5
            promised 5 9 6 -> read e1 [6..9) from 5,4,1,2,3
        "#]],
    );
}

#[test]
fn a_log_shorter_than_a_store_restarts_after_that_store() {
    check(
        "segment 1 1 1,2,3
         recover 1,2 15
         take 2 1,2,3
         promised 3 9 6
         stored 3 15
         stored 2- 15",
        expect![[r#"
            take 2 1,2,3 -> fence e1 at 1,2,3
            promised 3 9 6 -> write [15..15)
            stored 3 15 -> write [15..15)
            stored 2- 15 -> publish on 1: e2[15..]@1?,2-,3 recovered by e2 at 15
        "#]],
    );
    // This also works without any replica.
    check(
        "segment 1 1 1,2,3
         recover 1,2,3 15
         take 2 1,2,3
         stored 1- 15
         stored 2- 15",
        expect![[r#"
            take 2 1,2,3 -> write [15..15)
            stored 1- 15 -> write [15..15)
            stored 2- 15 -> publish on 1: e2[15..]@1-,2-,3? recovered by e2 at 15
        "#]],
    );
}

#[test]
fn a_recovery_order_is_ignored_if_a_quorum_replies() {
    check(
        "segment 1 1 1,2,3
         recover 1,2 -
         take 2 1,2,3
         promised 1 12 8
         promised 3 9 6
         records 1 8 4
         stored 3 12
         stored 1 12",
        expect![[r#"
            take 2 1,2,3 -> fence e1 at 1,2,3
            promised 1 12 8 -> fence e1 at 2,3
            promised 3 9 6 -> read e1 [8..12) from 1,3,2
            records 1 8 4 -> write [8..12)
            stored 3 12 -> write [8..12)
            stored 1 12 -> publish on 1: e1[1..8]@1,2,3 e2[8..]@1,2,3
        "#]],
    );
}

#[test]
fn only_a_recovery_order_discards_a_lost_commit() {
    check(
        "segment 1 1 1,2,3
         recover 1,2 -
         take 2 1,2,3
         promised 3 5 8",
        expect![[r#"
            take 2 1,2,3 -> fence e1 at 1,2,3
            promised 3 5 8 -> write [5..5)
        "#]],
    );
}

#[test]
fn after_a_recovery_of_the_metadata_one_of_two_replicas_is_no_quorum() {
    let chain = LogChain::default().extended(segment(&["1", "1", "1,2"]));
    let recovered = Epoch(1).next_range(std::num::NonZeroU16::MIN).unwrap();
    for (epoch, next) in [(Epoch(2), "write [1..1)"), (recovered, "fence e1 at 2")] {
        let nodes = vec![NodeId(1), NodeId(2)];
        let mut takeover = Takeover::new(LOG, epoch, 1, chain.clone(), nodes, 2, SequencerLimits::default()).unwrap();
        let outcome = crate::ReplicaLog::default().fence(epoch, Epoch(1));
        takeover.on_fenced(NodeId(1), FenceReply { storage: StorageId(1), outcome }).unwrap();
        assert_eq!(show(&mut takeover), next);
    }
}

#[test]
fn a_recovery_order_gives_up_only_the_disks_that_it_names() {
    check_steps(
        "segment 1 1 1,2-,3
         recover 1,2 -
         take 2 1,2,3
         promised 3 9 6 -> fence e1 at 1,2",
    );
}

#[test]
fn a_recovery_order_keeps_records_up_to_its_floor_unless_they_have_a_gap() {
    check_steps(
        "segment 1 1 1,2,3
         recover 1,2 9
         take 2 1,2,3
         promised 3 9 6 -> read e1 [6..9) from 3,1,2
         recover 1,2 4 gap
         take 3 1,2,3
         promised 3 9 6 -> write [4..4)",
    );
}

#[test]
fn a_recovery_order_drops_no_unreadable_record_below_its_mark() {
    // Two voters reply after all, but the mark already says that the records below 7 are kept.
    check_steps(
        "segment 1 1 1,2,3,4,5
         recover 1,2,3 -
         take 2 1,2,3
         promised 4 5 5
         promised 5 7 5
         promised 1 5 5
         promised 2 5 5
         unreadable -> read e1 [5..7) from 5,4,1,2,3",
    );
}

#[test]
fn the_appends_of_a_recovery_announce_where_its_records_end() {
    let lost = vec![replica("1"), replica("2")];
    let order = RecoveryOrder { segment: Epoch(1), lost, floor: Lsn::ZERO, has_gap: false };
    let chain = LogChain::default().extended(segment(&["1", "1", "1,2,3"])).with_order(order).unwrap();
    let mut takeover = Takeover::new(LOG, Epoch(2), 1, chain, vec![NodeId(3)], 1, SequencerLimits::default()).unwrap();
    let outcome =
        FenceOutcome::Promised { tail: Some(Lsn(7)), committed: Lsn(6), trimmed: Lsn::ZERO, newest: Epoch(1) };
    takeover.on_fenced(NodeId(3), FenceReply { storage: StorageId(3), outcome }).unwrap();
    takeover.on_records(vec![Record::new(LOG, Epoch(1), Lsn(6), "x".into())]).unwrap();
    let mut out = Vec::new();
    takeover.sequencer().unwrap().poll_send(&mut out);
    assert_eq!(out[0].1.recovery, Some(RecoveryMark { epoch: Epoch(2), at: Lsn(7) }));
}
