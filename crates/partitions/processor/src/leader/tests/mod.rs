//! What clients and handlers see of a partition's leader.

mod backlog;
mod backups;
mod cancellations;
mod deliveries;
mod full_disk;
mod lazy;
mod maintenance;
mod memory_log;
mod memory_records;
mod memory_rows;
mod paused;
mod read_ahead;
mod releases;
mod responses;
mod samples;
mod services;
mod slow_disk;
mod world;

use abide_clock::simulated::Simulated;
use expect_test::{Expect, expect};

pub(crate) use self::memory_log::MemoryLog;
pub(crate) use self::memory_rows::MemoryRows;
pub(crate) use self::services::schema_at;
pub(crate) use self::world::{PEER, World};
use crate::limits::ProcessorOptions;

/// Runs the steps in order. Each line of `expected` begins with the number of the step that caused it.
fn check(steps: &str, expected: Expect) {
    check_with(ProcessorOptions::default(), steps, expected);
}

/// Windows and queues with room for one entry.
fn tiny() -> ProcessorOptions {
    ProcessorOptions {
        timers_in_memory_max: 1,
        outbox_window_max: 1,
        proposals_max: 1,
        record_commands_max: 1,
        records_in_flight_max: 1,
        ..ProcessorOptions::default()
    }
}

fn check_with(options: ProcessorOptions, steps: &str, expected: Expect) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().expect("a runtime");
    let (transcript, _directory) = runtime.block_on(async {
        let mut world = World::new(options).await;
        for step in steps.lines().map(str::trim) {
            world.run(step).await;
        }
        (world.transcript().to_owned(), world.into_directory())
    });
    drop(runtime);
    expected.assert_eq(&transcript);
}

#[test]
fn a_request_is_answered_after_its_record_is_committed() {
    check(
        "stall log
         send a
         resume log",
        expect![[r#"
            3 a starts
            3 client 2 receives accepted
        "#]],
    );
}

#[test]
fn a_call_returns_what_its_handler_returns() {
    check(
        "call a
         finish a hello",
        expect![[r#"
            1 a starts
            2 client 1 receives 'hello'
        "#]],
    );
}

#[test]
fn a_result_is_returned_after_its_record_is_committed() {
    check(
        "call a
         stall log
         finish a hello
         resume log",
        expect![[r#"
            1 a starts
            4 client 1 receives 'hello'
        "#]],
    );
}

#[test]
fn a_second_call_with_the_same_id_joins_the_first() {
    check(
        "call a
         call a
         finish a hello
         call a",
        expect![[r#"
            1 a starts
            3 client 1 receives 'hello'
            3 client 2 receives 'hello'
            4 client 4 receives 'hello'
        "#]],
    );
}

#[test]
fn a_deposed_leader_sends_its_clients_to_the_next_one() {
    check(
        "call a
         fence log; output b",
        expect![[r#"
            1 a starts
            2 the leader steps down: Deposed
            2 client 1 receives NotLeader
            2 client 2 receives NotLeader
        "#]],
    );
}

#[test]
fn a_new_leader_continues_what_the_former_one_left() {
    check(
        "call a
         send b in 10s
         reelect
         finish a hello
         output a
         wait 10s",
        expect![[r#"
            1 a starts
            2 client 2 receives accepted
            3 a starts
            3 the peer is asked for its messages
            3 client 1 receives NotLeader
            5 client 5 receives 'hello'
            6 b starts
        "#]],
    );
}

#[test]
fn a_new_leader_repeats_messages_until_they_are_acknowledged() {
    check(
        "call a
         signal b from a
         reelect
         acknowledge
         reelect",
        expect![[r#"
            1 a starts
            2 the peer receives a signal for b
            3 a starts with 1 entries
            3 the peer receives a signal for b
            3 the peer is asked for its messages
            3 client 1 receives NotLeader
            5 a starts with 1 entries
            5 the peer is asked for its messages
        "#]],
    );
}

#[test]
fn an_attempt_from_before_a_pause_does_not_change_the_journal() {
    check(
        "call a
         stall log
         pause a; resume a
         write a 1 MiB
         commit 1
         resume log
         reelect",
        expect![[r#"
            1 a starts
            5 a starts
            5 client 3 receives OperateOutcome(Appended)
            5 client 3 receives OperateOutcome(Done)
            7 a starts
            7 the peer is asked for its messages
            7 client 1 receives NotLeader
        "#]],
    );
}

#[test]
fn a_cancelled_invocation_does_not_wait_for_its_retry() {
    check(
        "call a
         fail a
         cancel a",
        expect![[r#"
            1 a starts
            3 a starts with 1 entries
            3 client 3 receives OperateOutcome(Appended)
        "#]],
    );
}

#[test]
fn a_busy_handler_does_not_delay_other_calls() {
    check(
        "call a
         stall log; write a 60 MiB; call b
         commit 3",
        expect![[r#"
            1 a starts
            3 b starts
        "#]],
    );
}

#[test]
fn a_timer_fires_once() {
    check(
        "send a in 10s
         wait 9s
         wait 1s
         wait 10s",
        expect![[r#"
            1 client 1 receives accepted
            3 a starts
        "#]],
    );
}

#[test]
fn a_full_queue_rejects_requests() {
    check(
        "send a 4100 times",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            1 client 1 receives joined (4095 times)
            1 client 1 receives Overloaded (4 times)
        "#]],
    );
}

#[test]
fn a_partition_that_a_backup_holds_accepts_nothing_until_it_is_released() {
    check(
        "hold
         send a
         release",
        expect![[r#"
            1 client 1 receives held
            3 a starts
            3 client 2 receives accepted
            3 client 3 receives released
        "#]],
    );
}

#[test]
fn a_scheduled_time_runs_once_although_the_leader_changes_before_its_record_is_committed() {
    check(
        "schedule every 10s
         wait 9s
         wait 1s
         finish k1@1970-01-01T00:16:50Z ok
         stall log; wait 10s
         resume log; reelect
         wait 10s",
        expect![[r#"
            1 client 1 receives ScheduleOutcome(Done)
            3 k1@1970-01-01T00:16:50Z starts
            6 k1@1970-01-01T00:17:00Z starts
            6 the peer is asked for its messages
            7 k1@1970-01-01T00:17:10Z starts
        "#]],
    );
}

#[test]
fn after_an_outage_only_times_within_the_catch_up_window_run() {
    check(
        "schedule every 10s
         wait 3600s
         wait 10s",
        expect![[r#"
            1 client 1 receives ScheduleOutcome(Done)
            2 k1@1970-01-01T01:16:20Z starts
            2 k1@1970-01-01T01:16:30Z starts
            2 k1@1970-01-01T01:16:40Z starts
            3 k1@1970-01-01T01:16:50Z starts
        "#]],
    );
}

#[test]
fn a_corrected_clock_leaves_no_trace_in_delays() {
    check(
        "set clock to 4600s; send a
         set clock to 1000s; send b in 1800s
         wait 1799s
         wait 1s",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            2 client 2 receives accepted
            4 b starts
        "#]],
    );
}

#[test]
fn a_schedule_runs_again_after_its_clock_was_corrected() {
    check(
        "set clock to 90000s; schedule every 10s
         set clock to 1000s
         wait 10s",
        expect![[r#"
            1 client 1 receives ScheduleOutcome(Done)
            3 k1@1970-01-01T00:16:50Z starts
        "#]],
    );
}

#[test]
fn a_new_leader_rewinds_a_schedule_that_is_in_the_future() {
    check(
        "set clock to 90000s; schedule every 10s
         set clock to 1000s; reelect
         wait 10s",
        expect![[r#"
            1 client 1 receives ScheduleOutcome(Done)
            2 the peer is asked for its messages
            3 k1@1970-01-01T00:16:50Z starts
        "#]],
    );
}

#[test]
fn a_result_is_retained_while_the_clock_is_in_doubt() {
    check(
        "call a
         finish a hello
         doubt clock; wait 90000s; output a
         call a
         trust clock; output a",
        expect![[r#"
            1 a starts
            2 client 1 receives 'hello'
            3 client 3 receives 'hello'
            4 client 4 receives 'hello'
            5 client 5 receives NotFound
        "#]],
    );
}

#[test]
fn a_handler_does_not_read_expired_state() {
    check(
        "store state of k1
         wait 99s; send a to k1
         doubt clock; wait 1s; send b to k1
         trust clock; send c to k1",
        expect![[r#"
            1 client 1 receives Done
            2 a starts with state
            2 client 2 receives accepted
            3 b starts with state
            3 client 3 receives accepted
            4 c starts
            4 client 4 receives accepted
        "#]],
    );
}

#[test]
fn an_invocation_that_has_not_started_can_be_cancelled_while_its_service_is_paused() {
    check(
        "rule service:Greeter paused
         call a; call b
         cancel a
         kill b",
        expect![[r#"
            3 client 2 receives failure 409
            3 client 3 receives OperateOutcome(Done)
            4 client 2 receives failure 409
            4 client 4 receives OperateOutcome(Done)
        "#]],
    );
}

#[test]
fn a_handler_can_react_to_its_cancellation_while_its_service_is_paused() {
    check(
        "call a; call b
         write a 1 MiB; fail b
         rule service:Greeter paused
         reelect
         cancel a
         reelect
         finish a undone
         output a",
        expect![[r#"
            1 a starts
            1 b starts
            4 the peer is asked for its messages
            4 client 1 receives NotLeader (2 times)
            5 a starts with 2 entries
            5 client 5 receives OperateOutcome(Appended)
            6 a starts with 2 entries
            6 the peer is asked for its messages
            8 client 8 receives 'undone'
        "#]],
    );
}

#[test]
fn running_attempts_count_toward_a_new_rule() {
    check(
        "send a to k1; send b to k1
         rule key:Clock/* at most 1
         send c to k1
         finish a ok
         finish b ok",
        expect![[r#"
            1 a starts
            1 b starts
            1 client 1 receives accepted (2 times)
            3 client 3 receives accepted
            5 c starts
        "#]],
    );
}

#[test]
fn a_client_cannot_propose_the_commands_of_the_leader() {
    check(
        "propose purge",
        expect![[r#"
            1 client 1 receives Stopped("invalid command")
        "#]],
    );
}

#[test]
fn an_invocation_that_is_resumed_twice_in_one_record_still_waits_for_its_rule() {
    check(
        "call a
         write a 1 MiB
         rule service:Greeter paused
         pause a; resume a; pause a; resume a
         rule service:Greeter open",
        expect![[r#"
            1 a starts
            4 client 4 receives OperateOutcome(Appended)
            4 client 4 receives OperateOutcome(Done)
            4 client 4 receives OperateOutcome(Appended)
            4 client 4 receives OperateOutcome(Done)
            5 a starts with 1 entries
        "#]],
    );
}

#[test]
fn timers_beyond_the_window_fire_in_order_although_the_queue_is_full() {
    check_with(
        tiny(),
        "send d in 4s; send c in 3s; send b in 2s; send a in 1s
         stall log; wait 3s
         resume log
         reelect
         wait 1s",
        expect![[r#"
            1 client 1 receives accepted (4 times)
            3 a starts
            3 b starts
            3 c starts
            4 c starts
            4 b starts
            4 a starts
            4 the peer is asked for its messages
            5 d starts
        "#]],
    );
}

#[test]
fn messages_beyond_the_window_follow_the_acknowledgements() {
    check_with(
        tiny(),
        "send a
         signal b from a; signal c from a; signal d from a
         acknowledge
         reelect
         acknowledge
         acknowledge",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            2 the peer receives a signal for b
            3 the peer receives a signal for c
            4 a starts with 3 entries
            4 the peer receives a signal for c
            4 the peer is asked for its messages
            5 the peer receives a signal for d
        "#]],
    );
}

#[test]
fn timers_and_requests_take_turns_in_an_overloaded_partition() {
    check_with(
        tiny(),
        "send t1 in 1s; send t2 in 1s
         stall log; send a; send b; send c; send d; send e
         wait 1s
         commit 1
         commit 1
         commit 1
         commit 1
         commit 1",
        expect![[r#"
            1 client 1 receives accepted (2 times)
            4 a starts
            4 client 2 receives accepted
            5 b starts
            5 client 2 receives accepted
            6 t1 starts
            7 c starts
            7 client 2 receives accepted
            8 t2 starts
        "#]],
    );
}

#[test]
fn an_overloaded_keeper_answers_at_once() {
    check_with(
        tiny(),
        "stall log; send a; send b; send c
         ask for starts",
        expect![[r#"
            2 the peer receives an answer of the keeper
        "#]],
    );
}

#[test]
fn a_leader_that_cannot_use_a_slot_does_not_wait_for_the_next_one() {
    // The retry has to wait until the result of the step is applied.
    check(
        "call a
         occupy all slots
         stall log; write a 1 MiB; retry a
         pass a slot
         resume log
         free a slot",
        expect![[r#"
            1 a starts
            5 the leader waits for a slot
            6 a starts with 1 entries
        "#]],
    );
}

#[test]
fn the_keeper_rounds_the_wait_for_the_next_report_up() {
    // The starts of former keepers expire after 400 ms. With a wait of 0 ms, reports and answers would run in a loop.
    let _clock = Simulated::begin();
    check(
        "pass 399500 us
         report all attempts",
        expect![[r#"
            2 the peer receives an answer of the keeper
            2 the peer must report again in 1 ms
        "#]],
    );
}

#[test]
fn the_retention_proposes_one_cleanup_at_a_time_on_a_slow_log() {
    let _clock = Simulated::begin();
    check(
        "call a
         finish a hello
         count records
         stall log; wait 90000s; pass 550 ms
         resume log
         count records",
        expect![[r#"
            1 a starts
            2 client 1 receives 'hello'
            3 records: 2
            6 records: 1
        "#]],
    );
}
