//! Decodes the response to `GET /discover`. Start at [`read`].

use super::error::ManifestError;
use super::model::Manifest;
use super::wire;

/// The supported media types of manifests, newest last, as sent in `accept`.
pub const ACCEPT: &str = "application/vnd.restate.endpointmanifest.v1+json, \
     application/vnd.restate.endpointmanifest.v2+json, \
     application/vnd.restate.endpointmanifest.v3+json, \
     application/vnd.restate.endpointmanifest.v4+json, \
     application/vnd.restate.endpointmanifest.v5+json, \
     application/vnd.restate.endpointmanifest.v6+json";

pub(super) const MEDIA_TYPES: [&str; 6] = [
    "application/vnd.restate.endpointmanifest.v1+json",
    "application/vnd.restate.endpointmanifest.v2+json",
    "application/vnd.restate.endpointmanifest.v3+json",
    "application/vnd.restate.endpointmanifest.v4+json",
    "application/vnd.restate.endpointmanifest.v5+json",
    "application/vnd.restate.endpointmanifest.v6+json",
];

/// The relevant parts of a discovery response.
#[derive(Debug, Clone, Copy)]
pub struct Response<'a> {
    /// The `content-type` header.
    pub content_type: Option<&'a str>,
    /// The `x-restate-server` header.
    pub server: Option<&'a str>,
    /// The body.
    pub body: &'a [u8],
}

/// The sign by which each kind of part is counted, its name, and its limit. A parsed object takes over a kilobyte.
const PARTS_MAX: [(u8, &str, usize); 3] =
    [(b'{', "objects", 100_000), (b'[', "arrays", 100_000), (b',', "fields and items", 1_000_000)];

/// Validates and decodes the response to `GET /discover`.
pub fn read(response: Response<'_>) -> Result<Manifest, ManifestError> {
    if !response.content_type.is_some_and(|content_type| MEDIA_TYPES.contains(&content_type)) {
        return Err(ManifestError::ContentType { content_type: response.content_type.map(Into::into) });
    }
    for (sign, parts, max) in PARTS_MAX {
        if response.body.iter().filter(|byte| **byte == sign).nth(max).is_some() {
            return Err(undecodable(
                &format!("it has more than {max} {parts}; use smaller JSON schemas"),
                response.body,
            ));
        }
    }
    let mut endpoint: wire::Endpoint =
        serde_json::from_slice(response.body).map_err(|error| undecodable(&error, response.body))?;
    if response.server.is_some_and(advertises_unsupported_versions) {
        endpoint.max_protocol_version = Some(1);
        endpoint.min_protocol_version = endpoint.min_protocol_version.map(|min| min.min(1));
    }
    endpoint.into_manifest(|reason| undecodable(&reason, response.body))
}

/// Whether this is an early release of an SDK that advertises unsupported versions.
fn advertises_unsupported_versions(server: &str) -> bool {
    ["1.0.", "1.1.", "1.2."].iter().any(|version| {
        server.strip_prefix("restate-sdk-typescript/").is_some_and(|release| release.starts_with(version))
    })
}

/// The maximum length of a body in an error message.
const BODY_SHOWN_MAX: usize = 4096;

fn undecodable(reason: &dyn std::fmt::Display, body: &[u8]) -> ManifestError {
    let shown = &body[..body.len().min(BODY_SHOWN_MAX)];
    ManifestError::Undecodable { reason: reason.to_string(), body: String::from_utf8_lossy(shown).into_owned() }
}
