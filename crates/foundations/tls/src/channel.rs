//! gRPC connections with TLS. Start at [`connect_channel`].

use std::io;
use std::sync::Arc;

use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint, Error};
use tower::service_fn;

use crate::certificates::Certificates;
use crate::resolver::open;
use crate::stream::Stream;
use crate::tls::Tls;

/// Connects to another node, with TLS if it is set.
///
/// # Errors
/// The node does not respond, or has no valid certificate.
pub async fn connect_channel(endpoint: &Endpoint, tls: Option<Arc<Tls>>) -> Result<Channel, Error> {
    let connector = service_fn(move |uri: Uri| {
        let tls = tls.clone();
        async move {
            let open = || open(authority(&uri));
            let stream = match tls {
                Some(tls) => tls.connect(open).await,
                None => open().await.map(Stream::plain),
            };
            stream.map(TokioIo::new)
        }
    });
    endpoint.connect_with_connector(connector).await
}

/// Connects to a node whose certificate must contain the host of the endpoint.
///
/// # Errors
/// The node does not respond, or has no valid certificate.
pub async fn connect_channel_as_client(endpoint: &Endpoint, certificates: Arc<Certificates>) -> Result<Channel, Error> {
    let connector = service_fn(move |uri: Uri| {
        let certificates = Arc::clone(&certificates);
        async move {
            let host = uri.host().unwrap_or_default();
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            let stream: io::Result<Stream<TcpStream>> = certificates.connect(name, open(authority(&uri)).await?).await;
            stream.map(TokioIo::new)
        }
    });
    endpoint.connect_with_connector(connector).await
}

fn authority(uri: &Uri) -> &str {
    uri.authority().map_or("", |authority| authority.as_str())
}
