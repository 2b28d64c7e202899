//! Runs the commands that the doubts of a repair name, and counts the effects. `shops.rs` describes the tasks.

use abide_test_cluster::Language;
use serde_json::{Value, json};

use super::Node;

pub(super) fn service(steps: Value) -> Value {
    json!({ "service": "Service", "steps": steps })
}

pub(super) fn keyed(service: &str, key: &str, steps: Value) -> Value {
    json!({ "service": service, "key": key, "steps": steps })
}

pub(super) fn broken(effect: &str) -> Value {
    json!({ "run": effect, "bug": true, "name": "broken" })
}

impl Node {
    /// Checks the doubt of an invocation, and runs the one of its commands that has the word `choice`.
    fn decide(&self, name: &str, reason: &str, fact: &str, choice: &str) {
        let plan = self.abide.json(&["invocations", "restart", name, "--repair", "--dry-run"]);
        let doubt = &plan[0]["for_a_person"][0];
        assert_eq!(doubt["reason"], reason, "{plan:?}");
        let choices = plan[0]["questions"][0]["choices"].as_array().unwrap();
        assert_eq!(choices[0]["kind"], "show", "{plan:?}");
        self.abide.rejects(&["invocations", "restart", name, "--repair"], 1, fact);
        let mut commands = choices.iter().filter_map(|choice| choice["command"].as_str());
        self.follow(commands.find(|command| command.contains(choice)).unwrap());
    }

    pub(super) fn follow(&self, command: &str) {
        let words = command.split(' ').skip(1).filter(|word| *word != "--dry-run");
        let output = self.abide.run(&words.chain(["--yes"]).collect::<Vec<_>>());
        assert!(output.is_success() && !output.stderr.contains("unknown"), "{output:?}");
    }

    pub(super) async fn ends_with(&self, effects: &str) {
        self.settle(0).await;
        assert_eq!(self.ledger().await.into_iter().collect::<Vec<_>>().join(" "), effects);
        assert_eq!(self.abide.json("incidents"), [] as [Value; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_doubt_shows_its_facts_and_ends_with_a_command() {
    let node = Node::with(Language::Shops).await;
    node.place(&service(json!([{ "send": keyed("Object", "hotel", json!([broken("room")])) }, { "sleep": 1 }]))).await;
    for loan in ["wanted", "withdrawn"] {
        node.place(&keyed("Workflow", loan, json!([{ "unless": "stop" }, broken(loan)]))).await;
    }
    for key in ["same", "changed"] {
        node.place(&keyed("Object", key, json!([{ "sleep": 1 }, { "count": true }, broken(key)]))).await;
    }
    let claim = node.place(&service(json!([broken("claim")]))).await;
    let payment = service(json!([{ "run": "charge" }, broken("invoice")]));
    let order =
        node.place(&json!({ "service": "Service", "steps": [{ "calls": [payment] }], "refund": "alert" })).await;
    let invalid = node.place(&service(json!([{ "bug": true }, { "run": "invalid" }]))).await;
    node.settle(0).await;
    node.result(&node.send("Workflow/withdrawn/resolve", "stop").await).await;
    node.abide.prints("state set Object changed count 7");
    node.abide.rejects(&["invocations", "cancel", &claim, "--yes"], 1, "completed");
    node.decide(&invalid, "retained-failure", "fails in the same way", "dismiss");

    node.fix();
    assert_eq!(node.abide.prints("invocations restart --status failed --repair --yes"), "1 failed call restarted");
    node.decide("hotel", "went-on", "may have stopped waiting", "dismiss");
    node.decide("Workflow/withdrawn", "read-state", "the promise 'stop'", "start-over");
    node.decide("same", "read-state", "the values are unchanged", "continue");
    node.decide("changed", "read-state", "the state 'count' in step 3, which differs now", "continue");
    node.abide.rejects(&["invocations", "restart", &order, "--repair", "--accept", "gone"], 1, "cannot accept 'gone'");
    node.decide(&order, "went-on", "may have compensated: 'refund'", "continue");
    node.ends_with("alert changed charge invoice same wanted").await;
    let audit = node.cluster.operator(&["sql", "select result from sys_audit"]).await;
    for decision in
        [format!("accepted went-on for {order}"), format!("dismissed {invalid}"), format!("dismissed {claim}")]
    {
        assert!(audit.iter().any(|row| row["result"] == decision), "{decision}: {audit:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_continues_with_its_restarted_callee_which_no_second_operator_repeats() {
    let node = Node::with(Language::Shops).await;
    let payment = keyed("Object", "card", json!([{ "run": "charge" }, broken("invoice")]));
    let order = node.place(&service(json!([{ "calls": [payment] }, { "run": "ticket" }]))).await;
    node.settle(0).await;
    node.fix();
    let original = node.abide.json("invocations show card")[0]["id"].as_str().unwrap().to_owned();
    let incident = node.abide.json("incidents --service Object").remove(0);
    assert!(incident["expires_at"].is_string());
    let incident = incident["id"].as_str().unwrap();
    let successor = node.abide.prints(&["invocations", "restart", "--incident", incident, "--from", "broken", "--yes"]);
    node.abide.rejects(&["invocations", "restart", &original, "--from", "broken"], 1, &successor);
    for view in ["show", "why", "list"] {
        assert!(node.abide.prints(&["invocations", view, &original]).contains(&successor), "{view}");
    }
    assert_eq!(node.abide.json(&["invocations", "restart", &order, "--repair", "--dry-run"])[0]["without_key"], 1);
    node.abide.prints(&["invocations", "restart", &order, "--repair"]);
    node.ends_with("charge invoice ticket").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_calls_of_a_key_keep_their_order_across_trees() {
    let node = Node::with(Language::Shops).await;
    for number in 0..8 {
        let mut task = keyed("Object", "ada", json!([broken(&number.to_string())]));
        for _ in 0..number % 3 {
            task = service(json!([{ "calls": [task] }]));
        }
        node.has(&node.place(&task).await, "status", "completed").await;
    }
    node.fix();
    node.abide.prints("invocations restart --service Object --repair --yes");
    node.ends_with("0 1 2 3 4 5 6 7").await;
    assert!(node.notes("done").await.is_sorted());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advised_resume_names_the_way_forward_for_a_journal_that_does_not_fit() {
    let node = Node::with(Language::Shops).await;
    let stuck = |effect| json!({ "run": effect, "bug": true, "stuck": true });
    for steps in [json!([stuck("fits")]), json!([{ "run": "fee" }, { "added": "translate" }, stuck("submit")])] {
        node.has(&node.place(&json!({ "service": "Pausing", "steps": steps })).await, "status", "paused").await;
    }
    node.fix();
    let incident = node.abide.json("incidents").remove(0);
    let advice = incident["command"].as_str().unwrap().split(' ').skip(1);
    let said = node.abide.run(&advice.chain(["--yes"]).collect::<Vec<_>>()).stderr;
    for command in said.split('`').filter(|part| part.starts_with("abide invocations")) {
        node.follow(command);
    }
    node.ends_with("fee fits submit translate").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_that_could_not_run_has_not_passed() {
    let node = Node::with(Language::Shops).await;
    let id = node.place(&service(json!([{ "run": "charge" }, broken("ticket")]))).await;
    node.has(&id, "status", "completed").await;
    drop(node.services);
    node.abide.rejects(&["invocations", "restart", &id, "--repair"], 1, "could not be replayed");
    assert!(node.abide.prints("incidents").contains("to see the plan and repair them"));
}
