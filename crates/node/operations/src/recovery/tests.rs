//! Tables of [`losses`], and the plan for each. The other tests send requests to a [`scripted`] cluster.

mod backup_commands;
mod backups;
mod execution;
mod losses;
mod metadata;
mod peers;
mod salvage;
mod scripted;
mod snapshots;
mod survey;

use abide_log::LogChain;
use abide_rpc::proto::recovery::partition_plan::Step;
use abide_types::{Epoch, Role};

use self::losses::Fact::{self, *};
use self::losses::loss;
use super::execute::Recovery;
use super::facts::Facts;
use super::overview::repository_problem;
use super::plan::plan;

#[rustfmt::skip]
const CASES: &[(&[Fact], &str)] = &[
    // Within the tolerance.
    (&[Log(1, 1..90), Store(1, 89), Leads(1), Log(2, 1..90)], "intact"),
    (&[Log(2, 1..90), Store(2, 80), Log(3, 1..85)], "waits: the cluster chooses a leader"),
    (&[Log(1, 60..90), Log(2, 60..90), Log(3, 60..90), Snapshot(70)], "waits: node1 takes the log over"),
    // One replica is left.
    (&[Log(3, 1..90), Store(3, 80), Empty(4), Empty(5)], "Store 80, log 1..90 of 90, on [3, 4, 5]"),
    (&[Log(3, 1..90), Store(3, 99), Empty(4)], "Store 99, log 100..100 of 100, on [3, 4]"),
    (&[Log(3, 1..90), Empty(1), Empty(2)], "Log 0, log 1..90 of 90, on [3, 1, 2]"),
    (&[Log(3, 1..40), Store(3, 20), Empty(4)], "Store 20, log 1..40 of 50, on [3, 4]"),
    (&[Log(1, 1..90), Store(1, 89), Leads(1), Empty(4)], "Store 89, log 1..90 of 90, on [1, 4]"),
    (&[Log(3, 60..90), DamagedStore(3, 89), Snapshot(70), Empty(4)], "Snapshot 70, log 50..90 of 90, on [3, 4]"),
    // Snapshots and former stores.
    (&[Log(3, 1..40), Store(3, 39), Snapshot(70), Empty(4)], "Snapshot 70, log 71..71 of 71, on [3, 4]"),
    (&[Empty(4), Empty(5), Snapshot(20), Snapshot(70)], "Snapshot 70, log 71..71 of 71, on [4, 5]"),
    (&[Empty(4), ProvenFormer(5, 30), Snapshot(20)], "FormerStore 30, log 31..31 of 50, on [5, 4]"),
    (&[Log(1, 60..90), Log(2, 60..90), Snapshot(20)], "Snapshot 20, log 21..21 of 90, on [1, 2]"),
    (&[Empty(4), Empty(5)], "empty, log 1..1 of 50, on [4, 5]"),
    // Copies without proof.
    (&[Empty(4), Empty(5), UnprovenSnapshot(70)], "unproven Snapshot 70, log 71..71 of 71, on [4, 5]"),
    (&[UnprovenFormer(4, 70), Empty(5), Snapshot(20)], "Snapshot 20, log 21..21 of 50, on [5, 4], offers 70"),
    (&[UnprovenFormer(4, 70), Empty(5), Snapshot(20), AcceptsUnproven], "unproven FormerStore 70, log 71..71 of 71, on [4, 5]"),
    (&[UnprovenFormer(4, 70), Empty(5), Snapshot(70), AcceptsUnproven], "Snapshot 70, log 71..71 of 71, on [5, 4]"),
    (&[StaleVoters([4, 5]), Log(1, 60..90), UnprovenFormer(1, 80), Log(2, 60..90)], "FormerStore 80, log 50..90 of 90, on [1, 2], lossless"),
    // Copies of different moments prove nothing, although all voters answer.
    (&[OldCopies, Log(1, 1..60), Store(1, 59), Leads(1), Log(2, 1..70), Log(3, 1..90), Store(3, 80)], "Store 80, log 1..90 of 90, on [3, 1, 2]"),
    // A second loss.
    (&[RecoveredAt(71), Log(1, 80..90), Log(2, 0..0), Snapshot(70)], "waits: node1 takes the log over"),
    (&[RecoveredAt(71), Log(1, 80..90), Store(1, 89), Log(2, 0..0), Snapshot(20)], "Snapshot 20, log 21..21 of 71, on [1, 2]"),
    // The evidence is incomplete.
    (&[Empty(4), Empty(5), Starting(3)], "waits: node3 is starting, and may have a copy"),
    (&[Empty(3), WithoutRoles(3), Empty(4), Empty(5)], "waits: restart node3 with the roles worker and log-server, or stop it"),
    (&[Empty(4), Loading(3)], "waits: node3 loads a copy (0 MiB so far)"),
    (&[Log(3, 1..90), Empty(4), UnreadableRepository], "cannot read the snapshots of partition 0: refused"),
    // Successors.
    (&[Log(3, 1..90), Store(3, 89)], "needs 2 nodes"),
    (&[Log(3, 1..90), Store(3, 89), Configured(1, 1)], "Store 89, log 1..90 of 90, on [3]"),
    (&[Log(3, 1..90), Store(3, 89), Empty(4), Empty(5), Zone(5, "b"), Configured(2, 2)], "Store 89, log 1..90 of 90, on [3, 5]"),
];

#[test]
fn each_loss_has_its_plan() {
    check(CASES);
}

#[test]
#[rustfmt::skip]
fn a_partition_is_intact_only_if_its_leader_commits_and_can_be_replaced() {
    check(&[
        (&[Log(1, 1..90), Store(1, 89), Log(2, 1..90)], "waits: node1 takes the log over"),
        (&[Log(1, 1..90), Store(1, 89), Leads(1), Log(2, 1..90), State(1, "no-quorum")], "waits: node1 takes the log over"),
        (&[Log(1, 1..90), Store(1, 89), Leads(1), Log(2, 1..90), Granted(3)], "waits: node1 takes the log over"),
        (&[Log(1, 1..90), Store(1, 89), Leads(1), Log(2, 1..90), Quorum(3)], "Store 89, log 1..90 of 90, on [1, 2], lossless"),
        (&[Log(1, 1..90), Store(1, 89), Leads(1), Empty(2)], "Store 89, log 1..90 of 90, on [1, 2]"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_plan_is_lossless_only_if_enough_voters_prove_the_end_of_the_log() {
    check(&[
        (&[Quorum(3), Log(3, 1..90), Empty(4)], "Log 0, log 1..90 of 90, on [3, 4], lossless"),
        (&[Quorum(1), Log(1, 1..90), Log(2, 1..90)], "Log 0, log 1..90 of 90, on [1, 2]"),
        (&[NoVote(3), Log(3, 1..90), Empty(4)], "Log 0, log 1..90 of 90, on [3, 4]"),
        (&[Log(1, 1..90), Log(2, 1..90), Committed(1, 95)], "Log 0, log 1..90 of 95, on [1, 2]"),
        (&[Log(1, 1..90), Log(2, 1..90), Committed(2, 95)], "Log 0, log 1..90 of 95, on [1, 2]"),
        (&[Log(1, 1..50), Log(2, 50..90), FirstTail(1, 40), Lacks(1, 2)], "Log 0, log 1..40 of 90, on [1, 2]"),
        // Recovered metadata may lack a later segment.
        (&[Quorum(3), Log(3, 1..90), Empty(4), RecoversMetadata], "Log 0, log 1..90 of 90, on [3, 4]"),
        (&[Quorum(3), Log(3, 1..90), Empty(4), Granted(1 << Epoch::RANGE_BITS)], "Log 0, log 1..90 of 90, on [3, 4]"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_partition_is_left_alone_only_if_a_takeover_finds_all_records() {
    check(&[
        (&[Log(1, 1..90), Log(2, 1..90), Log(3, 1..90), Store(1, 94)], "waits: node1 takes the log over"),
        (&[Log(1, 1..90), Log(2, 1..90), Log(3, 1..90), Backup(94)], "waits: node1 takes the log over"),
        (&[Log(1, 90..90), Lacks(1, 2), Store(1, 89), Log(2, 1..80), Log(3, 1..80)], "waits: node1 takes the log over"),
        (&[Log(1, 1..90), Log(2, 1..90), Log(3, 1..90), Store(1, 94), State(1, "stopped")], "Store 94, log 95..95 of 95, on [1, 2, 3], lossless"),
        (&[Log(1, 1..90), Log(2, 1..90), Log(3, 1..90), Store(1, 94), Committed(1, 95)], "Store 94, log 95..95 of 95, on [1, 2, 3], lossless"),
        (&[Log(1, 1..90), Log(2, 1..90), LostChain], "Log 0, log 1..90 of 90, on [1, 2], lossless"),
        (&[Log(1, 1..90), Log(2, 1..90), UnprovenFormer(1, 20), UnprovenFormer(2, 20)], "Log 0, log 1..90 of 90, on [1, 2], lossless"),
        (&[Log(1, 60..90), Log(2, 60..90), Snapshot(70)], "Snapshot 70, log 50..90 of 90, on [1, 2], lossless"),
        (&[Log(1, 60..90), Log(2, 60..90), Log(3, 60..90), UnprovenSnapshot(70)], "unproven Snapshot 70, log 50..90 of 90, on [1, 2, 3], lossless"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_copy_continues_only_with_records_of_the_chain_that_follow_without_a_gap() {
    check(&[
        (&[Log(3, 60..90), Store(3, 59), Empty(4)], "Store 59, log 50..90 of 90, on [3, 4]"),
        (&[Log(3, 60..90), Store(3, 58), Empty(4)], "Store 58, log 59..59 of 90, on [3, 4]"),
        (&[Quorum(1), Log(1, 70..90), Log(2, 1..75)], "Log 0, log 1..90 of 90, on [1, 2]"),
        (&[Log(3, 1..90), Lacks(3, 1), Store(3, 20), Empty(4)], "Store 20, log 21..21 of 90, on [3, 4]"),
        (&[Log(3, 1..90), FirstTail(3, 40), Store(3, 60), Empty(4)], "Store 60, log 50..90 of 90, on [3, 4]"),
        // The first leader has stored the records 50 to 69, but never committed them.
        (&[Log(3, 1..60), FirstTail(3, 70), Empty(4)], "Log 0, log 1..60 of 60, on [3, 4]"),
    ]);
}

#[test]
#[rustfmt::skip]
fn records_that_an_earlier_recovery_has_discarded_do_not_return() {
    check(&[
        (&[RecoveredAt(71), Store(3, 70), Empty(4)], "Store 70, log 71..71 of 71, on [3, 4]"),
        (&[RecoveredAt(71), Store(3, 71), Empty(4)], "empty, log 1..1 of 71, on [3, 4]"),
        (&[RecoveredAt(71), Store(3, 80), KnowsRecovery(3, 3), Empty(4)], "Store 80, log 81..81 of 81, on [3, 4]"),
        (&[RecoveredAt(71), RecoveredAt(95), Store(3, 80), Empty(4)], "empty, log 1..1 of 95, on [3, 4]"),
        (&[RecoveredAt(95), RecoveredAt(71), Store(3, 80), Empty(4)], "empty, log 1..1 of 71, on [3, 4]"),
        (&[RecoveredAt(71), RecoveredAt(95), Store(3, 99), KnowsRecovery(3, 3), Empty(4)], "empty, log 1..1 of 95, on [3, 4]"),
        (&[RecoveredAt(71), ProvenFormer(5, 80), FormerKnowsRecovery(5, 3), Empty(4)], "FormerStore 80, log 81..81 of 81, on [5, 4]"),
        (&[RecoveredAt(71), ProvenFormer(5, 70), Empty(4)], "FormerStore 70, log 71..71 of 71, on [5, 4]"),
        (&[RecoveredAt(71), ProvenFormer(5, 71), Empty(4)], "empty, log 1..1 of 71, on [4, 5]"),
        // A trim point counts only after a later leader has reached the log server.
        (&[RecoveredAt(71), Log(3, 80..90), Promised(3, 3), Empty(4)], "empty, log 1..1 of 71, on [3, 4]"),
        (&[RecoveredAt(71), Log(3, 80..90), Promised(3, 4), Empty(4)], "empty, log 1..1 of 80, on [3, 4]"),
    ]);
}

#[test]
#[rustfmt::skip]
fn the_former_store_of_a_voter_is_proven_only_by_the_open_segment() {
    check(&[
        (&[Log(3, 60..90), UnprovenFormer(3, 80), Empty(4)], "FormerStore 80, log 50..90 of 90, on [3, 4]"),
        (&[Log(3, 60..90), UnprovenFormer(3, 80), FormerEpoch(3, 1), Empty(4)], "unproven FormerStore 80, log 50..90 of 90, on [3, 4]"),
        (&[Log(3, 60..90), UnprovenFormer(3, 80), FormerEpoch(3, 3), Empty(4)], "unproven FormerStore 80, log 50..90 of 90, on [3, 4]"),
        (&[Empty(3), UnprovenFormer(3, 80), Empty(4)], "unproven FormerStore 80, log 81..81 of 81, on [3, 4]"),
        // With a quorum of the log, the node could have found a proof itself.
        (&[Log(1, 60..90), Log(2, 60..90), UnprovenFormer(1, 80)], "unproven FormerStore 80, log 50..90 of 90, on [1, 2], lossless"),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_plan_waits_for_each_place_that_may_have_a_better_copy() {
    check(&[
        (&[Log(3, 1..90), Empty(4), Starting(5), Roles(5, &[Role::Worker])], "waits: node5 is starting, and may have a copy"),
        (&[Log(3, 1..90), Empty(4), Starting(5), Roles(5, &[Role::LogServer])], "waits: node5 is starting, and may have a copy"),
        (&[Log(3, 1..90), Empty(4), Starting(5), Roles(5, &[Role::MetadataServer])], "Log 0, log 1..90 of 90, on [3, 4]"),
        (&[Log(3, 1..90), Opening(3), Empty(4)], "waits: node3 opens its store"),
        (&[Log(2, 1..90), Loading(3)], "waits: node3 loads a copy (0 MiB so far)"),
        (&[Log(3, 1..90), Empty(4), Starting(2), Roles(2, &[Role::MetadataServer]), Starting(5)], "waits: node5 is starting, and may have a copy"),
        (&[Log(1, 60..90), Log(2, 60..90), UnprovenFormer(4, 70), UnreadableRepository], "cannot read the snapshots of partition 0: refused"),
        (&[Log(1, 60..90), Log(2, 60..90), Store(1, 70), UnreadableRepository], "Store 70, log 50..90 of 90, on [1, 2], lossless"),
    ]);
}

#[test]
#[rustfmt::skip]
fn new_replicas_avoid_nodes_that_cannot_keep_them() {
    check(&[
        (&[Log(3, 1..90), Empty(4), Roles(4, &[Role::Worker])], "needs 2 nodes"),
        (&[Log(3, 1..90), Empty(4), Draining(4)], "needs 2 nodes"),
        (&[Log(3, 1..90), Empty(4), Draining(3)], "Log 0, log 1..90 of 90, on [3, 4]"),
    ]);
}

#[test]
#[rustfmt::skip]
fn the_best_copy_is_used_whatever_the_state_of_its_node() {
    check(&[
        (&[Log(3, 60..90), DamagedStore(3, 89), Empty(4)], "DamagedStore 89, log 50..90 of 90, on [3, 4]"),
        (&[Learner(5), Store(5, 80), Empty(4)], "Store 80, log 81..81 of 81, on [5, 4]"),
        (&[ProvenFormer(5, 30), Draining(5), Empty(4)], "FormerStore 30, log 31..31 of 50, on [5, 4]"),
        (&[Log(3, 1..90), Store(3, 99), FullDisk(3), Empty(4)], "Store 99, log 100..100 of 100, on [3, 4]"),
    ]);
}

fn check(cases: &[(&[Fact], &str)]) {
    for (case, expected) in cases {
        let accepts_unproven = case.iter().any(|fact| matches!(fact, AcceptsUnproven));
        assert_eq!(describe(&loss(case), accepts_unproven), *expected, "{case:?}");
    }
}

fn describe(facts: &Facts, accepts_unproven: bool) -> String {
    let Some((partition, plan)) = plan(facts, accepts_unproven).pop() else {
        return "intact".to_owned();
    };
    match (plan.step(), repository_problem(partition, &plan)) {
        (_, Some(problem)) => return problem,
        (Step::Wait, _) => return format!("waits: {}", plan.waits_for),
        (Step::AddNodes, _) => return format!("needs {} nodes", plan.write_quorum),
        (Step::Continue, _) => {}
    }
    let chain = Recovery { facts, partition, plan: plan.clone() }.chain(Epoch(9)).unwrap();
    assert_eq!(LogChain::from_json(&chain.to_json()).unwrap(), chain);
    assert_eq!(chain.recoveries().last().unwrap().at.0, plan.kept);
    let copy = plan.best.map_or("empty".to_owned(), |best| {
        format!("{}{:?} {}", if best.is_proven { "" } else { "unproven " }, best.kind(), best.applied)
    });
    let log = format!("log {}..{} of {}", chain.first_lsn(), chain.last().unwrap().base(), plan.known);
    let mut parts = vec![copy, log, format!("on {:?}", plan.replicas)];
    parts.extend(plan.offered.map(|offered| format!("offers {}", offered.applied)));
    parts.extend(plan.is_lossless.then(|| "lossless".to_owned()));
    parts.join(", ")
}
