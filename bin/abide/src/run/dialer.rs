//! Opens the connections of `abide run --connect` to the nodes.

use std::io;
use std::path::Path;
use std::sync::Arc;

use abide_rpc::{Dialer, Dialing, Stream, Tcp};
use reqwest::Url;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::failure::Failure;

/// Connects to a URL, with TLS if its scheme is `https`.
#[derive(Debug)]
pub(super) struct NodeDialer(Arc<ClientConfig>);

impl NodeDialer {
    /// Trusts the authorities in a file, or else those of this machine.
    pub(super) fn new(authority: Option<&Path>) -> Result<Self, Failure> {
        let mut roots = RootCertStore::empty();
        if let Some(path) = authority {
            let failed = Failure::cannot(&format!("read {}", path.display()));
            let read = std::fs::read(path).and_then(|bytes| {
                let text = abide_input::text::in_utf8(&bytes);
                let (added, _) = roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&text).flatten());
                if added == 0 { Err(io::Error::other("it contains no certificate")) } else { Ok(()) }
            });
            read.map_err(failed)?;
        } else {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
        let provider = rustls::crypto::ring::default_provider();
        let config = ClientConfig::builder_with_provider(provider.into());
        let config = config.with_safe_default_protocol_versions().expect("ring supports the default versions");
        let mut config = config.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self(Arc::new(config)))
    }
}

impl Dialer for NodeDialer {
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a> {
        Box::pin(async move {
            let url = Url::parse(address).map_err(io::Error::other)?;
            let (host, port) = (url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default());
            let stream = Tcp::default().dial(&format!("{host}:{port}")).await?;
            if url.scheme() != "https" {
                return Ok(stream);
            }
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
            let secured = TlsConnector::from(Arc::clone(&self.0)).connect(name, stream).await.map_err(|error| {
                let is_untrusted = error.to_string().contains("UnknownIssuer");
                if is_untrusted { io::Error::other("its certificate is not trusted; set `--cacert`") } else { error }
            });
            Ok(Box::new(secured?) as Box<dyn Stream>)
        })
    }
}
