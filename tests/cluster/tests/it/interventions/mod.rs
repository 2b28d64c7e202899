//! What operators and failures do to invocations of the TypeScript SDK. `tests/differential` combines operations at
//! random.

mod abandoned;
mod answers;
mod choices;
mod doubts;
mod incidents;
mod notices;
mod once;
mod refunds;
mod repairs;
mod schedules;
mod secrets;
mod shops;
mod waits;

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Cluster, Language, Options, Services};
use http::Method;
use serde_json::Value;

use crate::abide::Abide;

/// A node with the services of `interventions.js`.
struct Node {
    cluster: Cluster,
    services: Services,
    abide: Abide,
}

impl Node {
    async fn start() -> Node {
        Self::with(Language::Interventions).await
    }

    async fn with(language: Language) -> Node {
        let services = Services::start(language).await;
        let cluster = Cluster::start(1, Options::small()).await;
        cluster.register(&format!("{}/first", services.uri())).await;
        let abide = Abide::at(&cluster, 0);
        Node { cluster, services, abide }
    }

    fn url(&self, path: &str) -> String {
        format!("{}/{path}", self.services.uri())
    }

    async fn send(&self, target: &str, input: impl Into<Value>) -> String {
        self.cluster.send(0, target, &input.into()).await
    }

    /// Sends a request with an idempotency key, which is always the same.
    async fn send_once(&self, path: &str, input: &str) -> String {
        let url = format!("{}/{path}", self.cluster.ingress(0));
        let headers = [("content-type", "application/json"), ("idempotency-key", "key")];
        let sent = self.cluster.api().request(Method::POST, &url, &headers, format!("{input:?}"));
        let accepted = sent.await.unwrap().expect_success();
        accepted["invocationId"].as_str().unwrap().to_owned()
    }

    async fn operate(&self, id: &str, operation: &str) {
        self.cluster.operate(0, id, operation).await.expect_success();
    }

    async fn result(&self, id: &str) -> Value {
        self.cluster.attach(0, id).await.expect_success()
    }

    /// Waits until a field in the answer of the admin API has a value.
    async fn shows(&self, path: &str, field: &str, value: impl Into<Value>) -> Value {
        let value = value.into();
        let has_value = |shown: &Value| shown.pointer(field) == Some(&value);
        observe::shown(&self.cluster, &format!("/{path}"), has_value).await
    }

    async fn has(&self, id: &str, field: &str, value: impl Into<Value>) {
        self.shows(&format!("invocations/{id}"), &format!("/{field}"), value).await;
    }

    /// Returns the answer of `why`.
    async fn waits_for(&self, id: &str, cause: &str) -> Value {
        self.shows(&format!("api/v1/invocations/{id}/why"), "/links/0/waits_for", cause).await
    }

    /// The values that the services have noted under a name, once there is one.
    async fn notes(&self, name: &str) -> Vec<String> {
        let prefix = format!("note {name} ");
        eventually(&prefix, async || {
            let output = self.services.output();
            let notes = output.lines().filter_map(|line| line.strip_prefix(&prefix));
            let notes: Vec<_> = notes.map(str::to_owned).collect();
            require(!notes.is_empty(), &output).map(|()| notes)
        })
        .await
    }
}
