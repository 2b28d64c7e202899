//! An invocation leaves the backlog only with its first entry, so it can have an orphan while it is only on disk.

use abide_invoker::api::Effect;
use abide_state_machine::proto::Operation;

use super::node::Node;
use super::{HOUR, PIN, fail, finish, in_step, result, step, stored};

#[tokio::test]
async fn an_invocation_in_the_backlog_is_held_and_gets_the_result_of_its_orphan() {
    let mut node = Node::with_backlog("http://x/").await;
    let [_in_memory, orphans @ ..] = node.invoke_through_backlog().await;
    node.operate(1, Operation::Kill).await;
    node.reelect().await;
    assert!(node.started().is_none());
    for orphan in orphans {
        orphan.report(vec![Effect::Pinned(PIN), stored(step(1))]).await;
        orphan.report(finish(1)).await;
        assert_eq!(node.started().unwrap().entries(), [step(1), result(1)]);
    }
}

#[tokio::test]
async fn a_tail_does_not_shorten_a_back_off_in_the_backlog() {
    let mut node = Node::with_backlog("http://x/").await;
    let in_memory = in_step(&mut node, 1).await;
    let on_disk = in_step(&mut node, 2).await;
    in_memory.report(fail(None, HOUR)).await;
    on_disk.report(fail(None, HOUR)).await;
    node.crash().await;
    node.leave(on_disk.origin(), 2, on_disk).report(fail(None, HOUR)).await;
    node.lead().await;
    assert!(node.started().is_none());
    node.operate(2, Operation::Cancel).await;
    assert!(node.started().is_some());
}
