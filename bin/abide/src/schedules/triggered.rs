//! The runs that `abide schedules trigger` has started.
//!
//! A schedule does not store these runs, but their keys identify them: a regular run has `name@time`, and a triggered
//! one has `name@time-suffix`. A workflow has that text as its key, and other handlers as their idempotency key.

use std::time::Duration;

use abide_terminal::{note, or_dash, table};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use super::show::{local, text, zone};
use crate::server::{Server, quote};

/// The search reads all invocations of the service, and must not hold up the rest of the output.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// As many as the history of a schedule has.
const RUNS_MAX: usize = 20;

#[derive(Deserialize)]
struct TriggeredRun {
    id: String,
    created_at: Timestamp,
    status: String,
    completion_failure: Option<String>,
}

/// The latest retained runs as a table. Empty if there are none.
pub(super) async fn list(server: &Server, schedule: &Value) -> String {
    let query = query(schedule);
    let search = tokio::time::timeout(SEARCH_TIMEOUT, server.rows::<TriggeredRun>(&query));
    let Ok(Ok(runs)) = search.await else {
        note!("cannot search for triggered runs; look for them with `abide invocations list`");
        return String::new();
    };
    if runs.is_empty() {
        return String::new();
    }
    let zone = zone(schedule);
    let rows = runs.iter().map(|run| {
        let reason = run.completion_failure.as_deref().and_then(|failure| failure.lines().next());
        vec![local(run.created_at, &zone), run.shown_status().to_owned(), run.id.clone(), or_dash(reason)]
    });
    format!("\n{}", table(&["TRIGGERED RUNS", "STATUS", "INVOCATION", "REASON"], rows))
}

fn query(schedule: &Value) -> String {
    let name = text(schedule, "name");
    let service = quote(text(schedule, "service"));
    let handler = quote(text(schedule, "handler"));
    let prefix = quote(&format!("{name}@"));
    let workflow_prefix = quote(&format!("{}@", schedule["key"].as_str().unwrap_or(name)));
    format!(
        "select id, created_at, status, completion_failure from sys_invocation \
         where target_service_name = {service} and target_handler_name = {handler} and scope is null \
         and (starts_with(idempotency_key, {prefix}) \
         or (target_service_ty = 'workflow' and starts_with(target_service_key, {workflow_prefix}))) \
         and coalesce(idempotency_key, target_service_key) like '%@%:%Z-%' \
         order by created_at desc limit {RUNS_MAX}"
    )
}

impl TriggeredRun {
    fn shown_status(&self) -> &str {
        match (self.status.as_str(), &self.completion_failure) {
            ("completed", Some(_)) => "failed",
            ("completed", None) => "succeeded",
            (status, _) => status,
        }
    }
}
