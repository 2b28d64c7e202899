//! Calls whose callers have refunded and ended, and what clients learn after a repair. `shops.rs` describes the tasks.

use abide_test_cluster::Language;
use http::Method;
use serde_json::{Value, json};

use super::Node;
use super::doubts::{broken, keyed, service};

const HOUR: u32 = 3_600_000;

/// Two sales with a paused printer. One still waits for it, and one has timed out and refunded.
async fn with_paused_printers() -> (Node, String) {
    let node = Node::with(Language::Shops).await;
    for (order, within) in [("waiting", HOUR), ("refunded", 1)] {
        let print = json!([{ "run": format!("ticket-{order}"), "bug": true, "stuck": true }]);
        let middle = keyed("Object", order, json!([{ "calls": [{ "service": "Pausing", "steps": print }] }]));
        let steps = json!([{ "timed": middle, "within": within }]);
        node.place(&json!({ "service": "Service", "steps": steps, "refund": "refund" })).await;
    }
    node.settle(5).await;
    node.shows("api/v1/incidents?service=Pausing", "/incidents/0/paused", 2).await;
    node.fix();
    let incident = node.abide.json("incidents --service Pausing").remove(0);
    assert!(incident["notes"][0].to_string().contains("for 1 of them, a caller has awaited the call"), "{incident}");
    (node, incident["command"].as_str().unwrap().to_owned())
}

impl Node {
    /// Returns what a command of `abide` has said on stderr.
    fn confirms(&self, command: &str) -> String {
        let output = self.abide.run(format!("{} --yes", command.trim_start_matches("abide ")).as_str());
        assert!(output.is_success(), "{output:?}");
        output.stderr
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advised_resume_leaves_out_a_call_whose_caller_has_ended() {
    let (node, advised) = with_paused_printers().await;
    let why = |key: &str| node.abide.prints(&["invocations", "why", key]);
    assert!(why("refunded").contains("a caller has awaited it and has ended"), "{}", why("refunded"));
    assert!(!why("waiting").contains("a caller"), "{}", why("waiting"));

    let said = node.confirms(&advised);
    assert!(said.contains("skipped 1 invocation that a caller may no longer wait for"), "{said}");
    node.settle(2).await;
    let cancel = &said[said.find("abide invocations cancel").expect(&said)..];
    node.follow(cancel.lines().next().unwrap());
    node.settle(0).await;
    assert_eq!(node.notes("done").await, ["refund", "ticket-waiting"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_caller_abandons_a_call_only_if_it_does_not_await_it_again() {
    let node = Node::with(Language::Shops).await;
    let printer =
        |effect: &str| json!({ "service": "Pausing", "steps": [{ "run": effect, "bug": true, "stuck": true }] });
    node.place(&service(json!([{ "late": printer("late") }]))).await;
    let both = json!([{ "calls": [printer("refunded"), service(json!([broken("seat")]))] }]);
    node.place(&json!({ "service": "Service", "steps": both, "catch": [{ "run": "refund" }, { "sleep": HOUR }] }))
        .await;
    node.shows("api/v1/incidents?service=Pausing", "/incidents/0/paused", 2).await;
    node.settle(4).await;
    node.fix();
    let said = node.confirms(node.abide.json("incidents --service Pausing")[0]["command"].as_str().unwrap());
    assert!(said.contains("has awaited it and has continued without its result"), "{said}");
    node.settle(2).await;
    assert_eq!(Vec::from_iter(node.ledger().await), ["late", "notice", "refund"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_calls_that_wait_for_a_key_are_cancelled_before_its_holder_resumes() {
    let node = Node::with(Language::Shops).await;
    for (number, within) in [HOUR, 1, 1].into_iter().enumerate() {
        let ship =
            keyed("PausingObject", "sku", json!([{ "run": format!("ship-{number}"), "bug": true, "stuck": true }]));
        node.place(&service(json!([{ "timed": ship, "within": within }]))).await;
        node.settle(2 + number).await;
    }
    node.shows("api/v1/incidents?service=PausingObject", "/incidents/0/paused", 1).await;
    node.fix();
    let advised = node.abide.json("incidents --service PausingObject")[0]["command"].as_str().unwrap().to_owned();
    let said = node.confirms(&advised);
    assert!(said.contains("skipped 2 invocations") && said.contains("0 invocations with the status"), "{said}");
    let cancel = &said[said.find("abide invocations cancel").expect(&said)..];
    node.follow(cancel.lines().next().unwrap());
    node.confirms(&advised);
    node.settle(0).await;
    assert_eq!(node.notes("done").await, ["ship-0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resume_with_a_filter_includes_an_abandoned_call_only_if_asked() {
    let (node, _) = with_paused_printers().await;
    let resume = "invocations resume --service Pausing --deployment latest";
    let said = node.confirms(resume);
    assert!(said.contains("repeat this command with `--include-abandoned`"), "{said}");
    node.settle(2).await;
    assert_eq!(Vec::from_iter(node.ledger().await), ["refund", "ticket-waiting"]);

    node.confirms(&format!("{resume} --include-abandoned"));
    node.settle(0).await;
    assert_eq!(Vec::from_iter(node.ledger().await), ["refund", "ticket-refunded", "ticket-waiting"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_does_not_resume_an_abandoned_call() {
    let (node, _) = with_paused_printers().await;
    // The callers may be running, and then stay where they are, so the exit code says nothing.
    let moved = node.abide.run(&["deployments", "move", &node.url("first"), "--to", &node.url("changed"), "--resume"]);
    assert!(moved.stderr.contains("may no longer wait for stay paused"), "{moved:?}");
    node.settle(2).await;
    assert_eq!(Vec::from_iter(node.ledger().await), ["refund", "ticket-waiting"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_restart_leaves_out_a_callee_whose_caller_has_refunded() {
    let node = Node::with(Language::Shops).await;
    let printer = keyed("Object", "printer", json!([broken("ticket")]));
    node.run_to_end(&json!({ "service": "Service", "steps": [{ "calls": [printer] }], "refund": "refund" })).await;
    node.fix();
    let incident = node.abide.json("incidents --service Object").remove(0);
    let restart = format!("invocations restart --incident {}", incident["id"].as_str().unwrap());
    let start_over = format!("{restart} --answer start-over");
    let said = node.confirms(&start_over);
    assert!(said.contains("has ended, and may have compensated; to restart it all the same, add `--accept went-on`"));
    assert!(node.confirms(&format!("{restart} --from broken")).contains("skipped without `--accept went-on`"));
    node.settle(0).await;
    assert_eq!(node.notes("done").await, ["refund"]);

    node.confirms(&format!("{start_over} --accept went-on"));
    node.settle(0).await;
    assert_eq!(node.notes("done").await, ["refund", "ticket"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_failure_of_a_repaired_task_names_its_successor() {
    let node = Node::with(Language::Shops).await;
    let ingress = node.cluster.ingress(0);
    let request = async |method: Method, path: &str| {
        let headers = [("content-type", "application/json"), ("idempotency-key", "order-7")];
        let task = if method == Method::POST { service(json!([broken("charge")])).to_string() } else { String::new() };
        let answer = node.cluster.api().request(method, &format!("{ingress}/{path}"), &headers, task).await.unwrap();
        serde_json::from_slice::<Value>(answer.body.as_ref()).unwrap()
    };
    let failure = request(Method::POST, "Service/run").await;
    assert_eq!(failure["restartedAs"], Value::Null);
    let id = node.abide.json("invocations list")[0]["id"].as_str().unwrap().to_owned();
    node.fix();
    let successor = node.abide.prints(&["invocations", "restart", &id, "--repair"]);

    let mut expected = failure;
    expected["restartedAs"] = successor.as_str().into();
    assert_eq!(request(Method::POST, "Service/run").await, expected);
    for route in ["attach", "output"] {
        assert_eq!(request(Method::GET, &format!("restate/{route}/{id}")).await, expected, "{route}");
    }
    assert_eq!(node.result(&successor).await, "done");
}
