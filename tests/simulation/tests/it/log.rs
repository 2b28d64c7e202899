//! Runs the replicated log under random faults.

use abide_probe::Probe;
use abide_simulation::log::flaws::Flaw;
use abide_simulation::log::{restarts, scenario};
use abide_simulation::runner::Scenario;
use abide_simulation::{coverage, trace, world};

use crate::seeds;

/// `scripts/sim --scenario log --seeds 100000` runs more.
const SEEDS: u64 = 1000;
/// A deliberate defect must be found within this many seeds.
const FLAW_SEEDS: u64 = 200;

#[test]
fn committed_records_survive_and_the_cluster_recovers() {
    assert_reaches_sealed_files(&seeds::check(Scenario::Log, SEEDS));
}

fn assert_reaches_sealed_files(coverage: &coverage::Coverage) {
    for probe in [
        Probe::LogFileSealed,
        Probe::SealedFileRead,
        Probe::SealedFileCopied,
        Probe::StartedWithSealedFiles,
        Probe::LogFileDamaged,
    ] {
        assert!(coverage.paths.contains_key(&probe), "{probe:?}");
    }
}

/// Each pair of crashes is a run. The first one hits each write until files are reused, and the second one the
/// recovery.
#[test]
fn a_log_server_survives_crashes_during_any_writes() {
    for first in 1..80 {
        for second in 1..20 {
            let seed = u64::from(first * 100 + second);
            let crashes = [first, second];
            let outcome = world::run(seed, |world| restarts::run(world, &crashes));
            assert_eq!(outcome, Ok(()), "crashes during the writes {crashes:?}");
        }
    }
    assert_reaches_sealed_files(&coverage::take());
}

#[test]
fn deliberate_defects_are_found() {
    for flaw in Flaw::ALL {
        let run = |seed| world::run(seed, |world| scenario::run_with(world, Some(flaw)));
        let found = (0..FLAW_SEEDS).find_map(|seed| Some((seed, run(seed).err()?)));
        let (seed, violation) = found.unwrap_or_else(|| panic!("no seed detects {flaw:?}"));
        println!("{flaw:?}: seed {seed}: {violation}");
    }
}

#[test]
fn a_seed_always_has_the_same_trace() {
    for seed in 0..5 {
        let run = || trace::record("debug", || Scenario::Log.run(seed));
        let first = run();
        let second = run();
        assert!(first.as_ref().is_ok_and(|(_, trace)| !trace.is_empty()));
        assert!(first == second, "seed {seed} has two different traces");
    }
}
