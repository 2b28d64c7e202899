//! The shipped alert for failures, in a real Prometheus.

use abide_test_cluster::free_port;

use super::autoscaling::start_prometheus;
use super::*;

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/prometheus/rules.yml");

#[tokio::test(flavor = "multi_thread")]
async fn the_first_failure_of_a_handler_fires_the_alert() {
    let services = Services::start(Language::Shops).await;
    let cluster = Cluster::start(3, Options::small()).await;
    cluster.register(&format!("{}/first", services.uri())).await;
    let address = format!("127.0.0.1:{}", free_port());
    let _prometheus = start_prometheus(&cluster, &address, &[RULES]);
    let fires_for = async |expected: &[&str]| {
        eventually("the alerts", async || {
            let answer =
                Api::default().json(Method::GET, &format!("http://{address}/api/v1/alerts"), &Value::Null).await;
            let alerts = answer.map_err(|error| error.to_string())?.json()["data"]["alerts"].clone();
            let firing = alerts.as_array().into_iter().flatten().filter(|alert| alert["state"] == "firing");
            let own = firing.map(|alert| &alert["labels"]).filter(|labels| labels["alertname"] == "AbideOpenFailures");
            let mut found = Vec::from_iter(own.map(|labels| format!("{} {}", labels["service"], labels["state"])));
            found.sort();
            require(alerts.is_array() && found == expected, &alerts)
        })
        .await;
    };
    fires_for(&[]).await;
    let failure = cluster.send(0, "Service/run", &json!({ "steps": [{ "bug": true }] })).await;
    cluster.send(0, "Pausing/run", &json!({ "steps": [{ "run": "ship", "bug": true, "stuck": true }] })).await;
    fires_for(&[r#""Pausing" "paused""#, r#""Service" "failed""#]).await;
    let dismissal = json!({ "invocation_ids": [failure] });
    cluster.ask(0, Method::POST, "/internal/invocations_batch_operations/dismiss", &dismissal).await.expect_success();
    fires_for(&[r#""Pausing" "paused""#]).await;
}
