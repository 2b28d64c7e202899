//! `abide invocations list`.

use std::collections::{BTreeMap, BTreeSet};

use abide_admin_types::invocations::SummarizedInvocation;
use abide_terminal::{json_lines, note, or_dash, table};
use serde_json::json;

use super::conditions::{check_spelling, with_ids};
use super::details::first_line;
use super::latest::{Filter, latest, shown_status};
use super::search;
use super::waiting::Hold;
use crate::cli::{self, List};
use crate::failure::Failure;
use crate::format::{ago, limit_of_list};
use crate::json::with_short_times;
use crate::scope::qualified;
use crate::server::Server;

const LIMIT: usize = 50;
/// The statuses for which the leaders remember the latest invocations. Others need a search.
const COUNTED: [&str; 6] = ["scheduled", "running", "backing-off", "suspended", "paused", "completed"];
/// The statuses in which a pause or a rule can hold an invocation.
const WAITING: [&str; 3] = ["pending", "ready", "backing-off"];
/// The most pauses for which a list prints advice.
const HINTS_MAX: usize = 3;

/// The latest invocations as a table or as JSON lines.
pub(super) async fn list(server: &Server, options: &List, json: bool) -> Result<String, Failure> {
    let mut filter = with_ids(server, options.filter.clone()).await?;
    if options.name.is_some() && filter.search.is_some() {
        return Err(Failure::Usage {
            message: "cannot use both a name and `--search`".to_owned(),
            hint: "leave out `--search`".to_owned(),
        });
    }
    filter.search = filter.search.or(options.name.clone());
    let found = match limit_of_list(options.limit, LIMIT, json) {
        Some(limit) => find(server, &filter, limit).await?,
        None => search::all(server, &filter).await?,
    };
    if found.is_empty() {
        check_spelling(server, &filter).await?;
    }
    let holds = holds(server, &found).await;
    let held_by = |row: &SummarizedInvocation| holds.get(&row.id).map(|hold| hold.cause.clone());
    if json {
        let times = ["/created_at", "/modified_at", "/next_retry_at"];
        let rows = found.iter().map(|row| {
            let mut line = json!(row);
            if let Some(cause) = held_by(row) {
                line["held_by"] = cause.into();
            }
            with_short_times(line, &times)
        });
        return Ok(json_lines(rows));
    }
    if found.is_empty() {
        if filter == cli::Filter::default() {
            note!("there are no invocations; call a handler with `abide call`")
        } else {
            note!("no invocation matches")
        }
        return Ok(String::new());
    }
    let rows = found.iter().map(|row| {
        let target = qualified(&row.target, row.scope.as_deref());
        let mut cells = vec![row.id.clone(), target, status(row).to_owned(), ago(row.created_at.0), details(row)];
        if !holds.is_empty() {
            cells.push(or_dash(held_by(row)));
        }
        cells
    });
    let mut header = vec!["ID", "TARGET", "STATUS", "AGE", "FAILURE"];
    if !holds.is_empty() {
        header.push("HELD BY");
    }
    Ok(table(&header, rows))
}

/// Finds what holds the listed invocations, and notes how to end their pauses.
async fn holds(server: &Server, found: &[SummarizedInvocation]) -> BTreeMap<String, Hold> {
    let waiting = found.iter().filter(|row| WAITING.contains(&row.status.as_str()));
    let ids: Vec<&str> = waiting.map(|row| row.id.as_str()).collect();
    let holds = Hold::of_all(server, &ids).await;
    let hints: BTreeSet<String> = holds.values().filter_map(Hold::advice).collect();
    for hint in hints.iter().take(HINTS_MAX) {
        note!("hint: {hint}");
    }
    holds
}

/// Notes if there are more than `limit`.
async fn find(server: &Server, filter: &cli::Filter, limit: usize) -> Result<Vec<SummarizedInvocation>, Failure> {
    let remembered = remembered(server, filter, limit).await?;
    let is_incomplete = remembered.as_ref().is_some_and(|(_, count)| count.is_none());
    let (found, count) = match remembered {
        Some(found) => found,
        None => search::newest(server, filter, limit).await?,
    };
    let shown = found.len();
    match count {
        _ if is_incomplete => note!("the list is incomplete: the server has just started, or a partition is down"),
        Some(count) if (shown as u64) < count => {
            note!("showing {shown} of {count} invocations; use `--limit` or more conditions")
        }
        None if shown == limit => note!("showing the newest {shown}; for others, use `--limit` or more conditions"),
        _ => {}
    }
    Ok(found)
}

/// The result of [`latest`]. `None` if the leaders do not remember enough of the matches.
async fn remembered(
    server: &Server,
    filter: &cli::Filter,
    limit: usize,
) -> Result<Option<(Vec<SummarizedInvocation>, Option<u64>)>, Failure> {
    let service = filter.service.as_deref();
    let status = filter.status.as_deref();
    let other_conditions = cli::Filter { service: None, status: None, ..filter.clone() };
    if other_conditions != cli::Filter::default() || status.is_some_and(|status| !COUNTED.contains(&status)) {
        return Ok(None);
    }
    let (found, count) = latest(server, &Filter { service, status }, limit).await?;
    // Running invocations end between their count and their list all the time.
    let is_short = found.len() < limit && Some(found.len() as u64) < count && status != Some("running");
    // Leaders list the invocations that wait for a slot or a rule among the running ones.
    let has_others = status == Some("running") && found.iter().any(|row| row.status == "ready");
    Ok((!is_short && !has_others).then_some((found, count)))
}

fn status(row: &SummarizedInvocation) -> &str {
    shown_status(
        &row.status,
        row.completion_result.as_ref().map(|result| result.as_str()),
        row.completion_failure.as_deref(),
    )
}

fn details(row: &SummarizedInvocation) -> String {
    if let Some(successor) = &row.restarted_as {
        return format!("restarted as {successor}");
    }
    let failure = match row.status.as_str() {
        "completed" => &row.completion_failure,
        _ => &row.last_failure,
    };
    first_line(failure.as_deref().unwrap_or("-")).to_owned()
}
