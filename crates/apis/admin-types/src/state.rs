//! The state of virtual objects and workflows.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StateSummary {
    /// The version to send with a change of the state.
    pub version: String,
    pub entries: Vec<StateEntry>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StateEntry {
    pub name: String,
    /// Size of the value in bytes.
    pub size: usize,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatePage {
    /// In the order of the names.
    pub entries: Vec<StatePageEntry>,
    /// The cursor of the next page. Null after the last one.
    pub next: Option<String>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StatePageEntry {
    pub name: String,
    /// Size of the whole value in bytes.
    pub size: usize,
    /// The version to send with a change of this entry.
    pub version: String,
    /// The value, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub value: Option<String>,
    /// Any other value.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub value_base64: Option<String>,
    /// Whether only the beginning of the value is included.
    pub is_cut: bool,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StateEntryChange {
    /// `applied`, or `queued` if an invocation holds the key.
    pub status: String,
    /// The version of the entry after the change.
    pub version: String,
}
