//! What a node keeps of the attempts of its former leader, and for how long.

use abide_clock::sleep;
use abide_invoker::Abandoned;
use abide_invoker::api::{Effect, PinnedDeployment};
use abide_orphans::{Assignment, Origin, Wanted};
use abide_types::{CodeVersion, DeploymentId, Epoch, PartitionId};
use tokio::sync::mpsc;

use super::cluster::{DIRECT, MOMENT, NEW, OLD, has_request_ended, origin, pass_seconds, simulate};
use super::words::{effects, frames};
use crate::support::pinned;

#[test]
fn the_request_of_an_orphan_ends_after_its_last_step() {
    simulate(DIRECT, |mut cluster| async move {
        let attempt = cluster.old.attempt(OLD, "pay:1 mail:2");
        let handle = Some(cluster.old.leader.start(attempt).await);
        let mut handler = cluster.handler().await;
        let abandoned = Abandoned { origin: origin(), commands: 3, notifications: 0, unapplied: Vec::new(), handle };
        let queue = std::mem::replace(&mut cluster.old.leader.effects, mpsc::channel(1).1);
        cluster.old.orphans().begin_term(OLD.partition, OLD.epoch).end(vec![abandoned], queue);
        let _hold = cluster.hold("pay:1 mail:2").await;
        handler.send(frames("=1"));
        assert!(!has_request_ended(&mut handler).await);
        handler.send(frames("=2"));
        assert!(has_request_ended(&mut handler).await);
        assert_eq!(cluster.new.reported().await, "=1 =2");
    });
}

#[test]
fn a_leader_finds_only_the_orphans_of_its_predecessors() {
    simulate(DIRECT, |cluster| async move {
        let assignments = [OLD, Assignment { epoch: Epoch(3), ..OLD }, Assignment { partition: PartitionId(4), ..OLD }];
        let _left = assignments.map(|assignment| cluster.leave(Origin { assignment, ..origin() }, 1, Vec::new()));
        let found: Vec<_> = cluster.find().await.iter().map(|orphan| orphan.origin).collect();
        assert_eq!(found, [origin()]);
    });
}

#[test]
fn a_node_answers_after_its_leader_has_stepped_down() {
    simulate(DIRECT, |cluster| async move {
        let term = cluster.old.orphans().begin_term(OLD.partition, OLD.epoch);
        let finding = tokio::spawn(cluster.new.orphans().find(Wanted::Partition(NEW.partition), NEW.epoch));
        sleep(MOMENT).await;
        let ended =
            Abandoned { origin: origin(), commands: 2, notifications: 0, unapplied: effects("=1"), handle: None };
        term.end(vec![ended], mpsc::channel(1).1);
        assert_eq!(finding.await.unwrap().len(), 1);
    });
}

#[test]
fn a_late_result_of_an_earlier_attempt_does_not_enter_the_tail() {
    simulate(DIRECT, |mut cluster| async move {
        let mut left = cluster.leave(origin(), 2, Vec::new());
        left.origin.attempt -= 1;
        left.report("!1").await;
        left.origin = origin();
        left.report("=1").await;
        let _hold = cluster.hold("pay:1").await;
        assert_eq!(cluster.new.reported().await, "=1");
    });
}

#[test]
fn an_attempt_with_another_pin_than_its_leader_has_expected_leaves_no_entries() {
    let same = pinned(7).unwrap();
    for (pin, expected) in [
        (same, "pin pay:1 mail:2"),
        (PinnedDeployment { deployment: DeploymentId(8), ..same }, "released"),
        (PinnedDeployment { protocol: 6, ..same }, "released"),
        (PinnedDeployment { code_version: CodeVersion::new(1), ..same }, "released"),
    ] {
        simulate(DIRECT, move |mut cluster| async move {
            let mut unapplied = vec![Effect::Pinned(pin)];
            unapplied.extend(effects("pay:1"));
            let left = cluster.leave(origin(), 1, unapplied);
            left.report("mail:2").await;
            let _hold = cluster.hold("").await;
            assert_eq!(cluster.new.reported().await, expected, "{pin:?}");
        });
    }
}

#[test]
fn an_orphan_is_kept_for_as_long_as_a_leader_asks_for_it() {
    simulate(DIRECT, |mut cluster| async move {
        let held = cluster.leave(origin(), 2, Vec::new());
        pass_seconds(8).await;
        let _hold = cluster.hold("pay:1").await;
        let unread = cluster.leave(Origin { attempt: 4, ..origin() }, 2, Vec::new());
        pass_seconds(20).await;
        assert!(!unread.is_kept());
        held.report("=1").await;
        assert_eq!(cluster.new.reported().await, "=1");
    });
}

#[test]
fn a_stopping_node_is_needed_until_the_next_leader_has_its_results() {
    simulate(DIRECT, |mut cluster| async move {
        let orphans = cluster.old.orphans();
        let term = orphans.begin_term(OLD.partition, OLD.epoch);
        assert!(orphans.is_needed(&[]).await);
        assert!(!orphans.is_needed(&[OLD.partition]).await);
        drop(term);
        let left = cluster.leave(origin(), 2, Vec::new());
        assert!(orphans.is_needed(&[]).await);
        left.report("=1 suspend").await;
        assert!(orphans.is_needed(&[]).await);
        let _hold = cluster.hold("pay:1").await;
        assert!(!orphans.is_needed(&[]).await);
    });
}

#[test]
fn a_stopping_node_is_needed_while_any_of_its_leaders_has_yet_to_step_down() {
    simulate(DIRECT, |cluster| async move {
        let orphans = cluster.old.orphans();
        let kept = PartitionId(4);
        let _term = orphans.begin_term(OLD.partition, OLD.epoch);
        let other = orphans.begin_term(kept, OLD.epoch);
        assert!(orphans.is_needed(&[kept]).await);
        drop(other);
        assert!(orphans.is_needed(&[]).await);
    });
}
