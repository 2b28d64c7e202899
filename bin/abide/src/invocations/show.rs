//! `abide invocations show`: an invocation with its input, its steps and its awakeables.

use std::collections::BTreeMap;

use abide_admin_types::waiting::Link;
use abide_service_protocol::legacy::failure_before_restart;
use abide_terminal::{inline, json_lines, note, or_dash, short_duration, size, table};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::details::Invocation;
use super::journal::{self, Journal, Outcome, Step};
use super::latest::shown_status;
use super::payload::Payload;
use super::waiting::{Hold, explain};
use crate::failure::Failure;
use crate::format::{ago, field_lines, millis_between};
use crate::server::{Server, quote};

/// The characters of a value in the summary, and in the table.
const LINE_MAX: usize = 500;
const CELL_MAX: usize = 80;

/// The invocation as text, or as one line of JSON.
pub(super) async fn show(server: &Server, id: &str, json: bool) -> Result<String, Failure> {
    let invocation = Invocation::load(server, id).await?;
    let journal = journal::load(server, id).await?;
    let link = link_of(server, id).await?;
    let awaited = &link.awakeables;
    let earlier = earlier_failures(server, &invocation).await?;
    let hold = Hold::of_link(server, &link).await;
    if let Some(advice) = hold.as_ref().and_then(Hold::advice) {
        note!("hint: {advice}");
    }
    let held_by = hold.map(|hold| hold.cause);
    if json {
        let all = |steps: &[Step]| steps.iter().map(to_json).collect::<Vec<_>>();
        let shown = json!({
            "id": invocation.id,
            "target": invocation.target,
            "scope": invocation.scope,
            "status": status(&invocation),
            "held_by": held_by,
            "created_at": invocation.created_at.to_string(),
            "completed_at": invocation.completed_at.map(|at| at.to_string()),
            "deployment": invocation.deployment(),
            "code_version": invocation.code_version,
            "attempts": invocation.retry_count,
            "failure": failure(&invocation),
            "restarted_as": link.restarted_as,
            "dismissed": link.dismissed.is_some(),
            "earlier_failures": earlier,
            "labels": labels(&invocation),
            "input": payload_of(&journal, "Input").and_then(Payload::text),
            "journal_bytes": journal.bytes,
            "steps": all(&journal.steps),
            "signals": all(&journal.signals),
            "awakeables": awaited,
        });
        return Ok(json_lines([shown]));
    }
    let mut text = summary(&invocation, &journal, &link, held_by);
    text.extend(earlier.into_iter().map(|failure| field_lines(&[("earlier failure", Some(failure))])));
    let mut steps: Vec<&Step> = journal.steps.iter().chain(&journal.signals).collect();
    steps.sort_by_key(|step| step.index);
    if steps.windows(2).any(|pair| pair[1].index > pair[0].index + 1) {
        note!("STEP is the position in the journal, which `restart --from` takes; results fill the gaps");
    }
    let open = awaited.iter().map(|id| ["-", "Awakeable", id, "-", "open", "-"].map(str::to_owned).into());
    if !steps.is_empty() {
        text.push('\n');
        text.push_str(&table(
            &["STEP", "KIND", "NAME", "TIME", "RESULT", "VALUE"],
            steps.into_iter().map(row).chain(open),
        ));
    }
    Ok(text)
}

/// What its journal does not show: the awakeables that it waits for, and what has become of its failure.
async fn link_of(server: &Server, id: &str) -> Result<Link, Failure> {
    match explain(server, id).await {
        Ok(chain) => Ok(chain.links.into_iter().next().unwrap_or_default()),
        // It has expired meanwhile.
        Err(Failure::NotFound { .. }) => Ok(Link::default()),
        Err(failure) => Err(failure),
    }
}

/// The failures after which a workflow was restarted under its own id, the oldest first.
async fn earlier_failures(server: &Server, invocation: &Invocation) -> Result<Vec<String>, Failure> {
    if invocation.restarted_from.as_ref() != Some(&invocation.id) {
        return Ok(Vec::new());
    }
    let query = format!(
        "select event_json from sys_journal_events where id = {} and event_type = 'TransientError' order by \
         appended_at",
        quote(&invocation.id)
    );
    let rows: Vec<Value> = server.rows(&query).await?;
    Ok(rows.iter().filter_map(|row| earlier_failure(row["event_json"].as_str()?)).collect())
}

fn earlier_failure(event: &str) -> Option<String> {
    let event: Value = serde_json::from_str(event).ok()?;
    let message = failure_before_restart(event["error_message"].as_str()?)?;
    Some(format!("[{}] {message}", event["error_code"]))
}

fn payload_of<'a>(journal: &'a Journal, kind: &str) -> Option<&'a Payload> {
    let step = journal.steps.iter().find(|step| step.kind == kind)?;
    step.payload.as_ref()
}

fn summary(invocation: &Invocation, journal: &Journal, link: &Link, held_by: Option<String>) -> String {
    let value = |kind| payload_of(journal, kind).map(|payload| payload.line(LINE_MAX));
    field_lines(&[
        ("id", Some(invocation.id.clone())),
        ("target", Some(inline(&invocation.qualified_target()))),
        ("status", Some(status(invocation).to_owned())),
        ("held by", held_by),
        ("age", Some(ago(invocation.created_at))),
        ("duration", invocation.completed_at.map(|end| took(invocation.created_at, end))),
        ("deployment", invocation.deployment().map(str::to_owned)),
        ("code version", invocation.code_version.map(|version| version.to_string())),
        (
            "labels",
            invocation.labels.is_some().then(|| {
                let labels = labels(invocation).into_iter().map(|(name, value)| inline(&format!("{name}={value}")));
                labels.collect::<Vec<_>>().join(", ")
            }),
        ),
        ("called by", invocation.invoked_by_id.clone()),
        ("restarted from", invocation.restarted_from.clone()),
        ("restarted as", link.restarted_as.clone()),
        ("dismissed", link.dismissed.map(|_| "yes".to_owned())),
        ("attempts", invocation.retry_count.map(|count| count.to_string())),
        ("journal", (journal.bytes > 0).then(|| size(journal.bytes))),
        ("input", value("Input")),
        ("result", value("Output").filter(|_| failure(invocation).is_none())),
        ("failure", failure(invocation).map(str::to_owned)),
    ])
}

fn labels(invocation: &Invocation) -> BTreeMap<String, String> {
    let labels = invocation.labels.as_deref().map(serde_json::from_str);
    labels.and_then(Result::ok).unwrap_or_default()
}

fn status(invocation: &Invocation) -> &str {
    shown_status(&invocation.status, invocation.completion_result.as_deref(), invocation.completion_failure.as_deref())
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
        or_dash(step.payload.as_ref().map(|payload| payload.line(CELL_MAX))),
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
        "value": step.payload.as_ref().and_then(Payload::text),
    })
}

/// The time between two moments.
fn took(begin: Timestamp, end: Timestamp) -> String {
    short_duration(millis_between(begin, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_failure_before_a_restart_is_an_earlier_failure() {
        let shown = |message: &str| earlier_failure(&json!({"error_code": 500, "error_message": message}).to_string());
        assert_eq!(shown("before the restart: no receipt").as_deref(), Some("[500] no receipt"));
        assert_eq!(shown("no connection"), None);
    }
}
