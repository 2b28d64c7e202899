//! Invocations that wait on disk, and the shares of handlers.

use std::num::NonZeroU32;

use abide_scheduler::Limits;
use expect_test::{Expect, expect};

use super::check_with;
use crate::limits::ProcessorOptions;

/// One invocation of each lane fits into memory.
fn check(steps: &str, expected: Expect) {
    let limits = Limits { head_max: 1, failing_retries_rate: NonZeroU32::MAX, ..Limits::default() };
    check_limited(limits, steps, expected);
}

fn check_limited(limits: Limits, steps: &str, expected: Expect) {
    let options = ProcessorOptions { scheduler: limits, ..ProcessorOptions::default() };
    check_with(options, steps, expected);
}

#[test]
fn invocations_that_a_rule_holds_wait_on_disk_and_start_in_order() {
    check(
        "rule key:Clock/* at most 1
         send a to k1
         send b to k1
         send c to k1
         send d to k1
         send e to k1
         count
         reelect
         finish a ok
         finish b ok
         finish c ok
         finish d ok
         count",
        expect![[r#"
            2 a starts
            2 client 2 receives accepted
            3 client 3 receives accepted
            4 client 4 receives accepted
            5 client 5 receives accepted
            6 client 6 receives accepted
            7 5 invoked, 3 on disk
            8 a starts
            8 the peer is asked for its messages
            9 b starts
            10 c starts
            11 d starts
            12 e starts
            13 1 invoked, 0 on disk
        "#]],
    );
}

#[test]
fn retries_wait_on_disk_and_a_new_leader_keeps_their_time_and_failure() {
    check(
        "send a
         send b
         fail a; fail b
         count
         reelect
         describe b
         wait 3599s; reelect
         wait 2s; reelect",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            2 b starts
            2 client 2 receives accepted
            4 2 invoked, 1 on disk
            5 the peer is asked for its messages
            6 client 6 receives BackingOff after Some("failed")
            7 the peer is asked for its messages
            8 a starts
            8 b starts
            8 the peer is asked for its messages
        "#]],
    );
}

/// The retry in memory, `a`, waits for its whole delay at most.
#[test]
fn a_retry_on_disk_does_not_wait_for_the_time_of_a_wrong_clock() {
    check(
        "set clock to 90000s; send a
         send b
         fail a; fail b
         set clock to 1000s; reelect",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            2 b starts
            2 client 2 receives accepted
            4 b starts
            4 the peer is asked for its messages
        "#]],
    );
}

#[test]
fn operations_reach_retries_on_disk() {
    check(
        "send a
         send b
         send c
         send d
         fail a; fail b; fail c; fail d
         resume b
         cancel c
         kill d
         count",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            2 b starts
            2 client 2 receives accepted
            3 c starts
            3 client 3 receives accepted
            4 d starts
            4 client 4 receives accepted
            6 b starts
            6 client 6 receives OperateOutcome(Done)
            7 c starts with 1 entries
            7 client 7 receives OperateOutcome(Appended)
            8 client 8 receives OperateOutcome(Done)
            9 3 invoked, 0 on disk
        "#]],
    );
}

#[test]
fn a_cancellation_reaches_an_invocation_on_its_way_to_the_backlog() {
    check(
        "send a
         send b
         fail a
         stall log; cancel b
         fail b
         resume log",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            2 b starts
            2 client 2 receives accepted
            6 b starts with 1 entries
            6 client 4 receives OperateOutcome(Appended)
        "#]],
    );
}

#[test]
fn an_invocation_on_disk_that_has_not_started_is_cancelled_without_an_attempt() {
    check(
        "rule service:Greeter paused
         send a
         send b
         send c
         count
         cancel c
         count",
        expect![[r#"
            2 client 2 receives accepted
            3 client 3 receives accepted
            4 client 4 receives accepted
            5 3 invoked, 2 on disk
            6 client 6 receives OperateOutcome(Done)
            7 2 invoked, 1 on disk
        "#]],
    );
}

#[test]
fn calls_and_other_handlers_do_not_wait_behind_the_backlog() {
    // Another leader receives the first slot.
    check(
        "occupy all slots
         send a; send b; send c; send d
         call e; send f to k1
         free a slot
         free a slot
         free a slot
         free a slot",
        expect![[r#"
            2 the leader waits for a slot
            2 client 2 receives accepted (4 times)
            3 client 3 receives accepted
            5 a starts
            5 the leader waits for a slot
            6 f starts
            6 the leader waits for a slot
            7 e starts
            7 the leader waits for a slot
        "#]],
    );
}

#[test]
fn an_invocation_on_disk_passes_the_backlog_when_a_client_begins_to_wait() {
    // Another leader receives the first slot.
    check(
        "occupy all slots
         send a; send b; send c; send d
         attach c
         call d
         free a slot
         free a slot
         free a slot
         free a slot",
        expect![[r#"
            2 the leader waits for a slot
            2 client 2 receives accepted (4 times)
            6 a starts
            6 the leader waits for a slot
            7 c starts
            7 the leader waits for a slot
            8 b starts
            8 the leader waits for a slot
        "#]],
    );
}

#[test]
fn a_handler_that_has_all_slots_does_not_get_the_reserved_ones() {
    check(
        "send a
         occupy all slots; reserve a slot
         send b
         send c to k1",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            3 the leader waits for a slot
            3 client 3 receives accepted
            4 c starts
            4 client 4 receives accepted
        "#]],
    );
}

#[test]
fn a_failing_handler_has_limited_retries_until_one_succeeds() {
    let limits = Limits { failing_min: 1, failing_retries_rate: NonZeroU32::MIN, ..Limits::default() };
    check_limited(
        limits,
        "send a; send b; send c
         retry a; retry b; retry c
         describe b
         send d
         resume a
         finish a ok",
        expect![[r#"
            1 a starts
            1 b starts
            1 c starts
            1 client 1 receives accepted (3 times)
            3 client 3 receives BackingOff after Some("failed")
            4 d starts
            4 client 4 receives accepted
            5 a starts
            5 client 5 receives OperateOutcome(Done)
            6 b starts
            6 c starts
        "#]],
    );
}
