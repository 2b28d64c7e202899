//! Runs the random seeds of a scenario.

use abide_simulation::coverage::Coverage;
use abide_simulation::runner::{Scenario, default_threads, run_all};

/// Runs the seeds that have failed before, and the first `count` ones.
pub fn check(scenario: Scenario, count: u64) -> Coverage {
    let mut seeds = scenario.failed_seeds();
    seeds.retain(|seed| count <= *seed);
    seeds.extend(0..count);
    let (count, threads) = (seeds.len() as u64, default_threads());
    let summary = run_all((scenario, None), seeds.into_iter(), threads, 3, |failure| {
        eprintln!("{failure}");
    });
    assert_eq!(summary.failures, 0, "the commands above replay them");
    assert_eq!(summary.seeds, count);
    summary.coverage
}
