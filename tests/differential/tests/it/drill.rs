//! Runs random programs while nodes and their surroundings fail. `scripts/kill-drill` does this for a longer time.

use std::time::Duration;

use abide_test_differential::drill::{self, Plan};

const ALL_FAULTS: Plan =
    Plan { seed: 1, duration: Duration::from_secs(150), at_a_time: 4, nodes: 3, only_signals: false };

async fn check(plan: Plan) {
    let report = drill::run(plan).await;
    println!("{report}");
    assert!(report.violations.is_empty(), "{report}");
    assert!(report.programs > 0, "no program completed");
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_have_the_expected_outcome_while_nodes_are_killed() {
    check(Plan { duration: Duration::from_secs(20), only_signals: true, ..ALL_FAULTS }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mixed_faults_do_no_harm_to_three_nodes() {
    check(ALL_FAULTS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mixed_faults_do_no_harm_to_five_nodes() {
    check(Plan { nodes: 5, ..ALL_FAULTS }).await;
}
