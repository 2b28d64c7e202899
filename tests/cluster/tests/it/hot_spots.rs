//! The status names what keeps load from spreading: too few partitions, or a key with most of the calls.

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Cluster, Options};
use futures::future::join_all;
use restate_sdk::prelude::*;
use serde_json::json;

#[allow(missing_docs, reason = "the SDK's macros generate methods without documentation")]
mod services {
    use super::*;

    pub(super) struct Ledger;

    #[object]
    impl Ledger {
        #[handler]
        async fn book(&self, _ctx: ObjectContext<'_>, amount: u64) -> HandlerResult<u64> {
            Ok(amount)
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_a_hot_key_and_too_few_partitions() {
    let cluster = Cluster::start(3, Options::small().with_partitions(1)).await;
    let endpoint = Endpoint::builder().bind(services::Ledger).build();
    cluster.register_endpoint(endpoint).await;
    let few = observe::problem(&cluster, 0, "too-few-partitions").await;
    assert_eq!(few["message"], "1 partition is too few for 3 nodes: only 1 of them can lead");

    // The key has a line break and an escape sequence.
    let client = async || {
        loop {
            let target = "Ledger/big%0A%1B%5B2J/book";
            cluster.call(0, target, &json!(1)).await.expect_status(200);
        }
    };
    let hot = observe::problem(&cluster, 1, "hot-key");
    let hot = tokio::select! {
        hot = hot => hot,
        _ = join_all((0..32).map(|_| client())) => unreachable!("clients do not end"),
    };
    let message = hot["message"].as_str().unwrap();
    let expected = r#"the key "big\n\u{1b}[2J" of Ledger saturates partition 0 with "#;
    assert!(message.starts_with(expected), "{message}");
    assert_eq!(hot["severity"], "notice");

    // One call at a time is a light load, although the key still has all calls.
    eventually("the key has cooled down", async || {
        let target = "Ledger/big%0A%1B%5B2J/book";
        cluster.call(0, target, &json!(1)).await.expect_status(200);
        let status = observe::status(&cluster, 1).await?;
        let is_hot = status["problems"].to_string().contains("hot-key");
        require(!is_hot && status["status"] == "healthy", &status["problems"])?;
        let none = json!({
            "replicas_copying": 0, "replicas_waiting": 0, "leaders_waiting": 0, "copied_bytes": 0,
        });
        require(status["moves"] == none, &status["moves"])
    })
    .await;
}
