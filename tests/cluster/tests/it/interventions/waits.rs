//! `why`, `wake`, `check` and `move` know what a handler awaits.

use serde_json::json;

use super::Node;

#[tokio::test(flavor = "multi_thread")]
async fn wake_ends_the_sleep_that_is_awaited() {
    let node = Node::start().await;
    for (target, entries, is_paused) in
        [("Order/rest", 5, false), ("Order/rest", 5, true), ("Cart/a/long", 1102, false)]
    {
        let id = node.send(target, ()).await;
        node.has(&id, "journal_size", entries).await;
        assert_eq!(node.waits_for(&id, "sleep").await["advice"], "wake");
        if is_paused {
            node.operate(&id, "pause").await;
        }
        node.abide.prints(&["invocations", "wake", &id]);
        if is_paused {
            node.operate(&id, "resume").await;
        }
        node.result(&id).await;
    }
    let id = node.send("Order/listen", ()).await;
    node.waits_for(&id, "signal").await;
    node.abide.rejects(&["invocations", "wake", &id], 1, "sleep");
}

#[tokio::test(flavor = "multi_thread")]
async fn why_finds_a_deadlock_among_the_awaited_calls_only() {
    let node = Node::start().await;
    let id = node.send("Cart/a/lock", ()).await;
    let why = node.shows(&format!("api/v1/invocations/{id}/why"), "/end", "deadlock").await;
    let last = &why["links"][1];
    assert_eq!((&last["target"], &last["next"]), (&json!("Cart/a/wait"), &json!(id)));
    node.operate(last["id"].as_str().unwrap(), why["advice"].as_str().unwrap()).await;
    node.has(&id, "status", "completed").await;

    let id = node.send("Cart/b/abandon", ()).await;
    assert_eq!(node.waits_for(&id, "sleep").await["end"], "cause");

    // Only a failure gets the advice to restart.
    node.operate(&id, "kill").await;
    assert!(node.waits_for(&id, "completed").await["advice"].is_null());
    let id = node.send("Bank/a/refuse", "no money").await;
    assert_eq!(node.waits_for(&id, "completed").await["advice"], "restart");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_passes_identical_code_and_counts_other_results_separately() {
    let node = Node::start().await;
    for (target, status) in [("Order/charge", "paused"), ("Order/crash", "paused"), ("Order/greet", "completed")] {
        node.has(&node.send(target, ()).await, "status", status).await;
    }
    for (path, expected) in [
        ("same", "3 compatible, 0 incompatible, 0 unknown"),
        ("changed", "2 compatible, 0 incompatible, 0 unknown; 1 completed with a result that would differ now"),
    ] {
        let url = node.url(path);
        node.abide.prints(&["services", "register", &url, "--standby"]);
        assert_eq!(node.abide.prints(&["deployments", "check", &url]), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_force_moves_an_invocation_that_needs_an_awakeable_or_a_signal() {
    let node = Node::start().await;
    let mut ids = Vec::new();
    for (target, entries, cause) in [
        ("Loan/answered/run", 4, "signal"),
        ("Loan/open/run", 4, "signal"),
        ("Order/decide", 3, "signal"),
        ("Order/remind", 4, "sleep"),
        ("Cart/a/publish", 3, "sleep"),
        ("Trip/wait", 2, "sleep"),
    ] {
        let id = node.send(target, target).await;
        node.has(&id, "journal_size", entries).await;
        node.waits_for(&id, cause).await;
        if target == "Trip/wait" {
            node.has(&id, "status", "suspended").await;
        }
        node.operate(&id, "pause").await;
        ids.push(id);
    }
    node.abide.prints(&["invocations", "complete", &ids[0], "1"]);
    let first = node.url("first");
    let same = node.url("same");
    node.abide.prints(&["services", "register", &same]);
    let command = ["deployments", "move", &first, "--to", &same, "--resume"];
    let refused = node.abide.run(&[&command[..], &["--json"]].concat());
    let is_refused = |id: &String| refused.stdout.lines().any(|line| line.contains(id) && line.contains("awakeable"));
    assert_eq!(
        ids.iter().map(is_refused).collect::<Vec<_>>(),
        [true, true, true, true, true, false],
        "{}",
        refused.stdout
    );
    let forced = node.abide.prints(&[&command[..], &["--force", "--yes"]].concat());
    assert_eq!(forced, "5 of 5 moved");
    assert_eq!(node.result(&ids[0]).await["answer"], 1);

    // The key of a workflow means its run, although a shared handler was called later.
    node.result(&node.send("Loan/answered/status", ()).await).await;
    for name in ["Loan/answered", "answered"] {
        assert_eq!(node.abide.json(&["invocations", "show", name])[0]["id"], ids[0]);
    }
}
