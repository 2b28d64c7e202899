//! Copies of a cluster beside their original.

use abide_simulation::runner::Scenario;
use abide_simulation::situation::Situation;

use crate::seeds;

/// `scripts/sim --scenario copies --seeds 1000` runs more.
const SEEDS: u64 = 24;

#[test]
fn no_copy_harms_its_original_in_any_order_of_booting() {
    let coverage = seeds::check(Scenario::Copies, SEEDS);
    assert_eq!(coverage.missed_among(&Situation::OF_COPIES), []);
}
