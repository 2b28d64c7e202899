//! A backup gets its cut only while it holds the partition, and after all appended records are applied.

use abide_clock::simulated::Simulated;
use expect_test::{Expect, expect};

/// No time passes, except in the action `pass`.
fn check(steps: &str, expected: Expect) {
    let _clock = Simulated::begin();
    super::check(steps, expected);
}

#[test]
fn a_hold_and_a_cut_wait_for_the_appended_records() {
    check(
        "stall log; send a
         hold
         cut
         resume log
         cut",
        expect![[r#"
            3 client 3 receives refused
            4 a starts
            4 client 1 receives accepted
            4 client 2 receives held
            5 client 5 receives a cut after record 2
        "#]],
    );
}

#[test]
fn a_backup_can_neither_use_nor_end_the_hold_of_another_one() {
    check(
        "hold
         hold for another backup
         cut for another backup
         release for another backup; send a
         release",
        expect![[r#"
            1 client 1 receives held
            2 client 2 receives refused
            3 client 3 receives refused
            4 client 4 receives released
            5 a starts
            5 client 4 receives accepted
            5 client 5 receives released
        "#]],
    );
}

#[test]
fn a_hold_ends_with_its_lease_and_with_its_leader() {
    check(
        "hold
         pass 30001 ms; cut
         hold
         reelect
         cut",
        expect![[r#"
            1 client 1 receives held
            2 client 2 receives refused
            3 client 3 receives held
            4 the peer is asked for its messages
            5 client 5 receives refused
        "#]],
    );
}

#[test]
fn a_repeated_hold_also_waits_for_the_appended_records() {
    check(
        "stall log; send a
         hold
         hold
         resume log",
        expect![[r#"
            4 a starts
            4 client 1 receives accepted
            4 client 2 receives held
            4 client 3 receives held
        "#]],
    );
}
