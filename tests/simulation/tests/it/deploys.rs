//! Deploys at one address, with mixed processes and under faults. `scripts/sim --scenario deploys` runs more seeds.

use abide_probe::flaw::Flaw;
use abide_simulation::runner::Scenario;

use crate::promises::check;

const SYMPTOM: &str = "two versions in one journal";

#[test]
fn each_attempt_sees_the_version_with_which_its_invocation_began() {
    check(Flaw::RegisteredVersionInEachAttempt, &[SYMPTOM], |seed| Scenario::Deploys.run(seed));
}

#[test]
fn the_first_entries_of_an_orphan_keep_its_version() {
    // The other test has the first seeds.
    check(Flaw::TailWithoutVersion, &[SYMPTOM], |seed| Scenario::Deploys.run(100 + seed));
}
