//! Runs the command against a cluster that changes between any two requests. Start at [`run`].

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use abide_clock::simulated::{self, Simulated};
use abide_rpc::proto::recovery::{
    CarriedOut, MetadataRecovered, MetadataSurvey, MissingNode, MoveConfirmed, PartitionCopy,
};

use super::*;

/// The fingerprints before and after a recovery of the metadata.
const OLD: u64 = 7;
const NEW: u64 = 8;

#[test]
fn nothing_changes_without_a_confirmation() {
    assert_eq!(run(&[loss(90)], 0), "ask 0; NotConfirmed");
    assert_eq!(run(&[no_majority()], 0), "ask 0; NotConfirmed");
    assert_eq!(run(&[with(|plan| plan.set_step(Step::AddNodes))], 0), "ask 0; NotConfirmed");
    assert_eq!(run(&[loss(90), loss(90), loss(90), healthy()], 1), "ask 0; keep 90 without n1 n2; done at 3");
}

#[test]
fn a_greater_loss_or_another_choice_needs_its_own_confirmation() {
    let unproven = |node| Some(PartitionCopy { node, ..PartitionCopy::default() });
    for (shown, later) in [
        (loss(90), loss(89)),
        (loss(90), with(|plan| plan.lost_voters = vec![1, 3])),
        (loss(90), with(|plan| plan.lost_voters = vec![1, 2, 3])),
        (with(|plan| plan.best = unproven(4)), with(|plan| plan.best = unproven(5))),
        (with(|plan| plan.offered = unproven(4)), with(|plan| plan.offered = unproven(5))),
    ] {
        assert_eq!(run(&[shown, later.clone(), later], 1), "ask 0; ask 2; NotConfirmed");
    }
}

#[test]
fn a_confirmation_covers_one_recovery_of_a_partition() {
    assert_eq!(run(&vec![loss(90); 4], 1), "ask 0; keep 90 without n1 n2; ask 3; NotConfirmed");
    let second = with(|plan| plan.partition = 1);
    let mut both = loss(90);
    both.partitions.extend_from_slice(&second.partitions);
    let plans = [both.clone(), both.clone(), both, second];
    assert_eq!(run(&plans, 1), "ask 0; keep 90 without n1 n2; ask 3; NotConfirmed");
}

#[test]
fn a_node_that_stops_while_the_plan_is_shown_keeps_its_name() {
    let later = RecoveryPlan { missing: missing(&["n1", "n2", "n5"]), ..loss(90) };
    assert_eq!(run(&[loss(90), later.clone(), later, healthy()], 1), "ask 0; keep 90 without n1 n2; done at 3");
}

#[test]
fn a_node_that_returns_while_the_plan_is_shown_voids_all_confirmations() {
    let returned = |plan| RecoveryPlan { missing: missing(&["n1"]), ..plan };
    for plan in [loss(90), no_majority()] {
        assert_eq!(run(&[plan.clone(), returned(plan.clone()), returned(plan)], 1), "ask 0; ask 2; NotConfirmed");
    }
    let plans = [loss(90), loss(90), loss(80), returned(loss(90)), returned(loss(90))];
    assert_eq!(run(&plans, 2), "ask 0; ask 2; ask 4; NotConfirmed");
}

#[test]
fn an_unreadable_repository_stops_the_recovery_also_after_the_confirmation() {
    let unreadable = || RecoveryPlan { repository_problem: "refused".to_owned(), ..no_majority() };
    assert_eq!(run(&[unreadable()], 1), r#"Repository("refused")"#);
    assert_eq!(run(&[no_majority(), unreadable()], 1), r#"ask 0; Repository("refused")"#);
}

#[test]
fn partitions_that_were_not_examined_do_not_count_as_healthy() {
    let unexamined = RecoveryPlan { unexamined: "n3 has to restart".to_owned(), ..healthy() };
    assert_eq!(run(&[unexamined, healthy()], 0), "done at 1");
}

#[test]
fn logs_are_recovered_only_after_all_nodes_have_joined_the_recovered_metadata() {
    let joined = |server, running: &[&str]| RecoveryPlan {
        metadata: survey(vec![server], true),
        running: names(running),
        ..loss(90)
    };
    let plans = [
        no_majority(),
        no_majority(),
        joined(server("n3", OLD), &["n3", "n4"]),
        joined(server("n3", NEW + 1), &["n3", "n4"]),
        joined(server("n3", NEW), &["n3"]),
        joined(server("n3", NEW), &["n3", "n4"]),
        healthy(),
    ];
    assert_eq!(run(&plans, 1), "ask 0; recover metadata 7; done at 6");
}

#[test]
fn a_node_that_ran_before_the_recovery_of_the_metadata_is_awaited_until_it_reports_again() {
    let before = RecoveryPlan { running: names(&["n3", "n4"]), starting: Vec::new(), ..no_majority() };
    let recovered = |running: &[&str], starting: &[&str]| RecoveryPlan {
        metadata: survey(vec![server("n3", NEW)], true),
        running: names(running),
        starting: names(starting),
        ..loss(90)
    };
    let plans = [before.clone(), before, recovered(&["n3"], &["n4"]), recovered(&["n3", "n4"], &[]), healthy()];
    assert_eq!(run(&plans, 1), "ask 0; recover metadata 7; done at 4");
}

#[test]
fn the_recovery_ends_if_a_majority_has_committed_on_the_confirmed_server() {
    let advanced = |name| {
        let server = MetadataHolding { committed: 1, ..server(name, OLD) };
        RecoveryPlan { metadata: survey(vec![server], true), ..loss(90) }
    };
    let plans = [no_majority(), no_majority(), advanced("stranger"), advanced("n3")];
    assert_eq!(run(&plans, 1), r#"ask 0; recover metadata 7; Skipped("n3")"#);
}

#[test]
fn an_abandoned_server_is_not_mistaken_for_the_best_one_with_the_same_id() {
    let current = MetadataHolding { former: vec![OLD], ..server("n4", NEW) };
    let plan = RecoveryPlan { metadata: survey(vec![server("n3", OLD), current.clone()], false), ..loss(90) };
    assert_eq!(check::<String>(&plan).unwrap(), Some(&current));
}

#[test]
fn a_move_needs_a_confirmation_that_covers_no_loss() {
    let waiting = || with_moved("n1", loss(90));
    assert_eq!(run(&[waiting()], 0), "ask 0; NotConfirmed");
    assert_eq!(run(&[waiting(), waiting(), healthy()], 1), "ask 0; confirm n1:2; done at 2");
    assert_eq!(run(&[waiting(), waiting(), loss(90)], 1), "ask 0; confirm n1:2; ask 2; NotConfirmed");
}

#[test]
fn the_copy_of_a_running_node_is_not_confirmed() {
    let plan = with_moved("n3", RecoveryPlan { running: names(&["n3"]), ..healthy() });
    assert_eq!(run(&[plan], 1), "done at 0");
}

#[test]
fn moves_are_confirmed_only_after_the_metadata_is_recovered() {
    let before = || with_moved("n4", no_majority());
    let recovered = |running: &[&str]| RecoveryPlan {
        metadata: survey(vec![server("n3", NEW)], true),
        running: names(running),
        ..loss(90)
    };
    let plans =
        [before(), before(), before(), with_moved("n4", recovered(&["n3"])), recovered(&["n3", "n4"]), healthy()];
    assert_eq!(run(&plans, 1), "ask 0; recover metadata 7; confirm n4:2; done at 5");
}

/// `plan`, in which the node `name` waits at a new port.
fn with_moved(name: &str, mut plan: RecoveryPlan) -> RecoveryPlan {
    let node = MovedNode { name: name.to_owned(), address: format!("{name}:2"), former_address: format!("{name}:1") };
    plan.metadata.as_mut().unwrap().moved.push(node);
    plan
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn missing(nodes: &[&str]) -> Vec<MissingNode> {
    names(nodes).into_iter().map(|name| MissingNode { name, ..MissingNode::default() }).collect()
}

fn server(name: &str, fingerprint: u64) -> MetadataHolding {
    MetadataHolding { node: 3, name: name.to_owned(), fingerprint, ..MetadataHolding::default() }
}

fn survey(servers: Vec<MetadataHolding>, quorum: bool) -> Option<MetadataSurvey> {
    Some(MetadataSurvey { servers, quorum, best: 3, ..MetadataSurvey::default() })
}

fn healthy() -> RecoveryPlan {
    RecoveryPlan { metadata: survey(vec![server("n3", OLD)], true), ..RecoveryPlan::default() }
}

/// A partition has lost two voters, and keeps the records below `kept`.
fn loss(kept: u64) -> RecoveryPlan {
    let partition =
        PartitionPlan { step: Step::Continue.into(), kept, lost_voters: vec![1, 2], ..PartitionPlan::default() };
    RecoveryPlan { partitions: vec![partition], missing: missing(&["n1", "n2"]), ..healthy() }
}

/// A variant of `loss(90)`.
fn with(change: impl FnOnce(&mut PartitionPlan)) -> RecoveryPlan {
    let mut plan = loss(90);
    change(&mut plan.partitions[0]);
    plan
}

fn no_majority() -> RecoveryPlan {
    let metadata = survey(vec![server("n3", OLD)], false);
    RecoveryPlan { metadata, running: names(&["n3"]), starting: names(&["n4"]), ..loss(90) }
}

/// Answers each request for a plan with the next of `plans`, and confirms the first `confirmations` questions. Returns
/// the questions, the changes and the result. `ask` and `done` name the index of their plan.
fn run(plans: &[RecoveryPlan], confirmations: usize) -> String {
    let mut script = Script { plans, confirmations, ..Script::default() };
    let result = block_on(recover(&mut script, PlanOptions::default()));
    assert_eq!(script.sent.get(), plans.len(), "the command has ended early: {:?}", script.events);
    script.note(match result {
        Ok(_) => format!("done at {}", script.sent.get() - 1),
        Err(stop) => format!("{stop:?}"),
    });
    script.events.take().join("; ")
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let _clock = Simulated::begin();
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return result;
        }
        assert!(simulated::advance(), "the command waits for ever");
    }
}

#[derive(Default)]
struct Script<'a> {
    plans: &'a [RecoveryPlan],
    sent: Cell<usize>,
    confirmations: usize,
    events: RefCell<Vec<String>>,
}

impl Script<'_> {
    fn note(&self, event: String) {
        self.events.borrow_mut().push(event);
    }
}

impl Operator for Script<'_> {
    type Error = String;

    async fn plan(&self, _: PlanOptions) -> Result<RecoveryPlan, String> {
        let index = self.sent.replace(self.sent.get() + 1);
        assert!(index < self.plans.len(), "the command has not ended: {:?}", self.events);
        Ok(self.plans[index].clone())
    }

    /// The cluster forgets its destination after the first plan, as stale metadata would.
    async fn backups(&self, request: FindBackups) -> Result<BackupsSurvey, String> {
        let urls = if self.sent.get() == 1 { names(&["file:///backups"]) } else { request.urls };
        Ok(BackupsSurvey { urls, ..BackupsSurvey::default() })
    }

    async fn recover_metadata(&self, order: RecoverMetadata) -> Result<MetadataRecovered, String> {
        self.note(format!("recover metadata {}", order.fingerprint));
        Ok(MetadataRecovered { fingerprint: NEW })
    }

    async fn confirm_move(&self, request: MoveConfirmation) -> Result<MoveConfirmed, String> {
        self.note(format!("confirm {}", request.address));
        Ok(MoveConfirmed::default())
    }

    async fn carry_out(&self, confirmed: CarryOutPlan) -> Result<CarriedOut, String> {
        assert_eq!(confirmed.options, Some(PlanOptions::default()), "each step has the options of the operator");
        let lost: Vec<String> = confirmed.missing.into_iter().map(|node| node.name).collect();
        self.note(format!("keep {} without {}", confirmed.partitions[0].kept, lost.join(" ")));
        Ok(CarriedOut { partitions: confirmed.partitions })
    }

    async fn lost_calls(&self, _: FindLostCalls) -> Result<LostCalls, String> {
        Ok(LostCalls::default())
    }

    fn confirm(&mut self, _: &RecoveryPlan, backups: &BackupsSurvey) -> bool {
        assert_eq!(backups.urls, ["file:///backups"], "each plan is compared with the backups");
        self.note(format!("ask {}", self.sent.get() - 1));
        let confirms = self.confirmations > 0;
        self.confirmations = self.confirmations.saturating_sub(1);
        confirms
    }

    fn report(&mut self, _: &Progress) {}
}
