//! What the headers of a browser say about a request, for the ingress and the admin API.
//!
//! A website can let its own name resolve to the address of a node (DNS rebinding). Its scripts then have the same origin
//! as that node, and come from the machine of the browser. Start at [`unknown_host`].

use std::net::IpAddr;

use abide_input::address::host_of;
use http::{HeaderMap, HeaderName, Uri, header};

/// How the page that has caused a request relates to its target. Browsers send it only to `https` and to localhost.
pub const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// Set by proxies. Scripts of other websites cannot set it without permission.
pub const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

/// Domains that cannot be registered. Kubernetes uses `svc` and `cluster.local`.
const INTERNAL_DOMAINS: &[&str] = &["localhost", "local", "internal", "svc", "home.arpa"];

/// The host that a request names, if it could belong to another website. `known` are the public names of the node.
pub fn unknown_host<'a>(uri: &'a Uri, headers: &'a HeaderMap, known: &[String]) -> Option<&'a str> {
    let host = host_of(authority(uri, headers)?);
    let is_known = is_internal(host) || known.iter().any(|known| known.eq_ignore_ascii_case(host));
    (!is_known).then_some(host)
}

/// Whether a request may come from a browser, which sends none of these signs with every request.
pub fn is_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT);
    headers.contains_key(SEC_FETCH_SITE)
        || headers.contains_key(header::ORIGIN)
        || agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
}

/// Whether a request says that a proxy has passed it on.
pub fn is_proxied(headers: &HeaderMap) -> bool {
    crate::trust::is_forwarded(headers) || headers.contains_key(FORWARDED_HOST)
}

/// The host and the port that a request names.
pub fn authority<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> Option<&'a str> {
    text(headers, &header::HOST).or(uri.authority().map(|authority| authority.as_str()))
}

/// The value of a header, if it is text.
pub fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Whether a host cannot belong to another website: an IP address, a name without a domain, or an internal domain.
fn is_internal(host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let is_below = |domain: &&str| host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
    host.parse::<IpAddr>().is_ok() || !host.contains('.') || INTERNAL_DOMAINS.iter().any(is_below)
}
