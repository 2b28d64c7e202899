//! Connects to deployments or to nodes through an HTTP proxy.
//!
//! Each connection uses a tunnel (`CONNECT`), because proxies forward neither HTTP/2 without TLS nor bidirectional
//! streams. `hyper-util` matches the exceptions. Its `Tunnel` is not used, because it drops the bytes that arrive with
//! the proxy's response, such as the first frame of an HTTP/2 server, and it hides each status except 407.

use std::net::IpAddr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Uri;
use http::uri::Scheme;
use hyper_util::client::proxy::matcher::Matcher;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Maximum size of the head of a proxy's response.
const HEAD_BYTES_MAX: usize = 16 * 1024;

/// Why a proxy cannot be used. Does not contain the URI, which may include a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// The address of the proxy does not have the form `http://host:port`.
    #[error("expected an address like http://proxy:3128, which can have USER:PASSWORD@ before the host")]
    Uri,
    /// An exception is neither a host nor a range of addresses.
    #[error("invalid exception '{0}': expected a host, a domain, a range such as 10.0.0.0/8, or '*'")]
    Exception(String),
}

/// An HTTP proxy, and the hosts that do not use it.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    host: String,
    port: u16,
    /// User and password, encoded with base64.
    credentials: Option<String>,
    exceptions: Vec<Exception>,
}

/// Hosts that do not use the proxy, at one port or at all.
#[derive(Clone, PartialEq, Eq)]
struct Exception {
    /// An entry of a [`Matcher`], which knows no ports.
    hosts: String,
    port: Option<u16>,
}

impl std::fmt::Debug for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Proxy({}:{})", self.host, self.port)
    }
}

impl Proxy {
    /// Creates a proxy at `uri`. It is not used for the hosts in `exceptions` and their subdomains. Both
    /// can be written as in the variables `HTTPS_PROXY` and `NO_PROXY`.
    ///
    /// # Errors
    /// The address or an exception is invalid.
    pub fn new(uri: &str, exceptions: &[String]) -> Result<Self, ProxyError> {
        let scheme = if uri.contains("://") { "" } else { "http://" };
        let parsed: Uri = format!("{scheme}{}", uri.trim()).parse().map_err(|_| ProxyError::Uri)?;
        let authority = parsed.authority().ok_or(ProxyError::Uri)?;
        let is_bare = matches!(parsed.path(), "" | "/") && parsed.query().is_none();
        if parsed.scheme() != Some(&Scheme::HTTP) || !is_bare {
            return Err(ProxyError::Uri);
        }
        let credentials = authority.as_str().rsplit_once('@');
        let names =
            exceptions.iter().flat_map(|list| list.split([',', ' ', '\t', '\r', '\n'])).filter(|name| !name.is_empty());
        let exceptions = names.map(|name| Exception::parse(name).ok_or_else(|| ProxyError::Exception(name.to_owned())));
        Ok(Self {
            host: authority.host().trim_start_matches('[').trim_end_matches(']').to_owned(),
            port: authority.port_u16().unwrap_or(80),
            credentials: credentials.map(|(user, _)| BASE64_STANDARD.encode(Vec::from_iter(percent_decode_str(user)))),
            exceptions: exceptions.collect::<Result<_, _>>()?,
        })
    }

    /// Whether to use the proxy for `host`.
    pub fn is_for(&self, host: &str, port: u16) -> bool {
        let exceptions = self.exceptions.iter().filter(|exception| exception.port.is_none_or(|own| own == port));
        let hosts = Vec::from_iter(exceptions.map(|exception| exception.hosts.as_str())).join(",");
        let matcher = Matcher::builder().all(authority(&self.host, self.port)).no(hosts).build_lossy();
        let destination = format!("http://{}", authority(host, port)).parse::<Uri>();
        destination.ok().is_none_or(|destination| matcher.intercept(&destination).is_some())
    }

    /// Opens a tunnel to a host and port.
    ///
    /// # Errors
    /// Why the proxy has not opened it.
    pub async fn tunnel(&self, to: &str, to_port: u16) -> Result<TcpStream, String> {
        let Self { host, port, .. } = self;
        let failed = |what: &str| format!("the proxy {host}:{port} {what}");
        let broken = |error: std::io::Error| failed(&format!("is unreachable: {error}"));
        let mut stream = TcpStream::connect((host.as_str(), *port)).await.map_err(broken)?;
        let target = authority(to, to_port);
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nhost: {target}\r\n");
        if let Some(credentials) = &self.credentials {
            request.push_str(&format!("proxy-authorization: Basic {credentials}\r\n"));
        }
        request.push_str("\r\n");
        stream.write_all(request.as_bytes()).await.map_err(broken)?;
        let mut head = Vec::new();
        // Read byte by byte, because the bytes after the head belong to the tunnel.
        while !head.ends_with(b"\r\n\r\n") {
            if head.len() >= HEAD_BYTES_MAX {
                return Err(failed("sent an invalid response"));
            }
            let byte = stream.read_u8().await.map_err(broken)?;
            head.push(byte);
        }
        let line = head.split(|byte| *byte == b'\r').next().unwrap_or_default();
        let line = String::from_utf8_lossy(line);
        match line.split(' ').nth(1) {
            Some(status) if status.len() == 3 && status.starts_with('2') => Ok(stream),
            _ => Err(failed(&format!("rejected a tunnel to {target}: {line}"))),
        }
    }
}

impl Exception {
    fn parse(text: &str) -> Option<Self> {
        if let Some(hosts) = hosts(text) {
            return Some(Self { hosts, port: None });
        }
        let (name, port) = text.rsplit_once(':')?;
        Some(Self { hosts: hosts(name)?, port: Some(port.parse().ok()?) })
    }
}

/// Checks an entry for a [`Matcher`], which would take any text for a domain.
fn hosts(text: &str) -> Option<String> {
    let bare = text.trim_matches(['[', ']']);
    if text == "*" || bare.parse::<IpNet>().is_ok() || bare.parse::<IpAddr>().is_ok() {
        return Some(bare.to_owned());
    }
    let domain = text.trim_start_matches('*').trim_matches('.');
    let is_valid = !domain.is_empty() && !domain.contains(['/', '@', ':']);
    is_valid.then(|| domain.to_owned())
}

fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    fn owned(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn exceptions_match_hosts_and_their_subdomains() {
        let proxy = Proxy::new("http://p:1", &owned(&["localhost", ".Corp.example", "10.0.0.1"]));
        let proxy = proxy.unwrap();
        for (host, through) in [
            ("localhost", false),
            ("corp.example", false),
            ("a.corp.EXAMPLE", false),
            ("notcorp.example", true),
            ("10.0.0.1", false),
            ("110.0.0.1", true),
            ("example", true),
        ] {
            assert_eq!(proxy.is_for(host, 80), through, "{host}");
        }
        let none = Proxy::new("http://p:1/", &owned(&["*"])).unwrap();
        assert!(!none.is_for("anything", 80));
        assert!(!none.is_for("10.0.0.1", 80));
        assert!(Proxy::new("[::1]:3128", &[]).unwrap().is_for("fd00::2", 80));
    }

    #[test]
    fn the_spellings_of_other_programs_are_accepted() {
        let exceptions = owned(&["10.96.0.0/12, *.svc,shop:9080,", "::1 [fd00::2]:443 fe80::/10", "cluster.local."]);
        let proxy = Proxy::new(" me:p%40ss@proxy:3128 ", &exceptions).unwrap();
        assert_eq!(proxy.credentials, Some(BASE64_STANDARD.encode("me:p@ss")));
        let direct = [
            ("10.100.0.1", 1),
            ("a.b.svc", 1),
            ("shop", 9080),
            ("::1", 1),
            ("fd00::2", 443),
            ("fe80::5", 1),
            ("a.cluster.local.", 1),
        ];
        for (host, port) in direct {
            assert!(!proxy.is_for(host, port), "{host}");
        }
        for (host, port) in [("10.112.0.1", 1), ("shop", 80), ("fd00::2", 80)] {
            assert!(proxy.is_for(host, port), "{host}");
        }
    }

    #[test]
    fn invalid_proxies_are_rejected() {
        for uri in ["https://p:1", "http://p:1/path", "socks5://p:1", ""] {
            assert_eq!(Proxy::new(uri, &[]), Err(ProxyError::Uri), "{uri}");
        }
        let error = Proxy::new("http://p:1", &owned(&["10.0.0.0/80"])).unwrap_err();
        assert_eq!(error, ProxyError::Exception("10.0.0.0/80".to_owned()));
    }

    /// Connects through a proxy that sends `answer`. Returns its request and the data of the
    /// tunnel.
    async fn through(uri_user: &str, answer: &'static str) -> (String, Result<String, String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let proxy = tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut asked = Vec::new();
            while !asked.ends_with(b"\r\n\r\n") {
                asked.push(socket.read_u8().await.unwrap());
            }
            socket.write_all(answer.as_bytes()).await.unwrap();
            String::from_utf8(asked).unwrap()
        });
        let uri = format!("http://{uri_user}127.0.0.1:{port}");
        let proxy_of = Proxy::new(&uri, &[]).unwrap();
        let tunnel = async {
            let mut socket = proxy_of.tunnel("service.example", 9080).await?;
            let mut rest = String::new();
            socket.read_to_string(&mut rest).await.map_err(|error| error.to_string())?;
            Ok(rest)
        };
        let outcome = tunnel.await;
        (proxy.await.unwrap(), outcome)
    }

    #[tokio::test]
    async fn the_tunnel_starts_after_the_head_of_the_response() {
        let (asked, rest) = through("me:secret@", "HTTP/1.1 200 OK\r\nvia: p\r\n\r\nhello").await;
        assert_eq!(
            asked,
            "CONNECT service.example:9080 HTTP/1.1\r\nhost: service.example:9080\r\nproxy-authorization: Basic bWU6c2VjcmV0\r\n\r\n"
        );
        assert_eq!(rest.unwrap(), "hello");
    }

    #[tokio::test]
    async fn errors_contain_the_response_of_the_proxy() {
        let (_, refused) = through("", "HTTP/1.1 407 Proxy Authentication Required\r\n\r\n").await;
        let reason = refused.unwrap_err();
        assert!(
            reason.ends_with("rejected a tunnel to service.example:9080: HTTP/1.1 407 Proxy Authentication Required"),
            "{reason}"
        );
    }
}
