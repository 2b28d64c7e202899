//! Commands that nothing waits for share the records of others.

use abide_clock::simulated::Simulated;
use expect_test::{Expect, expect};

/// No time passes, except in the action `pass`.
fn check(steps: &str, expected: Expect) {
    let _clock = Simulated::begin();
    super::check(steps, expected);
}

#[test]
fn three_steps_take_five_records() {
    check(
        "call a
         begin step of a; pass 10 ms
         end step of a
         begin step of a; pass 10 ms
         end step of a
         begin step of a; pass 10 ms
         end step of a
         finish a ok
         count records",
        expect![[r#"
            1 a starts
            8 client 1 receives 'ok'
            9 records: 5
        "#]],
    );
}

#[test]
fn later_lazy_commands_do_not_extend_the_wait() {
    check(
        "call a
         count records
         read 1 kB in a; pass 30 ms
         begin step of a; pass 19 ms
         count records
         pass 2 ms
         count records",
        expect![[r#"
            1 a starts
            2 records: 1
            5 records: 0
            7 records: 1
        "#]],
    );
}

#[test]
fn a_requested_acknowledgement_does_not_wait() {
    check(
        "call a
         begin step of a with ack
         count records",
        expect![[r#"
            1 a starts
            3 records: 2
        "#]],
    );
}

#[test]
fn a_change_of_state_waits_only_briefly_even_between_lazy_commands() {
    check(
        "send a to k1
         read 1 kB in a; set state in a; begin step of a
         pass 3 ms
         count records",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            4 records: 2
        "#]],
    );
}

#[test]
fn a_change_of_state_shares_the_record_of_the_end_that_follows_it() {
    check(
        "send a to k1
         set state in a
         pass 1 ms
         finish a ok
         count records",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            5 records: 2
        "#]],
    );
}

#[test]
fn lazy_commands_that_fill_a_record_do_not_wait() {
    check(
        "call a
         read 600 kB in a
         count records
         read 600 kB in a
         count records",
        expect![[r#"
            1 a starts
            3 records: 1
            5 records: 2
        "#]],
    );
}

#[test]
fn the_attempt_after_a_broken_stream_starts_at_once_with_all_entries() {
    check(
        "call a
         begin step of a
         break stream of a",
        expect![[r#"
            1 a starts
            3 a starts with 1 entries
        "#]],
    );
}

#[test]
fn a_pause_keeps_the_step_that_began_before_it() {
    check(
        "call a
         begin step of a
         pause a
         resume a",
        expect![[r#"
            1 a starts
            3 client 3 receives OperateOutcome(Appended)
            4 a starts with 1 entries
            4 client 4 receives OperateOutcome(Done)
        "#]],
    );
}

#[test]
fn a_cancellation_follows_the_step_that_began_before_it() {
    check(
        "call a
         begin step of a
         cancel a
         count records
         fail a",
        expect![[r#"
            1 a starts
            3 client 3 receives OperateOutcome(Appended)
            4 records: 2
            5 a starts with 2 entries
        "#]],
    );
}

#[test]
fn a_leader_appends_lazy_commands_before_it_hands_over() {
    check(
        "call a
         begin step of a
         reelect",
        expect![[r#"
            1 a starts
            3 a starts with 1 entries
            3 the peer is asked for its messages
            3 client 1 receives NotLeader
        "#]],
    );
}

#[test]
fn lazy_commands_wait_for_the_release_of_a_backup() {
    check(
        "call a
         begin step of a
         hold
         pass 100 ms; count records
         release
         count records",
        expect![[r#"
            1 a starts
            3 client 3 receives held
            4 records: 1
            5 client 5 receives released
            6 records: 1
        "#]],
    );
}

#[test]
fn the_deletion_of_a_delivered_message_shares_the_next_record() {
    check(
        "call a
         signal b from a
         acknowledge
         finish a ok
         count records",
        expect![[r#"
            1 a starts
            2 the peer receives a signal for b
            4 client 1 receives 'ok'
            5 records: 3
        "#]],
    );
}

#[test]
fn a_call_behind_another_one_waits_for_a_record_but_the_retry_of_a_finished_call_does_not() {
    check(
        "call a to k1
         finish a ok
         call b to k1
         call c to k1
         count records
         call d to k1
         count records
         call a to k1",
        expect![[r#"
            1 a starts
            2 client 1 receives 'ok'
            3 b starts
            5 records: 4
            7 records: 0
            8 client 8 receives 'ok'
        "#]],
    );
}
