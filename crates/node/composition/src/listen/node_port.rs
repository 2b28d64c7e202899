//! Serves the node port: connections of other nodes, gRPC, health checks and metrics share it.
//!
//! Start at [`NodePort::serve`]. The first bytes of a connection tell the protocols apart.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use abide_listener::{Closing, Connection, ConnectionLimit, HttpServer, Limits, Slot};
use abide_node_status::files;
use abide_node_status::state::NodeState;
use abide_rpc::{Fabric, Sniffed, sniff};
use abide_tls::{Role, Stream, Tls};
use axum::Router;
use axum::body::Body;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// How long a connection of another node waits for this node to join. Shorter than the handshake timeout of its peer.
const JOIN_TIMEOUT: Duration = Duration::from_millis(800);
/// Longer than a handshake between nodes. A connection that lasts longer belongs to a node of the cluster.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

/// How long a new connection may take to send the bytes that determine its protocol.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);

/// Connections to a port that serves only metrics.
const SCRAPERS_MAX: usize = 16;

/// The services behind the node port.
pub(crate) struct NodePort {
    /// gRPC, `/health` and `/metrics`.
    pub(crate) router: Arc<Router>,
    /// The part of it for clients without a certificate, if certificates are required.
    pub(crate) open_router: Arc<Router>,
    pub(crate) tls: Option<Arc<Tls>>,
    /// Knows the names of the nodes. `None` if the port is not for nodes.
    pub(crate) state: Option<Arc<NodeState>>,
    /// Set when the node has joined its cluster. Earlier connections wait up to [`JOIN_TIMEOUT`], because other nodes
    /// connect as soon as the metadata names this node.
    pub(crate) fabric: watch::Receiver<Option<Arc<Fabric>>>,
    pub(crate) stop: CancellationToken,
}

impl NodePort {
    /// Serves connections until [`NodePort::stop`] is cancelled.
    pub(crate) async fn serve(self, listener: TcpListener) {
        let stop = self.stop.clone();
        let limits = Limits {
            connections: match &self.state {
                Some(state) => files::budget(&state.config).node_port.clone(),
                None => ConnectionLimit::new(SCRAPERS_MAX),
            },
            // Requests of other nodes and of operators are short or make progress. Therefore a client with many
            // connections cannot keep others out.
            replace_busy: true,
            first_bytes_timeout: FIRST_BYTES_TIMEOUT,
            ..Limits::default()
        };
        let port = Arc::new(self);
        let http = Arc::new(HttpServer::new(None));
        abide_listener::serve(listener, limits, Closing::Abrupt, stop, |connection| {
            let port = Arc::clone(&port);
            let http = Arc::clone(&http);
            async move {
                let slot = connection.slot();
                slot.run(port.connection(&http, connection, &slot)).await;
            }
        })
        .await;
    }

    async fn connection(&self, http: &HttpServer, connection: Connection<TcpStream>, slot: &Arc<Slot>) {
        let served = async {
            let stream = connection.secure(self.tls.as_deref()).await?;
            let role = slot.client().role();
            let is_open = !self.tls.as_ref().is_some_and(|tls| tls.is_required());
            match sniff(stream, FIRST_BYTES_TIMEOUT).await? {
                Sniffed::Fabric(stream) if is_open || role == Some(Role::Node) => {
                    self.peer(stream, slot).await;
                    Ok(())
                }
                Sniffed::Tunnels(stream, fingerprint) if is_open || role == Some(Role::Node) => {
                    self.tunnels(stream, fingerprint, slot).await;
                    Ok(())
                }
                Sniffed::Fabric(_) | Sniffed::Tunnels(..) => Err("the client has no certificate of a node".into()),
                Sniffed::Http(stream) if is_open || role.is_some() => http.serve(stream, slot, &self.router).await,
                Sniffed::Http(stream) => http.serve(stream, slot, &self.open_router).await,
            }
        };
        if let Err(error) = served.await {
            let from = slot.client().address;
            tracing::debug!(?from, error, "connection on the node port failed");
        }
    }

    /// Lets another node of this cluster use the tunnels of this one.
    async fn tunnels(&self, stream: Stream<Connection<TcpStream>>, fingerprint: u64, slot: &Slot) {
        let member = self.state.as_ref().and_then(|state| state.member.get());
        let member = member.filter(|member| member.joined.fingerprint == fingerprint);
        if let Some(router) = member.and_then(|member| member.invoker.get()?.runners()) {
            slot.mark_as_peer();
            Arc::clone(router.holder()).serve_peer(Box::new(stream)).await;
        }
    }

    /// Serves a connection of another node.
    async fn peer(&self, stream: Stream<Connection<TcpStream>>, slot: &Slot) {
        let mut joined = self.fabric.clone();
        let joined = timeout(JOIN_TIMEOUT, joined.wait_for(Option::is_some)).await;
        let Some(fabric) = joined.ok().and_then(|joined| joined.ok()?.clone()) else {
            return;
        };
        let may_be = |node| {
            let member = self.state.as_ref().and_then(|state| state.member.get());
            let view = member.map(|member| member.metadata.view());
            let entry = view.as_ref().and_then(|view| view.nodes.get(node));
            slot.client().may_be(entry.map(|entry| entry.name.as_str()))
        };
        let mut served = pin!(fabric.accept_as(stream, &may_be));
        if timeout(HANDSHAKE_MAX, served.as_mut()).await.is_err() {
            slot.mark_as_peer();
            served.await;
        }
    }
}

/// The response to clients that need a certificate.
pub(crate) async fn unauthenticated(request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
    const REASON: &str = "a client certificate is required; `abidectl access ca issue NAME` creates one";
    Ok(if is_grpc(&request) {
        tonic::Status::unauthenticated(REASON).into_http()
    } else {
        let mut response = http::Response::new(Body::from(format!("{REASON}\n")));
        *response.status_mut() = http::StatusCode::UNAUTHORIZED;
        response
    })
}

fn is_grpc(request: &http::Request<Body>) -> bool {
    let content_type = request.headers().get(http::header::CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// The response for unknown paths: `unimplemented` for gRPC, 404 for HTTP.
pub(crate) async fn not_found(request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
    let response = if is_grpc(&request) {
        tonic::Status::unimplemented("this node does not have this service").into_http()
    } else {
        let mut response = http::Response::new(Body::from("not found\n"));
        *response.status_mut() = http::StatusCode::NOT_FOUND;
        response
    };
    Ok(response)
}
