//! Finds, explains and repairs groups of invocations with `abide`.

use abide_test_cluster::observe::{eventually, require};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};

use super::Node;

/// More retries than the leaders keep in memory.
const LOCKED: usize = 300;

impl Node {
    /// Waits until the incidents have these causes and counts, and returns them.
    async fn incidents(&self, expected: &[(&str, usize)]) -> Vec<Value> {
        eventually("the incidents", async || {
            let found = self.abide.json("incidents");
            let is_expected = |(incident, (cause, count)): (&Value, &(&str, usize))| {
                incident["cause"] == *cause && incident["count"] == *count
            };
            let are_expected = found.len() == expected.len() && found.iter().zip(expected).all(is_expected);
            require(are_expected, Value::from(found.clone())).map(|()| found)
        })
        .await
    }

    /// Runs the command that an incident advises.
    fn repair(&self, incident: &Value) -> String {
        let command = incident["command"].as_str().unwrap();
        let words: Vec<_> = command.split(' ').skip(1).chain(["--yes"]).collect();
        self.abide.prints(&words)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advised_command_repairs_exactly_its_incident() {
    let mut node = Node::start().await;
    let sends = stream::iter(0..LOCKED).map(async |number| {
        let message = format!("account acct-{number} is locked");
        node.send(&format!("Bank/{number}/pay"), message).await
    });
    let locked: Vec<String> = sends.buffer_unordered(16).collect().await;
    let other = node.send("Bank/inv_2026_001/pay", "HTTP 503").await;
    for (key, message) in [("a", "card 1 expired"), ("b", "card 22 expired")] {
        node.send(&format!("Bank/{key}/refuse"), message).await;
    }
    let expected = [("[500] account * is locked", LOCKED), ("[500] HTTP 503", 1), ("[500] card * expired", 2)];
    node.incidents(&expected).await;
    node.operate(&locked[0], "pause").await;
    node.cluster.kill_and_restart(0).await;
    let found = node.incidents(&expected).await;
    assert_eq!((&found[0]["paused"], &found[0]["advice"]), (&1.into(), &"release".into()));
    let first = node.url("first");
    let changed = node.url("changed");
    let shown = node.abide.prints("incidents");
    assert!(shown.starts_with("Bank/pay: 299 retrying, 1 paused;") && shown.contains(&first), "{shown}");

    node.abide.prints(&["services", "register", &changed]);
    let found = node.incidents(&expected).await;
    assert_eq!(found[0]["advice"], "resume-on-latest");
    assert_eq!(node.repair(&found[0]), "300 invocations resumed");
    node.incidents(&expected[1..]).await;
    assert_eq!(node.repair(&found[2]), "2 failed calls restarted");
    node.incidents(&expected[1..2]).await;

    let abide = &node.abide;
    let left = abide.json(&["invocations", "--on", &first, "--status", "unfinished"]);
    assert_eq!((left.len(), &left[0]["id"]), (1, &Value::from(&*other)));
    assert_eq!(abide.json("invocations why inv_2026_001")[0]["id"], other);
    abide.rejects("invocations --service bank", 1, "did you mean Bank?");
    abide.rejects("invocations kill --handler Pay", 1, "did you mean pay?");
    abide.prints(&format!("invocations resume inv_2026_001 --deployment {changed}"));
    node.incidents(&[]).await;

    // A new leader does not count the restarted ones either.
    node.cluster.kill_and_restart(0).await;
    let counted = node.shows("api/v1/incidents", "/complete", true).await;
    assert_eq!(counted["incidents"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_before_the_first_step_names_its_release() {
    let node = Node::start().await;
    let id = node.send("Bank/a/audit", "").await;
    node.has(&id, "status", "paused").await;
    let expected = [("[500] no auditor", 1)];
    let found = node.incidents(&expected).await;
    assert_eq!(found[0]["deployments"][0]["address"], node.url("first"));

    let changed = node.url("changed");
    node.abide.prints(&["services", "register", &changed]);
    let found = node.incidents(&expected).await;
    assert_eq!(found[0]["advice"], "resume-on-latest");
    assert_eq!(node.repair(&found[0]), "1 invocation resumed");
    node.result(&id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn values_and_bytes_are_shown() {
    let node = Node::start().await;
    let abide = &node.abide;
    let id = node.send("Order/ask", "ada").await;
    let awakeable = node.notes("ada").await.remove(0);
    node.waits_for(&id, "signal").await;
    let open = abide.json(&["invocations", "show", &id]).remove(0);
    assert_eq!(open["input"], r#""ada""#);
    assert_eq!(open["awakeables"][0], awakeable);
    abide.prints(&["invocations", "complete", &id, r#""granted""#]);
    node.result(&id).await;
    let shown = abide.prints(&["invocations", "show", &id]);
    let is_awakeable = |line: &str| line.contains("Awakeable") && line.ends_with(r#""granted""#);
    assert!(shown.lines().any(is_awakeable), "{shown}");

    for _ in 0..2 {
        node.result(&node.send("Bank/big/fill", 300_000).await).await;
    }
    let failing = node.send("Bank/small/pay", "down").await;
    node.has(&failing, "retry_count", 1).await;
    let steps = abide.json(&["invocations", "show", &failing]).remove(0);
    assert_eq!(steps["steps"][1]["value"], r#""reserved""#);
    node.operate(&failing, "resume").await;
    let path = "api/v1/services/Bank/figures";
    let figures = node.shows(path, "/totals/1/failed_attempts", 2).await;
    let number = |handler: usize, field: &str| figures["totals"][handler][field].as_u64().unwrap();
    let state = ("history".len() + 300_002) as u64;
    assert_eq!(["attempts", "replays", "state_bytes"].map(|field| number(0, field)), [2, 0, state]);
    for field in ["sent_bytes", "largest_journal_bytes"] {
        assert!((state..state + 2000).contains(&number(0, field)), "{figures}");
    }
    assert_eq!(["attempts", "replays"].map(|field| number(1, field)), [2, 1]);
    for field in ["replayed_bytes", "largest_journal_bytes"] {
        assert_eq!(steps["journal_bytes"], number(1, field), "{field}");
    }
    let hint = abide.run("services figures Bank").stderr;
    assert!(hint.contains("enable lazy state"), "{hint}");
}
