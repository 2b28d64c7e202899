//! The number of subscriptions in `docs/reference/capacity.md`.

use std::time::Duration;

use abide_test_cluster::Options;
use abide_test_cluster::observe::{require, within};
use abide_test_cluster::usage::memory_mib;
use abide_test_kafka::{Producer, Record};
use serde_json::json;

use crate::setup::Setup;

const MEMORY_MIB: u64 = 512;
const SUBSCRIPTIONS: usize = 30;
/// The backlog of each subscription has 20 MB, so all of them exceed the memory.
const RECORDS: usize = 200;
const RECORD_BYTES: usize = 100_000;

#[tokio::test(flavor = "multi_thread")]
async fn within_its_memory_a_node_catches_up_on_30_subscriptions() {
    let config = format!("memory-limit = \"{MEMORY_MIB}MiB\"");
    let mut setup = Setup::start_with(Options::small().with_config(config).without_invariants()).await;
    setup.broker.create_topic("orders", 1).await;
    let url = format!("{}/subscriptions", setup.cluster.admin(0));
    for group in 0..SUBSCRIPTIONS {
        let options = json!({"group.id": format!("group-{group}")});
        let id = format!("sub_13unt3m5iEdxEdREQi5{group:02}eZ");
        let body = json!({"id": id, "source": "kafka://k/orders", "sink": "service://Counter/add", "options": options});
        setup.cluster.api().post(&url, &body).await.expect_success();
    }
    setup.wait_until_logged("partitions assigned", SUBSCRIPTIONS).await;
    setup.cluster.kill(0);

    let producer = Producer::new(&setup.broker.address());
    let value = vec![b'x'; RECORD_BYTES];
    for key in (0..RECORDS).map(|key| key.to_string()) {
        producer
            .write(Record { topic: "orders", key: Some(key.as_bytes()), value: Some(&value), ..Record::default() })
            .await;
    }
    setup.start_node().await;
    for key in 0..RECORDS {
        let url = format!("{}/Counter/{key}/counted", setup.cluster.ingress(0));
        within(Duration::from_secs(600), "each subscription has delivered the record", async || {
            let counted = setup.cluster.api().post_empty(&url).await.success()?;
            require(counted[0] == SUBSCRIPTIONS, counted)
        })
        .await;
    }
    let peak = memory_mib(setup.cluster.id(0).unwrap(), "VmHWM");
    println!("the node has needed {peak} MiB");
    assert!((1..=MEMORY_MIB).contains(&peak), "the node has needed {peak} MiB");
}
