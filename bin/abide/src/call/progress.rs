//! Says on stderr what a call waits for. Start at [`report`].

use std::collections::HashSet;
use std::convert::Infallible;
use std::time::Duration;

use abide_admin_types::waiting::{Advice, Chain};
use abide_terminal::note;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cli::ADMIN_VARIABLE;
use crate::dev::event::retry_hint;
use crate::failure::Failure;
use crate::invocations::{advice, explain, sentence};
use crate::server::{Server, decode};

/// Time before the first look at the call. The pauses then grow up to [`INTERVAL_MAX`].
const INTERVAL_MIN: Duration = Duration::from_millis(300);
const INTERVAL_MAX: Duration = Duration::from_secs(2);
/// A wait that needs no repair is reported after this time.
const PATIENCE: Duration = Duration::from_secs(2);

/// What determines the id of an invocation, besides its target.
pub(super) enum Identity {
    IdempotencyKey(String),
    Workflow,
}

/// Reports each new problem of a call, and its first long wait.
pub(super) async fn report(server: &Server, scope: Option<&str>, parts: &[&str], identity: Identity) -> Infallible {
    let start = Instant::now();
    sleep(INTERVAL_MIN).await;
    let id = look_up(server, scope, parts, &identity).await;
    let mut reported = HashSet::new();
    loop {
        let chain = match &id {
            Ok(id) => explain(server, id).await.map_err(|error| error.to_string()),
            Err(failure) => Err(failure.to_string()),
        };
        let problem = chain.as_ref().ok().and_then(problem);
        let is_due = problem.is_some() || reported.is_empty() && start.elapsed() >= PATIENCE;
        if is_due && reported.insert(problem) {
            print(id.as_deref().unwrap_or("the call"), &chain);
        }
        sleep((start.elapsed() / 10).clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
    }
}

async fn look_up(server: &Server, scope: Option<&str>, parts: &[&str], identity: &Identity) -> Result<String, Failure> {
    let service = parts.first();
    let handler = parts.last();
    let key = parts.get(1).filter(|_| parts.len() == 3);
    let target = match identity {
        Identity::IdempotencyKey(idempotency_key) => json!({
            "target": "idempotentInvocation",
            "service": service,
            "scope": scope,
            "key": key,
            "handler": handler,
            "idempotencyKey": idempotency_key,
        }),
        Identity::Workflow => {
            json!({ "target": "workflow", "workflowName": service, "workflowKey": key, "scope": scope })
        }
    };
    let request = server.request("/restate/lookup").json(&target);
    let found: Value = decode(server.call(request).await?).await?;
    Ok(found["invocationId"].as_str().unwrap_or_default().to_owned())
}

/// What needs a repair, in a form that is the same for each retry.
fn problem(chain: &Chain) -> Option<(String, Option<String>)> {
    let last = chain.links.last()?;
    let is_stuck = chain.end == "deadlock" || matches!(&*last.waits_for, "retry" | "paused");
    // Messages can contain a time or a counter.
    let without_digits = |text: &String| text.replace(|character: char| character.is_ascii_digit(), "");
    is_stuck.then(|| (last.waits_for.clone(), last.failure.as_ref().map(without_digits)))
}

fn print(id: &str, chain: &Result<Chain, String>) {
    let hint = match chain {
        Ok(chain) => {
            note!("waiting for {id}: {}", sentence(chain, Timestamp::now()));
            hint(chain)
        }
        Err(error) => {
            note!("waiting for {id}; cannot find out why: {error}");
            Some(format!("set `--admin` or {ADMIN_VARIABLE} to the admin API of the same server"))
        }
    };
    if let Some(hint) = hint {
        note!("hint: {hint}");
    }
}

/// The advice of `why`, except for failing code: there it is about releases, which a developer does not need.
fn hint(chain: &Chain) -> Option<String> {
    let last = chain.links.last()?;
    match (&chain.advice, &*last.waits_for) {
        (Some(Advice::Release), "retry") => Some(retry_hint(&last.id)),
        _ => advice(chain),
    }
}
