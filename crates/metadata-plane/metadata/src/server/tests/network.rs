//! A network in memory that records calls and can block them. Addresses are plain names.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use futures::future::BoxFuture;
use http::{Request, Response};
use parking_lot::Mutex;
use tonic::body::Body;
use tonic::service::Routes;
use tower::ServiceExt as _;

use crate::transport::TARGET_HEADER;
use crate::{Channel, ChannelError, Connector};

/// The sender of the calls of the test itself. They are neither recorded nor blocked.
pub(super) const TEST: &str = "test";
const LATENCY: Duration = Duration::from_millis(1);
const BLOCKED_CALL_FAILS_AFTER: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Call {
    pub(super) from: &'static str,
    pub(super) to: String,
    pub(super) path: String,
    /// The node ID that the sender expects at the address.
    pub(super) target: Option<u32>,
}

impl Call {
    pub(super) fn is_raft(&self) -> bool {
        self.path.contains(".Raft/")
    }
}

type Filter = fn(&Call) -> bool;

#[derive(Debug, Default)]
pub(super) struct Network {
    pub(super) servers: Mutex<BTreeMap<&'static str, Routes>>,
    pub(super) calls: Mutex<Vec<Call>>,
    blocked: Mutex<Option<Filter>>,
}

impl Network {
    pub(super) fn connector(self: &Arc<Self>, from: &'static str) -> Arc<dyn Connector> {
        Arc::new(Sender { network: Arc::clone(self), from })
    }

    /// Blocks these calls, and no others.
    pub(super) fn block(&self, filter: Filter) {
        *self.blocked.lock() = Some(filter);
    }

    pub(super) fn heal(&self) {
        *self.blocked.lock() = None;
    }
}

#[derive(Debug, Clone)]
struct Sender {
    network: Arc<Network>,
    from: &'static str,
}

impl Connector for Sender {
    fn connect(&self, address: &str) -> BoxFuture<'static, Result<Channel, String>> {
        let sender = self.clone();
        let to = address.to_owned();
        let send = tower::service_fn(move |request| sender.clone().send(to.clone(), request));
        Box::pin(std::future::ready(Ok(Channel::new(send))))
    }
}

impl Sender {
    async fn send(self, to: String, request: Request<Body>) -> Result<Response<Body>, ChannelError> {
        if self.from != TEST {
            let target = request.headers().get(TARGET_HEADER).map(|node| node.to_str().unwrap().parse().unwrap());
            let call = Call { from: self.from, to: to.clone(), path: request.uri().path().to_owned(), target };
            let is_blocked = self.network.blocked.lock().is_some_and(|filter| filter(&call));
            self.network.calls.lock().push(call);
            if is_blocked {
                sleep(BLOCKED_CALL_FAILS_AFTER).await;
                return Err(ChannelError::new("blocked"));
            }
        }
        sleep(LATENCY).await;
        let routes = self.network.servers.lock().get(to.as_str()).cloned();
        let routes = routes.ok_or_else(|| ChannelError::new("connection refused"))?;
        let response = routes.oneshot(request).await;
        sleep(LATENCY).await;
        response.map_err(ChannelError::new)
    }
}
