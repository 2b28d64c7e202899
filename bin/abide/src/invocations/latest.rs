//! The latest invocations, from the memory of the leaders. Start at [`latest`].

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::server::{Server, parameters, quote};

/// The most invocations in one response.
const PAGE: usize = 200;

/// An invocation in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Latest {
    pub(crate) id: String,
    pub(crate) target: String,
    pub(crate) status: String,
    pub(crate) created_at: Timestamp,
    pub(crate) modified_at: Timestamp,
    #[serde(default)]
    pub(crate) retry_count: u64,
    pub(crate) next_retry_at: Option<Timestamp>,
    pub(crate) last_failure: Option<String>,
    pub(crate) last_failure_error_code: Option<String>,
    pub(crate) completion_result: Option<String>,
    pub(crate) completion_failure: Option<String>,
}

/// Invocations to list.
#[derive(Debug, Default)]
pub(crate) struct Filter<'a> {
    pub(crate) service: Option<&'a str>,
    pub(crate) status: Option<&'a str>,
}

#[derive(Deserialize)]
struct Page {
    latest: Vec<Latest>,
    complete: bool,
    next: Option<String>,
    counts: Vec<Count>,
}

#[derive(Deserialize)]
struct Count {
    status: String,
    count: u64,
}

/// Up to `limit` invocations, the newest first, and the number of all. That is `None` unless all leaders have counted theirs.
pub(crate) async fn latest(
    server: &Server,
    filter: &Filter<'_>,
    limit: usize,
) -> Result<(Vec<Latest>, Option<u64>), Failure> {
    let mut found: Vec<Latest> = Vec::new();
    let mut next = None;
    loop {
        let size = (limit - found.len()).min(PAGE).to_string();
        let query = parameters(&[
            ("service", filter.service),
            ("status", filter.status),
            ("before", next.as_deref()),
            ("limit", Some(&size)),
        ]);
        let path = format!("/api/v1/invocations/summary{query}");
        let page: Page = server.get(&path).await?;
        found.extend(page.latest);
        next = page.next;
        if found.len() >= limit || next.is_none() {
            let counts = page
                .counts
                .iter()
                .filter(|it| filter.status.is_none_or(|status| status == it.status));
            return Ok((
                found,
                page.complete.then(|| counts.map(|it| it.count).sum()),
            ));
        }
    }
}

/// The invocations with these ids.
pub(crate) async fn by_ids(server: &Server, ids: &[&str]) -> Result<Vec<Latest>, Failure> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let ids: Vec<String> = ids.iter().map(|id| quote(id)).collect();
    let query = format!(
        "select id, target, status, created_at, modified_at, coalesce(retry_count, 0) as retry_count, next_retry_at, \
         last_failure, last_failure_error_code, completion_result, completion_failure from sys_invocation where id in ({})",
        ids.join(", ")
    );
    server.rows(&query).await
}

/// The status, or the result of a completed invocation.
pub(super) fn shown_status<'a>(
    status: &'a str,
    result: Option<&str>,
    failure: Option<&str>,
) -> &'a str {
    match (status, result, failure.unwrap_or_default()) {
        ("completed", Some("success"), _) => "succeeded",
        ("completed", Some(_), failure) => {
            // A handler can choose the same status, but hardly with the same message.
            let message = failure
                .split_once("] ")
                .map_or(failure, |(_, message)| message);
            match message.to_lowercase().as_str() {
                "killed" => "killed",
                "cancelled" | "canceled" => "cancelled",
                _ => "failed",
            }
        }
        _ => status,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completed_invocations_show_their_result() {
        let shown = |failure| shown_status("completed", Some("failure"), Some(failure));
        assert_eq!(shown("[409] killed"), "killed");
        assert_eq!(shown("[409] cancelled"), "cancelled");
        assert_eq!(shown("[500] boom"), "failed");
        assert_eq!(
            shown_status("completed", Some("success"), None),
            "succeeded"
        );
        assert_eq!(shown_status("running", None, None), "running");
    }
}
