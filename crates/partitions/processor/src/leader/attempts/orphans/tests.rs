//! What the next leader does with the attempts of the former one.

#![allow(clippy::unwrap_used, reason = "tests")]

mod backlog;
mod holder;
mod node;
mod runners;

use std::time::Duration;

use abide_invoker::api::{AttemptFailure, Effect, PinnedDeployment, RelatedCommand, Retry};
use abide_orphans::{Assignment, Origin};
use abide_service_protocol::{ErrorCode, Failure, MessageType, Notification, Outcome, RawEntry, proto};
use abide_state_machine::keys;
use abide_state_machine::proto::{self as state, Operation, attempt_effect, command::Kind};
use abide_types::{CodeVersion, DeploymentId, Epoch};
use bytes::Bytes;
use prost::Message as _;

use self::node::{Node, Running, id};
use crate::leader::attempts::invoked::Attempts;
use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;

const PIN: PinnedDeployment = PinnedDeployment { deployment: DeploymentId(1), protocol: 7, code_version: None };
const HOUR: Duration = Duration::from_secs(3600);

fn step(completion: u32) -> RawEntry {
    let step = proto::RunCommand { result_completion_id: completion, ..Default::default() };
    RawEntry { ty: MessageType::Run.code(), payload: step.encode_to_vec().into() }
}

fn result(completion: u32) -> RawEntry {
    Notification::run(completion, Outcome::Value("paid".into())).into_entry()
}

fn stored(entry: RawEntry) -> Effect {
    if entry.is_command() { Effect::Command { entry, callee: None, ack: true } } else { Effect::RunProposal { entry } }
}

/// The last effects of an orphan whose step has ended.
fn finish(completion: u32) -> Vec<Effect> {
    vec![stored(result(completion)), Effect::Suspended { awaiting: Bytes::new() }]
}

/// The last effect of an attempt that is to be retried after `delay`.
fn fail(code: Option<ErrorCode>, delay: Duration) -> Vec<Effect> {
    vec![Effect::Failed(AttemptFailure {
        failure: Failure::new(500, "failed"),
        code: code.map(|code| code.as_str()),
        related: RelatedCommand::default(),
        deployment: None,
        retry: Retry::After(delay),
        bumps_retry_count: true,
        is_unreached: false,
    })]
}

/// Starts an invocation, and commits the beginning of its first step.
async fn in_step(node: &mut Node, number: u8) -> Running {
    let running = node.invoke(number).await;
    running.report(vec![Effect::Pinned(PIN), stored(step(1))]).await;
    running
}

#[tokio::test]
async fn proposed_and_later_entries_follow_the_applied_ones_in_their_own_journal() {
    let mut node = Node::start().await;
    let other = in_step(&mut node, 1).await;
    let running = in_step(&mut node, 2).await;
    running.report(vec![stored(result(1))]).await;
    node.stop_appending().await;
    running.report(vec![stored(step(2))]).await;
    running.report(vec![stored(step(3)), stored(result(3))]).await;
    node.reelect().await;
    assert!(node.started().is_none());
    running.report(finish(2)).await;
    assert_eq!(node.started().unwrap().entries(), [step(1), result(1), step(2), step(3), result(3), result(2)]);
    other.report(finish(1)).await;
    assert_eq!(node.started().unwrap().entries(), [step(1), result(1)]);
}

#[tokio::test]
async fn a_large_output_that_was_only_proposed_completes_its_invocation() {
    let mut node = Node::start().await;
    let running = node.invoke(1).await;
    node.stop_appending().await;
    let content: Bytes = (0..50_000_u32).flat_map(u32::to_be_bytes).collect();
    let result = Some(proto::output_command::Result::Value(proto::Value { content: content.clone() }));
    let payload = proto::OutputCommand { result, ..Default::default() }.encode_to_vec().into();
    let output = RawEntry { ty: MessageType::Output.code(), payload };
    running.report(vec![Effect::Pinned(PIN), stored(output), Effect::End]).await;
    node.reelect().await;
    assert!(node.output(1).await == Some(content));
}

#[tokio::test]
async fn an_attempt_with_an_unexpected_pin_is_continued_only_if_that_pin_is_stored() {
    let pin = PinnedDeployment { protocol: 6, ..PIN };
    let mut node = Node::start().await;
    let applied = node.invoke(1).await;
    let proposed = node.invoke(2).await;
    applied.report(vec![Effect::Pinned(pin), stored(step(1))]).await;
    node.stop_appending().await;
    proposed.report(vec![Effect::Pinned(pin), stored(step(1))]).await;
    node.reelect().await;
    assert!(node.started().unwrap().entries().is_empty());
    applied.report(finish(1)).await;
    assert_eq!(node.started().unwrap().entries(), [step(1), result(1)]);
}

#[tokio::test]
async fn a_result_that_a_hold_has_only_proposed_reaches_the_third_leader_with_its_pin() {
    let code_version = CodeVersion::new(3);
    let mut node = Node::start().await;
    let running = node.invoke(1).await;
    node.crash().await;
    let orphan = node.leave(Origin { code_version, ..running.origin() }, 1, running);
    node.lead().await;
    node.stop_appending().await;
    orphan.report(vec![stored(step(1))]).await;
    orphan.report(finish(1)).await;
    node.reelect().await;
    let next = node.started().unwrap();
    assert_eq!(next.entries(), [step(1), result(1)]);
    assert_eq!(next.attempt.pinned, Some(PinnedDeployment { code_version, ..PIN }));
}

#[tokio::test]
async fn the_orphan_of_another_start_is_released_and_adds_nothing() {
    let mut node = Node::start().await;
    let mut running = in_step(&mut node, 1).await;
    let own = running.origin().assignment;
    for assignment in
        [Assignment { start: own.start - 1, ..own }, Assignment { incarnation: own.incarnation - 1, ..own }]
    {
        node.crash().await;
        let orphan = node.leave(Origin { assignment, ..running.origin() }, 2, running);
        orphan.report(vec![stored(result(1))]).await;
        node.lead().await;
        running = node.started().unwrap();
        assert_eq!(running.entries(), [step(1)]);
        assert!(!orphan.aborted.is_cancelled());
        assert!(node.orphans().await.is_empty());
    }
}

#[tokio::test]
async fn the_orphan_of_a_killed_invocation_is_aborted_and_that_of_a_paused_one_released() {
    let mut node = Node::start().await;
    let _other = in_step(&mut node, 1).await;
    let killed = in_step(&mut node, 2).await;
    let paused = in_step(&mut node, 3).await;
    node.operate(2, Operation::Kill).await;
    node.operate(3, Operation::Pause).await;
    node.crash().await;
    let killed = node.leave(killed.origin(), 2, killed);
    let paused = node.leave(paused.origin(), 2, paused);
    node.lead().await;
    assert!(killed.aborted.is_cancelled());
    assert!(!paused.aborted.is_cancelled());
    assert!(node.orphans().await.is_empty());
}

#[tokio::test]
async fn a_leader_without_work_releases_only_the_attempts_of_earlier_leaders() {
    let mut node = Node::start().await;
    let running = in_step(&mut node, 1).await;
    node.operate(1, Operation::Pause).await;
    node.crash().await;
    let earlier = running.origin();
    let own = Origin { assignment: Assignment { epoch: Epoch(2), ..earlier.assignment }, ..earlier };
    let running = node.leave(earlier, 2, running);
    let _running = node.leave(own, 2, running);
    node.lead().await;
    let kept: Vec<_> = node.orphans().await.iter().map(|orphan| orphan.origin).collect();
    assert_eq!(kept, [own]);
}

#[tokio::test]
async fn a_tail_does_not_shorten_a_stored_back_off() {
    let mut node = Node::start().await;
    let running = in_step(&mut node, 1).await;
    running.report(fail(None, HOUR)).await;
    node.crash().await;
    node.leave(running.origin(), 2, running).report(fail(None, HOUR)).await;
    node.lead().await;
    assert!(node.started().is_none());
    node.operate(1, Operation::Cancel).await;
    assert!(node.started().is_some());
}

#[tokio::test]
async fn a_tail_has_only_the_proposals_of_the_current_start() {
    let mut node = Node::start().await;
    let running = in_step(&mut node, 1).await;
    running.report(vec![stored(result(1))]).await;
    node.crash().await;
    let context = node.context.clone();
    let mut partition = Partition::new(&context, Epoch(2), node.store());
    partition.version = abide_state_machine::VERSION;
    let mut attempts = Attempts::new(&context.options, context.partitions, &context.load, abide_clock::now());
    attempts.load(partition.store, context.now()).unwrap();
    let Assignment { incarnation, start, .. } = running.origin().assignment;
    for (incarnation, start, name) in
        [(incarnation - 1, start, "purged"), (incarnation, start - 1, "paused"), (incarnation, start, "current")]
    {
        let kind = Some(attempt_effect::Kind::Suspended(name.into()));
        let effects = vec![state::AttemptEffect { kind, ..Default::default() }];
        let proposed = state::AttemptEffects { id: id(1).into(), incarnation, start, effects, ..Default::default() };
        partition.proposals.propose(Kind::AttemptEffects(proposed), Callback::None);
    }
    let abandoned = super::abandon(&partition, &mut attempts).remove(0);
    assert_eq!((abandoned.commands, abandoned.notifications), (2, 1));
    let unapplied = abandoned.unapplied;
    assert!(matches!(&unapplied[..], [Effect::Suspended { awaiting }] if awaiting == "current"), "{unapplied:?}");
}

#[tokio::test]
async fn a_leader_whose_store_fails_leaves_no_tail() {
    let mut node = Node::start().await;
    let damaged = in_step(&mut node, 1).await;
    let intact = in_step(&mut node, 2).await;
    node.operate(1, Operation::Pause).await;
    node.crash().await;
    let damaged = node.leave(damaged.origin(), 2, damaged);
    let intact = node.leave(intact.origin(), 2, intact);
    node.store().put(keys::invocation(&id(1)), vec![0xff_u8]);
    // The leader holds the invocation with the higher ID, and then fails to read the other one.
    node.lead().await;
    assert!(intact.aborted.is_cancelled());
    let kept: Vec<_> = node.orphans().await.iter().map(|orphan| orphan.origin).collect();
    assert_eq!(kept, [damaged.origin()]);
}

#[tokio::test]
async fn a_held_invocation_counts_toward_a_limit() {
    let mut node = Node::start().await;
    node.run("rule key:Clock/* at most 1").await;
    let running = in_step(&mut node, 1).await;
    node.reelect().await;
    node.send(2).await;
    assert!(node.started().is_none());
    running.report(finish(1)).await;
    assert!(node.started().is_some());
}

#[tokio::test]
async fn an_invocation_is_held_although_the_orphan_before_it_is_aborted() {
    let mut node = Node::start().await;
    let running = in_step(&mut node, 1).await;
    let killed = in_step(&mut node, 2).await;
    node.operate(2, Operation::Kill).await;
    node.crash().await;
    let orphan = node.leave(running.origin(), 2, running);
    let _killed = node.leave(killed.origin(), 2, killed);

    node.lead().await;
    orphan.report(finish(1)).await;
    assert_eq!(node.started().unwrap().entries(), [step(1), result(1)]);
}
