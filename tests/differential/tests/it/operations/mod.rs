//! An operator applies random operations to random programs, and then follows `why` until all work is complete.
//!
//! The programs wait for hours, so that operations meet them in every kind of wait. [`operator`] checks the effect of
//! each operation. A seed determines the programs and the choices, but not the timing.

mod advice;
mod operator;

use std::collections::BTreeMap;
use std::ops::Range;

use abide_test_cluster::{Cluster, Options};
use abide_test_differential::ledger::Ledger;
use abide_test_differential::program::{Finale, Input, Never, Part, Step, Target, Wait};
use abide_test_differential::{generate, world};
use serde_json::json;

use self::operator::Operator;

/// Random operations for each seed.
const OPERATIONS: usize = 80;

#[tokio::test(flavor = "multi_thread")]
async fn operations_have_their_effect_and_all_work_completes() {
    run(1, 1..4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_operations_have_their_effect_while_nodes_are_killed() {
    let counts = run(3, 100..130).await;
    for wait in ["call", "promise", "retry", "signal", "sleep"] {
        for operation in ["pause", "resume", "cancel", "check", "move"] {
            assert!(counts.contains_key(&format!("{operation} {wait}")), "no {operation} in {wait}");
        }
    }
    for done in [
        "cancel key",
        "cancel schedule",
        "cancel paused",
        "wake paused",
        "advised cancel",
        "advised release",
        "advised change-rule",
    ] {
        assert!(counts.contains_key(done), "no {done}");
    }
}

/// Returns how often each operation has succeeded in each kind of wait.
async fn run(nodes: usize, seeds: Range<u64>) -> BTreeMap<String, usize> {
    // Handlers wait connected at first, and then suspended.
    let config = "worker.invoker.inactivity-timeout = \"300ms\"\n\
        default-retry-policy = { initial-interval = \"1h\", max-interval = \"1h\" }";
    let options = Options::small().with_config(config);
    let mut operator = Operator::new(Cluster::start(nodes, options).await, Ledger::operated()).await;
    for seed in seeds {
        println!("seed {seed}");
        operator.begin(seed);
        send_programs(&operator.cluster, seed).await;
        for number in 0..OPERATIONS {
            operator.operate().await;
            if number == OPERATIONS / 2 && nodes > 1 {
                let node = 1 + seed as usize % (nodes - 1);
                operator.cluster.kill_and_restart(node).await;
            }
        }
        operator.finish().await;
    }
    let counts = operator.counts;
    println!("{counts:?}");
    for done in ["pause", "resume", "cancel", "wake", "check", "move", "rollback", "remove", "advised", "compensation"]
    {
        assert!(counts.keys().any(|name| name.starts_with(done)), "no {done}");
    }
    counts
}

async fn send_programs(cluster: &Cluster, seed: u64) {
    let run = format!("seed{seed}");
    let roots = generate::program(seed).roots.into_iter();
    let requests = roots.map(|root| (root.target, root.body)).chain(rare_waits());
    let ends = [Never::Call, Never::Sleep, Never::Awakeable, Never::Signal];
    let sends = requests.map(|request| (request, "send"));
    // Generated programs seldom delay a call.
    let delayed = ((Target::Service, Vec::new()), "send?delay=1h");
    for (index, ((target, body), send)) in sends.chain([delayed]).enumerate() {
        let input = Input {
            run: run.clone(),
            label: format!("r{index}"),
            body,
            finale: Finale::Wait(ends[(seed as usize + index) % ends.len()]),
        };
        let url = format!("{}/{}/{send}", cluster.ingress(0), world::path(&run, target));
        let accepted = cluster.api().post(&url, &json!(input)).await;
        accepted.expect_success();
    }
}

/// What generated programs avoid or seldom have: a deadlock beside another call, an open promise, a lasting failure,
/// and a sleep after a timeout that has lost its race.
fn rare_waits() -> [(Target, Vec<Step>); 4] {
    let call = |target, body| Part::Call { target, body };
    let object = Target::Object(150);
    let deadlock = Step::Start {
        parts: vec![call(Target::Object(151), vec![Step::Sleep(0)]), call(object, Vec::new())],
        meanwhile: Vec::new(),
        wait: Wait::AsTheyCome,
        propagate: false,
    };
    let race = Step::Race { part: call(Target::Service, Vec::new()), never: vec![Never::Sleep] };
    [
        (object, vec![deadlock]),
        (Target::Workflow(152), vec![Step::Promise(0)]),
        (Target::Object(153), vec![Step::Set(0, 1), Step::Flake(1)]),
        (Target::Service, vec![race, Step::Sleep(0)]),
    ]
}
