//! A server that lets running steps finish after SIGTERM.
//!
//! The SDK's `HttpServer` handles only Ctrl-C, and waits for at most ten seconds.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::graceful::GracefulShutdown;
use restate_sdk::endpoint::Endpoint;
use restate_sdk::hyper::HyperEndpoint;
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};

/// The IP address in the variable HOST, such as 0.0.0.0, or else one that only this machine can reach.
pub(crate) fn host() -> IpAddr {
    let host = std::env::var("HOST").unwrap_or_default();
    // Some shells set HOST to the machine's name.
    host.parse().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// Returns after SIGTERM, when all requests have ended.
pub(crate) async fn serve(endpoint: Endpoint, address: SocketAddr) -> io::Result<()> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let listener = TcpListener::bind(address).await?;
    let handlers = HyperEndpoint::new(endpoint);
    let http = http2::Builder::new(TokioExecutor::new());
    let connections = GracefulShutdown::new();
    loop {
        let socket = tokio::select! {
            socket = accept(&listener) => socket,
            _ = sigterm.recv() => break,
        };
        let connection = http.serve_connection(TokioIo::new(socket), handlers.clone());
        tokio::spawn(connections.watch(connection));
    }
    drop(listener);
    // This sends GOAWAY, which asks Abide to continue each handler on another process.
    connections.shutdown().await;
    Ok(())
}

/// Tries again after an error, such as too many open files. To return it would cut all running steps.
async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((socket, _)) => return socket,
            Err(error) => eprintln!("cannot accept a connection: {error}"),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
