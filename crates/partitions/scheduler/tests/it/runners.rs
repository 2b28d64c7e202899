//! Invocations that need the slot of a runner.

use abide_scheduler::Blocked;

use crate::leader::{Leader, limits};

const RUNNERS: &str = "runners:dp_1";

/// The leader receives one slot. Returns what starts.
fn grant(leader: &mut Leader) -> Vec<u64> {
    leader.scheduler.open_runners(RUNNERS, None);
    let started = leader.start();
    leader.check();
    started
}

#[test]
fn each_slot_starts_one_invocation_and_other_deployments_do_not_wait() {
    let mut leader = Leader::new(limits());
    (0..2).for_each(|_| _ = leader.send(&format!("S/h for {RUNNERS}")));
    let direct = leader.send("T/h");
    assert_eq!(leader.start(), [direct]);
    assert_eq!(leader.why(1), Some(Blocked::Runner));
    assert_eq!(Vec::from_iter(leader.scheduler.wanted_runners()), [RUNNERS]);
    assert_eq!([grant(&mut leader), grant(&mut leader)], [[0], [1]]);
    assert_eq!(leader.scheduler.wanted_runners().count(), 0);
}

#[test]
fn handlers_take_turns_at_the_slots_and_a_backlog_on_disk_keeps_its_order() {
    let mut leader = Leader::new(limits());
    (0..5000).for_each(|_| _ = leader.send(&format!("S/many for {RUNNERS}")));
    let late = leader.send(&format!("S/one for {RUNNERS}"));
    assert!(leader.start().is_empty());
    assert_eq!(leader.scheduler.waiting_for_runners().map(|lane| lane.count).sum::<u64>(), 5001);
    assert!([grant(&mut leader), grant(&mut leader)].concat().contains(&late));
    let rest = (1..5000).flat_map(|_| {
        leader.scheduler.open_runners(RUNNERS, None);
        leader.start()
    });
    assert_eq!(Vec::from_iter(rest), Vec::from_iter(1..5000));
}

#[test]
fn a_leader_wants_no_slot_for_an_invocation_that_has_ended() {
    let mut leader = Leader::new(limits());
    let killed = leader.send(&format!("S/h for {RUNNERS}"));
    assert!(leader.start().is_empty());
    leader.end(killed);
    assert_eq!(leader.scheduler.wanted_runners().count(), 0);
    leader.check();
}
