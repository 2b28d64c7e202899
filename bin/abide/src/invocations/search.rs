//! Finds invocations by their names and by conditions. Start at [`newest`] and [`Pages`].

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::Timestamp;
use reqwest::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::latest::Latest;
use crate::cli::Filter;
use crate::failure::Failure;
use crate::server::{Server, parameters};

/// The most invocations in one response.
const PAGE: usize = 1000;

/// A response.
#[derive(Deserialize)]
pub(super) struct Found<T> {
    pub(super) invocations: Vec<T>,
    pub(super) count: Option<u64>,
    next: Option<String>,
}

/// An invocation of [`Pages`].
#[derive(Deserialize)]
pub(crate) struct Match {
    pub(crate) id: String,
    pub(crate) service: String,
    pub(super) key: Option<String>,
    pub(crate) handler: String,
    pub(super) idempotency_key: Option<String>,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) status: String,
    pub(crate) invoked_by_id: Option<String>,
    pub(crate) created_at: Timestamp,
    pub(crate) journal_size: u32,
}

async fn get<T: DeserializeOwned>(
    server: &Server,
    filter: &Filter,
    more: &[(&str, Option<&str>)],
) -> Result<Found<T>, Failure> {
    let conditions = [
        ("q", filter.search.as_deref()),
        ("service", filter.service.as_deref()),
        ("handler", filter.handler.as_deref()),
        ("status", filter.status.as_deref()),
        ("deployment", filter.on.as_deref()),
        ("incident", filter.incident.as_deref()),
        // Servers of version 0.2 read only some invocations of a name without it.
        ("exact", Some("true")),
    ];
    let path = format!(
        "/api/v1/invocations{}",
        parameters(&[&conditions, more].concat())
    );
    let found: Value = server.persistently(Method::GET, &path, None).await?;
    // Otherwise a change would reach all invocations.
    let first = found["invocations"].get(0);
    if filter.incident.is_some() && first.is_some_and(|it| it.get("incident").is_none()) {
        return Err(Failure::Negative {
            message: "cannot select an incident: the server is too old".to_owned(),
            hint: Some("upgrade all nodes of the cluster".to_owned()),
        });
    }
    serde_json::from_value(found).map_err(|error| Failure::Response {
        url: path,
        detail: error.to_string(),
    })
}

/// The newest matches.
pub(super) async fn newest(
    server: &Server,
    filter: &Filter,
    limit: usize,
) -> Result<Found<Latest>, Failure> {
    let size = limit.min(PAGE).to_string();
    let mut found: Found<Latest> = get(server, filter, &[("limit", Some(&size))]).await?;
    if limit <= PAGE || found.count <= Some(PAGE as u64) {
        return Ok(found);
    }
    // Only the order of the ids has pages.
    found.invocations.clear();
    let mut after = None;
    loop {
        let page = page(server, filter, after.as_deref()).await?;
        found.invocations.extend::<Vec<Latest>>(page.invocations);
        found.invocations.sort_by_key(|it| Reverse(it.created_at));
        found.invocations.truncate(limit);
        after = page.next;
        if after.is_none() {
            return Ok(found);
        }
    }
}

async fn page<T: DeserializeOwned>(
    server: &Server,
    filter: &Filter,
    after: Option<&str>,
) -> Result<Found<T>, Failure> {
    let limit = PAGE.to_string();
    let more = [
        ("order", Some("id")),
        ("limit", Some(&*limit)),
        ("after", after),
    ];
    get(server, filter, &more).await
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
        Self {
            filter,
            count: 0,
            newest: Some(Timestamp::MAX),
            after: None,
        }
    }

    pub(crate) async fn count(server: &Server, filter: Filter) -> Result<Self, Failure> {
        let found: Found<Match> = get(server, &filter, &[("limit", Some("1"))]).await?;
        Ok(Self {
            filter,
            count: found.count.unwrap_or_default(),
            newest: found.invocations.first().map(|it| it.created_at),
            after: None,
        })
    }

    /// All ids, with callers before their callees. A callee that is cancelled first makes its caller compensate, and the
    /// caller's own cancellation would interrupt that.
    pub(super) async fn callers_first(mut self, server: &Server) -> Result<Vec<String>, Failure> {
        let mut all = Vec::new();
        while let Some(page) = self.next(server).await? {
            all.extend(
                page.into_iter()
                    .map(|it| (it.invoked_by_id.map(|_| it.created_at), it.id)),
            );
        }
        all.sort_by_key(|(called_at, _)| *called_at);
        Ok(all.into_iter().map(|(_, id)| id).collect())
    }

    pub(crate) async fn next(&mut self, server: &Server) -> Result<Option<Vec<Match>>, Failure> {
        let Some(newest) = self.newest else {
            return Ok(None);
        };
        let mut found: Found<Match> = page(server, &self.filter, self.after.as_deref()).await?;
        self.newest = found.next.as_ref().and(self.newest);
        self.after = found.next;
        found.invocations.retain(|it| it.created_at <= newest);
        Ok(Some(found.invocations))
    }
}
