//! What a log server accepts, reports as committed, and deletes.

use abide_log::{Admission, AppendOutcome, RecoveryMark, Refusal, ReplicaLog};
use abide_types::{Epoch, Lsn};

/// A replica with the records 5 to 8 of epoch 2, of which the first is committed.
fn replica() -> ReplicaLog {
    let mut log = ReplicaLog::default();
    log.append(Epoch(2), Lsn(5), Lsn(5), 4, Lsn(6));
    log
}

/// Returns the reply to an append that must change nothing.
#[track_caller]
fn rejection(log: &ReplicaLog, epoch: Epoch, base: Lsn, records: std::ops::Range<u64>) -> AppendOutcome {
    let mut after = log.clone();
    let Admission::Answer(outcome) = after.append(epoch, base, Lsn(records.start), records.count(), Lsn(9)) else {
        panic!("the append was stored");
    };
    assert_eq!(after, *log);
    outcome
}

#[test]
fn a_fence_stops_records_probes_and_new_segments_of_all_lower_epochs() {
    let mut log = replica();
    log.fence(Epoch(4), Epoch(2));
    for epoch in (1..4).map(Epoch) {
        for records in [5..5, 5..10] {
            assert_eq!(rejection(&log, epoch, Lsn(5), records), AppendOutcome::Fenced { promised: Epoch(4) });
        }
    }
}

#[test]
fn the_first_append_of_an_epoch_stores_its_promise_and_its_segment() {
    let mut log = replica();
    for is_first in [true, false] {
        let stored = Admission::Store { skip: 0, tail: Lsn(7), promise: is_first, opens: is_first };
        assert_eq!(log.append(Epoch(3), Lsn(7), Lsn(7), 0, Lsn(7)), stored);
    }
}

#[test]
fn a_segment_grows_only_from_its_own_base() {
    let log = replica();
    let conflict = AppendOutcome::Refused(Refusal::BaseConflict);
    assert_eq!(rejection(&log, Epoch(2), Lsn(4), 9..10), conflict);
    assert_eq!(rejection(&log, Epoch(2), Lsn(6), 9..10), conflict);
    assert_eq!(rejection(&log, Epoch(2), Lsn(5), 4..10), conflict);
    assert_eq!(rejection(&log, Epoch(3), Lsn(0), 0..1), conflict);
    assert_eq!(rejection(&log, Epoch(3), Lsn(7), 8..9), AppendOutcome::Gap { tail: Lsn(7) });
}

#[test]
fn a_commit_position_applies_only_to_its_own_segment() {
    let mut log = replica();
    assert!(log.note_commit(Epoch(2), Lsn(5), Lsn(7)));
    assert!(!log.note_commit(Epoch(2), Lsn(4), Lsn(8)), "another base");
    assert!(!log.note_commit(Epoch(3), Lsn(5), Lsn(8)), "an unknown segment");
    log.append(Epoch(3), Lsn(7), Lsn(7), 2, Lsn(9));
    assert!(!log.note_commit(Epoch(2), Lsn(5), Lsn(8)), "a fenced segment");
    assert_eq!([2, 3, 4].map(|epoch| log.committed(Epoch(epoch))), [Lsn(7), Lsn(9), Lsn::ZERO]);
}

#[test]
fn a_fenced_segment_stays_until_its_last_record_is_trimmed() {
    let mut log = replica();
    log.fence(Epoch(3), Epoch(2));
    assert_eq!(log.trim(Lsn(8)), (true, vec![]));
    assert_eq!(log.trim(Lsn(9)), (true, vec![Epoch(2)]));
}

#[test]
fn a_missed_recovery_lowers_the_trim_point_once() {
    let recovery = RecoveryMark { epoch: Epoch(3), at: Lsn(7) };
    let mut log = replica();
    log.trim(Lsn(7));
    assert!(!log.has_missed(recovery));
    log.trim(Lsn(8));
    log.fence(Epoch(3), Epoch(2));
    assert!(log.has_missed(recovery), "the fence precedes the recovery");
    log.rewind(recovery);
    assert!(matches!(log.append(Epoch(3), Lsn(7), Lsn(7), 2, Lsn(9)), Admission::Store { skip: 0, .. }));
    log.trim(Lsn(8));
    assert!(!log.has_missed(recovery));
    log.fence(Epoch(4), Epoch(3));
    log.trim(Lsn(9));
    assert!(!log.has_missed(recovery), "although its segment is deleted");
}

#[test]
fn a_trimmed_segment_of_a_failed_takeover_takes_no_earlier_one_with_it() {
    let mut log = replica();
    log.append(Epoch(3), Lsn(6), Lsn(6), 1, Lsn(6));
    log.fence(Epoch(4), Epoch(2));
    assert_eq!(log.trim(Lsn(7)), (true, vec![Epoch(3)]));
}
