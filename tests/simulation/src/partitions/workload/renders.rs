//! Calls of the service whose processes dial in.

use abide_partition_client::api::Outcome;
use futures::future::join_all;

use super::clients::Clients;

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
