//! Reads the state of a key. Start at [`entries`].

use std::fmt;

use abide_admin_types::state::{StatePage, StatePageEntry, StateSummary};
use abide_terminal::inline;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use reqwest::header::ETAG;
use reqwest::{Method, Response};

use crate::failure::Failure;
use crate::scope::qualified;
use crate::server::{Server, bytes, parameters, route};

/// The version of an entry that does not exist.
pub(super) const ABSENT: &str = "none";
/// The most entries that the server returns at once.
const PAGE_ENTRIES_MAX: usize = 1000;

/// A key of a virtual object or workflow.
#[derive(Debug, Clone, Copy)]
pub(super) struct Object<'a> {
    pub(super) scope: Option<&'a str>,
    pub(super) service: &'a str,
    pub(super) key: &'a str,
}

impl Object<'_> {
    /// The path of an entry in the admin API, with its query.
    pub(super) fn path(self, name: &str, version: Option<&str>) -> Result<String, Failure> {
        // A URL would lose these segments, and name something else.
        if name.is_empty() || [self.key, name].iter().any(|segment| [".", ".."].contains(segment)) {
            return Err(Failure::Usage {
                message: format!("cannot address the entry '{}' of {self}", inline(name)),
                hint: "use a name that is not empty, and a key and a name other than `.` and `..`".to_owned(),
            });
        }
        let query = parameters(&[("scope", self.scope), ("version", version)]);
        Ok(route(&["api", "v1", "state", self.service, self.key, name]) + &query)
    }
}

impl fmt::Display for Object<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.service, qualified(&inline(self.key), self.scope))
    }
}

/// What to read of a state. `None` sets no limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Part<'a> {
    pub(super) prefix: Option<&'a str>,
    pub(super) limit: Option<usize>,
    pub(super) value_bytes: Option<usize>,
}

/// The bytes of an entry, which the server sends as a text or in base64.
pub(super) fn content(entry: &StatePageEntry) -> Vec<u8> {
    let binary = || BASE64_STANDARD.decode(entry.value_base64.as_deref().unwrap_or_default()).unwrap_or_default();
    entry.value.clone().map_or_else(binary, String::into_bytes)
}

/// The entries in the order of their names, and whether the limit has left out others.
pub(super) async fn entries(
    server: &Server,
    object: Object<'_>,
    part: Part<'_>,
) -> Result<(Vec<StatePageEntry>, bool), Failure> {
    let path = route(&["api", "v1", "state-entries", object.service, object.key]);
    let limit = part.limit.unwrap_or(usize::MAX);
    let value_bytes = part.value_bytes.map(|bytes| bytes.to_string());
    let mut entries = Vec::new();
    let mut cursor = None;
    loop {
        let count = PAGE_ENTRIES_MAX.min(limit - entries.len()).to_string();
        let query = parameters(&[
            ("limit", Some(&count)),
            ("scope", object.scope),
            ("prefix", part.prefix),
            ("value_bytes", value_bytes.as_deref()),
            ("cursor", cursor.as_deref()),
        ]);
        let page: StatePage = server.get(&format!("{path}{query}")).await?;
        entries.extend(page.entries);
        if page.next.is_none() || limit <= entries.len() {
            return Ok((entries, page.next.is_some()));
        }
        cursor = page.next;
    }
}

/// The server reads all values for this.
pub(super) async fn summary(server: &Server, object: Object<'_>) -> Result<StateSummary, Failure> {
    let path = route(&["api", "v1", "state", object.service, object.key]) + &parameters(&[("scope", object.scope)]);
    server.get(&path).await
}

/// The version of the entry `name`, or else of the whole state.
pub(super) async fn version(server: &Server, object: Object<'_>, name: Option<&str>) -> Result<String, Failure> {
    let Some(name) = name else {
        return Ok(summary(server, object).await?.version);
    };
    let response = request(server, Method::HEAD, &object.path(name, None)?).await?;
    let tag = response.as_ref().map(|response| {
        let tag = response.headers().get(ETAG).and_then(|tag| tag.to_str().ok());
        // A proxy can mark it as weak.
        tag.and_then(|tag| tag.split('"').nth(1)).unwrap_or_default()
    });
    Ok(tag.unwrap_or(ABSENT).to_owned())
}

/// One value. `None` if there is none.
pub(super) async fn value(server: &Server, object: Object<'_>, name: &str) -> Result<Option<Vec<u8>>, Failure> {
    let Some(response) = request(server, Method::GET, &object.path(name, None)?).await? else {
        return Ok(None);
    };
    Ok(Some(bytes(response).await?.into()))
}

async fn request(server: &Server, method: Method, path: &str) -> Result<Option<Response>, Failure> {
    match server.admin(method, path, None).await {
        Err(failure) if failure.has_status(404) => Ok(None),
        response => response.map(Some),
    }
}

/// The value as text, or its bytes in hexadecimal.
pub(super) fn shown(value: &[u8]) -> String {
    std::str::from_utf8(value).map_or_else(|_| hexadecimal(value), str::to_owned)
}

fn hexadecimal(value: &[u8]) -> String {
    format!("0x{}", hex::encode(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_values_are_shown_in_hexadecimal() {
        assert_eq!(shown(b"\"x\""), "\"x\"");
        assert_eq!(shown(&[0xff, 0x01]), "0xff01");
        let entry = StatePageEntry { value_base64: Some("/wE=".to_owned()), ..StatePageEntry::default() };
        assert_eq!(shown(&content(&entry)), "0xff01");
    }
}
