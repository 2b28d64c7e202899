//! One intent takes effect once, and a new run is a new identity.

use abide_test_cluster::observe::wait_for;
use abide_test_cluster::{Language, Services};
use serde_json::json;

use super::Node;

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_used_again_gets_new_random_values_and_awakeables() {
    let node = Node::start().await;
    for kind in ["workflow", "request"] {
        let mut ids = Vec::new();
        let mut awakeables = Vec::<String>::new();
        let mut payment_keys = Vec::new();
        for month in ["January", "February"] {
            let name = format!("{kind}-{month}");
            let id = match kind {
                "workflow" => node.send("Loan/ada/run", &*name).await,
                _ => node.send_once("Order/ask/send", &name).await,
            };
            let own = node.notes(&name).await.remove(0);
            for earlier in &awakeables {
                let path = format!("restate/awakeables/{earlier}/resolve");
                node.cluster.call(0, &path, &json!("late")).await.expect_success();
                node.result(&node.send("Order/approve", json!([earlier, "late"])).await).await;
                let refused = node.abide.run(&["invocations", "complete", earlier, "1"]);
                assert!(refused.stderr.contains("earlier run"), "{}", refused.stderr);
            }
            let why = node.waits_for(&id, "signal").await;
            assert_eq!(why["links"][0]["awakeables"], json!([own]));
            node.send("Order/approve", json!([own, month])).await;
            let mut result = node.result(&id).await;
            assert_eq!(result["answer"], month);
            node.operate(&id, "purge").await;
            payment_keys.push(result["paymentKey"].take());
            awakeables.push(own);
            ids.push(id);
        }
        assert_eq!(ids[0], ids[1]);
        assert_ne!(payment_keys[0], payment_keys[1]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compensations_finish_in_any_order_of_cancellations() {
    let node = Node::start().await;
    for order in [Some([0, 1, 2]), Some([2, 1, 0]), Some([1, 0, 2]), None] {
        let root = node.send("Trip/book", 2).await;
        let path = format!("api/v1/invocations/{root}/why");
        let why = node.shows(&path, "/links/2/waits_for", "sleep").await;
        let ids = [0, 1, 2].map(|link| why["links"][link]["id"].as_str().unwrap());
        for index in order.into_iter().flatten() {
            node.operate(ids[index], "cancel").await;
        }
        // Also as a repetition, which follows an interrupted command.
        node.abide.prints("invocations cancel --service Trip --yes");
        for (id, entries) in ids.into_iter().zip([6, 6, 4]) {
            node.has(id, "journal_size", entries).await;
            node.has(id, "status", "suspended").await;
        }
        for id in ids.into_iter().rev() {
            node.abide.prints(&["invocations", "wake", id]);
            assert_eq!(node.result(id).await, "refunded", "{order:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_are_cancelled_before_the_failures_of_their_callees_reach_them() {
    let node = Node::start().await;
    let mut callers = Vec::new();
    let mut callees = Vec::new();
    for _ in 0..40 {
        callers.push(node.send("Trip/plan", ()).await);
    }
    for id in &callers {
        let path = format!("api/v1/invocations/{id}/why");
        let why = node.shows(&path, "/links/1/waits_for", "sleep").await;
        callees.push(why["links"][1]["id"].as_str().unwrap().to_owned());
    }
    let url = format!("{}/internal/invocations_batch_operations/cancel", node.cluster.admin(0));
    let ids = [&callees[..], &callers].concat();
    let answer = node.cluster.api().post(&url, &json!({ "invocation_ids": ids })).await;
    assert_eq!(answer.expect_success()["failed"], json!([]));
    for id in &callers {
        node.has(id, "journal_size", 7).await;
        node.has(id, "status", "suspended").await;
        node.abide.prints(&["invocations", "wake", id]);
        assert_eq!(node.result(id).await, "refunded");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_starts_no_call_behind_a_holder_that_waits_for_a_second_key() {
    let node = Node::start().await;
    for number in 0..300 {
        node.send(&format!("Cart/{}/checkout", number % 10), ()).await;
    }
    let count = |condition| format!("select count(*) as found from sys_invocation where {condition}");
    wait_for(&node.cluster, 0, &count("status = 'pending'"), json!(290 + 9)).await;
    let debits = node.notes("debit").await;
    node.abide.prints("invocations kill --service Cart --yes");
    wait_for(&node.cluster, 0, &count("status != 'completed'"), json!(0)).await;
    assert_eq!(node.notes("debit").await, debits);
}

/// The command needs two batches, and the ids of callers and callees are mixed.
#[tokio::test(flavor = "multi_thread")]
async fn many_callers_are_cancelled_before_their_callees() {
    const CALLERS: usize = 700;
    let node = Node::start().await;
    let wait_for_all = async |handler: &str, entries: u32| {
        let query = format!(
            "select count(*) as found from sys_invocation where target_handler_name = '{handler}' \
             and status = 'suspended' and journal_size = {entries}"
        );
        wait_for(&node.cluster, 0, &query, json!(CALLERS)).await;
    };
    for _ in 0..CALLERS {
        node.send("Trip/plan", ()).await;
    }
    wait_for_all("wait", 2).await;
    node.abide.prints("invocations cancel --service Trip --yes");
    // Each caller sleeps in its compensation.
    wait_for_all("plan", 7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attempts_and_back_offs_continue_after_a_kill() {
    let mut node = Node::start().await;
    let handler = node.send("Mail/deliver", ()).await;
    let step = node.send("Mail/step", ()).await;
    node.has(&handler, "status", "backing-off").await;
    node.has(&step, "status", "backing-off").await;
    // A command that is committed after the failure, in the same partition.
    for id in [&handler, &step] {
        node.cluster.operate(0, id, "purge").await.expect_status(409);
    }
    node.cluster.kill_and_restart(0).await;
    node.has(&handler, "status", "paused").await;
    node.has(&step, "status", "completed").await;
    for name in ["deliver", "step"] {
        let times = node.notes(name).await;
        let times: Vec<u64> = times.iter().map(|time| time.parse().unwrap()).collect();
        assert_eq!(times.len(), 3, "{name}: {times:?}");
        assert!(times.is_sorted_by(|a, b| a + 2000 <= *b), "{name}: {times:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_cancelled_while_its_service_is_down_ends_and_keeps_its_key() {
    let node = Node::start().await;
    let gone = Services::start(Language::Interventions).await;
    node.cluster.register(&gone.uri()).await;
    drop(gone);
    let id = node.send_once("Bank/ada/pay/send", "").await;
    node.has(&id, "status", "backing-off").await;
    node.operate(&id, "cancel").await;
    node.has(&id, "status", "completed").await;

    node.cluster.register(&node.url("changed")).await;
    assert_eq!(node.send_once("Bank/ada/pay/send", "").await, id);
    node.cluster.attach(0, &id).await.expect_status(409);
}

/// As on Restate 1.8.1.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_ended_before_its_start_can_be_repeated() {
    let node = Node::start().await;
    for operation in ["cancel", "kill"] {
        let id = node.send_once("Order/greet/send?delay=1h", "").await;
        node.operate(&id, operation).await;
        // An attach would still receive the failure, because a client that waits may have asked before.
        let output = format!("{}/restate/invocation/{id}/output", node.cluster.ingress(0));
        node.cluster.api().get(&output).await.expect_status(404);
        assert_eq!(node.send_once("Order/greet/send", "").await, id);
        assert_eq!(node.result(&id).await, "Hello");
        node.operate(&id, "purge").await;
    }
}
