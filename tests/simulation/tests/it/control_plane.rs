//! The control plane under faults.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use abide_clock::{now, sleep};
use abide_metadata::Txn;
use abide_simulation::control::cluster::{self, ControlPlane};
use abide_simulation::control::scenario::{NODES, RECOVERY_MAX, cause_fault, check_moves, run_settled};
use abide_simulation::runner::Scenario;
use abide_simulation::trace;
use abide_simulation::world::Violation;

use crate::seeds;

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Runs a scenario with several seeds.
fn check(seeds: Range<u64>, scenario: impl Fn(&mut ControlPlane) -> Result<(), Violation>) {
    for seed in seeds {
        let outcome = run_settled(seed, &scenario);
        assert_eq!(outcome, Ok(()), "seed {seed}");
    }
}

#[test]
fn a_healthy_cluster_does_not_move_leaders() {
    check(0..2, |cluster| {
        cluster.run_for(secs(40))?;
        check_moves(cluster, 0)
    });
}

#[test]
fn the_leaders_of_a_killed_node_move_once_and_quickly() {
    check(0..4, |cluster| {
        let victim = cluster.random().index(NODES);
        cluster.kill(victim);
        let at_most = Duration::from_millis(800);
        cluster.wait("no new leaders", at_most, ControlPlane::has_all_leaders)?;
        cluster.start(victim);
        cluster.run_for(secs(20))?;
        check_moves(cluster, 1)
    });
}

#[test]
fn the_leaders_of_a_lost_machine_move_once() {
    check(0..4, |cluster| {
        let victim = cluster.random().index(NODES);
        cluster.cut_power(victim);
        cluster.wait("no new leaders", secs(2), ControlPlane::has_all_leaders)?;
        cluster.start(victim);
        cluster.run_for(secs(20))?;
        check_moves(cluster, 1)
    });
}

#[test]
fn takeovers_do_not_wait_for_the_lost_leader_of_the_metadata() {
    check(0..2, |cluster| {
        // It does not refuse requests, so they would wait for a timeout of two seconds.
        let victim = cluster.metadata_leader().unwrap();
        cluster.cut_power(victim);
        cluster.wait("no new leaders", secs(2), ControlPlane::has_all_leaders)?;
        Ok(())
    });
}

#[test]
fn a_stalled_node_does_not_move_leaders_back_and_forth() {
    check(0..6, |cluster| {
        let victim = cluster.random().index(NODES);
        let duration = cluster.random().millis(500..5000);
        cluster.freeze(victim, duration);
        cluster.run_for(secs(30))?;
        check_moves(cluster, 1)?;
        cluster.settle(secs(1)).map(drop)
    });
}

/// Lets each node run only in short turns, with stalls of up to `stall_max` milliseconds between them. Returns how
/// often the leader of the metadata plane has changed.
fn overload(cluster: &mut ControlPlane, stall_max: u64, time: Duration) -> Result<u32, Violation> {
    let end = now() + time;
    let mut stalls_at = vec![now(); cluster.count()];
    let mut leader = cluster.metadata_leader();
    let mut changes = 0;
    while now() < end {
        for (host, at) in stalls_at.iter_mut().enumerate().filter(|(_, at)| **at <= now()) {
            let stall = cluster.random().millis(0..stall_max);
            cluster.freeze(host, stall);
            *at = now() + stall + cluster.random().millis(100..600);
        }
        cluster.run_for(Duration::from_millis(20))?;
        let found = cluster.metadata_leader().or(leader);
        changes += u32::from(leader.is_some() && leader != found);
        leader = found;
    }
    Ok(changes)
}

/// Writes to the metadata through a node until the scenario ends. Returns the number of commits so far.
fn keep_writing(cluster: &mut ControlPlane, host: usize) -> Arc<AtomicU32> {
    let commits = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&commits);
    cluster.begin_command(host, |metadata| async move {
        loop {
            let committed = metadata.commit(Txn::new().put("probe", vec![1])).await;
            counted.fetch_add(committed.is_ok().into(), Relaxed);
            sleep(Duration::from_millis(200)).await;
        }
    });
    commits
}

#[test]
fn an_overloaded_cluster_keeps_its_metadata_leader_until_that_fails() {
    const HOSTS: usize = 5;
    for (seed, stall_max) in [(0, 1200), (1, 2000)] {
        let scenario = |cluster: &mut ControlPlane| {
            cluster.start_all();
            cluster.wait("too few voters", RECOVERY_MAX, |cluster| cluster.voters() == HOSTS)?;
            cluster.settle(RECOVERY_MAX)?;
            let changes = overload(cluster, stall_max, secs(120))?;
            // The servers can change their leader once, before they have noticed their own stalls.
            assert!(changes <= 1, "the leader has changed {changes} times");

            cluster.wait("no leader", secs(10), |cluster| cluster.metadata_leader().is_some())?;
            let leader = cluster.metadata_leader().unwrap();
            cluster.cut_power(leader);
            let commits = keep_writing(cluster, (leader + 1) % HOSTS);
            overload(cluster, stall_max, secs(60))?;
            assert!(commits.load(Relaxed) > 0, "the leader was not replaced");
            Ok(())
        };
        let outcome = cluster::run(seed, HOSTS, 6, |_, _, _, _| None, scenario);
        assert_eq!(outcome, Ok(()), "seed {seed}");
    }
}

#[test]
fn a_metadata_leader_that_can_send_but_not_receive_is_replaced() {
    check(0..2, |cluster| {
        let leader = cluster.metadata_leader().unwrap();
        for other in 1..NODES {
            cluster.set_cut((leader + other) % NODES, leader, true);
        }
        let commits = keep_writing(cluster, (leader + 1) % NODES);
        cluster.wait("no write", secs(6), |_| commits.load(Relaxed) > 0)?;
        Ok(())
    });
}

#[test]
fn a_leader_that_does_not_take_over_is_replaced() {
    check(0..2, |cluster| {
        cluster.kill(1);
        cluster.set_idle(1, true);
        cluster.start(1);
        // The idle node gets leaders when it is stable.
        cluster.run_for(secs(6))?;
        cluster.wait("no new leaders", secs(10), ControlPlane::has_all_leaders)?;
        cluster.run_for(secs(60))?;
        cluster.wait("no new leaders", secs(1), ControlPlane::has_all_leaders)?;
        Ok(())
    });
}

#[test]
fn a_controller_notices_failures_while_it_commits() {
    check(0..2, |cluster| {
        let leader = cluster.metadata_leader().unwrap();
        let killed = (leader + 1) % NODES;
        let frozen = (leader + 2) % NODES;
        // The leader selects new leaders, but has no quorum to commit them.
        cluster.kill(killed);
        cluster.freeze(frozen, secs(10));
        cluster.wait("the frozen node was not noticed", Duration::from_millis(1500), |cluster| {
            let health = cluster.health(frozen, leader);
            health.is_some_and(|health| health.is_dead())
        })?;
        cluster.start(killed);
        cluster.settle(RECOVERY_MAX).map(drop)
    });
}

#[test]
fn a_node_without_contact_to_the_metadata_leader_learns_changes_from_others() {
    check(0..2, |cluster| {
        let leader = cluster.metadata_leader().unwrap();
        let other = (leader + 1) % NODES;
        let third = (leader + 2) % NODES;
        cluster.set_cut(leader, other, true);
        cluster.set_cut(other, leader, true);
        cluster.run_for(secs(5))?;
        cluster.kill(third);
        cluster.start(third);
        cluster.settle(RECOVERY_MAX).map(drop)
    });
}

#[test]
fn a_cluster_recovers_after_any_faults() {
    seeds::check(Scenario::Control, 40);
}

#[test]
fn a_metadata_leader_that_loses_its_last_writes_does_not_replace_them() {
    check(0..4, |cluster| {
        // The followers commit changes that the leader has not synced.
        let leader = cluster.metadata_leader().unwrap();
        cluster.stall_disk(leader, secs(2));
        cluster.run_for(secs(1))?;
        cluster.cut_all_power();
        cluster.settle(RECOVERY_MAX).map(drop)
    });
}

#[test]
fn a_recovery_from_one_metadata_server_does_not_reuse_epochs() {
    check(0..2, |cluster| {
        // The survivor misses the last epochs.
        let survivor = cluster.random().index(NODES);
        cluster.cut_power(survivor);
        let failing = (survivor + 1) % NODES;
        for _ in 0..cluster.random().number(1..4) {
            cluster.kill(failing);
            cluster.run_for(secs(2))?;
            cluster.start(failing);
            cluster.run_for(secs(8))?;
        }
        for host in (0..NODES).filter(|host| *host != survivor) {
            cluster.cut_power(host);
            cluster.wipe(host);
        }
        cluster.start(survivor);
        cluster.run_for(secs(2))?;
        cluster.recover_from(survivor)?;
        cluster.run_for(secs(2))?;
        cluster.start_all();
        cluster.settle(RECOVERY_MAX).map(drop)
    });
}

#[test]
fn a_seed_always_has_the_same_trace() {
    for seed in 0..1 {
        let run = || {
            // Openraft prints the time of the machine.
            trace::record("debug,openraft=off", || {
                run_settled(seed, |cluster| {
                    for _ in 0..5 {
                        cause_fault(cluster);
                        cluster.run_for(secs(2))?;
                    }
                    Ok(())
                })
            })
        };
        let first = run();
        let second = run();
        assert!(first.as_ref().is_ok_and(|(_, trace)| !trace.is_empty()));
        assert!(first == second, "seed {seed} has two different traces");
    }
}
