//! Runs each answer that the question of a repair prints, and counts the effects. `shops.rs` describes the tasks.

use std::collections::BTreeMap;

use abide_test_cluster::Language;
use http::Method;
use serde_json::{Value, json};

use super::Node;
use super::doubts::service;

const HOUR: u32 = 3_600_000;
const DISMISS: &str = "it would not take effect, or is not wanted any more";

/// Steps with these names, whose effects belong to `order`. The step `print` fails until the code is fixed.
fn steps(order: &str, names: &str) -> Vec<Value> {
    let step = |name| json!({ "run": format!("{order}:{name}"), "name": name, "bug": name == "print" });
    names.split_whitespace().map(step).collect()
}

fn task(steps: Vec<Value>, after_failure: Vec<Value>) -> Value {
    json!({ "service": "Service", "steps": steps, "catch": after_failure })
}

/// A sale whose handler takes the step `reaction` after its failure.
fn sale(order: &str, reaction: &str) -> Value {
    match reaction {
        "unlock" => task(steps(order, "lock charge print"), steps(order, reaction)),
        "cancel" => {
            let charge = json!({ "send": service(steps(order, "charge").into()), "delay": HOUR });
            task([vec![charge], steps(order, "print")].concat(), vec![json!({ "cancel": true })])
        }
        _ => task(steps(order, "charge print"), steps(order, reaction)),
    }
}

impl Node {
    /// The effects of each order, in the order in which they have happened.
    async fn effects(&self) -> BTreeMap<String, String> {
        let mut effects = BTreeMap::<_, Vec<_>>::new();
        let notes = self.notes("done").await;
        for (order, effect) in notes.iter().filter_map(|note| note.split_once(':')) {
            effects.entry(order.to_owned()).or_default().push(effect);
        }
        effects.into_iter().map(|(order, effects)| (order, effects.join(" "))).collect()
    }

    /// The commands that follow `label` in the plan of a repair. `selection` is an id or a filter.
    fn answers(&self, selection: &str, label: &str) -> Vec<String> {
        let plan = self.abide.prints(format!("invocations restart {selection} --repair --dry-run").as_str());
        let prefix = format!("  {label}: ");
        let commands = Vec::from_iter(plan.lines().filter_map(|line| line.strip_prefix(&prefix)).map(str::to_owned));
        assert!(!commands.is_empty(), "{label}: {plan}");
        commands
    }

    async fn answer(&self, id: &str, label: &str) {
        self.follow(&self.answers(id, label)[0]);
        self.settle(0).await;
    }

    fn only_incident(&self) -> String {
        let incidents = self.abide.json("incidents");
        assert_eq!(incidents.len(), 1, "{incidents:?}");
        format!("--incident {}", incidents[0]["id"].as_str().unwrap())
    }
}

/// Gives the same answer to each question of an incident with five shapes. `expected` has the effects by reaction.
async fn answer_all(label: &str, expected: [(&str, &str); 5]) {
    let node = Node::with(Language::Shops).await;
    let orders = expected
        .iter()
        .flat_map(|(reaction, effects)| (0..3).map(move |n| (format!("{reaction}{n}"), *reaction, *effects)));
    for (order, reaction, _) in orders.clone() {
        node.place(&sale(&order, reaction)).await;
    }
    node.settle(0).await;
    node.fix();
    let incident = node.only_incident();
    let plan = node.abide.prints(format!("invocations restart {incident} --repair --dry-run").as_str());
    for sentence in [
        "3 of Service/run: 'charge' finished, 'print' failed, and then 'mark' ran.\nHas that undone 'charge'?",
        "3 of Service/run: 'Service/run' finished, 'print' failed, and then 'cancel Service/run' ran.",
        "repeats 3 finished steps in each: 'lock', 'charge' and 'unlock'",
    ] {
        assert!(plan.contains(sentence), "{plan}");
    }
    assert!(plan.lines().count() <= 50, "{plan}");

    let commands = node.answers(&incident, label);
    assert_eq!(commands.len(), 5, "{plan}");
    for command in commands.iter().chain(&commands) {
        node.follow(command);
    }
    let delayed = if label.contains("start") { 3 } else { 0 };
    node.settle(delayed).await;
    for charge in node.abide.json("invocations list --status scheduled") {
        node.abide.prints(&["invocations", "wake", charge["id"].as_str().unwrap()]);
    }
    node.settle(0).await;
    let with_effects = orders.filter(|(_, _, effects)| !effects.is_empty());
    assert_eq!(node.effects().await, with_effects.map(|(order, _, effects)| (order, effects.to_owned())).collect());
    assert_eq!(node.abide.json("incidents"), [] as [Value; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn continuing_repeats_no_earlier_step() {
    let expected = [
        ("refund", "charge refund print"),
        ("mark", "charge mark print"),
        ("alert", "charge alert print"),
        ("unlock", "lock charge unlock print"),
        ("cancel", "print"),
    ];
    answer_all("no, continue them", expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn starting_over_repeats_each_earlier_step_once() {
    let expected = [
        ("refund", "charge refund charge print"),
        ("mark", "charge mark charge print"),
        ("alert", "charge alert charge print"),
        ("unlock", "lock charge unlock lock charge print"),
        ("cancel", "print charge"),
    ];
    answer_all("yes to both, start them over", expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dismissing_runs_nothing() {
    let expected = [
        ("refund", "charge refund"),
        ("mark", "charge mark"),
        ("alert", "charge alert"),
        ("unlock", "lock charge unlock"),
        ("cancel", ""),
    ];
    answer_all(DISMISS, expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_answer_about_nested_handlers_settles_the_whole_tree() {
    let inner_over = "yes to both, only for 'charge', start Object/run over";
    // The reactions of the caller and of the callee, the answers, and the effects that follow.
    let cases: [(_, _, &[_], _); 8] = [
        ("", "refund", &["no, continue them"], "print receipt"),
        ("", "refund", &[inner_over], "charge print receipt"),
        ("", "refund", &["yes to both, for all, start them over"], "fee charge print receipt"),
        ("", "refund", &[DISMISS], ""),
        ("mark", "refund", &[inner_over, "no, continue them"], "charge print receipt"),
        ("mark", "alert", &["no, continue them"], "print receipt"),
        ("refund", "", &["yes to both, start them over"], "fee charge print receipt"),
        ("refund", "alert", &[DISMISS], ""),
    ];
    let node = Node::with(Language::Shops).await;
    let mut ids = Vec::new();
    for (number, (outer, inner, answers, _)) in cases.iter().enumerate() {
        let order = &number.to_string();
        let mut callee = task(steps(order, "charge print"), steps(order, inner));
        if answers.contains(&inner_over) {
            callee["service"] = "Object".into();
            callee["key"] = order.as_str().into();
        }
        let calling = [steps(order, "fee"), vec![json!({ "calls": [callee] })], steps(order, "receipt")].concat();
        ids.push(node.run_to_end(&task(calling, steps(order, outer))).await);
    }
    node.fix();
    let before = node.effects().await;
    for (number, (id, (_, _, answers, effects))) in ids.iter().zip(cases).enumerate() {
        for label in answers {
            node.answer(id, label).await;
        }
        let order = number.to_string();
        assert_eq!(node.effects().await[&order], format!("{} {effects}", before[&order]).trim_end(), "{answers:?}");
    }
    assert_eq!(node.abide.json("incidents"), [] as [Value; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn starting_over_names_the_calls_that_need_a_new_key_and_works_after_their_purge() {
    let node = Node::with(Language::Shops).await;
    let mut sales = Vec::new();
    for (service, key, once) in [("Workflow", "flow", None), ("Object", "once", Some("order-7"))] {
        let payment = json!({ "service": service, "key": key, "once": once, "steps": steps(key, "charge") });
        let calling = [vec![json!({ "calls": [payment] })], steps(key, "print")].concat();
        sales.push((service, key, node.run_to_end(&task(calling, steps(key, "refund"))).await));
    }
    node.fix();
    for (service, key, id) in sales {
        node.answers(&id, &format!("yes to both, start them over, but only with a new key for '{service}/run'"));
        node.abide.prints(&["invocations", "purge", &format!("{service}/{key}"), "--yes"]);
        node.result(&node.abide.prints(&["invocations", "restart", &id])).await;
        assert_eq!(node.effects().await[key], "charge refund charge print");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_failure_in_own_code_the_user_names_the_step_for_one_shape() {
    let node = Node::with(Language::Shops).await;
    for order in ["mark", "refund"] {
        let own = [steps(order, &format!("charge ship {order}")), vec![json!({ "bug": true })]].concat();
        node.run_to_end(&service(own.into())).await;
    }
    let incident = node.only_incident();
    let plan = node.abide.prints(format!("invocations restart {incident} --repair --dry-run").as_str());
    let question = plan.find("Can 'charge', 'ship' and 'mark' run a second time without harm?").expect(&plan);
    let answer =
        plan[question..].lines().find_map(|line| line.strip_prefix("  no, repeat only one step and the later ones: "));
    node.follow(&answer.expect(&plan).replace("STEP", "ship"));
    node.settle(0).await;
    let effects = node.effects().await;
    assert_eq!([&effects["mark"], &effects["refund"]], ["charge ship mark ship mark", "charge ship refund"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refund_that_was_sent_and_has_failed_gets_a_question_of_its_own() {
    let node = Node::with(Language::Shops).await;
    for (order, has_bug) in [("refunded", false), ("charged", true)] {
        let refund = json!([{ "run": format!("{order}:refund"), "bug": has_bug }]);
        let send = json!({ "send": { "service": "Object", "key": order, "steps": refund } });
        node.place(&task(steps(order, "charge print"), vec![send])).await;
    }
    node.settle(0).await;
    let plan = node.abide.prints("invocations restart --service Service --repair --dry-run");
    assert_eq!(plan.matches("Has that undone 'charge'?").count(), 2, "{plan}");
    assert_eq!(plan.matches("has sent 'Object/run', but that call has failed").count(), 1, "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_skips_a_changed_tree_and_restarts_the_others_once() {
    let node = Node::with(Language::Shops).await;
    let mut ids = Vec::new();
    for order in ["dismissed", "ada", "bob"] {
        ids.push(node.run_to_end(&sale(order, "refund")).await);
    }
    node.fix();
    let incident = node.only_incident();
    let plan = node.abide.json(format!("invocations restart {incident} --repair --dry-run").as_str()).remove(0);
    let question = &plan["questions"][0];
    let kinds = question["choices"].as_array().unwrap().iter().map(|choice| choice["kind"].as_str().unwrap());
    assert_eq!(Vec::from_iter(kinds), ["show", "continue", "start-over", "dismiss"]);
    assert_eq!(question["trees"], 3);
    let shape = question["shape"].as_str().unwrap();
    for options in ["--repair", "--from 3"] {
        let command = format!("invocations restart {incident} --shape {shape} {options} --yes");
        node.abide.rejects(command.as_str(), 2, "does not answer the question");
    }

    node.abide.prints(&["invocations", "dismiss", &ids[0], "--yes"]);
    let body = json!({ "invocation_ids": ids, "shape": shape, "answer": "start-over" });
    let send = || node.cluster.ask(0, Method::POST, "/internal/invocations_batch_operations/answer", &body);
    let (first, second) = tokio::join!(send(), send());
    for result in [first.expect_success(), second.expect_success()] {
        assert!(result["failed"][0]["error"].to_string().contains("has changed since the question"), "{result}");
    }
    node.settle(0).await;
    let again = "charge refund charge print";
    let expected = [("ada", again), ("bob", again), ("dismissed", "charge refund")];
    assert_eq!(node.effects().await, expected.map(|(order, effects)| (order.to_owned(), effects.to_owned())).into());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assistant_reads_the_question_of_an_incident_and_answers_it() {
    let node = Node::with(Language::Shops).await;
    for number in 0..80 {
        node.place(&sale(&number.to_string(), "mark")).await;
    }
    node.settle(0).await;
    node.fix();
    let incident = &node.abide.json("incidents")[0]["id"];
    let call = |tool: &str, arguments: Value| {
        let reply = node.abide.assistant("legacy", &json!([[tool, arguments]]), &["--allow-changes"]);
        reply["results"][0]["text"].as_str().unwrap().to_owned()
    };
    let plan: Value = serde_json::from_str(&call("plan_repair", json!({ "incident": incident }))).unwrap();
    let question = &plan["questions"][0];
    assert_eq!(question["text"], "Has that undone 'charge'? If so, will 'charge' take effect a second time?");
    let mut answer = json!({ "incident": incident, "shape": question["shape"], "accept": "went-on" });
    answer["dry_run"] = true.into();
    assert!(call("repair_invocation", answer.clone()).contains("has no argument 'dry_run'"));
    answer.as_object_mut().unwrap().remove("dry_run");
    assert!(call("repair_invocation", answer).contains(r#""trees":80"#));
    node.settle(0).await;
    assert_eq!(Vec::from_iter(node.effects().await.into_values()), ["charge mark print"; 80]);
}
