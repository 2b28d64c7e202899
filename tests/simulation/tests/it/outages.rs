//! Outages beyond what a cluster tolerates.

use abide_simulation::runner::Scenario;

use crate::seeds;

/// `scripts/sim --scenario outages --seeds 1000` runs more.
const SEEDS: u64 = 32;

#[test]
fn any_nodes_fail_for_any_time_and_the_cluster_recovers() {
    let coverage = seeds::check(Scenario::Outages, SEEDS);
    assert!(coverage.faults >= 2 * SEEDS, "{coverage:?}");
}
