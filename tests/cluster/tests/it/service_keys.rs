//! Idempotency keys find their invocations in a cluster with many partition keys, also after a restore.

use std::sync::atomic::{AtomicU64, Ordering};

use abide_test_cluster::{Cluster, Options, observe, success};
use http::Method;
use restate_sdk::prelude::*;
use serde_json::{Value, json};
use tempfile::TempDir;

/// The smallest cluster with many keys.
const PARTITIONS: u16 = 25;

#[derive(Default)]
struct Tickets {
    issued: AtomicU64,
}

#[allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]
mod services {
    use super::*;

    #[service]
    impl Tickets {
        #[handler]
        async fn issue(&self, _ctx: Context<'_>, _input: u64) -> HandlerResult<u64> {
            Ok(self.issued.fetch_add(1, Ordering::Relaxed))
        }
    }
}

/// Calls the service with an idempotency key, as soon as the node knows it.
async fn issue(cluster: &Cluster, key: &str) -> Value {
    let url = format!("{}/Tickets/issue", cluster.ingress(0));
    let headers = [("content-type", "application/json"), ("idempotency-key", key)];
    observe::eventually("the call succeeds", async || {
        success(cluster.api().request(Method::POST, &url, &headers, "0").await)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_clients_and_generated_keys_find_their_invocations_after_a_restore() {
    let options = || Options::small().with_partitions(PARTITIONS);
    let mut old = Cluster::start(1, options()).await;
    old.register_endpoint(Endpoint::builder().bind(Tickets::default()).build()).await;
    let mut tickets = Vec::new();
    for key in ["a", "b", "c"] {
        tickets.push((key.to_owned(), issue(&old, key).await));
    }
    let ticket = old.call(0, "Tickets/issue", &json!(0)).await.expect_success();
    let generated = "select idempotency_key as key from sys_invocation where length(idempotency_key) > 1";
    let generated = old.query(0, generated).await;
    tickets.push((generated[0]["key"].as_str().unwrap().to_owned(), ticket));

    let place = TempDir::new().unwrap();
    let to = format!("file://{}", place.path().display());
    old.operator(&["backup", "create", "--to", &to]).await;
    old.kill(0);
    let unprovisioned = Options { unprovisioned: true, ..options() };
    let mut new = Cluster::start(1, unprovisioned).await;
    let restore = ["--yes", "backup", "restore", "--resume", "--from", &to];
    observe::rows(&new, &restore, |_| true).await;
    new.wait_until_serving().await;
    for (key, ticket) in tickets {
        assert_eq!(issue(&new, &key).await, ticket, "{key}");
        let path = format!("restate/invocation/Tickets/issue/{key}/output");
        let output = new.api().get(&format!("{}/{path}", new.ingress(0))).await;
        assert_eq!(output.expect_success(), ticket, "{key}");
    }
}
