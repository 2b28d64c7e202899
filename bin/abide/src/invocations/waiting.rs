//! What the server says about the wait of an invocation. Start at [`explain`].

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::details::missing;
use crate::failure::Failure;
use crate::server::{Server, route};

/// Invocations that wait for each other.
#[derive(Debug, Deserialize)]
pub(super) struct Chain {
    pub(super) links: Vec<Link>,
    /// `cause`, `deadlock` or `cut`.
    pub(super) end: String,
    /// Whether all awaited invocations were read. Older servers do not say.
    pub(super) complete: Option<bool>,
    pub(super) advice: Option<String>,
}

/// An invocation and what it waits for.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Link {
    pub(super) id: String,
    pub(super) target: String,
    pub(super) waits_for: String,
    pub(super) next: Option<String>,
    pub(super) key: Option<String>,
    pub(super) ahead: Option<usize>,
    pub(super) rule: Option<String>,
    pub(super) name: Option<String>,
    pub(super) until: Option<Timestamp>,
    pub(super) failure: Option<String>,
    pub(super) retries_limited: Option<bool>,
    pub(super) deployment: Option<String>,
    pub(super) latest_deployment: Option<String>,
    #[serde(default)]
    pub(super) awakeables: Vec<String>,
    #[serde(default)]
    pub(super) actions: Vec<String>,
}

/// Follows what an invocation waits for.
pub(super) async fn explain(server: &Server, id: &str) -> Result<Chain, Failure> {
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
