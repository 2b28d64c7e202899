//! No short command charges again, delivers what was refunded, or interrupts a refund. `shops.rs` describes the tasks.

use abide_test_cluster::Language;
use serde_json::{Value, json};

use super::Node;
use super::choices::hinted;
use super::doubts::{broken, keyed, service};

const HOUR: u32 = 3_600_000;

fn sale(reaction: Value) -> Value {
    json!({ "service": "Service", "steps": [{ "run": "charge", "name": "charge" }, broken("print")], "catch": reaction })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_starts_over_only_if_the_command_says_so() {
    let node = Node::with(Language::Shops).await;
    node.run_to_end(&sale(json!([]))).await;
    node.run_to_end(&sale(json!([{ "run": "alert" }]))).await;
    node.fix();
    let incident = node.abide.json("incidents").remove(0);
    let restart = format!("invocations restart --incident {}", incident["id"].as_str().unwrap());
    let plan = node.abide.json(format!("{restart} --repair --dry-run").as_str()).remove(0);
    let shape = plan["questions"][0]["shape"].as_str().unwrap();
    let mut refusal = String::new();
    for command in [format!("{restart} --shape {shape} --yes"), format!("{restart} --yes")] {
        node.abide.rejects(command.as_str(), 2, "`--answer start-over`");
        refusal = node.abide.run(command.as_str()).stderr;
    }
    node.follow(hinted(&refusal, "--repair"));
    node.settle(0).await;
    node.abide.prints(format!("{restart} --shape {shape} --answer continue --yes").as_str());
    node.settle(0).await;
    assert_eq!(node.notes("done").await, ["charge", "charge", "alert", "print", "print"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_callee_whose_caller_has_refunded_restarts_only_if_that_is_accepted() {
    let node = Node::with(Language::Shops).await;
    let printer = keyed("Object", "printer", json!([broken("ticket")]));
    node.run_to_end(&json!({ "service": "Service", "steps": [{ "calls": [printer] }], "refund": "refund" })).await;
    node.fix();
    for options in ["--yes", "--from broken"] {
        node.abide.rejects(format!("invocations restart printer {options}").as_str(), 1, "add `--accept went-on`");
    }
    let asked =
        node.abide.assistant("legacy", &json!([["restart_invocation", { "id": "printer" }]]), &["--allow-changes"]);
    assert!(asked["results"][0]["text"].to_string().contains("may have undone its work"), "{asked}");
    node.settle(0).await;
    assert_eq!(node.notes("done").await, ["refund"]);
    node.result(&node.abide.prints("invocations restart printer --accept went-on")).await;
    assert_eq!(node.notes("done").await, ["refund", "ticket"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_callee_whose_caller_has_started_over_restarts_only_if_that_is_accepted() {
    let node = Node::with(Language::Shops).await;
    let task = json!({ "service": "Service", "steps": [{ "calls": [service(json!([broken("ticket")]))] }] });
    let caller = node.run_to_end(&task).await;
    let callees = node.abide.prints(&["sql", "select id from sys_invocation where invoked_by = 'service'", "--json"]);
    let callee: Value = serde_json::from_str(&callees).unwrap();
    let callee = callee["id"].as_str().unwrap();
    node.fix();
    node.result(&node.abide.prints(&["invocations", "restart", &caller])).await;
    node.abide.rejects(&["invocations", "restart", callee, "--yes"], 1, "add `--accept part-restarted`");
    assert_eq!(node.notes("done").await, ["ticket"]);
    node.result(&node.abide.prints(&["invocations", "restart", callee, "--accept", "part-restarted"])).await;
    assert_eq!(node.notes("done").await, ["ticket", "ticket"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assistant_repairs_an_incident_that_has_no_question() {
    let node = Node::with(Language::Shops).await;
    for _ in 0..2 {
        node.run_to_end(&json!({ "service": "Service", "steps": [{ "run": "charge" }, broken("print")] })).await;
    }
    node.fix();
    let incident: Value = serde_json::from_str(&node.abide.prints("incidents --json")).unwrap();
    let calls = json!([["repair_invocation", { "incident": incident["id"] }]]);
    node.abide.assistant("legacy", &calls, &["--allow-changes"]);
    node.settle(0).await;
    assert_eq!(node.notes("done").await, ["charge", "charge", "print", "print"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_question_says_what_came_of_a_refund_that_was_sent() {
    let node = Node::with(Language::Shops).await;
    for (key, step) in
        [("ran", json!({ "run": "refund" })), ("failed", broken("refund")), ("gone", json!({ "run": "refund" }))]
    {
        node.place(&sale(json!([{ "send": keyed("Object", key, json!([step])) }]))).await;
    }
    node.settle(0).await;
    node.abide.prints("invocations purge gone --yes");
    let plan = node.abide.prints("invocations restart --service Service --repair --dry-run");
    for fate in ["ran", "failed", "was sent, but its result has expired"] {
        assert_eq!(plan.matches(&format!("and then 'Object/run' {fate}.")).count(), 1, "{fate}: {plan}");
    }
    let question = "Has that undone 'charge'? If so, will 'charge' take effect a second time?";
    assert_eq!(plan.matches(question).count(), 3, "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn starting_over_warns_only_of_a_step_that_has_run() {
    let node = Node::with(Language::Shops).await;
    let early = node.run_to_end(&keyed("Object", "early", json!([{ "count": true }, { "bug": true }]))).await;
    let late = node.run_to_end(&keyed("Object", "late", json!([{ "count": true }, broken("charge")]))).await;
    node.fix();
    for options in ["--repair --dry-run", "--dry-run", "--from 1 --dry-run", "--yes"] {
        for (id, warns) in [(&early, false), (&late, true)] {
            let output = node.abide.run(format!("invocations restart {id} {options}").as_str());
            let said = output.stdout + &output.stderr;
            assert_eq!(said.contains("may have taken effect"), warns, "{options}: {said}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_cancellation_changes_nothing_and_only_an_interruption_ends_the_refund() {
    let node = Node::with(Language::Shops).await;
    let mut ids = Vec::new();
    for name in ["repeated", "interrupted"] {
        let refund =
            json!([{ "run": format!("begin-{name}") }, { "sleep": HOUR }, { "run": format!("refund-{name}") }]);
        let id = node.place(&json!({ "service": "Service", "steps": [{ "sleep": HOUR }], "catch": refund })).await;
        node.waits_for(&id, "sleep").await;
        node.abide.prints(&["invocations", "cancel", &id, "--yes"]);
        ids.push(id);
        node.settle(ids.len()).await;
    }
    let again = node.abide.run(&["invocations", "cancel", &ids[0]]);
    assert_eq!(again.stdout, format!("{} was already cancelled, so nothing has changed\n", ids[0]));
    let asked = node.abide.assistant("legacy", &json!([["cancel_invocation", { "id": ids[0] }]]), &["--allow-changes"]);
    assert!(asked["results"][0]["text"].to_string().contains("already_cancelled"), "{asked}");

    let by_filter = node.abide.run("invocations cancel --service Service --yes");
    assert_eq!(by_filter.stdout, "0 invocations cancelled\n");
    assert!(by_filter.stderr.contains("--interrupt"), "{}", by_filter.stderr);

    let again = node.abide.run(&["invocations", "cancel", &ids[1], "--yes"]);
    node.follow(hinted(&again.stderr, "--interrupt"));
    node.settle(1).await;
    node.abide.prints(&["invocations", "wake", &ids[0]]);
    node.settle(0).await;
    assert_eq!(node.notes("done").await, ["begin-repeated", "begin-interrupted", "refund-repeated"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_query_of_the_manual_exports_results() {
    let node = Node::with(Language::Shops).await;
    let id = node.run_to_end(&service(json!([{ "run": "charge" }]))).await;
    node.run_to_end(&service(json!([broken("print")]))).await;
    let page = include_str!("../../../../../docs/reference/sql.md");
    let query = page.split('"').find(|part| part.contains("value_utf8 as result")).unwrap();
    let rows = node.abide.json(&["sql", &query.replace("'Order'", "'Service'")]);
    assert_eq!(rows.len(), 1, "{rows:?}");
    assert_eq!([&rows[0]["id"], &rows[0]["result"]], [&id, r#""done""#]);
    let input = format!(
        "select json_get_str(value_utf8, 'steps', 0, 'run') as step from sys_journal where id = '{id}' and index = 0"
    );
    assert_eq!(node.abide.json(&["sql", &input]), [json!({ "step": "charge" })]);
}
