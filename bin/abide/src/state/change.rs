//! Changes the state of a key.
//!
//! The server applies a change only to the version that it was made for, and only while no invocation holds the key. So
//! [`entry`] and [`clear`] wait for the next version, and check that it is theirs.

use std::time::Duration;

use abide_admin_types::state::StateEntryChange;
use abide_pacing::Backoff;
use abide_terminal::note;
use reqwest::Method;
use serde::Deserialize;
use serde_json::json;

use super::values::{self, Object};
use crate::failure::Failure;
use crate::server::{Server, decode, quote, route};

/// The pauses between two looks at the version.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
/// After this time, the user is told which invocation holds the key.
const NOTICE_AFTER: Duration = Duration::from_secs(1);

/// Sets an entry that has `version`, or deletes it. Other entries can change at the same time.
pub(super) async fn entry(
    server: &Server,
    object: Object<'_>,
    name: &str,
    version: &str,
    value: Option<Vec<u8>>,
) -> Result<(), Failure> {
    let path = object.path(name, Some(version))?;
    let response = match value {
        Some(value) => server.send_bytes(Method::PUT, &path, value).await,
        None => server.admin(Method::DELETE, &path, None).await,
    };
    let changed: StateEntryChange = decode(response.map_err(|failure| advise(failure, object))?).await?;
    let is_done = changed.status == "applied"
        || changed.version == version
        || next_version(server, object, Some(name), version).await? == changed.version;
    is_done.then_some(()).ok_or_else(|| conflict(object))
}

/// Deletes all entries of a state that has `version`.
pub(super) async fn clear(server: &Server, object: Object<'_>, version: &str) -> Result<(), Failure> {
    let body = json!({ "object_key": object.key, "scope": object.scope, "version": version, "new_state": {} });
    let path = route(&["services", object.service, "state"]);
    let response = server.admin(Method::POST, &path, Some(&body)).await;
    response.map_err(|failure| advise(failure, object))?;
    next_version(server, object, None, version).await?;
    let is_done = values::summary(server, object).await?.entries.is_empty();
    is_done.then_some(()).ok_or_else(|| conflict(object))
}

fn conflict(object: Object<'_>) -> Failure {
    let object = object.to_string();
    Failure::Conflict { object }
}

fn advise(failure: Failure, object: Object<'_>) -> Failure {
    if failure.has_status(409) {
        return conflict(object);
    }
    failure
        .advise(404, "run `abide services` to see all services")
        .advise(400, "only objects and workflows have state; `abide services` shows the types")
        .advise(413, "split the value, or raise `networking.message-size-limit`")
}

/// Waits until the entry `name`, or else the whole state, no longer has `version`. Returns the new one.
async fn next_version(
    server: &Server,
    object: Object<'_>,
    name: Option<&str>,
    version: &str,
) -> Result<String, Failure> {
    let mut backoff = PAUSES;
    let mut waited = Duration::ZERO;
    let mut noticed = false;
    let mut is_free = false;
    loop {
        let current = values::version(server, object, name).await?;
        // A free key has no queue, so a later handler has restored the old value.
        if current != version || is_free {
            return Ok(current);
        }
        let pause = backoff.next_pause();
        tokio::time::sleep(pause).await;
        waited += pause;
        if waited < NOTICE_AFTER {
            continue;
        }
        match holder(server, object).await? {
            Some(holder) if !std::mem::replace(&mut noticed, true) => note!(
                "waiting for {holder}, which holds the key; run `abide invocations why {holder}` to see what it does\n\
                 the change stays in the queue of the key if you stop this command"
            ),
            holder => is_free = holder.is_none(),
        }
    }
}

/// The invocation that has the lock of an object, or an unfinished one of a workflow.
async fn holder(server: &Server, object: Object<'_>) -> Result<Option<String>, Failure> {
    #[derive(Deserialize)]
    struct Row {
        id: Option<String>,
    }
    let service = quote(object.service);
    let key = quote(object.key);
    let scope = object.scope.map_or_else(|| "is null".to_owned(), |scope| format!("= {}", quote(scope)));
    let queries = [
        format!(
            "select invocation_id as id from sys_keyed_service_status where service_name = {service} and \
             service_key = {key} and scope {scope}"
        ),
        format!(
            "select id from sys_invocation_status where target_service_name = {service} and target_service_key = {key} \
             and scope {scope} and target_service_ty = 'workflow' and status not in ('completed', 'scheduled') \
             order by created_at limit 1"
        ),
    ];
    for query in queries {
        let rows: Vec<Row> = server.rows(&query).await?;
        if let Some(id) = rows.into_iter().find_map(|row| row.id) {
            return Ok(Some(id));
        }
    }
    Ok(None)
}
