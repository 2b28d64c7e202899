//! Losses that need `abidectl recover`.

use abide_simulation::runner::Scenario;
use abide_simulation::situation::Situation;

use crate::seeds;

/// `scripts/sim --scenario recoveries --seeds 1000` runs more.
const SEEDS: u64 = 32;
/// Only the seeds of the suite are sure to reach these.
const RARE: [Situation; 3] = [Situation::NamedDestination, Situation::AcceptedUnproven, Situation::UninformedMajority];

#[test]
fn an_operator_who_follows_the_plan_recovers_from_any_loss() {
    let coverage = seeds::check(Scenario::Recoveries, SEEDS);
    assert!(coverage.faults >= 2 * SEEDS, "{coverage:?}");
    let mut missed = coverage.missed_among(&Situation::OF_RECOVERIES);
    missed.retain(|situation| !RARE.contains(situation));
    assert_eq!(missed, []);
}

#[test]
fn many_seeds_reach_each_situation_of_a_recovery() {
    let coverage = seeds::check(Scenario::Recoveries, 3 * SEEDS);
    assert_eq!(coverage.missed_among(&Situation::OF_RECOVERIES), []);
}
