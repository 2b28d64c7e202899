//! Requests of clients. Each one goes from node to node until one answers. Start at [`Api::request`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_partition_client::PartitionClient;
use abide_partition_client::api::{AttachOutcome, NewInvocation, Operation, Outcome};
use abide_schema::Schema;
use abide_types::{ConcurrencyScope, InvocationId};

use crate::partitions::node::ingress::Ingress;
use crate::partitions::program::Token;
use crate::partitions::services::catalogue::{NESTED_SCOPE, SCOPE, limit_key};
use crate::partitions::services::handlers::encode;
use crate::random::Random;

/// Sends requests to a cluster.
pub(super) struct Api {
    pub(super) ingress: Ingress,
    pub(super) schema: Arc<Schema>,
    pub(super) nodes: usize,
    pub(super) random: Random,
}

impl Api {
    /// An invocation of `service/handler` whose input and idempotency key are the token.
    pub(super) fn invocation(&self, path: &str, key: Option<u32>, token: Token) -> NewInvocation {
        let (service, handler) = path.split_once('/').expect("a service and a handler");
        let handler = self.schema.resolve(service, handler);
        let handler = handler.expect("the handler is registered");
        let target = handler.target(key.map(|key| key.to_string()));
        let scope = match service {
            "Scoped" => Some(SCOPE),
            "Nested" => Some(NESTED_SCOPE),
            _ => None,
        };
        let idempotency_key = token.to_string();
        NewInvocation {
            id: target.scoped_id(scope, Some(&idempotency_key), 0),
            target,
            concurrency_scope: scope.map(|scope| ConcurrencyScope {
                scope: scope.to_owned(),
                limit_key: (service == "Nested").then(|| limit_key(token).join("/")),
            }),
            headers: Vec::new(),
            input: encode(token),
            idempotency_key: Some(idempotency_key),
            execute_at: None,
            retention: handler.retention(true),
            trace: None,
            client: None,
        }
    }

    /// Waits for the result of a new invocation.
    pub(super) async fn call(&self, invocation: &NewInvocation) -> Outcome {
        let call =
            |client: PartitionClient, invocation| async move { Some(client.call(invocation).await.ok()?.outcome) };
        self.request(invocation, call).await
    }

    /// Waits until a new invocation is accepted.
    pub(super) async fn send(&self, invocation: &NewInvocation) {
        let send = |client: PartitionClient, invocation| async move { client.send(invocation).await.ok().map(drop) };
        self.request(invocation, send).await;
    }

    /// Waits for the result of an accepted invocation. `None` if it is unknown.
    pub(super) async fn attach(&self, id: InvocationId) -> Option<Outcome> {
        let attach = |client: PartitionClient, id| async move { client.attach(id).await.ok() };
        match self.request(&id, attach).await {
            AttachOutcome::Finished(finished) => Some(finished.outcome),
            AttachOutcome::NotReady | AttachOutcome::NotFound => None,
        }
    }

    /// Cancels, kills, pauses or resumes an invocation.
    pub(super) async fn operate(&self, id: InvocationId, operation: Operation) {
        let operate = |client: PartitionClient, (id, operation)| async move {
            client.operate(id, operation).await.ok().map(drop)
        };
        self.request(&(id, operation), operate).await;
    }

    /// Runs `request` on one node. `None` if it has no answer, in which case it can still take effect at any time.
    pub(super) async fn once<T: Send + 'static, F>(
        &self,
        request: impl FnOnce(PartitionClient) -> F + Send + 'static,
    ) -> Option<T>
    where
        F: Future<Output = Option<T>> + Send + 'static,
    {
        let answer = self.ingress.run(self.random.index(self.nodes), request);
        timeout(Duration::from_secs(3), answer).await.ok()??
    }

    /// Runs `request` on nodes until it returns a value. Clients are often impatient.
    ///
    /// A retry goes to the next node. With random nodes, a job of many requests could choose an isolated node so often
    /// that it misses its deadline in a cluster that works.
    pub(super) async fn request<A: Clone + Send + Sync + 'static, T: Send + 'static, F>(
        &self,
        arguments: &A,
        request: fn(PartitionClient, A) -> F,
    ) -> T
    where
        F: Future<Output = Option<T>> + Send + 'static,
    {
        let mut host = self.random.index(self.nodes);
        loop {
            let arguments = arguments.clone();
            let answer = self.ingress.run(host, move |client| request(client, arguments));
            let patience = Duration::from_millis(self.random.one_of([100, 1000, 3000]));
            if let Ok(Some(Some(answer))) = timeout(patience, answer).await {
                return answer;
            }
            tracing::debug!(host, ?patience, "a request has no answer");
            host = (host + 1) % self.nodes;
            sleep(self.random.millis(1..100)).await;
        }
    }
}
