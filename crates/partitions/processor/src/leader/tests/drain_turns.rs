//! A saturated leader waits for its turn with what is far behind.

use abide_clock::simulated::Simulated;
use expect_test::{Expect, expect};

use super::check_with;
use crate::limits::{AttemptLimits, ProcessorOptions};

/// More than four invocations are a long backlog, and a congested partition runs one attempt.
fn check(steps: &str, expected: Expect) {
    let _clock = Simulated::begin();
    let options = ProcessorOptions {
        timers_fired_max: 1,
        attempts: AttemptLimits {
            waiting_max: 1,
            recent_min: 1,
            ..AttemptLimits::default()
        },
        ..ProcessorOptions::default()
    };
    check_with(options, steps, expected);
}

#[test]
fn a_long_backlog_waits_for_its_turn_and_a_call_does_not() {
    check(
        "the peer books a turn
         stall log; send a; send b; send c; send d; send e; send f; send g; send h; send i
         pass 100 ms; resume log
         pass 400 ms; call j
         pass 490 ms
         pass 900 ms",
        expect![[r#"
            3 a starts
            3 client 2 receives accepted (9 times)
            4 b starts
            4 j starts
            6 c starts
            6 d starts
            6 e starts
            6 f starts
            6 g starts
            6 h starts
            6 i starts
        "#]],
    );
}

#[test]
fn a_short_backlog_needs_no_turn() {
    check(
        "the peer books a turn
         stall log; send a; send b; send c; send d; send e
         pass 100 ms; resume log
         pass 900 ms",
        expect![[r#"
            3 a starts
            3 client 2 receives accepted (5 times)
            4 b starts
            4 c starts
            4 d starts
            4 e starts
        "#]],
    );
}

#[test]
fn a_long_backlog_needs_no_turn_without_congestion() {
    check(
        "the peer books a turn
         send a; send b; send c; send d; send e; send f; send g; send h; send i
         pass 900 ms",
        expect![[r#"
            2 a starts
            2 b starts
            2 client 2 receives accepted (9 times)
            3 c starts
            3 d starts
            3 e starts
            3 f starts
            3 g starts
            3 h starts
            3 i starts
        "#]],
    );
}

#[test]
fn many_due_timers_wait_for_their_turn() {
    check(
        "the peer books a turn
         send a in 1s; send b in 1s; send c in 1s; send d in 1s; send e in 1s; send f in 1s; send g in 1s
         send x
         stall log; send y
         wait 1s; pass 100 ms; resume log
         pass 890 ms; count
         pass 900 ms",
        expect![[r#"
            2 client 2 receives accepted (7 times)
            3 x starts
            3 client 3 receives accepted
            5 client 4 receives accepted
            6 4 invoked, 0 on disk
            6 y starts
            6 a starts
            6 b starts
            7 c starts
            7 d starts
            7 e starts
            7 f starts
            7 g starts
        "#]],
    );
}
