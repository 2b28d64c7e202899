//! The pause of a deployment holds only the invocations that would still run there.

use abide_scheduler::Limits;
use expect_test::{Expect, expect};

use super::check_with;
use crate::limits::ProcessorOptions;

/// One invocation of each lane fits into memory.
fn check(steps: &str, expected: Expect) {
    let scheduler = Limits { head_max: 1, ..Limits::default() };
    check_with(ProcessorOptions { scheduler, ..ProcessorOptions::default() }, steps, expected);
}

#[test]
fn a_release_frees_the_invocations_in_memory_and_on_disk() {
    check(
        "hold deployment 1
         send a to k1
         send b to k2
         count
         register a fix",
        expect![[r#"
            2 client 2 receives accepted
            3 client 3 receives accepted
            4 2 invoked, 1 on disk
            5 a starts
            5 b starts
        "#]],
    );
}

#[test]
fn a_pinned_invocation_stays_held() {
    check(
        "send a to k1
         write a 1 MiB
         hold deployment 7
         retry a
         register a fix
         count",
        expect![[r#"
            1 a starts
            1 client 1 receives accepted
            6 1 invoked, 0 on disk
        "#]],
    );
}
