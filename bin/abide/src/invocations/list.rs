//! `abide invocations list`.

use abide_terminal::{json_lines, note, since, table};
use jiff::Timestamp;

use super::details::first_line;
use super::latest::{Filter, Latest, latest, shown_status};
use crate::cli::List;
use crate::failure::Failure;
use crate::server::Server;

const LIMIT: usize = 50;

/// The latest invocations as a table or as JSON lines.
pub(super) async fn list(server: &Server, options: &List, json: bool) -> Result<String, Failure> {
    let filter = Filter {
        service: options.service.as_deref(),
        status: options.status.as_deref(),
    };
    let limit = options.limit.unwrap_or(LIMIT);
    let (found, complete) = latest(server, &filter, limit).await?;
    if !complete {
        note!("the list is incomplete: the server has just started, or a partition is down");
    }
    if json {
        let rows = found
            .iter()
            .filter_map(|row| serde_json::to_value(row).ok());
        return Ok(json_lines(rows));
    }
    if found.is_empty() {
        note!("there are no invocations; call a handler with `abide call`");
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
