//! What still needs each deployment. Start at [`load`].

use std::collections::HashMap;
use std::time::Duration;

use abide_admin_types::pruning::{ListNeedsResponse, NeededBy};
use abide_terminal::{count, note};
use tokio::time::timeout;

use crate::server::Server;

/// How long the list of deployments waits for their needs. Operators also use that list while a partition is down.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The needs by the id of the deployment. Those of a deployment without an entry are unknown.
pub(super) type Needs = HashMap<String, NeededBy>;

/// Asks the server. If it cannot tell, this prints why and returns no entries.
pub(super) async fn load(server: &Server) -> Needs {
    let cause = match timeout(TIMEOUT, server.get("/api/v1/deployments/needs")).await {
        Ok(Ok(ListNeedsResponse { deployments })) => {
            return deployments.into_iter().map(|deployment| (deployment.id, deployment.needed_by)).collect();
        }
        Ok(Err(failure)) => failure.to_string(),
        Err(_) => format!(
            "the partitions have not answered within {TIMEOUT:?}; `abide deployments prune --dry-run` waits longer"
        ),
    };
    note!("cannot show what needs each deployment: {cause}");
    Needs::new()
}

/// The needs as text, such as `2 unfinished invocations, schedule yearly`.
pub(super) fn describe(needs: &NeededBy) -> String {
    let counted = |number: u64, noun| (number > 0).then(|| count(usize::try_from(number).unwrap_or(usize::MAX), noun));
    let named = |names: &[String], noun| match names {
        [] => None,
        [name] => Some(format!("{noun} {name}")),
        _ => Some(count(names.len(), noun)),
    };
    let parts = [
        needs.traffic.then(|| "new invocations".to_owned()),
        counted(needs.started, "unfinished invocation"),
        counted(needs.waiting, "waiting invocation"),
        named(&needs.schedules, "schedule"),
        named(&needs.subscriptions, "subscription"),
    ];
    let parts: Vec<_> = parts.into_iter().flatten().collect();
    if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") }
}
