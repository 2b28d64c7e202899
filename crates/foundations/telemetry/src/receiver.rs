//! Selects the port of an endpoint that names none. Start at [`Receiver::send`].
//!
//! The OTLP specification gives it the port of its scheme, but released configurations rely on the port of collectors.
//! That port has priority, because a web server at the other one could accept spans and discard them.

use std::time::Duration;

use http::HeaderMap;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SpanData;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::endpoint::Endpoint;
use crate::otlp::{Client, Error};
use crate::rejected::Rejected;

/// How long the port of collectors may take to accept a connection. Firewalls often drop it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long that port is skipped while only the other one works.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// The receiver of spans.
#[derive(Debug)]
pub(crate) struct Receiver {
    client: Client,
    collector: Option<Collector>,
}

/// The port of collectors.
#[derive(Debug)]
struct Collector {
    client: Client,
    address: (String, u16),
    state: Mutex<State>,
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// It has accepted spans, so the other port is never used.
    Confirmed,
    SkippedUntil(Instant),
}

impl Receiver {
    /// Does not connect yet.
    pub(crate) fn new(endpoint: &Endpoint, headers: &HeaderMap, resource: &Resource) -> Result<Self, Error> {
        let client = |endpoint: &Endpoint| Client::new(endpoint, headers.clone(), resource);
        let collector = match endpoint.collector_uri.clone() {
            Some(uri) => Some(Collector {
                address: (endpoint.host().to_owned(), uri.port_u16().unwrap_or_default()),
                client: client(&Endpoint { uri, ..endpoint.clone() })?,
                state: Mutex::new(State::SkippedUntil(Instant::now())),
            }),
            None => None,
        };
        let client = client(endpoint)?;
        Ok(Self { client, collector })
    }

    /// Sends a batch to the port that works.
    pub(crate) async fn send(&self, batch: Vec<SpanData>) -> Result<Rejected, Error> {
        let Some(collector) = &self.collector else {
            return self.client.send(batch).await;
        };
        let state = *collector.state.lock().await;
        match state {
            State::Confirmed => return collector.client.send(batch).await,
            State::SkippedUntil(at) if Instant::now() < at => return self.client.send(batch).await,
            State::SkippedUntil(_) => {}
        }
        if collector.is_open().await
            && let Ok(rejected) = collector.client.send(batch.clone()).await
        {
            *collector.state.lock().await = State::Confirmed;
            return Ok(rejected);
        }
        let rejected = self.client.send(batch).await?;
        *collector.state.lock().await = State::SkippedUntil(Instant::now() + PROBE_INTERVAL);
        Ok(rejected)
    }
}

impl Collector {
    async fn is_open(&self) -> bool {
        let connect = TcpStream::connect(self.address.clone());
        matches!(timeout(PROBE_TIMEOUT, connect).await, Ok(Ok(_)))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use http::{StatusCode, Uri};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;
    use crate::endpoint::Protocol;

    /// A server that answers all requests alike. The reason in its response is `name`.
    async fn server(status: StatusCode, name: &str) -> Uri {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri = format!("http://{}/", listener.local_addr().unwrap());
        let body = format!(r#"{{"partialSuccess":{{"errorMessage":"{name}"}}}}"#);
        let router = axum::Router::new().fallback(async move || (status, body));
        tokio::spawn(axum::serve(listener, router).into_future());
        uri.parse().unwrap()
    }

    #[tokio::test]
    async fn the_port_of_the_scheme_is_used_unless_that_of_collectors_works() {
        // Reserves a port that refuses connections.
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let refusing = format!("http://{}/", closed.local_addr().unwrap());
        for (collector, expected) in [
            (server(StatusCode::OK, "collector").await, "collector"),
            (server(StatusCode::NOT_FOUND, "other").await, "scheme"),
            (refusing.parse().unwrap(), "scheme"),
        ] {
            let endpoint = Endpoint {
                protocol: Protocol::HttpJson,
                uri: server(StatusCode::OK, "scheme").await,
                collector_uri: Some(collector),
            };
            let resource = Resource::builder_empty().build();
            let receiver = Receiver::new(&endpoint, &HeaderMap::new(), &resource).unwrap();
            for _ in 0..2 {
                assert_eq!(receiver.send(Vec::new()).await.unwrap().reason, expected);
            }
        }
    }
}
