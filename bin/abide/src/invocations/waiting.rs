//! What the server says about the wait of an invocation. Start at [`explain`] and [`Hold`].

use std::collections::BTreeMap;

use abide_admin_types::error::ErrorCode;
use abide_admin_types::waiting::{Chain, Link};
use serde::Deserialize;

use super::details::missing;
use crate::failure::Failure;
use crate::limits::{self, Rule};
use crate::server::{Server, quote, route};

/// The most ids in one query.
const IDS_MAX: usize = 500;

/// Follows what an invocation waits for.
pub(crate) async fn explain(server: &Server, id: &str) -> Result<Chain, Failure> {
    let chain = server.get(&route(&["api", "v1", "invocations", id, "why"])).await;
    chain.map_err(|failure| {
        if failure.has_code(ErrorCode::InvocationNotFound) {
            missing(id)
        } else {
            failure.advise(400, "copy the complete id, which starts with inv_")
        }
    })
}

/// A pause or a rule that keeps an invocation from starting. Its status, such as `ready`, does not show that.
pub(super) struct Hold {
    /// Such as `the pause of service:Shop`.
    pub(super) cause: String,
    /// The command that ends the hold, if that is a pause and has such a command.
    resume: Option<String>,
}

impl Hold {
    /// The hold of one invocation in a chain.
    pub(super) async fn of_link(server: &Server, link: &Link) -> Option<Self> {
        let pauses = if link.rule.is_some() { limits::pauses(server).await } else { Vec::new() };
        Self::new(link.blocked_by.as_deref()?, link.rule.as_deref(), &pauses)
    }

    /// The holds of those invocations that have one, by their ids.
    pub(super) async fn of_all(server: &Server, ids: &[&str]) -> BTreeMap<String, Self> {
        #[derive(Deserialize)]
        struct Row {
            id: String,
            blocked_by: Option<String>,
            waits_for_rule: Option<String>,
        }
        let mut rows: Vec<Row> = Vec::new();
        for ids in ids.chunks(IDS_MAX) {
            let ids = ids.iter().map(|id| quote(id)).collect::<Vec<_>>().join(", ");
            let query = format!("select id, blocked_by, waits_for_rule from sys_invocation where id in ({ids})");
            match server.rows::<Row>(&query).await {
                Ok(found) => rows.extend(found),
                // A list is useful without the holds.
                Err(failure) => server.warn(&format!("cannot show what holds the invocations: {failure}")),
            }
        }
        let has_rules = rows.iter().any(|row| row.waits_for_rule.is_some());
        let pauses = if has_rules { limits::pauses(server).await } else { Vec::new() };
        let holds = rows.into_iter().filter_map(|row| {
            let hold = Self::new(row.blocked_by.as_deref()?, row.waits_for_rule.as_deref(), &pauses)?;
            Some((row.id, hold))
        });
        holds.collect()
    }

    /// How to end the hold.
    pub(super) fn advice(&self) -> Option<String> {
        Some(format!("run `{}` to end {}", self.resume.as_ref()?, self.cause))
    }

    fn new(blocked_by: &str, pattern: Option<&str>, pauses: &[Rule]) -> Option<Self> {
        let (cause, resume) = match (blocked_by, pattern) {
            ("cluster-paused", _) => ("the pause of the cluster".to_owned(), Some("abidectl backup resume".to_owned())),
            ("queue-paused", _) => ("the pause of its queue".to_owned(), None),
            ("rule", Some(pattern)) => match pauses.iter().find(|rule| rule.pattern == pattern) {
                Some(rule) => (rule.describe_pause(), Some(limits::resume_command(pattern))),
                None => (format!("the rule for {}", limits::named(pattern)), None),
            },
            ("rule", None) => ("a rule".to_owned(), None),
            _ => return None,
        };
        Some(Self { cause, resume })
    }
}
