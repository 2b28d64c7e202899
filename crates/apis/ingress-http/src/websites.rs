//! Decides which web pages may use the ingress. Start at [`Websites::check`].
//!
//! CORS only keeps a page from reading a response. A browser sends many requests without asking, such as a `POST` without
//! a body or the `GET` of an image, and each of them could run a handler. So the ingress refuses the request itself.
//! Programs other than browsers are not restricted.

use std::net::SocketAddr;
use std::sync::Arc;

use abide_access::Action;
use abide_access::browser::{FORWARDED_HOST, SEC_FETCH_SITE, authority, is_browser, is_proxied, text, unknown_host};
use abide_input::address::{host_of, is_loopback};
use abide_input::origin::OriginPattern;
use http::{HeaderMap, HeaderName, Method, Request, Uri, header};

use crate::error::IngressError;
use crate::registry;

const SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");
const SEC_FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");
/// Marks a request with which a browser loads a link ahead, before any click.
const SEC_PURPOSE: HeaderName = HeaderName::from_static("sec-purpose");
/// The origin that a browser sends for a file or a sandbox.
const HIDDEN_ORIGIN: &str = "null";

/// The pages that may use the ingress, besides those of localhost and of the host that a request names.
#[derive(Clone)]
pub struct Websites {
    /// Those that an operator has allowed.
    pub allowed: Vec<OriginPattern>,
    /// The public names and the IP addresses of this node.
    pub hosts: Vec<String>,
    /// Returns the URLs of the admin APIs of all nodes, which serve the web UI.
    pub web_uis: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// The TCP port of the ingress.
    pub port: Option<u16>,
}

impl Default for Websites {
    fn default() -> Self {
        Self { allowed: Vec::new(), hosts: Vec::new(), web_uis: Arc::new(Vec::new), port: None }
    }
}

/// What has made a browser send a request.
enum Initiator {
    /// A link or the address bar; or a page with the origin of the ingress.
    UserOrOwnPage,
    /// A page with this origin.
    Page(String),
    /// A page that hides its origin.
    UnknownPage,
}

impl Websites {
    /// Rejects a request that a page of another website has caused. `peer` is `None` for a Unix socket.
    pub(crate) fn check<B>(&self, request: &Request<B>, peer: Option<SocketAddr>) -> Result<(), IngressError> {
        if !is_browser(request.headers()) {
            return Ok(());
        }
        match initiator(request.method(), request.headers()) {
            Initiator::Page(origin) if self.is_listed(&origin) => Ok(()),
            Initiator::Page(origin) if !self.is_own(&origin, request) => Err(IngressError::ForbiddenOrigin(origin)),
            Initiator::UnknownPage if self.is_listed(HIDDEN_ORIGIN) => Ok(()),
            Initiator::UnknownPage => Err(IngressError::HiddenOrigin),
            Initiator::Page(_) | Initiator::UserOrOwnPage => self.check_host(request, peer),
        }
    }

    fn is_listed(&self, origin: &str) -> bool {
        self.allowed.iter().any(|allowed| allowed.matches(origin))
    }

    /// Whether a page belongs to the machine of the browser, to the host that the request names, or to a web UI.
    fn is_own<B>(&self, origin: &str, request: &Request<B>) -> bool {
        let headers = request.headers();
        if text(headers, &SEC_FETCH_SITE) == Some("same-origin") {
            return true;
        }
        // The origin `null` is that of a file, but any page can get it in a sandbox.
        let Some((_, page)) = origin.split_once("://") else {
            return false;
        };
        let host = host_of(page);
        let named = authority(request.uri(), headers).into_iter().chain(text(headers, &FORWARDED_HOST));
        let mut hosts = named.map(host_of).chain(self.hosts.iter().map(String::as_str));
        is_loopback(host)
            || host.ends_with(".localhost")
            || hosts.any(|own| own.eq_ignore_ascii_case(host))
            || (self.web_uis)().iter().filter_map(|url| origin_of(url)).any(|ui| ui.eq_ignore_ascii_case(origin))
    }

    /// Rejects a website whose name resolves to this node, where it would gain from the address of the browser.
    fn check_host<B>(&self, request: &Request<B>, peer: Option<SocketAddr>) -> Result<(), IngressError> {
        let Some(host) = unknown_host(request.uri(), request.headers(), &self.hosts) else {
            return Ok(());
        };
        let named = authority(request.uri(), request.headers()).unwrap_or(host);
        let is_listed = |scheme| self.is_listed(&format!("{scheme}://{named}"));
        // Such a page can set the headers of a proxy itself. But a proxy on this machine has another port.
        let has_own_port = self.port.is_some_and(|port| named.ends_with(&format!(":{port}")));
        let is_direct = has_own_port || !is_proxied(request.headers());
        let is_local = peer.is_some_and(|peer| peer.ip().to_canonical().is_loopback());
        let needs_trust = registry::action(request.uri().path()) != Action::Call;
        let is_exposed = is_direct && (is_local || needs_trust);
        if is_exposed && !is_listed("http") && !is_listed("https") {
            return Err(IngressError::UnknownHost(host.to_owned()));
        }
        Ok(())
    }
}

/// Browsers name the origin of a page in each request that is not a `GET`, and in each whose response a script may read.
fn initiator(method: &Method, headers: &HeaderMap) -> Initiator {
    if let Some(origin) = headers.get(header::ORIGIN) {
        return Initiator::Page(String::from_utf8_lossy(origin.as_bytes()).into_owned());
    }
    let referer = text(headers, &header::REFERER).and_then(origin_of);
    let accept = text(headers, &header::ACCEPT).unwrap_or_default();
    let is_from_user_or_own_page = match text(headers, &SEC_FETCH_SITE) {
        Some("same-origin" | "none") => true,
        Some(_) => is_link(headers),
        // A browser would have named the origin. It also sends no mode without a site, as the `fetch` of Node.js does.
        None if !method.is_safe() || headers.contains_key(SEC_FETCH_MODE) => true,
        // Without TLS, a browser says less. Programs such as PowerShell only call themselves Mozilla.
        None => {
            let is_from_page =
                referer.is_some() || accept.starts_with("image/") || headers.contains_key(header::ACCEPT_LANGUAGE);
            accept.starts_with("text/html") || !is_from_page
        }
    };
    if is_from_user_or_own_page {
        Initiator::UserOrOwnPage
    } else {
        referer.map_or(Initiator::UnknownPage, Initiator::Page)
    }
}

/// Whether the browser is going to show the response in a window of its own.
fn is_link(headers: &HeaderMap) -> bool {
    text(headers, &SEC_FETCH_MODE) == Some("navigate")
        && text(headers, &SEC_FETCH_DEST).is_none_or(|destination| destination == "document")
        && !headers.contains_key(SEC_PURPOSE)
}

fn origin_of(url: &str) -> Option<String> {
    let url: Uri = url.parse().ok()?;
    Some(format!("{}://{}", url.scheme_str()?, url.authority()?))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    const LOCAL: &str = "127.0.0.1:1";
    const REMOTE: &str = "10.0.0.7:1";
    const BROWSER: &str = "user-agent: Mozilla/5.0";

    /// Checks a request with headers in the format `name: value`.
    fn outcome_at(path: &str, peer: &str, headers: &[&str]) -> &'static str {
        let websites = Websites {
            allowed: vec!["https://shop.example".parse().unwrap()],
            hosts: vec!["abide.example".to_owned()],
            web_uis: Arc::new(|| vec!["http://node2.example:9070/".to_owned()]),
            port: Some(8080),
        };
        let mut request = Request::get(path);
        for line in headers {
            let (name, value) = line.split_once(": ").unwrap();
            request = request.header(name, value);
        }
        match websites.check(&request.body(()).unwrap(), peer.parse().ok()) {
            Ok(()) => "allowed",
            Err(IngressError::UnknownHost(_)) => "unknown host",
            Err(_) => "other website",
        }
    }

    fn outcome(peer: &str, headers: &[&str]) -> &'static str {
        outcome_at("/Account/ada/close", peer, headers)
    }

    #[test]
    fn scripts_may_call_only_from_the_known_origins() {
        let of = |origin: &str| outcome(REMOTE, &["host: calls.example:8080", &format!("origin: {origin}")]);
        for origin in [
            "http://localhost:3000",
            "http://127.0.0.1:5173",
            "http://[::1]:3000",
            "http://shop.localhost",
            "https://calls.example",
            "https://abide.example",
            "http://node2.example:9070",
            "https://shop.example",
        ] {
            assert_eq!(of(origin), "allowed", "{origin}");
        }
        for origin in ["https://other.example", "null", "http://localhost.other.example", "http://node2.example:81"] {
            assert_eq!(of(origin), "other website", "{origin}");
        }
        let behind_proxy = ["host: node1:8080", "x-forwarded-host: app.example", "origin: https://app.example"];
        assert_eq!(outcome(REMOTE, &behind_proxy), "allowed");
    }

    #[test]
    fn links_work_but_what_another_page_embeds_does_not() {
        let of = |headers: &[&str]| {
            outcome(LOCAL, &[&["host: localhost:8080", "sec-fetch-site: cross-site"], headers].concat())
        };
        let link = ["sec-fetch-mode: navigate", "sec-fetch-dest: document"];
        let image = ["sec-fetch-mode: no-cors", "sec-fetch-dest: image"];
        assert_eq!(of(&link), "allowed");
        assert_eq!(of(&[link[0], link[1], "sec-purpose: prefetch"]), "other website");
        assert_eq!(of(&[link[0], link[1], "origin: https://other.example"]), "other website", "a form");
        assert_eq!(of(&[link[0], "sec-fetch-dest: iframe"]), "other website");
        assert_eq!(of(&image), "other website");
        assert_eq!(of(&[image[0], image[1], "referer: https://other.example/"]), "other website");
        assert_eq!(of(&[image[0], image[1], "referer: https://shop.example/cart"]), "allowed");
    }

    #[test]
    fn a_browser_without_tls_is_told_from_a_program() {
        let of = |headers: &[&str]| outcome(REMOTE, &[&["host: 10.0.0.1:8080", BROWSER], headers].concat());
        assert_eq!(of(&[]), "allowed", "PowerShell");
        assert_eq!(of(&["accept: */*", "accept-language: *", "sec-fetch-mode: cors"]), "allowed", "Node.js");
        assert_eq!(of(&["accept: text/html,*/*", "referer: http://mail.example/"]), "allowed");
        assert_eq!(of(&["accept: */*", "referer: http://10.0.0.1:3000/"]), "allowed");
        assert_eq!(of(&["accept: image/avif"]), "other website");
        assert_eq!(of(&["accept: */*", "referer: http://other.example/"]), "other website");
        assert_eq!(of(&["accept: */*", "accept-language: en"]), "other website");
    }

    #[test]
    fn a_post_without_an_origin_comes_from_a_program() {
        let request =
            Request::post("/Greeter/greet").header("user-agent", "Mozilla/5.0").header("accept-language", "en");
        assert!(Websites::default().check(&request.body(()).unwrap(), REMOTE.parse().ok()).is_ok());
    }

    #[test]
    fn the_wildcard_allows_a_page_that_hides_its_origin() {
        let image = Request::get("/Mail/opened").header("sec-fetch-site", "cross-site").body(()).unwrap();
        let websites = Websites { allowed: vec!["*".parse().unwrap()], ..Websites::default() };
        assert!(websites.check(&image, REMOTE.parse().ok()).is_ok());
        assert!(Websites::default().check(&image, REMOTE.parse().ok()).is_err());
    }

    #[test]
    fn a_website_that_resolves_to_this_machine_is_rejected() {
        let rebound = ["host: other.example:8080", "origin: http://other.example:8080"];
        let forwarded = "x-forwarded-for: 10.0.0.7";
        assert_eq!(outcome(LOCAL, &rebound), "unknown host");
        assert_eq!(outcome(LOCAL, &[rebound[0], BROWSER]), "unknown host");
        assert_eq!(outcome(LOCAL, &[rebound[0], rebound[1], forwarded]), "unknown host");
        assert_eq!(outcome_at("/api/v1/registry/instances", REMOTE, &rebound), "unknown host");
        assert_eq!(outcome(LOCAL, &[rebound[0], "user-agent: curl/8"]), "allowed");
        assert_eq!(outcome(LOCAL, &["host: app.example", "origin: https://app.example", forwarded]), "allowed");
        assert_eq!(outcome(LOCAL, &["host: abide.example:8080", BROWSER]), "allowed");
        assert_eq!(outcome(LOCAL, &["host: shop.example", BROWSER]), "allowed");
    }
}
