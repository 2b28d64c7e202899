//! Creates the HTTP clients of all commands. Start at [`client`].

use std::net::IpAddr;

use reqwest::{Client, ClientBuilder, Url};

/// A client for `urls`, with the settings of `configure`.
///
/// Reading the certificate authorities of the system takes most of the time of a short command, and small container
/// images have none. Plain HTTP on this machine therefore skips them, and without them only HTTPS fails.
pub(crate) fn client<'a>(
    urls: impl IntoIterator<Item = &'a str>,
    configure: impl Fn(ClientBuilder) -> ClientBuilder,
) -> reqwest::Result<Client> {
    // A proxy for the internet would not reach a server on this machine.
    let builder = || configure(Client::builder().no_proxy());
    // A server elsewhere may redirect to HTTPS.
    let is_plain = |url: &str| Url::parse(url).is_ok_and(|url| url.scheme() == "http" && is_local(&url));
    if !urls.into_iter().all(is_plain)
        && let Ok(client) = builder().build()
    {
        return Ok(client);
    }
    builder().tls_certs_only([]).build()
}

/// Whether a URL names this machine.
pub(crate) fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
