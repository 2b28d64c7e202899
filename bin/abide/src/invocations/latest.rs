//! The latest invocations, from the memory of the leaders. Start at [`latest`].

use abide_admin_types::invocations::{InvocationSummary, SummarizedInvocation};

use crate::failure::Failure;
use crate::messages;
use crate::server::{Server, parameters, quote};

/// The most invocations in one response.
const PAGE: usize = 200;

/// Invocations to list.
#[derive(Debug, Default)]
pub(crate) struct Filter<'a> {
    pub(crate) service: Option<&'a str>,
    pub(crate) status: Option<&'a str>,
}

/// Up to `limit` invocations, the newest first, and the number of all. That is `None` unless all leaders have counted
/// theirs.
pub(crate) async fn latest(
    server: &Server,
    filter: &Filter<'_>,
    limit: usize,
) -> Result<(Vec<SummarizedInvocation>, Option<u64>), Failure> {
    let mut found: Vec<SummarizedInvocation> = Vec::new();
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
        let page: InvocationSummary = server.get(&path).await?;
        found.extend(page.latest);
        next = page.next;
        if found.len() >= limit || next.is_none() {
            let counts =
                page.counts.iter().filter(|counted| filter.status.is_none_or(|status| status == counted.status));
            return Ok((found, page.complete.then(|| counts.map(|counted| counted.count).sum())));
        }
    }
}

/// The invocations with these ids.
pub(crate) async fn by_ids(server: &Server, ids: &[&str]) -> Result<Vec<SummarizedInvocation>, Failure> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let ids: Vec<String> = ids.iter().map(|id| quote(id)).collect();
    let query = format!(
        "select id, target, target_service_name as service, target_handler_name as handler, status, created_at, modified_at, \
         coalesce(retry_count, 0) as retry_count, next_retry_at, last_failure, last_failure_error_code, completion_result, \
         completion_failure from sys_invocation where id in ({})",
        ids.join(", ")
    );
    server.rows(&query).await
}

/// The status, or the result of a completed invocation.
pub(super) fn shown_status<'a>(status: &'a str, result: Option<&str>, failure: Option<&str>) -> &'a str {
    match (status, result, failure.unwrap_or_default()) {
        ("completed", Some("success"), _) => "succeeded",
        ("completed", Some(_), failure) => messages::ending_of(failure),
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
        assert_eq!(shown_status("completed", Some("success"), None), "succeeded");
        assert_eq!(shown_status("running", None, None), "running");
    }
}
