//! Tests of a router, a holder and a runner whose connections have few stream IDs.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use abide_access::{AccessControl, Mode, Role, Tokens};
use abide_clock::{sleep, timeout};
use abide_rpc::{Dialer, Dialing, Peer, Stream};
use abide_types::{Generation, NodeId};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio_util::task::TaskTracker;

use super::STREAM_ID_MAX;
use crate::{Claimant, ConnectKey, Holder, Opened, Router, Runner, RunnerOptions, Signer, Slot, http2, wire};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const NAME: &str = "app";
const FINGERPRINT: u64 = 7;
const MANIFEST: &str = r#"{"protocolMode":"BIDI_STREAM","minProtocolVersion":5,"maxProtocolVersion":7,"services":[]}"#;
/// More than two connections can carry.
const CALLS: usize = 250;

#[tokio::test]
async fn a_tunnel_is_replaced_while_its_requests_continue() {
    let network = Network::start();
    let router = Router::new(Arc::clone(&network.holder), Arc::new(network.clone()), FINGERPRINT);
    outlast_connections(&network, &router).await;
    until(|| network.tunnels.len() == 1).await;
}

#[tokio::test]
async fn the_connection_to_a_holder_is_replaced_while_its_requests_continue() {
    let network = Network::start();
    let router = Router::new(Holder::new(NodeId(2), 0), Arc::new(network.clone()), FINGERPRINT);
    router.set_peers([(NodeId(1), Peer { address: "peers".to_owned(), generation: Generation(1) })]);
    outlast_connections(&network, &router).await;
    until(|| network.peers.len() == 1 && network.tunnels.len() == 1).await;
}

/// Keeps two attempts and a control request open during many calls. The runner has three slots.
async fn outlast_connections(network: &Network, router: &Router) {
    let parent = open(reserve(router).await, "/parent").unwrap();
    let step = open(reserve(router).await, "/step").unwrap();
    let control = open(router.control(NAME).await.unwrap(), "/control").unwrap();
    until(|| network.started.lock().len() == 3).await;
    for _ in 0..CALLS {
        call(router).await;
    }

    // All slots are taken, so the next call needs the one that the parent lends over its retired connection.
    let third = reserve(router).await;
    let lent = parent.slot.mark_idle(&parent.request);
    call(router).await;
    drop((lent, third));

    for opened in [parent, step, control] {
        assert!(finish(opened).await);
    }
    assert_eq!(network.started.lock().len(), 3 + CALLS + 1, "each request has reached the program once");
}

async fn reserve(router: &Router) -> Slot {
    timeout(TEST_TIMEOUT, router.route(NAME).reserve(Claimant::default())).await.expect("a slot becomes free")
}

/// Sends an attempt, and repeats it after a refusal, as a leader does.
async fn call(router: &Router) {
    loop {
        if let Some(opened) = open(reserve(router).await, "/call")
            && finish(opened).await
        {
            return;
        }
    }
}

fn open(slot: Slot, path: &str) -> Option<Opened> {
    let mut request = http2::get(path);
    *request.method_mut() = Method::POST;
    let opened = slot.open(request).ok()?;
    assert!(opened.request.stream_id().as_u32() <= STREAM_ID_MAX, "the connection has no stream ID left");
    Some(opened)
}

/// Ends a request and reads its response. Returns false if the request was refused.
async fn finish(mut opened: Opened) -> bool {
    // The response shows whether the stream has failed.
    let _ = opened.request.send_data(Bytes::new(), true);
    let response = opened.response.await;
    if response.as_ref().map_or_else(wire::is_refused, wire::is_draining) {
        return false;
    }
    let mut response = response.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    while http2::receive(response.body_mut()).await.unwrap().is_some() {}
    true
}

async fn until(holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TEST_TIMEOUT, waiting).await.expect("the condition holds");
}

/// The two ports of a holder and the port of a program, in memory.
#[derive(Clone)]
struct Network {
    holder: Arc<Holder>,
    access: Arc<AccessControl>,
    /// The open connections at the holder's ports.
    tunnels: TaskTracker,
    peers: TaskTracker,
    /// The paths of the program's requests, without discoveries.
    started: Arc<Mutex<Vec<String>>>,
}

impl Network {
    /// Also starts a runner.
    fn start() -> Self {
        let holder = Holder::new(NodeId(1), 100);
        holder.enable(|| Signer::derived_from(b"secret"));
        let mut tokens = Tokens::default();
        let key = ConnectKey {
            environment: "env_1".to_owned(),
            token: tokens.create(NAME, [Role::Runner], 0, None).unwrap(),
            signing_key: holder.public_key().unwrap().to_owned(),
            addresses: vec!["tunnels".to_owned()],
        };
        let access = Arc::new(AccessControl::new(Mode::Off));
        access.set_tokens(&tokens);
        let network =
            Self { holder, access, tunnels: TaskTracker::new(), peers: TaskTracker::new(), started: Arc::default() };
        let runner = Runner::new(RunnerOptions {
            key,
            name: NAME.to_owned(),
            id: "runner".to_owned(),
            slots: NonZeroU32::new(3),
            cluster: Arc::new(network.clone()),
            program: Arc::new(network.clone()),
            address: "program".to_owned(),
            path: String::new(),
        });
        tokio::spawn(async move { runner.run(|_| ()).await });
        network
    }

    async fn serve_tunnel(self, stream: Box<dyn Stream>) {
        let tunnel = self.holder.accept(stream, None, &self.access).await.unwrap();
        tunnel.serve().await;
    }

    async fn serve_peer(self, mut stream: Box<dyn Stream>) {
        let mut preface = abide_rpc::tunnels_preface(FINGERPRINT);
        stream.read_exact(&mut preface).await.unwrap();
        self.holder.serve_peer(stream).await;
    }

    async fn serve_program(self, stream: Box<dyn Stream>) {
        let service = service_fn(move |request| self.clone().respond(request));
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        let _ = server.serve_connection(TokioIo::new(stream), service).await;
    }

    /// Answers any request with a manifest when the request has ended.
    async fn respond(self, request: Request<Incoming>) -> hyper::Result<Response<Full<Bytes>>> {
        if request.method() == Method::POST {
            self.started.lock().push(request.uri().path().to_owned());
        }
        request.into_body().collect().await?;
        let response = Response::builder().header("content-type", "application/vnd.restate.endpointmanifest.v1+json");
        Ok(response.body(Full::from(MANIFEST)).unwrap())
    }
}

impl Dialer for Network {
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a> {
        let (near, far) = tokio::io::duplex(64 << 10);
        let far = Box::new(far);
        match address {
            "tunnels" => self.tunnels.spawn(self.clone().serve_tunnel(far)),
            "peers" => self.peers.spawn(self.clone().serve_peer(far)),
            _ => tokio::spawn(self.clone().serve_program(far)),
        };
        Box::pin(async move { Ok(Box::new(near) as Box<dyn Stream>) })
    }
}

impl std::fmt::Debug for Network {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Network")
    }
}
