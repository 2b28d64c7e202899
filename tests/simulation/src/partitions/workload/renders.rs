//! Calls of the service whose processes dial in, and calls with long steps.

use abide_partition_client::api::Outcome;
use futures::future::join_all;

use super::clients::Clients;
use crate::partitions::services::handlers::TOIL_STEPS;

/// Sends `count` calls of `Render` at once, and waits for their results. A failure ends the run.
pub(crate) async fn render(clients: Clients, count: usize) {
    let tools = clients.tools();
    let calls = (0..count).map(|_| async {
        let invocation = tools.api.invocation("Render/run", None, tools.ledger.next_token());
        tools.api.send(&invocation).await;
        match tools.api.attach(invocation.id).await {
            Some(Outcome::Value(value)) if value == invocation.input => {}
            other => tools.ledger.fail(format!("{} has the result {other:?}", invocation.id)),
        }
    });
    join_all(calls).await;
}

/// Sends `count` calls of a handler `toil` at once, and checks that each of their steps runs exactly once.
pub(crate) async fn toil(clients: Clients, handler: &'static str, count: usize) {
    let tools = clients.tools();
    let calls = (0..count).map(|_| async {
        let invocation = tools.api.invocation(handler, None, tools.ledger.next_token());
        let steps = Vec::from_iter((0..TOIL_STEPS).map(|_| tools.ledger.next_token()));
        tools.api.send(&invocation).await;
        tools.api.attach(invocation.id).await;
        let executions = Vec::from_iter(steps.into_iter().map(|step| tools.ledger.executions(step)));
        if executions.iter().any(|count| *count != 1) {
            tools.ledger.fail(format!("the steps of {} at {handler} have run {executions:?} times", invocation.id));
        }
    });
    join_all(calls).await;
}
