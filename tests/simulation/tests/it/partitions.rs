//! Whole nodes under faults.

use std::time::Duration;

use abide_probe::Probe;
use abide_simulation::partitions::lasting::{Lasting, survive};
use abide_simulation::partitions::operators::backups::restore_backup;
use abide_simulation::partitions::operators::commands::recover_outdated_metadata;
use abide_simulation::partitions::operators::losses::{
    lose_all_stores, lose_last_records, lose_trimmed_records, wait_until_trimmed,
};
use abide_simulation::partitions::operators::recover_logs::lose_first_records;
use abide_simulation::partitions::operators::releases::release;
use abide_simulation::partitions::scenario::{run_settled, stall_takeovers};
use abide_simulation::partitions::settings::Settings;
use abide_simulation::runner::Scenario;
use abide_simulation::{coverage, trace};

use crate::seeds;

/// `scripts/sim --seeds 10000` runs more.
const SEEDS: u64 = 200;

#[test]
fn all_work_is_done_once_and_the_cluster_recovers() {
    let coverage = seeds::check(Scenario::Partitions, SEEDS);
    assert!(coverage.faults >= 20 * SEEDS, "{coverage:?}");
}

#[test]
fn some_seeds_begin_with_the_version_of_the_last_release() {
    let mut seeds = (0..SEEDS).map(Settings::new);
    assert!(seeds.any(|settings| settings.old_version == Some(abide_state_machine::VERSION - 1)));
}

#[test]
fn work_continues_after_a_recovery_that_loses_records() {
    let mut lost = 0;
    for seed in 0..8 {
        let outcome = run_settled(Settings::sized(seed, 3, 2).with_snapshots(), |cluster, parts| {
            cluster.run_for(Duration::from_secs(2))?;
            lost += lose_last_records(cluster, parts)?;
            Ok(())
        });
        assert_eq!(outcome, Ok(()), "seed {seed}");
    }
    assert!(lost > 100, "{lost} records were lost");
}

#[test]
fn work_continues_after_a_recovery_of_records_that_a_returning_node_has_trimmed() {
    for seed in 0..4 {
        let run = || {
            run_settled(Settings::sized(seed, 3, 2).with_early_trims(), |cluster, parts| {
                cluster.run_for(Duration::from_secs(2))?;
                lose_trimmed_records(cluster, parts).map(drop)
            })
        };
        let (outcome, trace) = trace::record("abide_log_server=warn", run).unwrap();
        assert_eq!(outcome, Ok(()), "seed {seed}");
        assert!(trace.contains("lowering its trim point"), "seed {seed}");
    }
}

#[test]
fn snapshots_and_trimmed_logs_replace_all_stores() {
    for seed in 0..3 {
        let mut settings = Settings::sized(seed, 3, 2).with_snapshots();
        settings.has_operators = false;
        let outcome = run_settled(settings, |cluster, parts| {
            wait_until_trimmed(cluster, parts)?;
            // This needs further snapshots.
            wait_until_trimmed(cluster, parts)?;
            lose_all_stores(cluster, parts)
        });
        assert_eq!(outcome, Ok(()), "seed {seed}");
        assert!(coverage::take().paths.contains_key(&Probe::RestoredFromSnapshot));
    }
}

#[test]
fn replicas_copy_a_state_whose_records_are_lost() {
    // With seed 1, a leader with an empty store reads a segment that has a replica on the removed node.
    for seed in 0..4 {
        let outcome = run_settled(Settings::sized(seed, 3, 1), lose_first_records);
        assert_eq!(outcome, Ok(()), "seed {seed}");
    }
}

#[test]
fn a_recovery_from_an_outdated_metadata_server_keeps_all_records() {
    for seed in 0..2 {
        let outcome = run_settled(Settings::sized(seed, 3, 2), recover_outdated_metadata);
        assert_eq!(outcome, Ok(()), "seed {seed}");
    }
}

#[test]
fn a_restored_backup_contains_all_earlier_results() {
    for (seed, partitions) in [(0, 2), (1, 4), (2, 1)] {
        let outcome = run_settled(Settings::sized(seed, 3, partitions), restore_backup);
        assert_eq!(outcome, Ok(()), "seed {seed}");
    }
}

#[test]
fn ramps_end_and_invocations_move_under_faults() {
    let mut runs = Vec::new();
    for seed in 0..10 {
        let outcome = run_settled(Settings::sized(seed, 3, 2), |cluster, parts| {
            release(cluster, parts).map(|released| runs.push(released))
        });
        assert_eq!(outcome, Ok(()), "seed {seed}");
    }
    let promoted = runs.iter().filter(|run| run.is_promoted).count();
    let rolled_back = runs.iter().filter(|run| run.is_rolled_back).count();
    let moves: usize = runs.iter().map(|run| run.moves).sum();
    assert!(promoted >= 5 && rolled_back >= 5 && moves >= 50, "{runs:?}");
}

#[test]
fn all_partitions_serve_while_a_fault_lasts() {
    let mut failures = Vec::new();
    for fault in Lasting::ALL {
        let mut caused = 0;
        for (seed, nodes) in [(1, 3), (2, 3), (3, 5), (4, 5), (5, 5)] {
            let partitions = if fault == Lasting::LeaderInMinority { 1 } else { 3 };
            let settings = Settings::sized(seed, nodes, partitions);
            let outcome = run_settled(settings, |cluster, parts| survive(cluster, parts, fault));
            failures.extend(outcome.err().map(|failure| format!("seed {seed}, {fault:?}: {failure}")));
            caused += coverage::take().faults;
        }
        assert!(caused > 0, "no cluster tolerated {fault:?}");
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_takeover_that_times_out_is_repeated() {
    let outcome = run_settled(Settings::sized(1, 3, 2), stall_takeovers);
    assert_eq!(outcome, Ok(()));
    assert!(coverage::take().paths.contains_key(&Probe::TakeoverRepeated));
}

#[test]
fn deleting_expired_rows_leaves_room_for_requests() {
    let settings = Settings::sized(0, 3, 1).with_slow_log();
    let outcome = run_settled(settings, |cluster, _| cluster.run_for(Duration::from_secs(5)));
    assert_eq!(outcome, Ok(()));
    assert!(coverage::take().paths.contains_key(&Probe::CleanupProposed));
}

#[test]
fn a_seed_always_has_the_same_trace() {
    let mut has_stopped_gracefully = false;
    for seed in [0, 24] {
        let run = || trace::record("debug", || Scenario::Partitions.run(seed)).unwrap();
        let first = run();
        let second = run();
        assert!(!first.1.is_empty(), "seed {seed} has no trace");
        let mut lines = first.1.lines().zip(second.1.lines());
        let difference = lines.find(|(first, second)| first != second);
        assert_eq!(difference, None, "two runs of seed {seed} have different traces");
        assert!(first == second, "one trace of seed {seed} is longer");
        has_stopped_gracefully |= first.1.contains("it was stopped");
    }
    assert!(has_stopped_gracefully, "no seed has stopped a node gracefully");
}
