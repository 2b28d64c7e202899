//! The invocations that have started at the source, and so cannot move: Restate does not reveal the seed of their
//! `ctx.rand`. Start at [`wait_for_oldest`].

use std::time::{Duration, Instant};

use abide_terminal::{count, inline, note};
use serde::Deserialize;
use serde_json::Value;

use super::source::{Id, Source};
use crate::failure::Failure;
use crate::server::quote;

pub(super) const CONDITION: &str = "status not in ('completed', 'scheduled')";
/// How long an invocation may take that merely happens to run.
const PATIENCE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const WATCHED_MAX: usize = 500;
const LISTED_MAX: usize = 20;
/// Each handler awaits the signals below this index, such as its cancellation.
const FIRST_AWAKEABLE: u64 = 17;

/// Waits until the oldest running invocations have ended, without changing the source. A busy source always runs some.
pub(super) async fn wait_for_oldest(source: &Source) -> Result<(), Failure> {
    let query = format!("select id from {} order by created_at limit {WATCHED_MAX}", source.invocations(CONDITION));
    let ids = Vec::from_iter(source.rows::<Id>(&query).await?.iter().map(|row| quote(&row.id)));
    if ids.is_empty() {
        return Ok(());
    }
    let watched = format!("{CONDITION} and id in ({})", ids.join(", "));
    let deadline = Instant::now() + PATIENCE;
    while source.count(&source.invocations(&watched)).await? > 0 {
        if Instant::now() >= deadline {
            // Later ones may merely happen to run, so they count only if there are too many to watch.
            let stuck = if ids.len() < WATCHED_MAX { &watched } else { CONDITION };
            return Err(refusal(source, stuck).await?);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Lists the invocations that match `condition`, and returns the failure that explains them.
pub(super) async fn refusal(source: &Source, condition: &str) -> Result<Failure, Failure> {
    let total = source.count(&source.invocations(condition)).await?;
    list(source, condition).await?;
    Ok(Failure::Negative {
        message: format!("Restate still has {} that cannot move", count(total, "started invocation")),
        hint: Some(
            "start no new ones, and let them finish there while their approvals still reach Restate, or cancel them; \
             then repeat the command"
                .to_owned(),
        ),
    })
}

#[derive(Deserialize)]
struct Unfinished {
    id: String,
    target: String,
    status: String,
    last_failure: Option<String>,
    suspended_waiting_future_json: Option<String>,
    last_awaiting_on_future_json: Option<String>,
}

/// Prints the oldest invocations with what they wait for.
pub(super) async fn list(source: &Source, condition: &str) -> Result<(), Failure> {
    let query = format!(
        "select * from sys_invocation where target_service_name in {} and {condition} order by created_at limit {LISTED_MAX}",
        source.services
    );
    for row in source.rows::<Unfinished>(&query).await? {
        let awaited = awaited(source, &row).await?;
        let cause = match &row.last_failure {
            Some(failure) => format!(", and has failed: {failure}"),
            None if awaited.is_empty() => String::new(),
            None => format!(", and waits for {}", awaited.join(" or ")),
        };
        note!("{} {} is {}{}", row.id, inline(&row.target), row.status, inline(&cause));
    }
    Ok(())
}

#[derive(Deserialize)]
struct Step {
    entry_lite_json: String,
    invoked_target: Option<String>,
    sleep_wakeup_at: Option<String>,
}

async fn awaited(source: &Source, row: &Unfinished) -> Result<Vec<String>, Failure> {
    let future = row.suspended_waiting_future_json.as_ref().or(row.last_awaiting_on_future_json.as_ref());
    let Some(future) = future.and_then(|json| serde_json::from_str::<Value>(json).ok()) else {
        return Ok(Vec::new());
    };
    let completions = numbers(&future, "CompletionId");
    let query = format!(
        "select entry_lite_json, invoked_target, sleep_wakeup_at from sys_journal where id = {} \
         and entry_type in ('Command: GetPromise', 'Command: Sleep', 'Command: Call') order by index desc limit 100",
        quote(&row.id)
    );
    let steps: Vec<Step> = source.rows(&query).await?;
    let mut awaited = Vec::from_iter(steps.iter().rev().filter_map(|step| describe(step, &completions)));
    if numbers(&future, "SignalIndex").iter().any(|index| *index >= FIRST_AWAKEABLE) {
        awaited.insert(0, "an awakeable".to_owned());
    }
    Ok(awaited)
}

/// `None` unless the step has one of these completions.
fn describe(step: &Step, completions: &[u64]) -> Option<String> {
    let entry: Value = serde_json::from_str(&step.entry_lite_json).ok()?;
    let (kind, command) = entry["Command"].as_object()?.iter().next()?;
    let completion = command.get("result_completion_id").or(command.get("completion_id"))?.as_u64()?;
    completions.contains(&completion).then(|| match kind.as_str() {
        "GetPromise" => format!("the promise {}", command["key"]),
        "Sleep" => format!("the end of a sleep at {}", step.sleep_wakeup_at.as_deref().unwrap_or("some time")),
        _ => format!("the result of {}", step.invoked_target.as_deref().unwrap_or("a call")),
    })
}

/// The values of all members with this name, at any depth.
fn numbers(value: &Value, name: &str) -> Vec<u64> {
    match value {
        Value::Array(items) => items.iter().flat_map(|item| numbers(item, name)).collect(),
        Value::Object(members) => {
            let own = members.get(name).and_then(Value::as_u64);
            own.into_iter().chain(members.values().flat_map(|member| numbers(member, name))).collect()
        }
        _ => Vec::new(),
    }
}
