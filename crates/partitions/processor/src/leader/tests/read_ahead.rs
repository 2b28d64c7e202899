//! Deletions wait for the disk, and nothing else waits for them.

use abide_clock::simulated::Simulated;
use expect_test::expect;

use super::check;

#[test]
fn a_timer_fires_while_the_rows_of_expired_workflows_are_read() {
    let _clock = Simulated::begin();
    check(
        "run workflow a; run workflow b; send c in 62s
         set state in a; finish a x; set state in b; finish b x
         stall reads; wait 62s; pass 550 ms
         count rows
         resume reads
         count rows",
        expect![[r#"
            1 a starts
            1 b starts
            1 client 1 receives accepted (3 times)
            3 c starts
            4 invocations: 3, states: 2
            6 invocations: 1, states: 0
        "#]],
    );
}

#[test]
fn calls_are_served_and_delete_their_share_while_reads_are_stalled() {
    let _clock = Simulated::begin();
    check(
        "call a; call b; call c
         finish a x; finish b x; finish c x
         stall reads; wait 62s; pass 550 ms
         count rows
         call d
         count rows
         resume reads
         count rows",
        expect![[r#"
            1 a starts
            1 b starts
            1 c starts
            2 client 1 receives 'x' (3 times)
            4 invocations: 3, states: 0
            5 d starts
            6 invocations: 2, states: 0
            8 invocations: 1, states: 0
        "#]],
    );
}
