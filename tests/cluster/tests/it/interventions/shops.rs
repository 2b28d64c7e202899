//! Does what Abide advises after a bug, and counts the effects in a ledger outside of Abide.
//!
//! An order is a *task*: the input of a handler in `shops.js`, with a `service`, a `key`, `steps`, and optionally a `refund`
//! or the steps `catch`, which follow any failure. A handler calls it with the idempotency key `once`. A step is one of these:
//!
//! | step | the handler |
//! | --- | --- |
//! | `run` | has the effect with this name, unless the step has a `bug`. With `stuck`, that pauses the invocation |
//! | `calls`, `begin`, `send` | calls tasks and awaits them, calls one without awaiting it, or sends one |
//! | `cancel` | cancels the last task that it has sent, which can have a `delay` |
//! | `each` | calls tasks one after the other, passes over their failures, and fails at the end |
//! | `timed` | calls a task with the timeout `within` |
//! | `late` | calls a task, has the effect `notice` after a short sleep, and awaits the task again |
//! | `own` | calls a service with this field of its own request, such as the `id` |
//! | `count`, `sleep` | reads and changes its state, or sleeps |
//! | `unless` | returns if a peek finds this promise, which the handler `resolve` resolves |
//! | `added` | has this effect, but only in the fixed code |
//! | only `bug` | fails in its own code, with this message if it is a text |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use abide_test_cluster::Language;
use abide_test_cluster::observe::wait_for;
use rand::prelude::*;
use serde_json::{Value, json};

use super::Node;

const HOUR: u32 = 3_600_000;

/// A random order with one bug.
struct Order {
    name: String,
    random: StdRng,
    /// The effects of the complete order.
    effects: Vec<String>,
    /// Whether the bug makes a handler refund, or fails an object that has read its state.
    needs_person: bool,
    is_cancelled: bool,
}

impl Order {
    fn effect(&mut self, has_bug: bool) -> Value {
        self.effects.push(format!("{}{}", self.name, self.effects.len()));
        json!({ "run": self.effects.last(), "bug": has_bug })
    }

    /// Returns a task, and whether the bug fails it.
    fn task(&mut self, depth: u32, has_bug: bool) -> (Value, bool) {
        let service = *["Service", "Object", "Workflow"].choose(&mut self.random).unwrap();
        let key = (service != "Service").then(|| format!("{}{}", self.name, self.random.random::<u32>()));
        let counts = key.is_some() && self.random.random_bool(0.3);
        let refunds = self.random.random_bool(0.15);
        let mut steps = Vec::from_iter(counts.then(|| json!({ "count": true })));
        let mut fails = false;
        let bug_at = has_bug.then(|| self.random.random_range(0..3));
        for has_bug in (0..3).map(|at| Some(at) == bug_at) {
            let (step, step_fails) = match self.random.random_range(0..if depth == 0 { 3 } else { 7 }) {
                0 if has_bug => (json!({ "bug": true }), true),
                0..3 => (self.effect(has_bug), has_bug),
                3 => (json!({ "send": self.task(depth - 1, has_bug).0 }), false),
                kind => {
                    let (callee, fails) = self.task(depth - 1, has_bug);
                    let sibling = (kind == 4).then(|| self.task(0, false).0);
                    (json!({ "calls": Vec::from_iter([callee].into_iter().chain(sibling)) }), fails)
                }
            };
            fails |= step_fails;
            steps.push(step);
        }
        self.needs_person |= fails && (refunds || counts && service == "Object");
        let refund = refunds.then(|| format!("{}refund{}", self.name, self.random.random::<u32>()));
        (json!({ "service": service, "key": key, "steps": steps, "refund": refund }), fails)
    }
}

impl Node {
    pub(super) async fn place(&self, task: &Value) -> String {
        let path = [task["service"].as_str(), task["key"].as_str(), Some("run")];
        self.send(&Vec::from_iter(path.into_iter().flatten()).join("/"), task.clone()).await
    }

    /// Waits until all but `waiting` invocations have ended, and no call is on its way between partitions.
    pub(super) async fn settle(&self, waiting: usize) {
        let mut before = Vec::new();
        loop {
            wait_for(
                &self.cluster,
                0,
                "select count(*) as found from sys_invocation where status != 'completed'",
                waiting,
            )
            .await;
            let now = self.cluster.query(0, "select count(*) as n, max(modified_at) as at from sys_invocation").await;
            if std::mem::replace(&mut before, now) == before {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        }
    }

    /// The effects so far. None may have happened twice, or have been tried with two payment keys.
    pub(super) async fn ledger(&self) -> BTreeSet<String> {
        let mut keys = BTreeMap::new();
        let mut done = BTreeSet::new();
        for note in self.notes("key").await {
            let (effect, key) = note.split_once(' ').unwrap();
            assert_eq!(keys.entry(effect.to_owned()).or_insert(key.to_owned()), key, "{effect}");
        }
        self.notes("done").await.into_iter().for_each(|effect| assert!(done.insert(effect.clone()), "{effect} twice"));
        done
    }

    pub(super) fn fix(&self) {
        self.abide.prints(&["services", "register", &self.url("changed")]);
    }

    /// Runs each advised command twice, in any order. Returns what they have printed.
    fn follow_advice(&self, random: &mut StdRng) -> String {
        let incidents = self.abide.json("incidents --limit 100");
        let mut commands =
            Vec::from_iter(incidents.iter().flat_map(|incident| [incident["command"].as_str().unwrap(); 2]));
        commands.shuffle(random);
        let run = |command: &&str| {
            let output = self.abide.run(&Vec::from_iter(command.split(' ').skip(1).chain(["--yes"])));
            assert!(output.is_success(), "{command}: {output:?}");
            output.stdout + &output.stderr
        };
        commands.iter().map(run).collect()
    }
}

async fn shop(language: Language, seed: u64) {
    println!("seed {seed}");
    let node = Node::with(language).await;
    let mut random = StdRng::seed_from_u64(seed);
    let mut orders = Vec::new();
    for number in 0..24 {
        let name = format!("o{number}-");
        let random = StdRng::seed_from_u64(random.random());
        let is_cancelled = number < 4;
        let mut order = Order { name, random, effects: Vec::new(), needs_person: false, is_cancelled };
        let mut task = order.task(2, true).0;
        if is_cancelled {
            task = json!({ "service": "Service", "steps": [{ "send": task }, { "sleep": HOUR }, order.effect(false)] });
        }
        orders.push((node.place(&task).await, order));
    }
    node.settle(4).await;
    for ((id, _), operation) in orders.iter().zip(["cancel", "kill"].repeat(2)) {
        node.operate(id, operation).await;
    }
    node.settle(0).await;
    let before = node.ledger().await;
    if seed % 2 == 1 {
        // An operator who is too early must do no harm.
        node.follow_advice(&mut random);
        node.settle(0).await;
    }
    node.fix();
    let printed = node.follow_advice(&mut random);
    node.settle(0).await;
    let after = node.ledger().await;
    let plan = node.abide.json("invocations restart --status failed --repair --dry-run").remove(0);
    let listed = plan["for_a_person"].as_array().unwrap().iter().map(|doubt| doubt["id"].as_str().unwrap());
    let inputs: String = listed.map(|id| node.abide.prints(&["invocations", "show", id, "--json"])).collect();
    for (_, Order { name, effects, needs_person, is_cancelled, .. }) in orders {
        let of = |ledger: &BTreeSet<String>| {
            BTreeSet::from_iter(ledger.iter().filter(|effect| effect.starts_with(&name)).cloned())
        };
        if needs_person || is_cancelled {
            assert_eq!(of(&after), of(&before), "{name} has gone on\n{printed}");
            assert!(inputs.contains(&name), "{name} is not listed\n{printed}");
        } else {
            assert_eq!(of(&after), BTreeSet::from_iter(effects), "{name} is not complete\n{printed}");
        }
    }
}

async fn shops(language: Language, seeds: Range<u64>) {
    for seed in seeds {
        shop(language, seed).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn following_the_advice_completes_each_order_once() {
    shops(Language::Shops, 0..2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_shops_are_repaired() {
    shops(Language::Shops, 2..20).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_python_shops_are_repaired_and_a_workflow_continues() {
    shops(Language::PythonShops, 0..2).await;
    continue_workflow(&Node::with(Language::PythonShops).await).await;
}

async fn continue_workflow(node: &Node) {
    let steps = json!([{ "run": "charge" }, { "run": "receipt", "bug": true }]);
    let id = node.place(&json!({ "service": "Workflow", "key": "one", "steps": steps })).await;
    node.has(&id, "status", "completed").await;
    node.fix();
    node.abide.rejects("invocations restart Workflow/one", 1, "--repair");
    assert_eq!(node.abide.prints("invocations restart Workflow/one --from 3"), id);
    assert_eq!(node.result(&id).await, "done");
    assert!(node.ledger().await.contains("receipt"));
    assert!(node.abide.prints("invocations show Workflow/one").contains("a bug in a step"));
    node.abide.rejects("invocations restart Workflow/one --from 3", 1, "only after a failure");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workflow_and_a_caller_with_an_open_call_continue_from_a_step() {
    let node = Node::with(Language::Shops).await;
    let mut parents = Vec::new();
    for key in ["kept", "purged"] {
        let child = json!({ "service": "Object", "key": key, "steps": [{ "sleep": HOUR }, { "run": key }] });
        let steps = json!([{ "begin": child }, { "run": format!("check-{key}"), "bug": true }]);
        parents.push(node.place(&json!({ "service": "Service", "steps": steps })).await);
    }
    node.settle(2).await;
    for key in ["kept", "purged"] {
        node.abide.prints(&["invocations", "wake", key]);
    }
    node.settle(0).await;
    continue_workflow(&node).await;
    node.abide.prints("invocations purge purged --yes");
    node.result(&node.abide.prints(&["invocations", "restart", &parents[0], "--from", "work"])).await;
    node.abide.rejects(&["invocations", "restart", &parents[1], "--from", "work"], 1, "the result of 'Object/run'");
    assert!(node.ledger().await.contains("check-kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_operations_revive_and_start_nothing_and_say_what_they_repeat() {
    let node = Node::with(Language::Shops).await;
    let at = |key: &str, steps: Value| json!({ "service": "Object", "key": key, "steps": steps });
    let payment = at("card", json!([{ "run": "charge" }, { "bug": true }]));
    node.place(&json!({ "service": "Service", "steps": [{ "calls": [payment] }] })).await;
    for operation in ["cancel", "kill"] {
        let payouts = (0..100).map(|_| json!({ "send": at("ada", json!([{ "run": "payout" }])) }));
        node.place(&at("ada", payouts.chain([json!({ "sleep": HOUR })]).collect())).await;
        node.settle(101).await;
        node.abide.prints(&["invocations", operation, "--service", "Object", "--yes"]);
        node.settle(0).await;
    }
    // These payouts do not match, and end with their callers.
    for number in 0..20 {
        let step = if number == 0 { json!({ "sleep": HOUR }) } else { json!({ "run": "payout" }) };
        node.place(&json!({ "service": "Service", "steps": [{ "calls": [at("bob", json!([step]))] }] })).await;
        if number % 19 == 0 {
            node.settle(2 + 2 * number).await;
        }
    }
    node.abide.prints("invocations kill --service Service --yes");
    node.settle(0).await;
    assert_eq!(node.ledger().await, ["charge".to_owned()].into());
    let incidents = node.abide.json("incidents");
    assert_eq!((&incidents[0]["command"], &incidents[0]["linked"][0]), (&incidents[1]["command"], &incidents[1]["id"]));
    let plan = node.abide.prints("invocations restart --status failed --answer start-over --dry-run");
    let expected = [
        "1 invocation with the status failed will be restarted",
        "FINISHED, runs again: 'work' in Object/run, 1 time",
        "skipped 23 invocations that had been cancelled or killed",
        "skipped 1 invocation that a restarted caller calls again",
    ];
    assert!(expected.iter().all(|line| plan.contains(line)), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_respects_timeouts_refunds_restarts_and_the_order_of_a_key() {
    let node = Node::with(Language::Shops).await;
    let at = |key: &str, steps: Value| json!({ "service": "Object", "key": key, "steps": steps });
    for (name, sleep, within) in [("awaited", 1, HOUR), ("abandoned", HOUR, 1)] {
        let payment = at(name, json!([{ "sleep": sleep }, { "run": name, "bug": true }]));
        let steps = json!([{ "timed": payment, "within": within }, { "run": format!("ship-{name}") }]);
        let id = node.place(&json!({ "service": "Service", "steps": steps })).await;
        node.has(&id, "status", "completed").await;
    }
    for number in 0..6 {
        node.place(&at("list", json!([{ "run": format!("write-{number}"), "bug": true }]))).await;
    }
    node.place(&at("unnamed", json!([{ "run": "unknown", "name": "" }, { "bug": true }, { "run": "more" }]))).await;
    let steps = json!([{ "send": at("parcel", json!([{ "run": "refunded-parcel", "bug": true }])) }, { "bug": true }]);
    node.place(&json!({ "service": "Service", "steps": steps, "refund": "refund" })).await;
    let steps = json!([{ "calls": [at("card", json!([{ "run": "dropped", "bug": true }]))] }]);
    let workflow = node.place(&json!({ "service": "Workflow", "key": "again", "steps": steps })).await;
    node.settle(1).await;
    node.abide.prints("invocations wake abandoned");
    node.settle(0).await;
    node.fix();
    let plan = node.abide.prints("invocations restart again --from 1 --dry-run");
    assert!(plan.contains("is called again, with all its steps"), "{plan}");
    node.abide.prints("invocations restart again --from 1");
    node.result(&workflow).await;
    let said = node.abide.run("invocations restart --status failed --repair --yes").stderr;
    assert!(said.contains("may have continued without") && said.contains("without a name"), "{said}");
    node.settle(0).await;
    let (writes, mut others): (Vec<_>, Vec<_>) =
        node.notes("done").await.into_iter().partition(|note| note.starts_with("write"));
    others.sort();
    assert_eq!(others, ["awaited", "dropped", "refund", "ship-awaited", "unknown"]);
    assert!(writes.len() == 6 && writes.is_sorted(), "{writes:?}");
}
