//! A cluster that was restored with `--paused` changes nothing by itself.

use expect_test::expect;

use super::check;

#[test]
fn timers_and_schedules_wait_for_the_end_of_the_pause() {
    check(
        "schedule every 10s; send a in 5s
         pause the cluster; count records
         wait 15s
         count records; count
         reelect
         count
         resume the cluster",
        expect![[r#"
            1 client 1 receives ScheduleOutcome(Done)
            1 client 1 receives accepted
            2 records: 2
            4 records: 0
            4 0 invoked, 0 on disk
            5 the peer is asked for its messages
            6 0 invoked, 0 on disk
            7 a starts
            7 k1@1970-01-01T00:16:50Z starts
        "#]],
    );
}

#[test]
fn a_result_does_not_expire_during_the_pause() {
    check(
        "call a
         finish a hello
         pause the cluster
         wait 90000s; output a
         call a
         resume the cluster
         output a",
        expect![[r#"
            1 a starts
            2 client 1 receives 'hello'
            4 client 4 receives 'hello'
            5 client 5 receives 'hello'
            7 client 7 receives NotFound
        "#]],
    );
}
