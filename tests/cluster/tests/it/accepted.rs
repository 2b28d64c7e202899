//! Accepted work is done unchanged.

use std::time::Duration;

use abide_test_cluster::drill;
use abide_test_cluster::observe::{self, eventually};
use abide_test_cluster::{Cluster, Options};
use http::Method;
use serde_json::json;
use tokio::time::sleep;

async fn start() -> Cluster {
    let cluster = Cluster::start(1, Options::small()).await;
    drill::register(&cluster).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn all_times_of_overlapping_backfills_run() {
    let cluster = start().await;
    let yearly = json!({"service": "DrillNapper", "handler": "nap", "key": "k", "cron": ["@yearly"]});
    cluster.configure(Method::PUT, "/schedules/nap", &yearly).await;
    for from in [2001, 2011, 2021] {
        let at = |year| format!("{year}-01-01T00:00:00Z");
        let range = json!({"from": at(from), "until": at(from + 2)});
        let backfill = async || {
            let path = "/schedules/nap/backfill";
            cluster.ask(0, Method::POST, path, &range).await.success()
        };
        eventually("the backfill is accepted", backfill).await;
    }
    observe::shown(&cluster, "/schedules/nap", |schedule| schedule["backfill"].is_null()).await;
    assert_eq!(drill::count(&cluster, 0, "k").await, 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_state_is_empty_for_handlers_and_operators() {
    let cluster = start().await;
    let retention = json!({"state_retention": "1s"});
    cluster.configure(Method::PATCH, "/services/DrillCounter", &retention).await;
    let add = format!("{}/DrillCounter/k/add", cluster.ingress(0));
    for _ in 0..2 {
        assert_eq!(cluster.api().post_empty(&add).await.expect_success(), 1);
        sleep(Duration::from_millis(1_100)).await;
    }
    observe::wait_for(&cluster, 0, "select count(key) as found from state", 0).await;
}
