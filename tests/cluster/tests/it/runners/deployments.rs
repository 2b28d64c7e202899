//! Releases, limits and large values work as with any other deployment.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_release_moves_the_calls_that_wait_for_absent_runners() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let abide = &farm.abide;
    let mut old = farm.runner("v1", 1);
    farm.register(1).await;
    let pinned = farm.send(1, &json!({ "sleeps": 3_600_000 })).await;
    farm.expect_reason(&pinned[0], "sleep").await;
    stop(&mut old).await;
    let jobs = farm.send(40, &json!({})).await;
    farm.expect_reason(&jobs[39], "waits for a runner of render-v1").await;

    abide.rejects("services register connect://render-v2 --standby", 1, "abide run --connect render-v2");
    let new = farm.runner("v2", 2);
    farm.tunnels("ready", 1).await;
    abide.prints("services register connect://render-v2 --standby");
    assert_eq!(abide.prints("deployments check connect://render-v2"), "41 compatible, 0 incompatible, 0 unknown");
    assert_eq!(steps(&new), []);

    abide.prints("deployments ramp connect://render-v2 --steps 50,100 --every 1h");
    until_started(&new, 5).await;
    abide.prints("deployments promote connect://render-v2");
    farm.expect_results(&jobs, "v2").await;
    assert_each_ran_once(&jobs, &[new]);

    abide.prints(&["invocations", "wake", &pinned[0].id]);
    farm.expect_reason(&pinned[0], "waits for a runner of render-v1").await;
    let old = farm.runner("v1", 1);
    farm.expect_results(&pinned, "v1").await;
    assert_eq!(steps(&old), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_runner_that_connects_last_changes_neither_the_version_nor_the_settings() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let _new = farm.spawn("runner", &mut farm.run_command("render-v1", "http2 versioned"));
    farm.register(1).await;
    farm.abide.prints("services register connect://render-v1 --no-stream --request-limit 20s");
    let _old = farm.runner("v1", 1);
    farm.tunnels("ready", 2).await;
    let registered = farm.abide.json("services register connect://render-v1 --force").remove(0);
    assert_eq!(registered["services"][0]["code_version"], 2);
    let note = text(&registered["info"][0]["message"]);
    assert!(note.starts_with("The request limit has no effect without streaming"), "{note}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_on_concurrency_and_the_slots_both_apply() {
    let farm = Farm::start(3, ONE_ATTEMPT).await;
    let runner = farm.runner("v1", 4);
    farm.register(1).await;
    for (concurrency, expected) in [(2, 2), (6, 4)] {
        farm.abide.prints(&format!("limits set service:Render --concurrency {concurrency}"));
        // The other nodes learn about the rule a moment later.
        for node in 0..3 {
            let abide = Abide::at(&farm.cluster, node);
            until("the rule", async || abide.prints("limits").contains(&concurrency.to_string())).await;
        }
        let hold = farm.hold();
        let before = steps(&runner).len();
        let jobs = farm.send(40, &json!({ "until": hold.0, "ms": 50 })).await;
        until_started(&runner, before + expected).await;
        hold.release();
        farm.expect_results(&jobs, "v1").await;
        assert_eq!(peak(&runner), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_values_pass_between_nodes_and_a_runner() {
    let farm = Farm::start(3, ONE_ATTEMPT).await;
    let _runner = farm.runner("v1", 1);
    farm.register(1).await;
    // Most of them have another leader than the holder.
    for _ in 0..4 {
        farm.expect_large_echo().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_with_only_http_1_is_served_at_its_path() {
    let farm = Farm::start(1, ONE_ATTEMPT).await;
    let port = free_port().to_string();
    let mut command = farm.run_command(&format!("render-v1 --slots 1 --port {port} --path /api/restate"), "http1 v1");
    let runner = farm.spawn("runner", command.env("PORT", port));
    farm.register(1).await;
    let jobs = farm.send(10, &json!({ "sleeps": 10 })).await;
    farm.expect_results(&jobs, "v1").await;
    let delegated = farm.cluster.call(0, "Render/delegate", &json!({ "name": "inner" })).await;
    assert_eq!(delegated.expect_success(), "inner by v1");
    farm.expect_large_echo().await;
    assert_eq!(peak(&runner), 1);
    assert_each_ran_once(&jobs, &[runner]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_can_require_the_additional_headers_of_its_deployment() {
    let farm = Farm::start(3, ONE_ATTEMPT).await;
    let _runner = farm.spawn("runner", farm.run_command("render-v1 --slots 1", "http2 v1").env("API_KEY", "secret"));
    farm.tunnels("unusable", 1).await;
    let registration = json!({ "uri": "connect://render-v1", "additional_headers": { "x-api-key": "secret" } });
    farm.cluster.ask(0, http::Method::POST, "/deployments", &registration).await.expect_success();
    farm.expect_results(&farm.send(5, &json!({})).await, "v1").await;
}
