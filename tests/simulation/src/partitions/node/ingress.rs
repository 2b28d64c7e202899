//! Runs requests of clients in the process of a node, in place of the HTTP ingress. Start at [`Ingress::run`].

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_invoker::Invoker;
use abide_log::BoxFuture;
use abide_partition_client::PartitionClient;
use abide_partition_client::streams::Tails;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::control::hosts::HostId;

/// The nodes that accept requests. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Ingress(Arc<Mutex<BTreeMap<HostId, Server>>>);

/// A process that accepts requests.
#[derive(Clone)]
struct Server {
    requests: mpsc::UnboundedSender<Request>,
    /// Notified before the process ends.
    ended: Arc<Notify>,
}

type Request = Box<dyn FnOnce(PartitionClient) -> BoxFuture<'static, ()> + Send>;

tokio::task_local! {
    /// The cache that all readers of streams on one node share. It is set while a request runs.
    pub(crate) static TAILS: Tails;
    /// The invoker of the node, for replays. It is set at the same times.
    pub(crate) static INVOKER: Arc<Invoker>;
}

impl Ingress {
    /// Runs a request on a node. `None` if the node does not answer.
    pub(crate) async fn run<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        host: HostId,
        request: impl FnOnce(PartitionClient) -> F + Send + 'static,
    ) -> Option<T> {
        let server = self.0.lock().get(&host).cloned()?;
        let (mut reply, answer) = oneshot::channel();
        let request: Request = Box::new(move |client| {
            Box::pin(async move {
                tokio::select! {
                    biased;
                    // The client may have stopped waiting.
                    answer = request(client) => drop(reply.send(answer)),
                    () = reply.closed() => {}
                }
            })
        });
        server.requests.send(request).ok()?;
        tokio::select! {
            biased;
            answer = answer => answer.ok(),
            () = server.ended.notified() => None,
        }
    }

    /// Runs requests until the process ends.
    pub(super) async fn serve(&self, host: HostId, client: PartitionClient, invoker: &Arc<Invoker>) {
        let (requests, mut received) = mpsc::unbounded_channel::<Request>();
        let ended = Arc::default();
        self.0.lock().insert(host, Server { requests, ended });
        let tails = Tails::new(client.clone());
        while let Some(request) = received.recv().await {
            let request = INVOKER.scope(Arc::clone(invoker), request(client.clone()));
            tokio::spawn(TAILS.scope(tails.clone(), request));
        }
    }

    /// Fails the requests through a node whose process ends, the oldest first. The tasks of a process end in an order
    /// that depends on former runs, so the clients must be woken before.
    pub(super) fn close(&self, host: HostId) {
        let server = self.0.lock().remove(&host);
        if let Some(server) = server {
            server.ended.notify_waiters();
        }
    }
}
