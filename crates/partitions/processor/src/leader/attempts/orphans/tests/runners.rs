//! Which attempts first look for an orphan, because its runner may have connected after the leader's own search.

use std::time::Duration;

use abide_invoker::api::Effect;
use abide_service_protocol::ErrorCode;

use super::fail;
use super::node::Node;

const RUNNERS: &str = "connect://app";
const BROKEN_CONNECTION: Option<ErrorCode> = Some(ErrorCode::Rt0010);

/// For each new attempt, whether it looks for an orphan.
fn searches(node: &mut Node) -> Vec<bool> {
    std::iter::from_fn(|| node.started()).map(|running| running.attempt.may_have_orphan).collect()
}

#[tokio::test]
async fn only_the_first_attempt_of_the_next_leader_searches() {
    let mut node = Node::with_backlog(RUNNERS).await;
    assert!(!node.invoke(1).await.attempt.may_have_orphan);
    node.crash().await;
    node.lead().await;
    let first = node.started().unwrap();
    assert!(first.attempt.may_have_orphan);
    first.report(vec![Effect::Released]).await;
    assert_eq!(searches(&mut node), [false]);
}

#[tokio::test]
async fn a_retry_searches_only_after_a_broken_connection() {
    let mut node = Node::with_backlog(RUNNERS).await;
    for (number, code, expected) in [(1, None, false), (2, BROKEN_CONNECTION, true)] {
        node.invoke(number).await.report(fail(code, Duration::ZERO)).await;
        node.run("pass 10 ms").await;
        assert_eq!(searches(&mut node), [expected]);
    }
}

#[tokio::test]
async fn an_invocation_from_the_backlog_searches_if_an_earlier_leader_may_have_started_it() {
    let mut node = Node::with_backlog(RUNNERS).await;
    node.run("wait 1s").await;
    assert_eq!(node.invoke_through_backlog().await.map(|running| running.attempt.may_have_orphan), [false; 3]);
    node.crash().await;
    node.lead().await;
    assert_eq!(searches(&mut node), [true; 3]);
}

#[tokio::test]
async fn a_retry_still_searches_after_it_has_waited_in_the_backlog() {
    let mut node = Node::with_backlog(RUNNERS).await;
    node.run("wait 1s").await;
    for running in [node.invoke(1).await, node.invoke(2).await] {
        running.report(fail(BROKEN_CONNECTION, Duration::from_millis(500))).await;
    }
    node.run("wait 1s; pass 1000 ms").await;
    assert_eq!(searches(&mut node), [true; 2]);
}
