//! gRPC between the hosts, without HTTP/2: requests and responses are passed as they are.
//!
//! A process that ended refuses connections and resets the existing ones. A host without power does
//! not answer. Start at [`Grpc::connector`] and [`Grpc::serve`].

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use abide_metadata::{Channel, ChannelError, Connector};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, stream};
use http::request::Parts;
use http::{Request, Response, response};
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tonic::body::Body;
use tonic::service::Routes;
use tower::ServiceExt as _;

use super::hosts::HostId;
use super::links::Links;

/// The servers of all hosts. Clones share them.
#[derive(Clone)]
pub struct Grpc {
    links: Links,
    servers: Arc<Mutex<BTreeMap<String, Server>>>,
}

#[derive(Clone)]
struct Server {
    host: HostId,
    calls: mpsc::UnboundedSender<Call>,
    /// Notified before the process ends.
    ended: Arc<Notify>,
}

struct Call {
    from: HostId,
    request: Request<Bytes>,
    reply: oneshot::Sender<Reply>,
}

/// The head of a response, and its body. A queue of one frame is enough, because TCP has buffers,
/// too.
type Reply = (response::Parts, mpsc::Receiver<Frame<Bytes>>);

impl Grpc {
    /// Creates a network without servers.
    pub fn new(links: Links) -> Self {
        Self { links, servers: Arc::default() }
    }

    /// Opens connections from `host`.
    pub fn connector(&self, host: HostId) -> Arc<dyn Connector> {
        Arc::new(From { host, grpc: self.clone() })
    }

    /// Answers calls to `address` until the process ends.
    pub async fn serve(self, host: HostId, address: String, routes: Routes) {
        let (calls, mut called) = mpsc::unbounded_channel();
        let server = Server { host, calls, ended: Arc::default() };
        self.servers.lock().insert(address, server);
        while let Some(call) = called.recv().await {
            tokio::spawn(answer(self.links.clone(), host, routes.clone(), call));
        }
    }

    /// Wakes the callers of a host whose process ends, the oldest call first. The tasks of a process end in an order
    /// that depends on former runs, so the callers must be woken before.
    pub(super) fn close(&self, host: HostId) {
        let servers = self.servers.lock();
        for server in servers.values().filter(|server| server.host == host) {
            server.ended.notify_waiters();
        }
    }

    fn server(&self, address: &str) -> Option<Server> {
        let server = self.servers.lock().get(address).cloned();
        server.filter(|server| !server.calls.is_closed())
    }

    async fn connect(self, from: HostId, address: String) -> Result<Channel, String> {
        let known = self.servers.lock().get(&address).map(|server| server.host);
        let Some(host) = known else {
            return Err(format!("{address} does not exist yet"));
        };
        self.links.pass_firewall(host).await;
        self.links.pass_grpc(from, host).await;
        let server = self.server(&address);
        self.links.pass_grpc(host, from).await;
        let server = server.ok_or_else(|| format!("{address} refuses connections"))?;
        let links = self.links;
        Ok(Channel::new(tower::service_fn(move |request| call(links.clone(), from, server.clone(), request))))
    }
}

/// Sends a request and returns the response.
async fn call(
    links: Links,
    from: HostId,
    server: Server,
    request: Request<Body>,
) -> Result<Response<Body>, ChannelError> {
    let (head, body): (Parts, Body) = request.into_parts();
    let body = body.collect().await.map_err(ChannelError::new)?.to_bytes();
    links.pass_firewall(server.host).await;
    links.pass_grpc(from, server.host).await;
    let (reply, answered) = oneshot::channel();
    let sent = server.calls.send(Call { from, request: Request::from_parts(head, body), reply });
    let answer = match sent {
        Ok(()) => tokio::select! {
            biased;
            answer = answered => answer.ok(),
            () = server.ended.notified() => None,
        },
        Err(_) => None,
    };
    let Some((head, frames)) = answer else {
        links.pass_grpc(server.host, from).await;
        return Err(reset());
    };
    let frames = stream::unfold(Some((frames, links, server)), move |open| async move {
        let (mut frames, links, server) = open?;
        let frame = tokio::select! {
            biased;
            frame = frames.recv() => frame,
            () = server.ended.notified() => None,
        };
        let Some(frame) = frame else {
            links.pass_grpc(server.host, from).await;
            return Some((Err(reset()), None));
        };
        let open = (!frame.is_trailers()).then_some((frames, links, server));
        Some((Ok(frame), open))
    });
    Ok(Response::from_parts(head, Body::new(StreamBody::new(frames))))
}

fn reset() -> ChannelError {
    ChannelError::new("the connection was reset")
}

async fn answer(links: Links, host: HostId, routes: Routes, call: Call) {
    let request = call.request.map(|body| Body::new(Full::new(body)));
    let Ok(response) = routes.oneshot(request).await;
    let (head, mut body) = response.into_parts();
    let (frames, sent) = mpsc::channel(1);
    links.pass_grpc(host, call.from).await;
    if call.reply.send((head, sent)).is_err() {
        return;
    }
    let mut is_first_response = true;
    loop {
        let ready = body.frame().now_or_never();
        // The parts of one response travel together.
        let is_attached = ready.is_some() && is_first_response;
        is_first_response = is_attached;
        let frame = match ready {
            Some(frame) => frame,
            None => tokio::select! {
                biased;
                () = frames.closed() => return,
                frame = body.frame() => frame,
            },
        };
        let Some(Ok(frame)) = frame else {
            return;
        };
        if is_attached {
            links.wait_until_open(host, call.from).await
        } else {
            links.pass_grpc(host, call.from).await
        }
        // Without acknowledgements, a stream stops.
        links.pass_firewall(host).await;
        if frames.send(frame).await.is_err() {
            return;
        }
    }
}

/// Opens connections from one host.
struct From {
    host: HostId,
    grpc: Grpc,
}

impl Connector for From {
    fn connect(&self, address: &str) -> BoxFuture<'static, Result<Channel, String>> {
        Box::pin(self.grpc.clone().connect(self.host, address.to_owned()))
    }
}

impl fmt::Debug for From {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "host {}", self.host)
    }
}
