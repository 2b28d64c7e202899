//! What the server says about the wait of an invocation. Start at [`explain`].

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::details::missing;
use crate::failure::Failure;
use crate::server::{Server, route};

/// Invocations that wait for each other.
#[derive(Debug, Deserialize)]
pub(crate) struct Chain {
    pub(crate) links: Vec<Link>,
    /// `cause`, `deadlock` or `cut`.
    pub(crate) end: String,
    /// Whether all awaited invocations were read. Older servers do not say.
    pub(crate) complete: Option<bool>,
    pub(crate) advice: Option<String>,
}

/// An invocation and what it waits for.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) id: String,
    pub(crate) target: String,
    pub(crate) waits_for: String,
    pub(crate) next: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) ahead: Option<usize>,
    pub(crate) blocked_by: Option<String>,
    pub(crate) rule: Option<String>,
    pub(crate) name: Option<String>,
    pub(crate) until: Option<Timestamp>,
    pub(crate) failure: Option<String>,
    pub(crate) retries_limited: Option<bool>,
    pub(crate) deployment: Option<String>,
    pub(crate) latest_deployment: Option<String>,
    #[serde(default)]
    pub(crate) awakeables: Vec<String>,
    #[serde(default)]
    pub(crate) actions: Vec<String>,
}

/// Follows what an invocation waits for.
pub(crate) async fn explain(server: &Server, id: &str) -> Result<Chain, Failure> {
    let chain = server
        .get(&route(&["api", "v1", "invocations", id, "why"]))
        .await;
    chain.map_err(|failure| match failure.has_status(404) {
        true => missing(id),
        false => failure.advise(400, || {
            "copy the complete id, which starts with inv_".to_owned()
        }),
    })
}
