//! `abide services move`, from a real Restate server. The first test runs the commands of its guide.

use std::path::Path;
use std::process::Stdio;
use std::sync::Mutex;
use std::time::Duration;

use abide_test_cluster::observe::{eventually, require, until};
use abide_test_cluster::{Options, ToolOutput, beside_the_test, usage};
use abide_test_deploy::{Command, Page, differs};
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};

use crate::billing::{Billing, SERVICES};

const PAGE: &str = "docs/guide/moving-from-restate.md";
const HOUR: Duration = Duration::from_secs(3600);
const UNFINISHED: &str = "sys_invocation_status where status <> 'completed'";

/// Runs a command of the page with the addresses of the test, and checks its output. Returns whether it has succeeded.
async fn run(billing: &Billing, command: &Command) -> bool {
    let text = command.text.replace("restate:9070", &billing.restate.admin());
    let text = text.replace("abide:9070", &billing.abide.admin(0)).replace("http://services:9080", &billing.uri);
    let text = text.replace("abide s", &format!("'{}' s", beside_the_test("abide").display())) + " 2>&1";
    let ran = tokio::process::Command::new("bash").args(["-c", &text]).output().await.unwrap();
    let printed = String::from_utf8_lossy(&ran.stdout);
    assert_eq!(differs(&command.output, &printed), None, "{PAGE}:{}: {text}\n{printed}", command.line);
    ran.status.success()
}

async fn move_all(billing: &Billing) -> ToolOutput {
    billing.mover(&SERVICES).output().await.unwrap().into()
}

#[track_caller]
fn assert_refused(output: &ToolOutput, reason: &str) {
    assert!(output.code == Some(1) && output.stderr.contains(reason), "{reason}: {output:?}");
}

/// Waits until each subscription has renewed twice more, and checks that none has skipped a period.
async fn keep_renewing(billing: &Billing, customers: usize) {
    let renews = async |customer: usize| {
        let prefix = format!("renewal c{customer} ");
        let before = billing.effects.starting_with(&prefix).len();
        until(&prefix, async || billing.effects.starting_with(&prefix).len() >= before + 2).await;
        let renewals = billing.effects.starting_with(&prefix);
        assert!((1..=renewals.len()).all(|period| renewals.contains_key(&format!("{prefix}{period}"))), "{renewals:?}");
    };
    join_all((0..customers).map(renews)).await;
    assert_eq!(billing.effects.starting_with("wrong state"), [].into());
    billing.effects.assert_each_once();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_application_moves_as_the_guide_says_and_each_effect_happens_once() {
    const CUSTOMERS: usize = 20;
    let billing = Billing::start(3, Options::small()).await;
    let Billing { restate, abide, api, effects, .. } = &billing;
    let page = Page::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), PAGE);
    let commands: Vec<&Command> = page.commands().collect();
    let [register, early_dry_run, dry_run, move_them, copy_back, reopen] = commands[..] else {
        panic!("{PAGE} has other commands");
    };
    for customer in 0..CUSTOMERS {
        billing.subscribe(&format!("c{customer}"), Duration::from_secs(2)).await;
    }
    api.post_empty(&format!("{}/Invoice/7/run/send", restate.ingress())).await.expect_success();

    // The client repeats an order until it succeeds. Later it repeats all at Abide, as if their answers had been lost.
    let ingress = Mutex::new(restate.ingress());
    let mut orders = 0;
    let client = async {
        loop {
            let current = ingress.lock().unwrap().clone();
            if billing.pay(&current, &format!("order {orders}")).await.status == 200 {
                orders += 1;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let operator = async {
        assert!(run(&billing, register).await);
        assert!(!run(&billing, early_dry_run).await);
        api.post(&format!("{}/Invoice/7/approve", restate.ingress()), &json!("ada")).await.expect_success();
        assert!(run(&billing, dry_run).await);
        assert!(run(&billing, move_them).await);
        *ingress.lock().unwrap() = abide.ingress(1);
        keep_renewing(&billing, CUSTOMERS).await;
    };
    tokio::select! { () = operator => {}, () = client => {} }
    for order in (0..=orders).map(|number| format!("order {number}")) {
        assert_eq!(billing.pay(&abide.ingress(2), &order).await.expect_success(), format!("receipt of {order}"));
    }
    let again = api.post_empty(&format!("{}/Invoice/7/run/send", abide.ingress(0))).await.expect_success();
    assert_eq!(again["status"], "PreviouslyAccepted");
    assert_eq!(api.post_empty(&format!("{}/Invoice/7/approver", abide.ingress(0))).await.expect_success(), "ada");
    assert_eq!(effects.starting_with("charge").len(), orders + 1);
    assert_eq!(effects.starting_with("payment").len(), 1);
    effects.assert_each_once();
    assert_eq!(billing.count(&restate.admin(), UNFINISHED).await, 0);

    let pause = json!([{ "pattern": "service:Subscription", "paused": true }]);
    api.json(Method::PATCH, &format!("{}/limits/rules", abide.admin(0)), &pause).await.unwrap().expect_success();
    let states = async |admin: String| {
        api.query(&admin, "select service_key, key, value from state where service_name = 'Subscription' order by 1, 2")
            .await
    };
    until("the last renewal", async || {
        billing.count(&abide.admin(0), "sys_invocation where status = 'ready'").await == CUSTOMERS
    })
    .await;
    assert!(run(&billing, copy_back).await && run(&billing, reopen).await);
    assert_eq!(states(restate.admin()).await, states(abide.admin(0)).await);
    api.post_empty(&format!("{}/Subscription/c0/next", restate.ingress())).await.expect_success();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_can_be_killed_at_each_step_and_repeated() {
    const CUSTOMERS: usize = 100;
    let billing = Billing::registered(Options::small()).await;
    let Billing { restate, abide, .. } = &billing;
    for customer in 0..CUSTOMERS {
        billing.subscribe(&format!("c{customer}"), Duration::from_secs(3)).await;
        billing.pay(&restate.ingress(), &format!("order {customer}")).await.expect_success();
    }
    let steps = [
        (restate.admin(), "sys_service where not public"),
        (restate.admin(), "sys_vqueue_meta where queue_is_paused"),
        (abide.admin(0), "state"),
        (abide.admin(0), "sys_invocation_status where status = 'completed'"),
        (abide.admin(0), UNFINISHED),
        (abide.admin(0), "sys_rules where description = 'moved from Restate'"),
    ];
    for (admin, sign) in steps {
        let mut mover = billing.mover(&SERVICES).spawn().unwrap();
        // `until` would pause for longer than a step takes.
        while billing.count(&admin, sign).await == 0 && mover.try_wait().unwrap().is_none() {}
        let _ = mover.kill().await;
        assert_ne!(billing.count(&admin, sign).await, 0, "{sign}");
    }
    assert!(move_all(&billing).await.is_success());
    for customer in 0..CUSTOMERS {
        billing.pay(&abide.ingress(0), &format!("order {customer}")).await.expect_success();
    }
    keep_renewing(&billing, CUSTOMERS).await;
    assert_eq!(billing.count(&restate.admin(), UNFINISHED).await, 0);
    assert_eq!(billing.count(&restate.admin(), "sys_vqueue_meta where queue_is_paused").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_was_paused_during_a_run_is_stopped_too() {
    let billing = Billing::registered(Options::small()).await;
    let Billing { restate, abide, api, effects, .. } = &billing;
    record_stage(&billing, "moving from Restate, where it was public").await;
    api.post(&format!("{}/Subscription/c0/meter/send", restate.ingress()), &json!(1)).await.expect_success();
    let queue = eventually("a run", async || {
        let query = "select vqueue_id as id from sys_invocation where status = 'running'";
        let rows = api.query(&restate.admin(), query).await?;
        require(rows.len() == 1, &rows).map(|()| rows[0]["id"].as_str().unwrap().to_owned())
    })
    .await;
    api.post_empty(&format!("{}/vqueues/{queue}/pause", restate.admin())).await.expect_success();
    until("the pause", async || billing.count(&restate.admin(), "sys_vqueue_meta where queue_is_paused").await == 1)
        .await;
    billing.meters_open.send_replace(true);
    let next_call = "sys_scheduler where status = 'scheduled'";
    until("the next call despite the pause", async || billing.count(&restate.admin(), next_call).await == 1).await;

    let mut mover = billing.mover(&SERVICES).spawn().unwrap();
    while billing.count(&abide.admin(0), "state").await == 0 && mover.try_wait().unwrap().is_none() {}
    let _ = mover.kill().await;
    assert_eq!(billing.count(&restate.admin(), "sys_scheduler").await, 0, "Restate would start the next call");

    assert!(move_all(&billing).await.is_success());
    let before = effects.starting_with("reading").len();
    until("two more readings", async || effects.starting_with("reading").len() >= before + 2).await;
    effects.assert_each_once();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_removed_if_its_original_has_run_during_an_interruption() {
    let billing = Billing::registered(Options::small()).await;
    let Billing { restate, abide, api, effects, .. } = &billing;
    record_stage(&billing, "moving its delayed calls from Restate").await;
    let send = format!("{}/Subscription/c0/renew/send?delay=1s", restate.ingress());
    let input = json!([1, 1000]);
    api.post(&send, &input).await.expect_success();
    until("two renewals", async || effects.starting_with("renewal").len() >= 2).await;
    let second = "select id from sys_invocation_status where idempotency_key is null order by created_at limit 1";
    let id = api.query(&restate.admin(), second).await.unwrap()[0]["id"].clone();
    // The input is `[2, 1000]`.
    let copy = json!({
        "invocation": { "id": id, "service": "Subscription", "key": "c0", "handler": "renew" },
        "start_at": "2020-01-01T00:00:00Z", "headers": [], "input_base64": "WzIsIDEwMDBd",
    });
    api.post(&format!("{}/api/v1/imports", abide.admin(0)), &json!({ "calls": [copy] })).await.expect_success();

    let moved = move_all(&billing).await;
    assert!(moved.is_success(), "{moved:?}");
    keep_renewing(&billing, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_with_another_id_is_removed_if_its_original_has_run() {
    let billing = Billing::registered(Options { partitions: Some(25), ..Options::small() }).await;
    let Billing { restate, abide, api, effects, .. } = &billing;
    record_stage(&billing, "moving its delayed calls from Restate").await;
    billing.pay(&restate.ingress(), "order").await.expect_success();
    let id = api.query(&restate.admin(), "select id from sys_invocation_status").await.unwrap()[0]["id"].clone();
    // The input is `"order"`.
    let copy = json!({
        "invocation": { "id": id, "service": "Checkout", "handler": "pay", "idempotency_key": "order" },
        "start_at": "2020-01-01T00:00:00Z", "headers": [], "input_base64": "Im9yZGVyIg==",
    });
    let imported = api.post(&format!("{}/api/v1/imports", abide.admin(0)), &json!({ "calls": [copy] })).await;
    assert_ne!(imported.expect_success()["calls"][0], id);

    let moved = move_all(&billing).await;
    assert!(moved.is_success(), "{moved:?}");
    assert_eq!(billing.pay(&abide.ingress(0), "order").await.expect_success(), "receipt of order");
    effects.assert_each_once();
}

/// Leaves the rules in Abide that a command leaves when it is killed at this stage.
async fn record_stage(billing: &Billing, description: &str) {
    let rules = SERVICES.iter().flat_map(|name| {
        let pattern = format!("service:{name}/move-from-restate");
        let record = json!({ "pattern": pattern, "concurrency": 1, "disabled": true, "description": description });
        [record, json!({ "pattern": format!("service:{name}"), "paused": true })]
    });
    let url = format!("{}/limits/rules?force=true", billing.abide.admin(0));
    billing.api.json(Method::PATCH, &url, &Value::from_iter(rules)).await.unwrap().expect_success();
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_inputs_failures_and_early_approvals_arrive_unchanged() {
    let billing = Billing::registered(Options::small()).await;
    let Billing { restate, abide, api, .. } = &billing;
    let large = format!("large{}", ".".repeat(3_000_000));
    billing.pay(&restate.ingress(), &large).await.expect_success();
    let declined = billing.pay(&restate.ingress(), "declined").await;
    billing.subscribe("ada", HOUR).await;
    api.post(&format!("{}/Invoice/early/approve", restate.ingress()), &json!("grace")).await.expect_success();
    api.post_empty(&format!("{}/Invoice/early/run/send?delay=1h", restate.ingress())).await.expect_success();
    let url = format!("{}/restate/scope/acme/send/Checkout/pay?delay=1h", restate.ingress());
    let headers = [("content-type", "application/json"), ("x-api-key", "secret"), ("x-restate-limit-key", "eu")];
    api.request(Method::POST, &url, &headers, json!("订单").to_string()).await.unwrap().expect_success();
    let delayed = "select * from sys_invocation_status where status = 'scheduled' order by id";
    let calls = async |admin: String| {
        let columns = ["id", "target", "scope", "limit_key", "idempotency_key", "scheduled_start_at"];
        Vec::from_iter(
            api.query(&admin, delayed).await.unwrap().iter().map(|row| columns.map(|name| row[name].clone())),
        )
    };
    let before = calls(restate.admin()).await;
    let retained = "sys_invocation_status where status = 'completed' and idempotency_key is not null";
    let results = billing.count(&restate.admin(), retained).await;

    let moved = move_all(&billing).await;
    assert_eq!(
        moved.json()[0],
        json!({ "objects": 1, "results": results, "delayed_calls": 3, "changed_ids": 0 }),
        "{moved:?}"
    );
    assert_eq!(calls(abide.admin(0)).await, before);
    assert_eq!(billing.count(&abide.admin(0), "sys_journal where entry_json like '%\"secret\"%'").await, 0);
    assert!(billing.pay(&abide.ingress(0), &large).await.expect_success() == format!("receipt of {large}"));
    let again = billing.pay(&abide.ingress(0), "declined").await;
    assert_eq!((again.status.as_u16(), again.json()), (402, declined.json()));
    assert_eq!(api.get(&format!("{}/api/v1/incidents", abide.admin(0))).await.json()["incidents"], json!([]));

    let next = api.post_empty(&format!("{}/Subscription/ada/next", abide.ingress(0))).await.expect_success();
    api.patch(&format!("{}/invocations/{}/cancel", abide.admin(0), next.as_str().unwrap())).await.expect_status(200);
    for [id, ..] in calls(abide.admin(0)).await {
        api.post_empty(&format!("{}/api/v1/invocations/{}/wake", abide.admin(0), id.as_str().unwrap()))
            .await
            .success()
            .unwrap();
    }
    until("both calls", async || billing.count(&abide.admin(0), UNFINISHED).await == 0).await;
    let effects = Vec::from_iter(billing.effects.starting_with("").into_keys());
    assert_eq!(effects, ["charge declined", "charge large", "charge 订单", "payment early", "renewal ada 1"]);
    billing.effects.assert_each_once();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_of_a_moved_workflow_expires_with_its_run() {
    let billing = Billing::registered(Options::small()).await;
    let Billing { restate, abide, api, .. } = &billing;
    let retention = json!({ "workflow_completion_retention": "15s" });
    api.json(Method::PATCH, &format!("{}/services/Invoice", restate.admin()), &retention)
        .await
        .unwrap()
        .expect_success();
    api.post(&format!("{}/Invoice/1/approve", restate.ingress()), &json!("ada")).await.expect_success();
    api.post_empty(&format!("{}/Invoice/1/run", restate.ingress())).await.expect_success();
    let moved = move_all(&billing).await;
    let difference = "Invoice: workflow_completion_retention is 15s in Restate, and stays 1d in Abide";
    assert_eq!(Vec::from_iter(moved.stderr.lines().filter(|line| line.contains("stays"))), [difference], "{moved:?}");
    assert_eq!(moved.json()[0]["objects"], 1);
    for table in ["state", "sys_promise"] {
        until(table, async || billing.count(&abide.admin(0), table).await == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_that_would_leave_work_behind_is_refused_and_restate_keeps_serving() {
    let billing = Billing::start(1, Options::small()).await;
    let Billing { restate, abide, api, .. } = &billing;
    let subscribe = async |customer: &str| {
        api.post(&format!("{}/Checkout/subscribe", restate.ingress()), &json!(customer)).await.expect_success();
    };
    subscribe("ada").await;
    assert_refused(&move_all(&billing).await, "register the service in Abide first");
    abide.register(&billing.uri).await;
    for (service, missing) in [("Subscription", "Checkout"), ("Checkout", "Subscription")] {
        let alone = billing.mover(&[service]).output().await.unwrap().into();
        assert_refused(&alone, &format!("add {missing} to the command"));
    }
    let state = json!({ "object_key": "test", "new_state": { "period": [49] } });
    api.post(&format!("{}/services/Subscription/state", abide.admin(0)), &state).await.expect_status(202);
    until("the state", async || billing.count(&abide.admin(0), "state").await == 1).await;
    assert_refused(&move_all(&billing).await, "add `--overwrite`");

    // The results are missing at this ingress, which shows only after the source was closed.
    let elsewhere = billing.mover(&SERVICES).args(["--overwrite", "--from-ingress", &abide.ingress(0)]).output().await;
    assert_refused(&elsewhere.unwrap().into(), "nothing was removed from Restate");
    eventually("the queues", async || {
        let paused = billing.count(&restate.admin(), "sys_vqueue_meta where queue_is_paused").await;
        require(paused == 0, paused)
    })
    .await;
    subscribe("grace").await;

    let moved = move_all(&billing).await;
    assert_eq!(
        moved.json()[0],
        json!({ "objects": 2, "results": 2, "delayed_calls": 2, "changed_ids": 0 }),
        "{moved:?}"
    );
    assert_eq!(billing.count(&abide.admin(0), "state where service_key = 'test'").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_doubles_no_timer_opens_no_service_and_discards_no_newer_state() {
    let billing = Billing::registered(Options::small()).await;
    let Billing { restate, abide, api, .. } = &billing;
    let set_public = async |admin: String, is_public: bool| {
        let url = format!("{admin}/services/Checkout");
        api.json(Method::PATCH, &url, &json!({ "public": is_public })).await.unwrap().expect_success();
    };
    let overwrite = async || ToolOutput::from(billing.mover(&SERVICES).arg("--overwrite").output().await.unwrap());
    billing.subscribe("ada", HOUR).await;
    let trial = format!("{}/Subscription/ada/renew", abide.ingress(0));
    api.post(&trial, &json!([1, HOUR.as_millis()])).await.expect_success();
    let refused = overwrite().await;
    assert_refused(&refused, "Abide already has 1 unfinished invocation of Subscription");
    let advice = refused.stderr.split('`').nth(1).unwrap().split(' ').skip(1);
    let cancel = tokio::process::Command::new(beside_the_test("abide")).args(advice).arg("--yes").output();
    assert!(cancel.await.unwrap().status.success());

    set_public(restate.admin(), false).await;
    assert_refused(&overwrite().await, "Checkout is private in Restate");
    set_public(abide.admin(0), false).await;
    let moved = overwrite().await;
    assert!(moved.is_success(), "{moved:?}");
    assert_eq!(billing.count(&abide.admin(0), UNFINISHED).await, 1);

    set_public(restate.admin(), true).await;
    assert_refused(&move_all(&billing).await, "Checkout has moved to Abide, but Restate accepts its calls again");
    set_public(restate.admin(), false).await;
    assert!(move_all(&billing).await.stderr.contains("had moved already"));
}

#[tokio::test(flavor = "multi_thread")]
async fn many_results_move_in_bounded_memory_and_keep_their_keys_under_other_ids() {
    const ORDERS: usize = 10_000;
    const MEMORY_MIB_MAX: u64 = 100;
    let billing = Billing::registered(Options { partitions: Some(25), ..Options::small() }).await;
    // Together, the results exceed the memory that the command may use.
    let order = |number: usize| format!("order {number}{}", ".".repeat(12_000));
    let pay_all = async |ingress: String| {
        let pay = async |number| drop(billing.pay(&ingress, &order(number)).await.expect_success());
        stream::iter(0..ORDERS).for_each_concurrent(64, pay).await;
    };
    pay_all(billing.restate.ingress()).await;
    let mut mover = billing.mover(&SERVICES).stdout(Stdio::piped()).spawn().unwrap();
    let process = mover.id().unwrap();
    let mut peak = 0;
    while mover.try_wait().unwrap().is_none() {
        peak = usage::memory_mib(process, "VmHWM").max(peak);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let moved = ToolOutput::from(mover.wait_with_output().await.unwrap());
    assert_eq!(moved.json()[0]["results"], ORDERS, "{moved:?}");
    assert_ne!(moved.json()[0]["changed_ids"], 0);
    assert!((1..MEMORY_MIB_MAX).contains(&peak), "{peak} MiB");
    pay_all(billing.abide.ingress(0)).await;
    billing.effects.assert_each_once();
}
