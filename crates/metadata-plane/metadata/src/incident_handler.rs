//! The document with the handler that is told of incidents, and with what it has been told. Start at
//! [`IncidentHandler::from_json`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The document [`keys::INCIDENT_HANDLER`](crate::keys::INCIDENT_HANDLER). Times are milliseconds since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IncidentHandler {
    /// The service.
    pub service: String,
    /// The key, if the service has keys.
    pub key: Option<String>,
    /// The handler.
    pub handler: String,
    /// The incidents that it has been told of, by a name that is the same on all nodes.
    pub reported: BTreeMap<String, ReportedIncident>,
    /// Its calls of the last hour, the oldest first.
    pub calls: Vec<IncidentCall>,
    /// A call that may not have been accepted yet.
    pub pending: Option<PendingIncidentCall>,
    /// Why its calls do not succeed.
    pub problem: Option<String>,
}

/// An incident that is not reported again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedIncident {
    /// When it was reported.
    pub at: u64,
    /// Since when the complete counts of the leaders have lacked it.
    pub absent_since: Option<u64>,
}

/// A past call of the incident handler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentCall {
    /// When it was made.
    pub at: u64,
    /// The handlers whose incidents it has reported, as `Service/handler`.
    pub handlers: BTreeSet<String>,
}

/// A call that is stored before it is sent, so that each node sends the same one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingIncidentCall {
    /// Makes its idempotency key. It is random, because a restored cluster would repeat versions of the document.
    pub unique: String,
    /// Its input, as JSON.
    pub input: String,
}

impl IncidentHandler {
    /// Reads the document. `None` if no handler is set.
    ///
    /// # Errors
    /// The document is damaged.
    pub fn from_json(document: &[u8]) -> Result<Option<Self>, serde_json::Error> {
        if document.is_empty() { Ok(None) } else { serde_json::from_slice(document) }
    }

    /// The document for a handler, or for none.
    pub fn to_json(handler: Option<&Self>) -> Vec<u8> {
        serde_json::to_vec(&handler).expect("all keys are strings")
    }

    /// `Service/handler` or `Service/key/handler`.
    pub fn target(&self) -> String {
        let parts = [Some(&self.service), self.key.as_ref(), Some(&self.handler)];
        Vec::from_iter(parts.into_iter().flatten().map(String::as_str)).join("/")
    }
}
