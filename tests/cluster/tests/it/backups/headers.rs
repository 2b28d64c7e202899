//! After a restore without the key, nothing runs without its secret headers until an operator resumes it.

use std::time::Duration;

use abide_test_cluster::observe::shown;
use abide_test_cluster::{Cluster, Options};
use http::Method;
use restate_sdk::prelude::*;
use serde_json::{Value, json};

use super::damage::{empty_cluster, place};

struct Report;

#[restate_sdk::service]
impl Report {
    /// Returns the header `authorization`, after a wait in which a backup can be created.
    #[handler]
    async fn mail(&self, ctx: Context<'_>) -> HandlerResult<String> {
        ctx.sleep(Duration::from_secs(8)).await?;
        Ok(ctx.headers().get("authorization").cloned().unwrap_or_else(|| "none".to_owned()))
    }
}

async fn send(cluster: &Cluster, headers: &[(&str, &str)]) -> String {
    let url = format!("{}/Report/mail/send", cluster.ingress(0));
    let accepted = cluster.api().request(Method::POST, &url, headers, "").await.unwrap();
    accepted.expect_success()["invocationId"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn invocations_and_schedules_that_have_lost_a_header_wait_for_a_resume() {
    let (_place, url) = place();
    let mut old = Cluster::start(1, Options::small()).await;
    old.register_endpoint(Endpoint::builder().bind(Report).build()).await;
    let completed = send(&old, &[("authorization", "Bearer of-eve"), ("idempotency-key", "done")]).await;
    assert_eq!(old.attach(0, &completed).await.expect_success(), "Bearer of-eve");
    for (name, header) in [("secret", "authorization"), ("plain", "x-source")] {
        let schedule = json!({ "service": "Report", "handler": "mail", "interval": "30d", "headers": { header: "x" } });
        old.configure(Method::PUT, &format!("/schedules/{name}"), &schedule).await;
    }
    let first = send(&old, &[("authorization", "Bearer of-ada"), ("idempotency-key", "first")]).await;
    let second = send(&old, &[("cookie", "of=bob"), ("idempotency-key", "second")]).await;
    let plain = send(&old, &[("idempotency-key", "plain")]).await;
    old.operator(&["backup", "create", "--to", &url]).await;
    old.kill(0);

    let mut new = empty_cluster().await;
    let restored = new.tool(0, &["backup", "restore", "--from", &url, "--resume", "--yes"]).await;
    assert!(restored.stderr.contains("lost secret header: 2 invocations and 1 schedule\n"), "{restored:?}");
    new.wait_until_serving().await;
    assert_eq!(new.attach(0, &plain).await.expect_success(), "none");
    let is_explained = |found: &Value| {
        let incident = &found["incidents"][0];
        incident["paused"] == 2 && incident.to_string().contains("has lost the secret headers")
    };
    shown(&new, "/api/v1/incidents", is_explained).await;

    // The consent outlasts the leader that has received it.
    for id in [&first, &second] {
        new.operate(0, id, "resume").await.expect_success();
    }
    new.kill_and_restart(0).await;
    new.wait_until_serving().await;
    for id in [&first, &second] {
        assert_eq!(new.attach(0, id).await.expect_success(), "none");
    }

    let is_paused_without_header = |schedule: &Value| {
        let names_header = schedule["note"].as_str().is_some_and(|note| note.contains("authorization"));
        schedule["paused"] == true && names_header && !schedule.to_string().contains("(encrypted ")
    };
    shown(&new, "/schedules/secret", is_paused_without_header).await;
    shown(&new, "/schedules/plain", |schedule| schedule["paused"] == false).await;
}
