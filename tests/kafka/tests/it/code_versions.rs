//! The invocation for a record has a code version like any other.

use abide_test_cluster::observe::{eventually, require};
use abide_test_cluster::{Language, Services, versions};
use serde_json::json;

use crate::setup::Setup;

#[tokio::test(flavor = "multi_thread")]
async fn a_record_takes_the_version_that_is_registered_when_it_arrives() {
    let (setup, services) = tokio::join!(Setup::start(), Services::start(Language::Versions));
    let cluster = &setup.cluster;
    setup.broker.create_topic("orders", 1).await;
    cluster.register(&services.uri()).await;
    let subscription = json!({
        "source": "kafka://k/orders",
        "sink": "service://Order/place",
        "options": { "auto.offset.reset": "earliest" },
    });
    cluster.api().post(&format!("{}/subscriptions", cluster.admin(0)), &subscription).await.expect_success();

    for (name, version) in [("first", 2), ("second", 3)] {
        versions::deploy(cluster, &services.uri(), version).await;
        setup.write("orders", 0, b"ada", &json!({ "name": name }).to_string()).await;
        let line = format!("{name} began under {version}\n");
        eventually(&line, async || require(services.output().contains(&line), services.output())).await;
    }
}
