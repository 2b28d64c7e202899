//! The incident handler, the gauge of open failures, and lists for programs. `shops.rs` describes the tasks.

use std::collections::BTreeSet;

use abide_test_cluster::observe::{all_nodes_lead, eventually, require};
use abide_test_cluster::{Cluster, Language, Options, Services};
use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};

use super::Node;
use super::doubts::{broken, keyed, service};
use crate::abide::Abide;

impl Node {
    /// The inputs of the incident handler, once there are this many.
    async fn reports(&self, count: usize) -> Vec<Value> {
        eventually("the reports", async || {
            let reports = self.notes("report").await;
            let parsed = Vec::from_iter(reports.iter().map(|report| serde_json::from_str(report).unwrap()));
            require(parsed.len() >= count, &reports).map(|()| parsed)
        })
        .await
    }

    /// The sum of the series of a metric that have all of these labels.
    async fn metric(&self, name: &str, labels: &[&str]) -> Option<u64> {
        let answer = self.cluster.ask(0, Method::GET, "/metrics", &Value::Null).await;
        let text = String::from_utf8_lossy(answer.body.as_ref()).into_owned();
        let series =
            text.lines().filter(|line| line.starts_with(name) && labels.iter().all(|label| line.contains(label)));
        series.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()).reduce(|sum, value| sum + value)
    }

    async fn has_open_failures(&self, labels: &[&str], expected: Option<u64>) {
        eventually("the gauge", async || {
            let found = self.metric("abide_handler_open_failures", labels).await;
            require(found == expected, found)
        })
        .await;
    }
}

fn handlers_in(report: &Value) -> BTreeSet<&str> {
    report["incidents"].as_array().unwrap().iter().map(|incident| incident["handler"].as_str().unwrap()).collect()
}

/// Digits do not count toward a cause.
fn word(number: usize) -> String {
    number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'k')).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_incident_is_reported_once_across_a_failover() {
    let services = Services::start(Language::Shops).await;
    let cluster = Cluster::start(3, Options::small()).await;
    cluster.register(&format!("{}/first", services.uri())).await;
    all_nodes_lead(&cluster).await;
    let mut node = Node { abide: Abide::at(&cluster, 0), cluster, services };
    assert_eq!(node.abide.prints("incidents notify"), "no handler is told of incidents");
    node.abide.rejects("incidents notify Alerts/missing", 1, "missing");
    node.abide.rejects("incidents notify Object/run", 1, "needs a `key`");
    assert_eq!(node.abide.prints("incidents notify Alerts/report"), "Alerts/report is told of incidents");

    let payment = keyed("Object", "card", json!([broken("charge")]));
    node.run_to_end(&service(json!([{ "calls": [payment] }]))).await;
    let first = node.reports(1).await.remove(0);
    assert_eq!(handlers_in(&first), ["Object/run", "Service/run"].into());
    let listed = node.abide.json("incidents --service Object").remove(0);
    let incident = first["incidents"].as_array().unwrap().iter().find(|found| found["id"] == listed["id"]).unwrap();
    assert_eq!([&incident["cause"], &incident["state"]], ["[500] a bug in a step", "failed"]);
    let shown = node.abide.prints("incidents");
    assert_eq!([shown.matches("a bug in a step").count(), shown.matches("--repair").count()], [1, 1], "{shown}");

    // The link names the node that has reported it.
    let link = incident["link"].as_str().unwrap();
    let reporter = (0..3).find(|index| link.starts_with(&node.cluster.admin(*index))).expect(link);
    node.cluster.kill(reporter);
    let other = (reporter + 1) % 3;
    let stuck = json!({ "service": "Pausing", "steps": [{ "run": "ship", "bug": true, "stuck": true }] });
    node.cluster.send(other, "Pausing/run", &stuck).await;
    let reports = node.reports(2).await;
    assert_eq!(reports.len(), 2, "{reports:?}");
    assert_eq!(handlers_in(&reports[1]), ["Pausing/run"].into());
    assert_eq!(reports[1]["incidents"][0]["state"], "paused");
    assert!(!reports[1]["link"].as_str().unwrap().starts_with(&node.cluster.admin(reporter)));

    let abide = Abide::at(&node.cluster, other);
    assert_eq!(abide.json("incidents notify")[0]["target"], json!({ "service": "Alerts", "handler": "report" }));
    assert_eq!(abide.prints("incidents notify --remove"), "no handler is told of incidents");
}

#[tokio::test(flavor = "multi_thread")]
async fn many_causes_make_one_call_and_no_list_for_programs_is_cut() {
    let node = Node::with(Language::Shops).await;
    let tasks =
        (0..600).map(|number| keyed("Object", &word(number), json!([{ "count": true }, { "bug": word(number) }])));
    stream::iter(tasks).for_each_concurrent(16, async |task| drop(node.place(&task).await)).await;
    node.run_to_end(&service(json!([{ "bug": "no price list" }]))).await;
    node.settle(0).await;
    node.abide.prints("incidents notify Alerts/report");
    let report = node.reports(1).await.remove(0);
    assert_eq!(handlers_in(&report), ["Object/run", "Service/run"].into());

    let incidents = node.abide.json("incidents");
    assert!(incidents.len() > 10, "{}", incidents.len());
    assert_eq!(incidents.iter().map(|incident| incident["count"].as_u64().unwrap()).sum::<u64>(), 601);
    let reported = report["incidents"].as_array().unwrap().len() as u64 + report["more"].as_u64().unwrap();
    assert_eq!(reported, incidents.len() as u64);
    assert_eq!(node.abide.json("incidents --limit 3").len(), 3);
    assert_eq!(node.abide.json("invocations list --status failed").len(), 601);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_of_the_incident_handler_calls_nothing_and_is_a_problem_in_status() {
    let node = Node::with(Language::Shops).await;
    node.abide.prints("incidents notify Alerts/broken");
    node.run_to_end(&service(json!([broken("charge")]))).await;
    let has_problem = async |expected: bool| {
        eventually("the problem", async || {
            let stats = node.cluster.ask(0, Method::GET, "/api/v1/cluster/stats", &Value::Null).await.expect_success();
            let text = stats.to_string();
            require(text.contains("Alerts/broken fails: [500] the chat is gone") == expected, text)
        })
        .await;
    };
    has_problem(true).await;
    assert!(node.abide.prints("incidents notify").ends_with("but it fails: [500] the chat is gone"));
    assert_eq!(node.abide.json("invocations list --service Alerts").len(), 1);

    // Another handler is told of all that is open.
    node.abide.prints("incidents notify Alerts/report");
    assert_eq!(handlers_in(&node.reports(1).await[0]), ["Alerts/broken", "Service/run"].into());
    has_problem(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_show_the_first_failure_and_each_pause_until_the_repair() {
    let node = Node::with(Language::Shops).await;
    let failed = [r#"service="Service""#, r#"state="failed""#];
    let paused = [r#"service="Pausing""#, r#"state="paused""#];
    assert_eq!(node.metric("abide_handler_failures_total", &failed[..1]).await, Some(0));
    let id = node.run_to_end(&service(json!([broken("charge")]))).await;
    node.place(&json!({ "service": "Pausing", "steps": [{ "run": "ship", "bug": true, "stuck": true }] })).await;
    node.has_open_failures(&failed, Some(1)).await;
    node.has_open_failures(&paused, Some(1)).await;
    assert_eq!(node.metric("abide_handler_failures_total", &failed[..1]).await, Some(1));
    node.fix();
    node.abide.prints(&["invocations", "restart", &id, "--repair"]);
    node.abide.prints("invocations resume --service Pausing --deployment latest --yes");
    node.has_open_failures(&[], None).await;
}
