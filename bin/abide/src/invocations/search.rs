//! Finds invocations by their names and by conditions. Start at [`newest`] and [`Pages`].

use abide_terminal::note;
use jiff::Timestamp;
use reqwest::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::latest::Latest;
use crate::cli::Filter;
use crate::failure::Failure;
use crate::server::{Server, parameters};

/// The most invocations in one response.
pub(super) const PAGE: usize = 1000;

/// A response.
#[derive(Deserialize)]
pub(super) struct Found<T> {
    pub(super) invocations: Vec<T>,
    pub(super) count: Option<u64>,
    pub(super) complete: bool,
    next: Option<String>,
}

/// An invocation of [`Pages`].
#[derive(Deserialize)]
pub(crate) struct Match {
    pub(crate) id: String,
    created_at: Timestamp,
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
    ];
    let path = format!(
        "/api/v1/invocations{}",
        parameters(&[&conditions, more].concat())
    );
    server.persistently(Method::GET, &path, None).await
}

/// The newest matches.
pub(super) async fn newest(
    server: &Server,
    filter: &Filter,
    limit: usize,
) -> Result<Found<Latest>, Failure> {
    get(server, filter, &[("limit", Some(&limit.to_string()))]).await
}

/// What a command does with the invocation that a name stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Read,
    /// The name must not be ambiguous.
    Change,
}

/// The id for an id or a name. Unfinished invocations come first, the oldest of them because the others may wait for it.
pub(super) async fn resolve(
    server: &Server,
    name: &str,
    purpose: Purpose,
) -> Result<String, Failure> {
    if name.starts_with("inv_") {
        return Ok(name.to_owned());
    }
    for status in [Some("unfinished"), None] {
        let filter = Filter {
            search: Some(name.to_owned()),
            status: status.map(str::to_owned),
            ..Filter::default()
        };
        let mut found = newest(server, &filter, PAGE).await?;
        if status.is_some() {
            found.invocations.reverse();
        }
        match (&found.invocations[..], purpose) {
            ([], _) => {}
            ([only], _) if found.complete => return Ok(only.id.clone()),
            ([first, ..], Purpose::Read) => {
                note!(
                    "showing {}, one of several with this name; run `abide invocations list NAME` to see all",
                    first.id
                );
                return Ok(first.id.clone());
            }
            (_, Purpose::Change) => {
                return Err(Failure::Usage {
                    message: format!("several invocations have the name '{name}'"),
                    hint: "run `abide invocations list NAME` to find the id, or use `--search NAME` for all".to_owned(),
                });
            }
        }
    }
    Err(Failure::NotFound {
        what: format!("an invocation with the name '{name}'"),
        hint: "use an id, a key, an idempotency key, the value of a label, `label=value` or `Service/key`".to_owned(),
    })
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
    pub(crate) async fn count(server: &Server, filter: Filter) -> Result<Self, Failure> {
        let found: Found<Match> = get(
            server,
            &filter,
            &[("limit", Some("1")), ("exact", Some("true"))],
        )
        .await?;
        Ok(Self {
            filter,
            count: found.count.unwrap_or_default(),
            newest: found.invocations.first().map(|it| it.created_at),
            after: None,
        })
    }

    pub(crate) async fn next(&mut self, server: &Server) -> Result<Option<Vec<Match>>, Failure> {
        let Some(newest) = self.newest else {
            return Ok(None);
        };
        let limit = PAGE.to_string();
        let more = [
            ("order", Some("id")),
            ("limit", Some(&*limit)),
            ("after", self.after.as_deref()),
        ];
        let mut found: Found<Match> = get(server, &self.filter, &more).await?;
        self.newest = found.next.as_ref().and(self.newest);
        self.after = found.next;
        found.invocations.retain(|it| it.created_at <= newest);
        Ok(Some(found.invocations))
    }
}
