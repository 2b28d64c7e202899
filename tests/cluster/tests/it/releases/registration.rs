//! A pipeline registers new code at the same URL, and counts the invocations of each code version.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_registration_waits_for_its_version_and_old_invocations_stay_counted() {
    let rollout = "first+first+second";
    let shop = Shop::with(1, rollout).await;
    let abide = &shop.abide;
    shop.until("the cluster has code versions", || abide.run("services versions").code == Some(0)).await;
    shop.order("waiting", "approval").await;
    let killed = shop.order("killed", "approval").await;
    shop.until("both wait", || shop.count("suspended") == 2).await;
    shop.cluster.operate(0, &killed, "kill").await;
    shop.cluster.attach(0, &killed).await.expect_status(409);
    abide.prints("call Order/delayed/run 0 --send --delay 1h");

    let register = format!("services register {}", shop.url(rollout));
    let unforced = abide.run(&format!("{register} --expect-version 2"));
    assert!(unforced.code == Some(1) && unforced.stderr.contains("use `--force`"), "{unforced:?}");
    abide.rejects(&format!("{register} --expect-version 2 --expect-version 3"), 2, "name each service once");
    let zero = abide.run(&format!("{register} --code-version Order=0"));
    assert!(zero.code == Some(2) && zero.stderr.contains("a whole number"), "{zero:?}");
    let registered = abide.run(&format!("{register} --force --expect-version 2"));
    assert_eq!(registered.code, Some(0), "{registered:?}");
    assert!(registered.stderr.contains("Order has no code version, but 2 is expected"), "{registered:?}");
    assert_eq!(shop.result(&shop.order("new", "nothing").await).await, "second");

    let expected = [
        json!({"service": "Order", "code_version": 1, "registered": false, "unfinished": 1, "failed": 1, "succeeded": 0}),
        json!({"service": "Order", "code_version": 2, "registered": true, "unfinished": 0, "failed": 0, "succeeded": 1}),
    ];
    assert_eq!(abide.json("services versions Order"), expected);

    let path = format!("/deployments/{}", abide.json("deployments")[0]["id"].as_str().unwrap());
    let headers = json!({"x-team": "shop"});
    shop.cluster.configure(http::Method::PATCH, &path, &json!({"additional_headers": headers})).await;
    let lowered = abide.run(&format!("{register} --force --code-version 1"));
    assert!(lowered.stderr.contains("lowers the code version of Order from 2 to 1"), "{lowered:?}");
    assert_eq!(abide.json("services")[0]["code_version"], 1);
    let replaced = shop.cluster.ask(0, http::Method::GET, &path, &Value::Null).await.expect_success();
    assert_eq!(replaced["additional_headers"], headers);
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_the_pause_of_a_deployment_holds_run_on_the_next_release() {
    let shop = Shop::with(1, "old").await;
    let abide = &shop.abide;
    let old = shop.cluster.query(0, "select id from sys_deployment").await.remove(0);
    abide.prints(&["limits", "pause", &format!("deployment:{}", old["id"].as_str().unwrap())]);
    let held = shop.cluster.send(0, "Cart/1/look", &json!("")).await;
    shop.until("it is held", || abide.json("invocations list --status held").len() == 1).await;
    abide.prints(&["services", "register", &shop.url("new")]);
    let behind = shop.cluster.send(0, "Cart/1/look", &json!("")).await;
    assert_eq!([shop.result(&held).await, shop.result(&behind).await], ["new"; 2]);
}
