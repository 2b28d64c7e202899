//! Replays completed calls, to find handlers that are not deterministic before a failure does. Start at [`check`].

use std::collections::BTreeMap;

use reqwest::Method;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::mpsc::{Receiver, Sender};

use super::event::{CallEvent, Change, Event};
use crate::failure::Failure;
use crate::server::{Server, decode, quote, route};

/// The most calls that are considered at once.
const BATCH: usize = 100;

/// A call with at least one step.
#[derive(Deserialize)]
struct Candidate {
    id: String,
    target: String,
    handler: String,
    deployment: String,
}

#[derive(Deserialize)]
struct Results {
    results: Vec<Replayed>,
}

#[derive(Deserialize)]
struct Replayed {
    verdict: String,
    reason: Option<String>,
}

/// Replays the calls with the received ids, one for each handler in a batch.
pub(super) async fn check(server: Server, mut ids: Receiver<String>, events: Sender<Event>) {
    let (mut batch, mut reported) = (Vec::new(), None);
    while ids.recv_many(&mut batch, BATCH).await > 0 {
        // The loop in `super` notices when the server has exited.
        let found = candidates(&server, &batch).await.unwrap_or_default();
        batch.clear();
        let by_handler = found.into_iter().map(|it| (it.handler.clone(), it));
        for call in BTreeMap::from_iter(by_handler).into_values() {
            let event = match replay(&server, call).await {
                Ok(Some(event)) => Event::Call(event),
                // The SDK is too old for replays.
                Err(failure) if failure.has_status(409) => {
                    let error = failure.to_string();
                    if reported.replace(error.clone()).as_ref() == Some(&error) {
                        continue;
                    }
                    Event::NotChecked { error }
                }
                _ => continue,
            };
            if events.send(event).await.is_err() {
                return;
            }
        }
    }
}

async fn candidates(server: &Server, ids: &[String]) -> Result<Vec<Candidate>, Failure> {
    let ids: Vec<String> = ids.iter().map(|id| quote(id)).collect();
    // Input and output are commands too.
    let query = format!(
        "select id, target, concat(target_service_name, '/', target_handler_name) as handler, \
         pinned_deployment_id as deployment from sys_invocation_status \
         where id in ({}) and journal_commands_size > 2 and pinned_deployment_id is not null",
        ids.join(", ")
    );
    server.rows(&query).await
}

async fn replay(server: &Server, call: Candidate) -> Result<Option<CallEvent>, Failure> {
    let path = route(&["api", "v1", "deployments", &call.deployment, "replays"]);
    let body = json!({ "invocation_ids": [call.id] });
    let Results { results } = decode(server.admin(Method::POST, &path, Some(&body)).await?).await?;
    let differing = results.into_iter().find(|it| it.verdict == "incompatible");
    Ok(differing.map(|it| CallEvent {
        id: call.id,
        target: call.target,
        change: Change::Nondeterministic {
            reason: format!("{} in a replay", it.reason.unwrap_or_default()),
        },
    }))
}
