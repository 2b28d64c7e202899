//! While the disk of the log is full, the leader deletes and adds nothing.

use abide_clock::simulated::Simulated;
use expect_test::{Expect, expect};

/// No time passes, except in the action `pass`.
fn check(steps: &str, expected: Expect) {
    let _clock = Simulated::begin();
    super::check(steps, expected);
}

#[test]
fn deletions_and_reads_continue_and_new_invocations_are_rejected() {
    check(
        "send a
         disk is full
         send b
         pass 250 ms
         send c
         describe a
         kill a
         purge a
         output a
         disk is free; pass 250 ms
         send c",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            4 b starts
            4 client 3 receives accepted
            5 client 5 receives Overloaded
            6 client 6 receives Running after None
            7 client 7 receives OperateOutcome(Done)
            8 client 8 receives OperateOutcome(Done)
            9 client 9 receives NotFound
            11 c starts
            11 client 11 receives accepted
        "#]],
    );
}

#[test]
fn timers_and_attempts_wait_until_there_is_space() {
    check(
        "call a
         send b in 5s
         disk is full; output unknown; pass 250 ms
         finish a ok
         wait 5s; pass 250 ms
         count records
         disk is free; pass 250 ms",
        expect![[r#"
            1 a starts
            2 client 2 receives accepted
            3 client 3 receives NotFound
            6 records: 3
            7 b starts
            7 client 1 receives 'ok'
        "#]],
    );
}

#[test]
fn a_new_leader_begins_on_a_full_disk() {
    // The takeover repeats its rejected append after a pause, so the clock must run.
    super::check(
        "send a
         disk is full
         reelect
         send b
         kill a",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            3 a starts
            3 the peer is asked for its messages
            4 client 4 receives Overloaded
            5 client 5 receives OperateOutcome(Done)
        "#]],
    );
}
