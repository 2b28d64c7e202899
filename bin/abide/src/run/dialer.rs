//! Opens the connections of `abide run --connect` to the nodes.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use abide_input::pem;
use abide_renewal::Renewable;
use abide_rpc::{Dialer, Dialing, Proxy, Stream, Tcp};
use abide_terminal::note;
use reqwest::Url;
use rustls::CertificateError::{BadSignature, UnknownIssuer};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::clients::is_local;
use crate::failure::Failure;

/// Connects to a URL, with TLS if its scheme is `https`.
#[derive(Debug)]
pub(super) struct NodeDialer {
    /// The authorities of `--cacert`. Without them, each connection trusts those that this machine has at that time.
    authorities: Option<Renewable<RootCertStore>>,
    /// The URLs that are reached through a proxy.
    proxies: BTreeMap<String, Proxy>,
}

impl NodeDialer {
    /// Trusts the authorities in a file, or else those of this machine.
    pub(super) fn new(addresses: &[String], authority: Option<&Path>) -> Result<Self, Failure> {
        let authorities =
            authority.map(|path| follow(path).map_err(Failure::cannot(&format!("read {}", path.display()))));
        let proxies = addresses
            .iter()
            .filter_map(|address| Some((address.clone(), proxy_for(address, |name| std::env::var(name).ok())?)));
        Ok(Self { authorities: authorities.transpose()?, proxies: proxies.collect() })
    }

    fn connector(&self) -> TlsConnector {
        let roots = match &self.authorities {
            Some(authorities) => authorities.get().expect("the file was usable"),
            None => Arc::new(system_roots()),
        };
        #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
        let provider = rustls::crypto::ring::default_provider();
        let config = ClientConfig::builder_with_provider(provider.into());
        let config = config.with_safe_default_protocol_versions().expect("ring supports the default versions");
        let mut config = config.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        TlsConnector::from(Arc::new(config))
    }
}

fn follow(path: &Path) -> io::Result<Renewable<RootCertStore>> {
    let parse = |contents: &[Vec<u8>]| -> io::Result<_> {
        let mut roots = RootCertStore::empty();
        for certificate in pem::certificates(&contents[0]).map_err(io::Error::other)? {
            roots.add(certificate).map_err(io::Error::other)?;
        }
        Ok(roots)
    };
    let authorities = Renewable::load(&path.display().to_string(), vec![path.to_owned()], parse)?;
    Ok(authorities.followed_with(|problem| note!("warning: {problem}")))
}

fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

impl Dialer for NodeDialer {
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a> {
        Box::pin(async move {
            let url = Url::parse(address).map_err(io::Error::other)?;
            let host = url.host_str().unwrap_or_default();
            let port = url.port_or_known_default().unwrap_or_default();
            let stream: Box<dyn Stream> = match self.proxies.get(address) {
                Some(proxy) => {
                    let stream = proxy.tunnel(host.trim_matches(['[', ']']), port).await.map_err(io::Error::other)?;
                    stream.set_nodelay(true)?;
                    Box::new(stream)
                }
                None => Tcp::default().dial(&format!("{host}:{port}")).await?,
            };
            if url.scheme() != "https" {
                return Ok(stream);
            }
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
            let secured = self.connector().connect(name, stream).await.map_err(|error| {
                // A new authority of the same name causes a bad signature.
                match error.get_ref().and_then(|cause| cause.downcast_ref()) {
                    Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)) => io::Error::other(
                        "its certificate is not trusted; set `--cacert`, or add its authority to that file",
                    ),
                    _ => error,
                }
            });
            Ok(Box::new(secured?) as Box<dyn Stream>)
        })
    }
}

/// The proxy that the environment names for a URL. Loopback never has one.
fn proxy_for(address: &str, environment: impl Fn(&str) -> Option<String>) -> Option<Proxy> {
    let url = Url::parse(address).ok().filter(|url| !is_local(url))?;
    let variable = |name: &str| {
        let mut values = [name.to_lowercase(), name.to_owned()].into_iter().filter_map(|name| environment(&name));
        values.find(|value| !value.trim().is_empty())
    };
    // A tunnel without TLS needs `CONNECT` too, which the proxy for HTTPS allows.
    let mut names = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY"].into_iter().skip(usize::from(url.scheme() == "https"));
    let (name, uri) = names.find_map(|name| Some((name, variable(name)?)))?;
    // Other programs read this variable too, and ignore the entries that they do not understand.
    let mut exceptions: Vec<_> = variable("NO_PROXY").unwrap_or_default().split(',').map(str::to_owned).collect();
    exceptions.retain(|entry| Proxy::new(&uri, std::slice::from_ref(entry)).is_ok());
    let proxy = Proxy::new(&uri, &exceptions);
    let proxy = proxy.inspect_err(|error| note!("warning: connecting to {address} without {name}: {error}")).ok()?;
    proxy.is_for(url.host_str()?.trim_matches(['[', ']']), url.port_or_known_default()?).then_some(proxy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_names_the_proxy_except_for_loopback() {
        let variables = BTreeMap::from([
            ("HTTPS_PROXY", "secure:3128"),
            ("http_proxy", "plain:80"),
            ("NO_PROXY", "http://odd,.svc"),
        ]);
        for (address, expected) in [
            ("https://abide.example:9090", "Some(Proxy(secure:3128))"),
            ("http://abide.example:9090", "Some(Proxy(plain:80))"),
            ("https://abide.svc:9090", "None"),
            ("https://localhost:9090", "None"),
            ("http://127.0.0.2:9090", "None"),
        ] {
            let proxy = proxy_for(address, |name| variables.get(name).map(|value| (*value).to_owned()));
            assert_eq!(format!("{proxy:?}"), expected, "{address}");
        }
    }
}
