//! The web UI as one HTML document, with the headers that belong to it.
//!
//! `web/` has the sources and `dist/` the bundled document, which is committed so that `cargo build` needs no Node.
//! Serve [`document`] for every path below `/ui/`: the document finds its view in the address.

use std::sync::LazyLock;

use bytes::Bytes;
use http::{HeaderValue, Uri};
use sha2::{Digest as _, Sha256};

const DOCUMENT: &str = include_str!("../dist/index.html");

/// Permits the document's own script and style, by their hashes, and requests to the node that served it.
const POLICY: &str = include_str!("../dist/content-security-policy.txt");

/// The document. Its content type is `text/html; charset=utf-8`.
pub fn document() -> Bytes {
    Bytes::from_static(DOCUMENT.as_bytes())
}

/// The document's `ETag`, a strong one.
pub fn etag() -> HeaderValue {
    static ETAG: LazyLock<HeaderValue> = LazyLock::new(|| {
        let tag = format!("\"{}\"", hex::encode(&Sha256::digest(DOCUMENT)[..16]));
        HeaderValue::try_from(tag).unwrap_or(HeaderValue::from_static("\"0\""))
    });
    ETAG.clone()
}

/// The document's `Content-Security-Policy`.
///
/// The UI calls handlers through `ingress`, the advertised URL of the ingress. Without one, or if it is not an absolute
/// HTTP URL, the document can send requests only to the node that served it.
pub fn content_security_policy(ingress: Option<&Uri>) -> HeaderValue {
    let policy = POLICY.trim();
    let with_ingress = ingress.and_then(origin).and_then(|origin| {
        let policy = policy.replace("connect-src 'self'", &format!("connect-src 'self' {origin}"));
        HeaderValue::try_from(policy).ok()
    });
    with_ingress.unwrap_or(HeaderValue::from_static(POLICY.trim_ascii_end()))
}

/// Scheme, host and port. An origin with other characters could add directives to the policy.
fn origin(url: &Uri) -> Option<String> {
    let scheme = url.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
    let host = url.host()?;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | ':' | '[' | ']');
    if !host.chars().all(is_plain) {
        return None;
    }
    Some(match url.port_u16() {
        Some(port) => format!("{scheme}://{host}:{port}"),
        None => format!("{scheme}://{host}"),
    })
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
        let (_, rest) = text.split_once(start).expect("the start is there");
        rest.split_once(end).expect("the end is there").0
    }

    #[test]
    fn the_policy_permits_the_script_and_the_style_of_the_document() {
        let policy = content_security_policy(None);
        let policy = policy.to_str().expect("printable");
        for (directive, start, end) in [("script-src", "<script>", "</script>"), ("style-src", "<style>", "</style>")] {
            let hash = STANDARD.encode(Sha256::digest(between(DOCUMENT, start, end)));
            let expected = format!("{directive} 'sha256-{hash}'");
            assert!(policy.contains(&expected), "{policy} lacks {expected}");
        }
    }

    #[test]
    fn the_policy_permits_requests_to_the_ingress() {
        let policy = |url: &'static str| {
            let policy = content_security_policy(Some(&Uri::from_static(url)));
            between(policy.to_str().expect("printable"), "connect-src ", ";").to_owned()
        };
        assert_eq!(policy("https://run.example:8443/x"), "'self' https://run.example:8443");
        assert_eq!(policy("http://[::1]:8080/"), "'self' http://[::1]:8080");
        assert_eq!(policy("/relative"), "'self'");
        assert_eq!(policy("ftp://run.example/"), "'self'");
    }

    #[test]
    fn the_document_loads_nothing_else() {
        for attribute in [" src=\"", "@import", "url(http"] {
            let markup = DOCUMENT.split("<script>").next().expect("a head");
            assert!(!markup.contains(attribute), "{attribute}");
        }
        assert!(etag().to_str().expect("printable").len() > 16);
    }
}
