//! TLS for connections to deployments.

use std::sync::{Arc, OnceLock};

use abide_schema::HttpVersion;
use rustls::CertificateError::{BadSignature, UnknownIssuer};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::connection::address::Address;
use crate::connection::quick_ack::QuickAckStream;

/// Negotiates TLS and one of the given HTTP versions. The system's certificate store must trust the
/// certificate of the endpoint.
pub(crate) async fn wrap(
    address: &Address,
    stream: QuickAckStream,
    versions: &[HttpVersion],
) -> Result<TlsStream<QuickAckStream>, String> {
    let name = ServerName::try_from(address.host().to_owned())
        .map_err(|error| format!("invalid TLS server name '{}': {error}", address.host()))?;
    let mut config = config()?;
    config.alpn_protocols = versions.iter().map(|version| alpn(*version).to_vec()).collect();
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        let is_untrusted = matches!(cause, Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)));
        let advice =
            if is_untrusted { "; after you add an authority to a node's machine, restart the node" } else { "" };
        format!("TLS with {} failed: {error}{advice}", address.shown())
    })
}

/// The negotiated version. Endpoints without ALPN use HTTP/1.1.
pub(crate) fn negotiated(stream: &TlsStream<QuickAckStream>) -> HttpVersion {
    match stream.get_ref().1.alpn_protocol() {
        Some(protocol) if protocol == alpn(HttpVersion::Http2) => HttpVersion::Http2,
        _ => HttpVersion::Http11,
    }
}

const fn alpn(version: HttpVersion) -> &'static [u8] {
    match version {
        HttpVersion::Http11 => b"http/1.1",
        HttpVersion::Http2 => b"h2",
    }
}

/// The TLS configuration. It is created once, because reading the certificate store is slow.
fn config() -> Result<ClientConfig, String> {
    static CONFIG: OnceLock<Result<ClientConfig, String>> = OnceLock::new();
    CONFIG.get_or_init(load).clone()
}

fn load() -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| format!("cannot configure TLS: {error}"))?
        .with_root_certificates(roots)
        .with_no_client_auth())
}
