//! Runs the random seeds of a scenario.

use abide_simulation::coverage::Coverage;
use abide_simulation::runner::{Scenario, default_threads, run_all};

/// Runs the first `count` seeds.
pub fn check(scenario: Scenario, count: u64) -> Coverage {
    let summary = run_all((scenario, None), 0..count, default_threads(), 3, |failure| {
        eprintln!("{failure}");
    });
    assert_eq!(summary.failures, 0, "the commands above replay them");
    assert_eq!(summary.seeds, count);
    summary.coverage
}
