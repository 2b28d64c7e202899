//! Finds invocations by their names and by conditions. Start at [`newest`] and [`Pages`].

use std::cmp::Reverse;

use abide_admin_types::invocations::{FoundInvocation, InvocationSearch, SummarizedInvocation};
use jiff::Timestamp;
use reqwest::Method;

use crate::cli::Filter;
use crate::failure::Failure;
use crate::server::{Server, parameters};

/// The number of invocations in a page. Every server returns this many in one response.
const PAGE: usize = 1000;

/// The query of a request for the matches of a filter.
pub(super) fn query(filter: &Filter, more: &[(&str, Option<&str>)]) -> String {
    let since = filter.since.map(|at| at.to_string());
    let until = filter.until.map(|at| at.to_string());
    let conditions = [
        ("q", filter.search.as_deref()),
        ("service", filter.service.as_deref()),
        ("scope", filter.scope.as_deref()),
        ("handler", filter.handler.as_deref()),
        ("status", filter.status.as_deref()),
        ("deployment", filter.on.as_deref()),
        ("incident", filter.incident.as_deref()),
        ("since", since.as_deref()),
        ("until", until.as_deref()),
    ];
    parameters(&[&conditions, more].concat())
}

async fn get(server: &Server, filter: &Filter, more: &[(&str, Option<&str>)]) -> Result<InvocationSearch, Failure> {
    let path = format!("/api/v1/invocations{}", query(filter, more));
    server.persistently(Method::GET, &path, None).await
}

/// The newest matches, and the number of all if the server has had to read them.
pub(super) async fn newest(
    server: &Server,
    filter: &Filter,
    limit: usize,
) -> Result<(Vec<SummarizedInvocation>, Option<u64>), Failure> {
    let size = limit.to_string();
    // The count shows whether the server has applied a lower limit of its own.
    let counts = (limit > PAGE).to_string();
    let mut found = get(server, filter, &[("limit", Some(&size)), ("count", Some(&counts))]).await?;
    let received = found.invocations.len();
    let has_more = found.count.is_some_and(|count| count > received as u64);
    if received < limit && has_more {
        // Only the order of the ids has pages.
        found.invocations.clear();
        let mut pages = Pages::all(filter.clone());
        while let Some(page) = pages.next(server).await? {
            found.invocations.extend(page);
            found.invocations.sort_by_key(|item| item.invocation.created_at);
            let older = found.invocations.len().saturating_sub(limit);
            found.invocations.drain(..older);
        }
        found.invocations.reverse();
    }
    let newest = found.invocations.into_iter().map(|item| item.invocation);
    Ok((newest.collect(), found.count))
}

/// All matches, the newest first.
pub(super) async fn all(server: &Server, filter: &Filter) -> Result<Vec<SummarizedInvocation>, Failure> {
    let mut all = Vec::new();
    let mut pages = Pages::all(filter.clone());
    while let Some(page) = pages.next(server).await? {
        all.extend(page.into_iter().map(|item| item.invocation));
    }
    // Of those from the same millisecond, a list with a limit also begins with the last id.
    all.reverse();
    all.sort_by_key(|invocation| Reverse(invocation.created_at));
    Ok(all)
}

/// All matches, page by page.
pub(crate) struct Pages {
    filter: Filter,
    /// Their number at the start.
    pub(crate) count: u64,
    /// Later ones were not counted, and are left out. `None` at the end.
    newest: Option<Timestamp>,
    after: Option<String>,
}

impl Pages {
    /// Does not count them first.
    pub(super) fn all(filter: Filter) -> Self {
        Self { filter, count: 0, newest: Some(Timestamp::MAX), after: None }
    }

    pub(crate) async fn count(server: &Server, filter: Filter) -> Result<Self, Failure> {
        let found = get(server, &filter, &[("limit", Some("1"))]).await?;
        Ok(Self {
            filter,
            count: found.count.unwrap_or_default(),
            newest: found.invocations.first().map(|item| item.invocation.created_at.0),
            after: None,
        })
    }

    pub(crate) async fn next(&mut self, server: &Server) -> Result<Option<Vec<FoundInvocation>>, Failure> {
        let Some(newest) = self.newest else {
            return Ok(None);
        };
        let limit = PAGE.to_string();
        let more = [("order", Some("id")), ("limit", Some(&*limit)), ("after", self.after.as_deref())];
        let mut found = get(server, &self.filter, &more).await?;
        self.newest = found.next.as_ref().and(self.newest);
        self.after = found.next;
        found.invocations.retain(|item| item.invocation.created_at.0 <= newest);
        Ok(Some(found.invocations))
    }
}
