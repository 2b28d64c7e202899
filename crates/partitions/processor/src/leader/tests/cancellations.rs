//! A cancelled invocation ends without a further attempt if none has reached its deployment.

use abide_clock::simulated::Simulated;
use abide_scheduler::Limits;
use expect_test::{Expect, expect};

use super::check_with;
use crate::limits::ProcessorOptions;

/// One invocation of each lane fits into memory. The clock stands still, so no back-off ends.
fn check(steps: &str, expected: Expect) {
    let _clock = Simulated::begin();
    let scheduler = Limits { head_max: 1, ..Limits::default() };
    check_with(ProcessorOptions { scheduler, ..ProcessorOptions::default() }, steps, expected);
}

#[test]
fn it_ends_during_its_back_off_and_its_key_keeps_the_result() {
    check(
        "call a
         refuse connection of a
         cancel a
         call a",
        expect![[r#"
            1 a starts
            3 client 1 receives failure 409
            3 client 3 receives OperateOutcome(Appended)
            4 client 4 receives failure 409
        "#]],
    );
}

#[test]
fn it_ends_when_the_attempt_that_was_connecting_fails() {
    check(
        "call a
         cancel a
         refuse connection of a",
        expect![[r#"
            1 a starts
            2 client 2 receives OperateOutcome(Appended)
            3 client 1 receives failure 409
        "#]],
    );
}

#[test]
fn it_ends_in_the_backlog() {
    check(
        "send a
         send b
         refuse connection of a; refuse connection of b
         count
         cancel b
         output b",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            2 b starts
            2 client 2 receives accepted
            4 2 invoked, 1 on disk
            5 client 5 receives OperateOutcome(Appended)
            6 client 6 receives failure 409
        "#]],
    );
}

#[test]
fn it_ends_while_it_is_paused_even_under_a_new_leader() {
    check(
        "send a
         refuse connection of a
         pause a
         reelect
         cancel a
         output a",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            3 client 3 receives OperateOutcome(Appended)
            4 the peer is asked for its messages
            5 client 5 receives OperateOutcome(Appended)
            6 client 6 receives failure 409
        "#]],
    );
}

#[test]
fn its_handler_decides_if_an_earlier_attempt_has_connected() {
    check(
        "call a
         retry a
         refuse connection of a
         cancel a",
        expect![[r#"
            1 a starts
            2 a starts
            4 a starts with 1 entries
            4 client 4 receives OperateOutcome(Appended)
        "#]],
    );
}

#[test]
fn its_handler_decides_if_a_former_leader_had_it() {
    check(
        "send a
         refuse connection of a
         reelect
         refuse connection of a
         cancel a",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            3 a starts
            3 the peer is asked for its messages
            5 a starts with 1 entries
            5 client 5 receives OperateOutcome(Appended)
        "#]],
    );
}
