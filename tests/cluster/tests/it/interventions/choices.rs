//! Runs the commands that Abide prints for one invocation, and counts the effects. `shops.rs` describes the tasks.

use abide_test_cluster::Language;
use serde_json::{Value, json};

use super::Node;
use super::doubts::{broken, keyed, service};

impl Node {
    fn repair_plan(&self, id: &str) -> Value {
        self.abide.json(&["invocations", "restart", id, "--repair", "--dry-run"]).remove(0)
    }

    /// Runs the choice of this kind for a failure.
    async fn choose(&self, id: &str, kind: &str) {
        let plan = self.repair_plan(id);
        let mut choices = plan["questions"][0]["choices"].as_array().unwrap().iter();
        let choice = choices.find(|choice| choice["kind"] == kind).unwrap_or_else(|| panic!("{plan}"));
        self.follow(choice["command"].as_str().unwrap());
        self.settle(0).await;
    }

    pub(super) async fn run_to_end(&self, task: &Value) -> String {
        let id = self.place(task).await;
        self.has(&id, "status", "completed").await;
        id
    }
}

fn with_refund(mut task: Value) -> Value {
    task["refund"] = "refund".into();
    task
}

/// The first command between backticks that contains `word`.
pub(super) fn hinted<'a>(text: &'a str, word: &str) -> &'a str {
    text.split('`').find(|part| part.starts_with("abide ") && part.contains(word)).expect(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_handler_that_has_refunded_starts_over() {
    let node = Node::with(Language::Shops).await;
    let shipping = keyed("Object", "parcel", json!([broken("ship")]));
    let saga = with_refund(keyed("Workflow", "saga", json!([{ "run": "charge" }, { "calls": [shipping] }])));
    let order = node.run_to_end(&service(json!([{ "run": "fee" }, { "calls": [saga] }, { "run": "receipt" }]))).await;
    node.fix();

    let warning = node.abide.run("invocations restart parcel --from broken --dry-run").stderr;
    assert!(warning.contains("may have compensated: 'refund'"), "{warning}");
    node.choose(&order, "start-over").await;
    let successor = node.abide.json(&["invocations", "show", &order])[0]["restarted_as"].as_str().unwrap().to_owned();
    node.result(&successor).await;

    assert_eq!(node.notes("done").await, ["fee", "charge", "refund", "charge", "ship", "receipt"]);
    assert_eq!(node.abide.json("incidents"), [] as [Value; 0]);
    let audit = node.cluster.operator(&["sql", "select result from sys_audit"]).await;
    assert!(audit.iter().any(|row| row["result"] == format!("applied to {order} as {successor}")), "{audit:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_dry_run_names_the_kept_steps_and_continuing_keeps_the_payment_key() {
    let node = Node::with(Language::Shops).await;
    let id =
        node.run_to_end(&keyed("Object", "ada", json!([{ "count": true }, { "run": "fee" }, broken("charge")]))).await;
    node.fix();
    for (options, is_kept) in
        [("--repair --accept read-state", true), ("--from broken", true), ("--from 1", false), ("", false)]
    {
        let command = format!("invocations restart {id} --dry-run {options}");
        let plan = node.abide.prints(command.trim());
        let expected = if is_kept {
            ["kept: 'work'", "unfinished, runs again: 'broken'", "`ctx.rand` stays"]
        } else {
            ["FINISHED, runs again: 'work'", "unfinished, runs again: 'broken'", "may have taken effect"]
        };
        assert!(expected.iter().all(|line| plan.contains(line)), "{options}: {plan}");
        assert_eq!(node.abide.json(command.trim())[0]["keeps_random_values"], is_kept, "{options}");
    }
    node.choose(&id, "continue").await;
    node.ends_with("charge fee").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_later_success_of_the_same_key_is_a_doubt() {
    let node = Node::with(Language::Shops).await;
    let call = async |key, step| node.run_to_end(&keyed("Object", key, json!([step]))).await;
    call("bob", json!({ "run": "open" })).await;
    let deposits = [call("bob", broken("first")).await, call("bob", broken("second")).await];
    let suspension = call("ada", broken("suspend")).await;
    let activation = call("ada", json!({ "run": "activate" })).await;
    let payout = call("eve", broken("payout")).await;
    for key in ["ada", "eve"] {
        node.run_to_end(&keyed("Object", key, json!([]))).await;
    }
    node.fix();

    // The repair of the first deposit succeeds after the failure of the second, but is not a later call.
    for deposit in &deposits {
        node.result(&node.abide.prints(&["invocations", "restart", deposit, "--repair"])).await;
    }
    assert_eq!(node.repair_plan(&suspension)["for_a_person"][0]["reason"], "read-state");
    node.abide.rejects(&["invocations", "restart", &suspension, "--repair"], 1, &activation);
    node.choose(&suspension, "dismiss").await;
    node.choose(&payout, "continue").await;
    assert_eq!(node.notes("done").await, ["open", "activate", "first", "second", "payout"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hinted_kill_leaves_a_stuck_callee_and_its_caller_as_incidents() {
    for (callee_service, status) in [("Pausing", "paused"), ("Service", "backing-off")] {
        let node = Node::with(Language::Shops).await;
        let steps = json!([{ "run": "login" }, { "run": "push", "name": "push", "bug": true, "stuck": true }]);
        let callee = json!({ "service": callee_service, "steps": steps });
        let caller = node.place(&keyed("Workflow", "site", json!([{ "calls": [callee] }, { "run": "live" }]))).await;
        let why = node.shows(&format!("api/v1/invocations/{caller}/why"), "/advice", "release").await;
        let callee = why["links"][1]["id"].as_str().unwrap();
        node.has(callee, "status", status).await;
        node.abide.rejects(
            &["invocations", "kill", &caller, "--as-failure", "--yes"],
            1,
            "neither paused nor retrying",
        );

        let restart = ["invocations", "restart", callee, "--from", "push"];
        node.follow(hinted(&node.abide.run(&restart).stderr, "kill"));
        node.settle(0).await;
        let incidents = node.abide.json("incidents");
        let causes = Vec::from_iter(incidents.iter().map(|incident| incident["cause"].as_str().unwrap()));
        assert_eq!(causes, ["[500] a bug in a step"; 2]);

        node.fix();
        node.abide.prints(&restart);
        node.follow(node.abide.json("incidents")[0]["command"].as_str().unwrap());
        node.ends_with("live login push").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_input_that_outlasts_its_cancellation_is_advised_to_be_killed() {
    let node = Node::with(Language::Shops).await;
    let id = node.place(&json!({ "service": "Pausing" })).await;
    node.has(&id, "status", "paused").await;
    node.operate(&id, "cancel").await;
    node.has(&id, "status", "paused").await;
    assert!(hinted(&node.abide.prints("incidents"), "kill").ends_with("--as-failure"));
    node.follow(hinted(&node.abide.run(&["invocations", "why", &id]).stderr, "invocations"));
    node.has(&id, "status", "completed").await;
    assert_eq!(node.abide.json("incidents"), [] as [Value; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_has_an_example_and_its_failures_are_kept_for_a_week() {
    let node = Node::with(Language::Shops).await;
    let fail = async |status: &str| {
        let callee = keyed("Workflow", status, json!([{ "bug": format!("status code {status}") }]));
        node.run_to_end(&service(json!([{ "calls": [callee] }]))).await
    };
    fail("401").await;
    fail("503").await;
    let incidents = node.abide.prints("incidents");
    let shows = |status| incidents.contains(&format!("status code *\n  for example: [500] status code {status}\n"));
    assert!(shows(401) || shows(503), "{incidents}");

    let kept = async |status: &str| {
        let query =
            format!("select journal_retention as kept from sys_invocation where completion_failure like '%{status}'");
        node.cluster.query(0, &query).await
    };
    assert_eq!(kept("401").await, vec![json!({ "kept": "PT604800S" }); 2]);

    node.abide.prints("services retain Service Workflow --for 30d");
    node.abide.prints("services retain Service Workflow --for 1h");
    fail("404").await;
    assert_eq!(kept("404").await, vec![json!({ "kept": "PT2592000S" }); 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_a_loop_has_passed_over_continues_alone_with_its_payment_key() {
    let node = Node::with(Language::Shops).await;
    let payouts = [broken("ada"), json!({ "run": "bob" })].map(|step| service(json!([step])));
    let payroll = node.run_to_end(&service(json!([{ "each": payouts }]))).await;
    node.fix();
    let plan = node.repair_plan(&payroll);
    node.choose(plan["questions"][0]["choices"][1]["id"].as_str().unwrap(), "continue").await;
    node.choose(&payroll, "dismiss").await;
    node.ends_with("ada bob").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_with_the_invocations_own_id_is_not_kept() {
    let node = Node::with(Language::Shops).await;
    let steps = |name: &str| json!([{ "run": name }, { "own": "id" }, { "run": "ship", "bug": true }]);
    let plain = node.run_to_end(&json!({ "service": "Service", "steps": steps("charge") })).await;
    let workflow = node.run_to_end(&keyed("Workflow", "order", steps("book"))).await;
    node.fix();
    node.abide.rejects(&["invocations", "restart", &plain, "--repair", "--yes"], 1, "its own ID or idempotency key");
    node.choose(&plain, "from-step").await;
    // A workflow keeps its ID.
    node.abide.prints(&["invocations", "restart", &workflow, "--repair", "--yes"]);
    node.settle(0).await;
    assert_eq!(node.notes("done").await, ["charge", "book", "ship", "ship"]);
}
