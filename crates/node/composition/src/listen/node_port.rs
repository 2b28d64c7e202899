//! Serves the node port: connections of other nodes, gRPC, health checks and metrics share it.
//!
//! Start at [`NodePort::serve`]. The first bytes of a connection tell the protocols apart. Each peer gets health checks
//! and metrics, and [`super::gate`] decides who gets the rest.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_listener::{
    ClientInfo, Closing, Connection, ConnectionLimit, Handler, HttpServer, Limits, RequestBody, Slot, TcpPort,
};
use abide_metadata::InquiryOnly;
use abide_node_status::files;
use abide_node_status::state::NodeState;
use abide_rpc::{Fabric, Sniffed, sniff};
use abide_tls::{Stream, Tls};
use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse as _;
use http::{Request, Response, StatusCode, Version};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::gate::{self, Admitted, Refusal};

/// How long a connection of another node waits for this node to join. Shorter than the handshake timeout of its peer.
const JOIN_TIMEOUT: Duration = Duration::from_millis(800);
/// Longer than a handshake between nodes. A connection that lasts longer belongs to a node of the cluster.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

/// How long a new connection may take to send the bytes that determine its protocol.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);

/// Connections to a port that serves only metrics.
const SCRAPERS_MAX: usize = 16;

/// The paths that need no credential.
const OPEN_PATHS: [&str; 4] = ["/health", "/health/live", "/health/ready", "/metrics"];

/// The services behind the node port.
pub(crate) struct NodePort {
    /// gRPC, `/health` and `/metrics`.
    pub(crate) router: Router,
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
    pub(crate) async fn serve(self, listener: TcpPort) {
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

    async fn connection(self: &Arc<Self>, http: &HttpServer, connection: Connection<TcpStream>, slot: &Arc<Slot>) {
        let served = async {
            let stream = connection.secure(self.tls.as_deref()).await?;
            match sniff(stream, FIRST_BYTES_TIMEOUT).await? {
                Sniffed::Fabric(stream) => {
                    self.peer(stream, slot).await;
                    Ok(())
                }
                Sniffed::Tunnels(stream, fingerprint) => {
                    self.tunnels(stream, fingerprint, slot).await;
                    Ok(())
                }
                Sniffed::Http(stream) => {
                    let requests = Requests { port: Arc::clone(self), is_admitted: AtomicBool::new(false) };
                    http.serve(stream, slot, &Arc::new(requests)).await
                }
            }
        };
        if let Err(error) = served.await {
            let from = slot.client().address;
            tracing::debug!(?from, error, "connection on the node port failed");
        }
    }

    /// Lets another node of this cluster use the tunnels of this one.
    async fn tunnels(&self, stream: Stream<Connection<TcpStream>>, fingerprint: u64, slot: &Slot) {
        if !self.admits_node(slot).await {
            return;
        }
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
        // Only now does a node without a metadata server know the members.
        if !self.admits_node(slot).await {
            return;
        }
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

    async fn admits_node(&self, slot: &Slot) -> bool {
        let Some(state) = &self.state else {
            return false;
        };
        let admitted = gate::admit_node(state, slot.client()).await;
        admitted.inspect_err(|refusal| tracing::debug!(%refusal, "refused a connection of a node")).is_ok()
    }
}

/// The HTTP requests of one connection.
struct Requests {
    port: Arc<NodePort>,
    /// Saves the lookup of names for later requests.
    is_admitted: AtomicBool,
}

impl Requests {
    async fn admit(&self, request: &mut Request<()>, client: &ClientInfo) -> Result<(), Refusal> {
        let Some(state) = &self.port.state else {
            return Ok(());
        };
        // A proxy can send requests of its own and those of its clients on one connection.
        if !self.is_admitted.load(Ordering::Relaxed) || abide_access::browser::is_proxied(request.headers()) {
            match gate::admit_request(state, client, request).await? {
                Admitted::Fully => self.is_admitted.store(true, Ordering::Relaxed),
                Admitted::ToInquire => {
                    request.extensions_mut().insert(InquiryOnly);
                }
            }
        }
        Ok(())
    }
}

impl Handler for Requests {
    type Body = Body;

    async fn respond(&self, request: Request<RequestBody>, client: &ClientInfo) -> Response<Body> {
        if OPEN_PATHS.contains(&request.uri().path()) {
            return self.port.router.respond(request, client).await;
        }
        let (parts, body) = request.into_parts();
        let mut head = Request::from_parts(parts, ());
        match self.admit(&mut head, client).await {
            Ok(()) if is_grpc(&head) => self.port.router.respond(head.map(|()| body), client).await,
            // The services would also take the `POST` of a web page for gRPC.
            Ok(()) => unknown_path(),
            Err(refusal) if is_grpc(&head) => tonic::Status::unauthenticated(refusal.to_string()).into_http(),
            Err(refusal) => (StatusCode::UNAUTHORIZED, format!("{refusal}\n")).into_response(),
        }
    }

    fn refusal(&self, request: &Request<RequestBody>) -> Option<Response<Body>> {
        self.port.router.refusal(request)
    }
}

/// Browsers speak HTTP/2 only with TLS, and send this type only with the permission of the server.
fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(http::header::CONTENT_TYPE);
    request.version() == Version::HTTP_2
        && content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// The response for unknown paths: `unimplemented` for gRPC, 404 for HTTP.
pub(crate) async fn not_found(request: Request<Body>) -> Result<Response<Body>, Infallible> {
    Ok(if is_grpc(&request) {
        tonic::Status::unimplemented("this node does not have this service").into_http()
    } else {
        unknown_path()
    })
}

fn unknown_path() -> Response<Body> {
    (StatusCode::NOT_FOUND, "not found\n").into_response()
}
