//! The runs that a schedule does not start, and how Abide says so. `shops.rs` describes the tasks.

use abide_test_cluster::Language;
use abide_test_cluster::observe::{eventually, require};
use serde_json::json;

use super::Node;
use super::choices::hinted;
use super::doubts::broken;

impl Node {
    /// Creates a schedule, and returns the warnings.
    fn schedule(&self, name: &str, target: &str, step: serde_json::Value, options: &str) -> String {
        let input = json!({ "steps": [step] }).to_string();
        let words = ["schedules", "set", name, target, &input].into_iter().chain(options.split(' '));
        let output = self.abide.run(&Vec::from_iter(words));
        assert!(output.is_success(), "{output:?}");
        output.stderr
    }

    async fn status_mentions(&self, text: &str) {
        eventually(text, async || {
            let status = self.cluster.tool(0, "status").await;
            require(status.is_success() && status.stdout.contains(text), status.stdout)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_another_schedule_has_taken_is_shown_as_not_run() {
    let node = Node::with(Language::Shops).await;
    let create = |name: &str| node.schedule(name, "Workflow/sales/run", json!({ "run": name }), "--cron @yearly");
    assert!(!create("east").contains("same key"));
    assert!(create("west").contains("the schedule 'east' starts this workflow with the same key"));

    for (name, status) in [("east", "succeeded"), ("west", "skipped")] {
        node.abide.prints(&["schedules", "backfill", name, "--from", "2020-01-01", "--until", "2020-06-01"]);
        node.shows(&format!("schedules/{name}"), "/history/0/status", status).await;
    }
    assert_eq!(node.notes("done").await, ["east"]);
    assert!(node.abide.prints("schedules show west").contains("not run: another schedule has started the workflow"));
    node.status_mentions("the schedule 'west' has a problem: another schedule has taken its last run").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_names_the_repair_of_a_failed_run() {
    let node = Node::with(Language::Shops).await;
    node.schedule("bill", "Service/run", broken("invoice"), "--interval 1s --max-runs 1");
    let schedule = node.shows("schedules/bill", "/history/0/status", "failed").await;
    node.fix();
    let time = schedule["history"][0]["scheduled_at"].as_str().unwrap();
    let said = node.abide.run(&["schedules", "backfill", "bill", "--from", time, "--until", time]).stderr;
    assert!(said.contains("times that already have a run do not run again: 1 of 1"), "{said}");
    node.follow(hinted(&said, "--repair"));
    node.ends_with("invoice").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_that_stops_a_schedule_warns_and_status_has_a_notice() {
    let node = Node::with(Language::Shops).await;
    node.schedule("digest", "Service/run", json!({ "run": "mail" }), "--interval 24h");
    let registered = node.abide.run(&["services", "register", &node.url("keyed"), "--force"]);
    let warning = "stops the schedule 'digest': service 'Service' needs a `key`";
    assert!(registered.is_success() && registered.stderr.contains(warning), "{registered:?}");
    node.status_mentions("the schedule 'digest' has a problem: service 'Service' needs a `key`").await;

    node.abide.prints("schedules pause digest");
    assert!(!node.cluster.tool(0, "status").await.stdout.contains("digest"));
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_outage_status_has_the_backfill_of_the_skipped_times() {
    let mut node = Node::with(Language::Shops).await;
    node.schedule("bill", "Service/run", json!({ "run": "invoice" }), "--interval 1s --overlap queue-one");
    node.cluster.kill(0);
    // The outage has to span several times of the schedule.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    node.cluster.start_node(0);
    node.cluster.wait_until_serving().await;
    node.status_mentions("the schedule 'bill' has skipped").await;
    let shown = node.abide.json("schedules show bill").remove(0);
    let history = shown["history"].as_array().unwrap();
    assert!(history.iter().any(|run| run["reason"] == "missed"), "{shown}");

    let status = node.cluster.tool(0, "status").await.stdout;
    node.follow(hinted(&status, "schedules backfill"));
    eventually("a skipped time runs", async || {
        let shown = node.abide.json("schedules show bill").remove(0);
        let mut runs = shown["history"].as_array().into_iter().flatten();
        require(runs.any(|run| run["backfill"] == true && run["status"] == "succeeded"), &shown)
    })
    .await;
}
