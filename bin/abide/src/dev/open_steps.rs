//! Finds steps that a handler has begun but not awaited. Start at [`find`].
//!
//! A step without `await` is in the journal, but it may never run. The call still succeeds, so nothing else reveals the
//! mistake.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;
use tokio::sync::mpsc::{Receiver, Sender};

use super::event::{CallEvent, Change, Event};
use crate::invocations::by_ids;
use crate::server::{Server, quote};

/// The most calls that one search examines.
const CALLS_MAX: usize = 100;

#[derive(Deserialize)]
struct Call {
    id: String,
}

#[derive(Deserialize)]
struct Entry {
    entry_json: String,
}

/// Examines the calls with the received ids, and reports each mistake once.
pub(super) async fn check(server: Server, mut ids: Receiver<String>, events: Sender<Event>) {
    let mut reported = BTreeSet::new();
    while let Some(id) = ids.recv().await {
        for call in find(&server, Some(&id)).await {
            if reported.insert(signature(&call)) {
                // Sending fails only when the program ends.
                let _ = events.send(Event::Call(call)).await;
            }
        }
    }
}

/// The successful calls with open steps, one for each mistake. Examines the call with this `id`, or else all.
pub(crate) async fn find(server: &Server, id: Option<&str>) -> Vec<CallEvent> {
    let only = id.map(|id| format!("id = {} and ", quote(id))).unwrap_or_default();
    let query = format!(
        "select id from sys_journal where {only}entry_type in ('Command: Run', 'Notification: Run') group by id \
         having sum(case when entry_type = 'Command: Run' then 1 else -1 end) > 0 limit {CALLS_MAX}"
    );
    // This is only advice, so a failed query is not reported.
    let calls: Vec<Call> = server.rows(&query).await.unwrap_or_default();
    let ids = Vec::from_iter(calls.iter().map(|call| &*call.id));
    let mut found = BTreeMap::new();
    for call in by_ids(server, &ids).await.unwrap_or_default() {
        if call.status == "completed" && call.completion_failure.is_none() {
            let change = Change::OpenSteps { steps: open_steps(server, &call.id).await };
            let call = CallEvent { id: call.id, target: call.target, change };
            found.entry(signature(&call)).or_insert(call);
        }
    }
    found.into_values().collect()
}

/// What the calls with the same mistake have in common: the service, the handler and the steps, but not the key.
fn signature(call: &CallEvent) -> String {
    let service = call.target.split('/').next();
    let handler = call.target.rsplit('/').next();
    format!("{service:?} {handler:?} {}", call.change)
}

/// The names of the steps without a result.
async fn open_steps(server: &Server, id: &str) -> Vec<String> {
    let query = format!(
        "select entry_json from sys_journal where id = {} and entry_type in ('Command: Run', 'Notification: \
         Run') order by index",
        quote(id)
    );
    let mut open = BTreeMap::new();
    for entry in server.rows::<Entry>(&query).await.unwrap_or_default() {
        let entry: Value = serde_json::from_str(&entry.entry_json).unwrap_or_default();
        let step = &entry["Command"]["Run"];
        let result = &entry["Notification"]["Completion"]["Run"];
        match step["name"].as_str() {
            Some(name) => open.insert(step["completion_id"].as_u64(), name.to_owned()),
            None => open.remove(&result["completion_id"].as_u64()),
        };
    }
    open.into_values().collect()
}
