//! Opens connections to metadata servers: with HTTP/2, or in a simulation. Start at [`Connector`].

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use abide_tls::{Tls, connect_channel};
use abide_types::error_chain;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response};
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

/// A connection to one metadata server, which sends a request and returns the response.
pub type Channel = BoxCloneSyncService<Request<Body>, Response<Body>, ChannelError>;

/// Why no response was received.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ChannelError(#[source] Box<dyn std::error::Error + Send + Sync>);

impl ChannelError {
    /// Wraps an error of the transport.
    pub fn new(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self(error.into())
    }
}

/// Opens connections.
pub trait Connector: fmt::Debug + Send + Sync + 'static {
    /// Connects to a `host:port`. Errors contain the address.
    fn connect(&self, address: &str) -> BoxFuture<'static, Result<Channel, String>>;
}

/// Opens HTTP/2 connections.
#[derive(Debug, Default)]
pub struct Http2 {
    /// The TLS configuration; `None` for unencrypted connections.
    pub tls: Option<Arc<Tls>>,
}

/// The interval of HTTP/2 pings. They detect a peer that has failed without closing its connections.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

impl Connector for Http2 {
    fn connect(&self, address: &str) -> BoxFuture<'static, Result<Channel, String>> {
        let address = address.to_owned();
        let tls = self.tls.clone();
        async move {
            let endpoint = Endpoint::from_shared(format!("http://{address}"))
                .map_err(|error| format!("invalid address '{address}': {error}"))?
                .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
                .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
                .keep_alive_while_idle(true);
            let channel = connect_channel(&endpoint, tls).await;
            let channel = channel.map_err(|error| format!("cannot connect to {address}: {}", error_chain(&error)))?;
            Ok(Channel::new(channel.map_err(ChannelError::new)))
        }
        .boxed()
    }
}
