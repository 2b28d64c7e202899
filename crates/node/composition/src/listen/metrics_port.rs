//! Serves metrics on a separate port, for networks in which monitoring must not reach the node port.

use std::sync::Arc;

use abide_admin_ports::MetricsText;
use abide_listener::TcpPort;
use abide_tls::Tls;
use axum::Router;
use axum::routing::{MethodRouter, get};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::node_port::{self, NodePort};

/// The handler that returns the metrics as text.
pub(crate) fn route(metrics: &MetricsText) -> MethodRouter {
    let metrics = MetricsText::clone(metrics);
    get(move || async move { metrics() })
}

/// Serves `/metrics` until `stop` is cancelled.
pub(crate) async fn serve(listener: TcpPort, metrics: MetricsText, tls: Option<Arc<Tls>>, stop: CancellationToken) {
    // This port never gets a fabric, so connections of other nodes are closed.
    let (_, fabric) = watch::channel(None);
    let router = Router::new().route("/metrics", route(&metrics)).fallback(node_port::not_found);
    let port = NodePort { state: None, router, tls, fabric, stop };
    port.serve(listener).await;
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_node_status::ports::{self, Port};
    use std::net::SocketAddr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    async fn get(address: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        format!("{} {body}", head.split(' ').nth(1).unwrap())
    }

    #[tokio::test]
    async fn only_metrics_are_served() {
        let listener = ports::bind(Port::Metrics, "127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.main.local_addr().unwrap();
        let stop = CancellationToken::new();
        let metrics: MetricsText = Arc::new(|| "up 1\n".to_owned());
        let served = tokio::spawn(serve(listener, metrics, None, stop.clone()));
        assert_eq!(get(address, "/metrics").await, "200 up 1\n");
        assert_eq!(get(address, "/health").await, "404 not found\n");
        stop.cancel();
        served.await.unwrap();
    }
}
