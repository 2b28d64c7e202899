//! Calls of the service that is deployed in place.

use std::time::Duration;

use abide_partition_client::api::Outcome;
use abide_types::CodeVersion;

use super::clients::Clients;
use crate::partitions::services::handlers::decode;

/// Calls `Checkout` after `delay`, and returns the code version under which the call has ended.
pub(crate) async fn check_out(clients: Clients, delay: Duration) -> Result<u32, String> {
    abide_clock::sleep(delay).await;
    let tools = clients.tools();
    let mut invocation = tools.api.invocation("Checkout/run", None, tools.ledger.next_token());
    // No process knows this version, so the call would never end if a client could choose it.
    invocation.headers.push((CodeVersion::HEADER.to_owned(), u32::MAX.to_string()));
    tools.api.send(&invocation).await;
    match tools.api.attach(invocation.id).await {
        Some(Outcome::Value(version)) => Ok(decode(&version)),
        other => Err(format!("{} has the result {other:?}", invocation.id)),
    }
}
