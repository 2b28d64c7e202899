//! Protects the admin API from other websites, whose scripts run in the browsers of operators.
//!
//! A browser sends many requests of a script without asking the server for permission, for example a `POST` without a
//! body. And a website can let its own name resolve to the address of a node (DNS rebinding): its scripts then have the
//! same origin as the admin API. Programs other than browsers are not restricted. Start at [`check`].

use abide_access::browser::{FORWARDED_HOST, SEC_FETCH_SITE, authority, is_browser, text, unknown_host};
use http::{HeaderMap, HeaderValue, Method, Uri, header};

use crate::error::AdminError;

/// Rejects requests that another website makes a browser send. `hosts` are the public names of the admin API.
pub(crate) fn check(method: &Method, uri: &Uri, headers: &HeaderMap, hosts: &[String]) -> Result<(), AdminError> {
    if !is_browser(headers) {
        return Ok(());
    }
    if let Some(host) = unknown_host(uri, headers, hosts) {
        return Err(AdminError::UnknownHost(host.to_owned()));
    }
    // Links from other websites still work.
    if method.is_safe() || is_same_site(headers, authority(uri, headers)) { Ok(()) } else { Err(AdminError::CrossSite) }
}

fn is_same_site(headers: &HeaderMap, host: Option<&str>) -> bool {
    let origin = text(headers, &header::ORIGIN);
    match headers.get(SEC_FETCH_SITE).map(HeaderValue::as_bytes) {
        Some(site) => site == b"same-origin" || site == b"none",
        // Old browsers, and addresses without TLS. Proxies can replace the host.
        None => origin.is_none_or(|origin| {
            let origin = origin.split_once("://").map(|(_, authority)| authority);
            let forwarded = text(headers, &FORWARDED_HOST);
            origin.is_some() && (origin == host || origin == forwarded)
        }),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    /// Checks a request with headers in the format `name: value`.
    fn outcome(method: &str, headers: &[&str]) -> &'static str {
        let headers = headers.iter().map(|line| {
            let (name, value) = line.split_once(": ").unwrap();
            (name.parse().unwrap(), value.parse().unwrap())
        });
        let headers: HeaderMap = headers.collect();
        let hosts = ["abide.example.com".to_owned()];
        let method = method.parse().unwrap();
        match check(&method, &Uri::from_static("/query"), &headers, &hosts) {
            Ok(()) => "allowed",
            Err(AdminError::UnknownHost(_)) => "unknown host",
            Err(_) => "cross-site",
        }
    }

    #[test]
    fn a_website_that_resolves_to_the_node_is_rejected() {
        let browser = "user-agent: Mozilla/5.0";
        for host in [
            "localhost:9070",
            "10.0.0.7:9070",
            "[::1]:9070",
            "node1:9070",
            "abide.default.svc.cluster.local",
            "ABIDE.example.com",
        ] {
            assert_eq!(outcome("GET", &[browser, &format!("host: {host}")]), "allowed", "{host}");
        }
        for host in ["evil.com:9070", "localhost.evil.com", "a.svc.evil.com", "1.notlocal"] {
            let found = outcome("GET", &[browser, &format!("host: {host}")]);
            assert_eq!(found, "unknown host", "{host}");
        }
        assert_eq!(outcome("GET", &["user-agent: curl/8", "host: evil.com"]), "allowed");
    }

    #[test]
    fn scripts_of_other_websites_cannot_change_the_cluster() {
        let host = "host: 10.0.0.7:9070";
        let own = "origin: http://10.0.0.7:9070";
        let other = "origin: http://evil.com";
        assert_eq!(outcome("POST", &[host, own]), "allowed");
        assert_eq!(outcome("POST", &[host, other]), "cross-site");
        assert_eq!(outcome("POST", &[host, "origin: null"]), "cross-site");
        assert_eq!(outcome("GET", &[host, other]), "allowed");
        // Another port of the same machine.
        assert_eq!(outcome("POST", &[host, "origin: http://10.0.0.7:8080"]), "cross-site");
        assert_eq!(outcome("POST", &[host, other, "sec-fetch-site: cross-site"]), "cross-site");
        assert_eq!(outcome("POST", &[host, other, "sec-fetch-site: same-site"]), "cross-site");
        assert_eq!(outcome("POST", &[host, other, "sec-fetch-site: same-origin"]), "allowed");
        let forwarded = "x-forwarded-host: abide.example.com";
        assert_eq!(outcome("POST", &[host, "origin: https://abide.example.com", forwarded]), "allowed");
    }
}
