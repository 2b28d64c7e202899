//! `abide invocations list`.

use abide_terminal::{json_lines, note, since, table};
use jiff::Timestamp;

use super::details::first_line;
use super::latest::{Filter, Latest, latest, shown_status};
use super::search;
use crate::cli::{self, List};
use crate::failure::Failure;
use crate::server::Server;

const LIMIT: usize = 50;
/// The statuses for which the leaders remember the latest invocations. Others need a search.
const COUNTED: [&str; 8] = [
    "scheduled",
    "pending",
    "ready",
    "running",
    "backing-off",
    "suspended",
    "paused",
    "completed",
];

/// The latest invocations as a table or as JSON lines.
pub(super) async fn list(server: &Server, options: &List, json: bool) -> Result<String, Failure> {
    let mut filter = options.filter.clone();
    if options.name.is_some() && filter.search.is_some() {
        return Err(Failure::Usage {
            message: "cannot use both a name and `--search`".to_owned(),
            hint: "leave out `--search`".to_owned(),
        });
    }
    filter.search = filter.search.or(options.name.clone());
    let found = find(server, &filter, options.limit.unwrap_or(LIMIT)).await?;
    if json {
        let rows = found
            .iter()
            .filter_map(|row| serde_json::to_value(row).ok());
        return Ok(json_lines(rows));
    }
    if found.is_empty() {
        match filter == cli::Filter::default() {
            true => note!("there are no invocations; call a handler with `abide call`"),
            false => note!("no invocation matches"),
        }
        return Ok(String::new());
    }
    let rows = found.iter().map(|row| {
        vec![
            row.id.clone(),
            row.target.clone(),
            status(row).to_owned(),
            since(elapsed(row.created_at)),
            details(row),
        ]
    });
    Ok(table(&["ID", "TARGET", "STATUS", "AGE", "FAILURE"], rows))
}

/// Notes if there are more than `limit`.
async fn find(server: &Server, filter: &cli::Filter, limit: usize) -> Result<Vec<Latest>, Failure> {
    let is_counted = |status: &str| COUNTED.contains(&status);
    let is_remembered = [&filter.search, &filter.handler, &filter.on]
        .iter()
        .all(|it| it.is_none());
    let (found, count) = if is_remembered && filter.status.as_deref().is_none_or(is_counted) {
        let filter = Filter {
            service: filter.service.as_deref(),
            status: filter.status.as_deref(),
        };
        let (found, count) = latest(server, &filter, limit).await?;
        if count.is_none() {
            note!("the list is incomplete: the server has just started, or a partition is down");
        }
        (found, count)
    } else {
        let found = search::newest(server, filter, limit.min(search::PAGE)).await?;
        if !found.complete {
            note!("the list is incomplete: too many invocations have this name");
        }
        (found.invocations, found.count.filter(|_| found.complete))
    };
    let shown = found.len();
    if let Some(count) = count.filter(|count| 0 < shown && (shown as u64) < *count) {
        note!("showing {shown} of {count} invocations; use `--limit` or more conditions");
    }
    Ok(found)
}

fn status(row: &Latest) -> &str {
    shown_status(
        &row.status,
        row.completion_result.as_deref(),
        row.completion_failure.as_deref(),
    )
}

fn details(row: &Latest) -> String {
    let failure = match row.status.as_str() {
        "completed" => &row.completion_failure,
        _ => &row.last_failure,
    };
    first_line(failure.as_deref().unwrap_or("-")).to_owned()
}

/// Milliseconds since a time. Clocks can differ, so the time can be in the future.
pub(super) fn elapsed(since: Timestamp) -> u64 {
    let millis = Timestamp::now().as_millisecond() - since.as_millisecond();
    u64::try_from(millis).unwrap_or(0)
}
