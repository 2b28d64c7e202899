//! Repairs do not harm work in progress, also if they are repeated.

use serde_json::json;

use super::Node;

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_cancellation_spares_the_refund_that_it_has_caused() {
    let node = Node::start().await;
    let booking = node.send_once("Trip/reserve/send", "").await;
    node.waits_for(&booking, "sleep").await;
    let cancel = "invocations cancel --service Trip --yes";
    node.abide.prints(cancel);
    let path = format!("api/v1/invocations/{booking}/why");
    let why = node.shows(&path, "/links/1/waits_for", "sleep").await;
    let refund = why["links"][1]["id"].as_str().unwrap();
    let repeated = node.abide.run(cancel);
    assert_eq!(repeated.stdout, "0 invocations cancelled\n");
    assert!(repeated.stderr.contains(refund), "{}", repeated.stderr);
    // Its idempotency key.
    node.abide.prints("invocations cancel key --yes");
    node.abide.prints(&["invocations", "wake", refund]);
    assert_eq!(node.result(&booking).await, "refunded");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_receives_the_approval_that_its_original_has_asked_for() {
    let node = Node::start().await;
    let mut ids = Vec::new();
    let mut asked = Vec::new();
    for key in ["early", "late"] {
        let id = node.send(&format!("Bank/{key}/lend"), ()).await;
        node.has(&id, "status", "completed").await;
        ids.push(id);
        asked.push(node.notes(key).await.remove(0));
    }
    let approve = async |awakeable: &str| {
        let path = format!("restate/awakeables/{awakeable}/resolve");
        let approved = node.cluster.call(0, &path, &json!("yes")).await;
        approved.expect_success();
    };
    approve(&asked[0]).await;
    node.abide.prints(&["services", "register", &node.url("changed")]);
    let restart = |id| node.abide.prints(&["invocations", "restart", id, "--from", "reserve"]);
    let early = restart(&ids[0]);
    let late = restart(&ids[1]);
    let why = node.waits_for(&late, "signal").await;
    assert_eq!(why["links"][0]["awakeables"], json!([asked[1]]));
    // The replay of a check has the same ids of awakeables.
    let check = ["deployments", "check", &node.url("changed"), "--unfinished-only"];
    assert!(node.abide.prints(&check).ends_with("0 incompatible, 0 unknown"));
    node.operate(&ids[1], "purge").await;
    approve(&asked[1]).await;
    for id in [early, late] {
        assert_eq!(node.result(&id).await, "yes");
    }
    let repeated = node.abide.run("invocations restart --service Bank --answer start-over --yes");
    assert_eq!(repeated.stdout, "0 invocations restarted\n");
    assert!(repeated.stderr.contains("skipped 1 invocation"), "{}", repeated.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn invocations_move_from_a_deleted_deployment_with_a_warning_about_random_values() {
    let node = Node::start().await;
    let id = node.send("Bank/ada/pay", "down").await;
    let why = node.waits_for(&id, "retry").await;
    node.operate(&id, "pause").await;
    let old = why["links"][0]["deployment"].as_str().unwrap();
    let new = node.url("changed");
    node.abide.prints(&["services", "register", &new]);
    node.abide.prints(&["deployments", "remove", old, "--force", "--yes"]);
    let moved = node.abide.run(&["deployments", "move", old, "--to", &new, "--resume"]);
    assert_eq!(moved.stdout, "1 of 1 moved\n", "{}", moved.stderr);
    assert!(moved.stderr.contains("ctx.rand"), "{}", moved.stderr);
    node.result(&id).await;
    // Without invocations, the id is as unknown as a mistyped one.
    node.abide.rejects(&["deployments", "move", old, "--to", &new], 1, "does not exist");
}
