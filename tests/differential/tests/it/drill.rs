//! Runs random programs while nodes are killed. `scripts/kill-drill` does this for a longer time.

use std::time::Duration;

use abide_test_differential::drill::{self, Plan};

#[tokio::test(flavor = "multi_thread")]
async fn programs_have_the_expected_outcome_while_nodes_are_killed() {
    let report = drill::run(Plan {
        seed: 1,
        duration: Duration::from_secs(20),
        at_a_time: 4,
    })
    .await;
    println!("{report}");
    assert!(report.violations.is_empty(), "{report}");
    assert!(report.programs > 0, "no program completed");
}
