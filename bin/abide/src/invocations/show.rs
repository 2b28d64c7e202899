//! `abide invocations show`: an invocation and its steps.

use std::collections::BTreeMap;

use abide_terminal::{json_lines, or_dash, short_duration, since, table};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::details::Invocation;
use super::journal::{self, Outcome, Step};
use super::latest::shown_status;
use super::list::elapsed;
use crate::failure::Failure;
use crate::server::Server;

/// The invocation as text, or the steps as JSON lines after the invocation.
pub(super) async fn show(server: &Server, id: &str, json: bool) -> Result<String, Failure> {
    let invocation = Invocation::load(server, id).await?;
    let steps = journal::load(server, id).await?;
    if json {
        let steps: Vec<Value> = steps.iter().map(to_json).collect();
        let shown = json!({
            "id": invocation.id,
            "target": invocation.target,
            "status": status(&invocation),
            "created_at": invocation.created_at.to_string(),
            "completed_at": invocation.completed_at.map(|at| at.to_string()),
            "deployment": invocation.deployment(),
            "attempts": invocation.retry_count,
            "failure": failure(&invocation),
            "labels": labels(&invocation),
            "steps": steps,
        });
        return Ok(json_lines([shown]));
    }
    let mut text = summary(&invocation);
    if !steps.is_empty() {
        text.push('\n');
        text.push_str(&table(
            &["STEP", "KIND", "NAME", "TIME", "RESULT"],
            steps.iter().map(row),
        ));
    }
    Ok(text)
}

fn summary(invocation: &Invocation) -> String {
    let lines = [
        ("id", Some(invocation.id.clone())),
        ("target", Some(invocation.target.clone())),
        ("status", Some(status(invocation).to_owned())),
        ("age", Some(since(elapsed(invocation.created_at)))),
        (
            "duration",
            (invocation.completed_at).map(|end| took(invocation.created_at, end)),
        ),
        ("deployment", invocation.deployment().map(str::to_owned)),
        (
            "labels",
            invocation.labels.is_some().then(|| {
                let labels = labels(invocation)
                    .into_iter()
                    .map(|(name, value)| format!("{name}={value}"));
                labels.collect::<Vec<_>>().join(", ")
            }),
        ),
        ("called by", invocation.invoked_by_id.clone()),
        ("restarted from", invocation.restarted_from.clone()),
        (
            "attempts",
            invocation.retry_count.map(|count| count.to_string()),
        ),
        ("failure", failure(invocation).map(str::to_owned)),
    ];
    let mut text = String::new();
    for (name, value) in lines {
        if let Some(value) = value {
            let name = format!("{name}:");
            text.push_str(&format!("{name:<17}{value}\n"));
        }
    }
    text
}

fn labels(invocation: &Invocation) -> BTreeMap<String, String> {
    let labels = invocation.labels.as_deref().map(serde_json::from_str);
    labels.and_then(Result::ok).unwrap_or_default()
}

fn status(invocation: &Invocation) -> &str {
    shown_status(
        &invocation.status,
        invocation.completion_result.as_deref(),
        invocation.completion_failure.as_deref(),
    )
}

fn failure(invocation: &Invocation) -> Option<&str> {
    let failure = match invocation.status.as_str() {
        "completed" => &invocation.completion_failure,
        _ => &invocation.last_failure,
    };
    failure.as_deref()
}

fn row(step: &Step) -> Vec<String> {
    let (time, result) = match (step.outcome, step.begin) {
        (Outcome::Open, _) => (None, "open"),
        (Outcome::Succeeded(end), begin) => (begin.zip(end), "ok"),
        (Outcome::Failed(end), begin) => (begin.zip(end), "failed"),
    };
    vec![
        step.index.to_string(),
        step.kind.clone(),
        or_dash(Some(&step.name).filter(|name| !name.is_empty())),
        or_dash(time.map(|(begin, end)| took(begin, end))),
        result.to_owned(),
    ]
}

fn to_json(step: &Step) -> Value {
    let (end, result) = match step.outcome {
        Outcome::Open => (None, "open"),
        Outcome::Succeeded(end) => (end, "ok"),
        Outcome::Failed(end) => (end, "failed"),
    };
    json!({
        "step": step.index,
        "kind": step.kind,
        "name": step.name,
        "begin": step.begin.map(|at| at.to_string()),
        "end": end.map(|at| at.to_string()),
        "result": result,
    })
}

/// The time between two moments.
fn took(begin: Timestamp, end: Timestamp) -> String {
    let millis = end.as_millisecond() - begin.as_millisecond();
    short_duration(u64::try_from(millis).unwrap_or(0))
}
