//! Records the changes that operators make through the node port. Start at [`record`].

use std::sync::Arc;

use abide_audit::{Event, Kind};
use abide_listener::ClientInfo;
use abide_node_status::state::NodeState;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use tonic::Status;

/// The services with changes.
const SERVICES: [&str; 3] = ["abide.operations.Operations", "abide.recovery.Recovery", "abide.snapshots.Snapshots"];
/// Their methods that only read.
const READS: [&str; 16] = [
    "Config",
    "CountSecretHeaders",
    "List",
    "ListBackups",
    "ListLostCalls",
    "Logs",
    "Metadata",
    "NodeHoldings",
    "PlanReassignment",
    "PlanRecovery",
    "PlanRestore",
    "PlanResume",
    "Rules",
    "SurveyBackups",
    "SurveySnapshots",
    "VerifyBackup",
];

/// What a request has changed, if its method does not say it. An extension of responses.
#[derive(Debug, Clone)]
pub(super) struct Changed(pub(super) String);

/// Passes a request on, and records it if it changes something.
pub(super) async fn record(State(state): State<Arc<NodeState>>, request: Request, next: Next) -> Response {
    let Some(method) = change(request.uri().path()).map(str::to_owned) else {
        return next.run(request).await;
    };
    let client = request.extensions().get::<ClientInfo>();
    let address = client.and_then(|client| client.address);
    let sender = client.and_then(ClientInfo::trusted_as);
    let response = next.run(request).await;
    let action = match response.extensions().get::<Changed>() {
        Some(Changed(what)) => format!("{method} {what}"),
        None => method,
    };
    // Responses without an error have the status after the body.
    let error = Status::from_header_map(response.headers());
    let result = error.map_or_else(|| "ok".to_owned(), |error| error.code().to_string());
    let event = Event {
        sender: sender.unwrap_or("anonymous").to_owned(),
        client: address.map(|address| address.to_string()).unwrap_or_default(),
        action,
        result,
    };
    state.audit.record(Kind::Change, event);
    response
}

/// The method, if it changes something.
fn change(path: &str) -> Option<&str> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    (SERVICES.contains(&service) && !READS.contains(&method)).then_some(method)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_of_operators_are_recorded_unless_they_only_read() {
        for (path, method) in [
            ("/abide.operations.Operations/TrimLog", Some("TrimLog")),
            ("/abide.recovery.Recovery/CarryOut", Some("CarryOut")),
            ("/abide.snapshots.Snapshots/List", None),
            ("/abide.cluster.Cluster/Describe", None),
            ("/metrics", None),
        ] {
            assert_eq!(change(path), method, "{path}");
        }
    }
}
