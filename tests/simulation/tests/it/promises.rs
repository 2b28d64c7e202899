//! What status, the commands and backups promise. A random operator tests it, and so do fixed sequences of the same
//! steps.
//!
//! Each fixed case also runs with the defect that it is meant to find, so that it cannot lose its effect unnoticed.

use abide_probe::flaw::{self, Flaw};
use abide_simulation::partitions::promises::scenario::{Step, run_steps};
use abide_simulation::partitions::scenario::run_settled;
use abide_simulation::partitions::settings::Settings;
use abide_simulation::partitions::{cancel_during_failover, read_at_deposed_leader, read_behind_cache};
use abide_simulation::runner::Scenario;
use abide_simulation::trace;
use abide_simulation::world::Violation;

use crate::seeds;

/// `scripts/sim --scenario operations --seeds 1000` runs more.
const SEEDS: u64 = 12;
/// The seeds of each fixed case.
const CASE_SEEDS: u64 = 2;
/// A deliberate defect must be found within this many seeds. Each change of the timing chooses other ones.
const FLAW_SEEDS: u64 = 24;

/// Finds the first seed that fails with `flaw` in the way that one of `symptoms` names. It must pass without the flaw,
/// and so must the first seeds.
pub fn check(flaw: Flaw, symptoms: &[&str], run: impl Fn(u64) -> Result<(), Violation>) {
    for seed in 0..CASE_SEEDS {
        assert_eq!(run(seed), Ok(()), "seed {seed}");
    }
    let found = (0..FLAW_SEEDS).find(|seed| {
        let flawed = flaw::with(Some(flaw), || run(*seed));
        println!("{flaw:?}: seed {seed}: {flawed:?}");
        flawed.is_err_and(|found| symptoms.iter().any(|symptom| found.0.contains(symptom)))
    });
    let seed = found.unwrap_or_else(|| panic!("no seed finds {flaw:?}"));
    if seed >= CASE_SEEDS {
        assert_eq!(run(seed), Ok(()), "seed {seed}");
    }
}

#[test]
fn promises_hold_for_a_random_operator_and_the_cluster_recovers() {
    seeds::check(Scenario::Operations, SEEDS);
}

#[test]
fn a_drain_while_two_of_five_voters_are_down_stops_nothing() {
    let steps = [Step::Fail(3), Step::Fail(4), Step::Drain(2)];
    let run = |seed| run_steps(seed, 5, &steps);
    check(Flaw::VotersWithoutMajority, &["[Metadata] stopped"], run);
}

#[test]
fn a_disk_can_be_lost_when_the_wait_for_a_replication_has_returned() {
    let run = |seed| run_steps(seed, 1, &[Step::LoseDisksAfterWait(3, 2)]);
    check(Flaw::WaitIgnoresCopies, &["`--wait` had returned"], run);
}

#[test]
fn a_second_machine_can_be_replaced_when_status_is_healthy_again() {
    let run = |seed| run_steps(seed, 3, &[Step::ReplaceMachines]);
    check(Flaw::RemovedNodeStillCounts, &["is not accepted"], run);
}

#[test]
fn a_new_node_that_fails_during_its_copy_stops_nothing() {
    let run = |seed| run_steps(seed, 1, &[Step::FailNewcomer]);
    check(Flaw::IncompleteCopyVotes, &["failed during its copy"], run);
}

#[test]
fn a_backup_during_a_failover_has_each_call_between_handlers_once() {
    let symptoms = ["jobs did not end", "list ", "has returned"];
    check(Flaw::CutWithoutHold, &symptoms, |seed| Scenario::Backups.run(seed));
}

#[test]
fn directories_that_are_put_back_use_no_later_snapshot() {
    // A replica that has loaded such a snapshot has other rows, or is ahead of its log.
    let symptoms = ["differs on", "list ", "the stream of a handler has", "cannot continue with record"];
    check(Flaw::SnapshotOfAnyHistory, &symptoms, |seed| run_steps(seed, 3, &[Step::PutBack]));
}

#[test]
fn snapshots_resume_after_a_recovery() {
    check(Flaw::FormerFingerprintIsForeign, &["snapshot"], |seed| run_steps(seed, 3, &[Step::Recover]));
}

#[test]
fn replicas_spread_over_zones_that_nodes_get_later() {
    check(Flaw::LateZonesNeverSpread, &["did not spread"], |seed| run_steps(seed, 6, &[Step::Relocate]));
}

#[test]
fn no_move_fills_a_small_disk() {
    check(Flaw::MovesIgnoreRoom, &["has filled the disk"], |seed| run_steps(seed, 4, &[Step::UseSmallDisks]));
}

#[test]
fn a_failed_read_during_a_deletion_harms_no_other_backup() {
    check(Flaw::SweepIgnoresFailedRead, &["cannot be restored"], |seed| run_steps(seed, 3, &[Step::ReplaceBackup; 2]));
    // A read can fail in several ways, and the seed chooses one.
    for seed in CASE_SEEDS..8 {
        assert_eq!(run_steps(seed, 3, &[Step::ReplaceBackup; 2]), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_deposed_leader_calls_no_page_of_a_stream_up_to_date() {
    check(Flaw::UnconfirmedStreamRead, &["not up to date"], |seed| {
        run_settled(Settings::sized(seed, 3, 1), read_at_deposed_leader)
    });
}

#[test]
fn a_cached_page_is_up_to_date_only_at_the_end_of_its_stream() {
    check(Flaw::PartialPageIsUpToDate, &["not up to date"], |seed| {
        run_settled(Settings::sized(seed, 3, 1), read_behind_cache)
    });
}

#[test]
fn a_cancellation_arrives_once_despite_a_failover() {
    check(Flaw::CancellationWithoutId, &["was interrupted"], |seed| {
        run_settled(Settings::sized(seed, 3, 1), cancel_during_failover)
    });
}

#[test]
fn a_drain_ends_although_the_successor_fails() {
    for (seed, founders) in [(0, 4), (1, 5)] {
        let outcome = run_steps(seed, founders, &[Step::FailSuccessor]);
        assert_eq!(outcome, Ok(()), "seed {seed}");
    }
}

#[test]
fn a_seed_always_has_the_same_trace() {
    let steps = [Step::Command, Step::FailAsClaimed, Step::FollowAdvice];
    let run = || trace::record("debug", || run_steps(0, 3, &steps)).unwrap();
    let first = run();
    let second = run();
    assert!(first.1.contains("the operator takes a step"));
    assert!(!first.1.contains("openraft"));
    let mut lines = first.1.lines().zip(second.1.lines());
    assert_eq!(lines.find(|(first, second)| first != second), None);
    assert!(first == second, "one trace is longer");
}
