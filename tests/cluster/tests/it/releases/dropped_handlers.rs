//! Accepted work finishes although a release or a rollback has dropped its handler.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_invocation_calls_a_handler_of_its_version_after_a_rollback() {
    let shop = Shop::with(1, "old").await;
    let abide = &shop.abide;
    let new = shop.url("new");
    abide.prints(&["services", "register", &new]);
    let id = shop.cluster.send(0, "Cart/1/pay", &json!("waits")).await;
    shop.until("it waits", || abide.json("invocations --status suspended").len() == 1).await;
    let queued = shop.cluster.send(0, "Cart/1/ship", &json!("")).await;
    abide.prints(&["deployments", "rollback", &new]);
    shop.cluster.call(0, "Cart/2/ship", &json!("")).await.expect_status(404);
    abide.prints(&["invocations", "complete", &id, "true"]);
    assert_eq!([shop.result(&id).await, shop.result(&queued).await], ["new"; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_stays_for_delayed_and_held_calls_and_for_schedules() {
    let shop = Shop::with(1, "shipping").await;
    let abide = &shop.abide;
    let shipping = shop.url("shipping");
    let delay = |target| abide.prints(&["call", target, "0", "--send", "--delay", "1h"]);
    let delayed = delay("Cart/1/ship");
    let unaffected = delay("Cart/1/look");
    abide.prints("limits pause key:Cart/held");
    abide.prints("schedules set yearly Cart/2/ship 0 --cron @yearly");
    let held = shop.cluster.send(0, "Cart/held/ship", &json!("")).await;
    abide.prints(&["services", "register", &shop.url("old")]);

    let remove = ["deployments", "remove", &shipping];
    abide.rejects(&remove, 1, "schedule 'yearly'");
    abide.prints("schedules trigger yearly");
    shop.until("the schedule has run", || abide.json("invocations --status succeeded").len() == 1).await;
    abide.prints("schedules delete yearly --yes");

    let refusal = abide.run(&remove).stderr;
    assert!(refusal.contains("invocations (2)"), "{refusal}");
    let advice: Vec<_> = refusal.split('`').nth(1).unwrap().split(' ').skip(1).collect();
    assert_eq!(abide.json(&advice).len(), 2);
    abide.prints(&["invocations", "wake", &delayed]);
    abide.prints("limits resume key:Cart/held");
    assert_eq!([shop.result(&delayed).await, shop.result(&held).await], ["shipping"; 2]);

    abide.prints(&remove);
    abide.prints(&["invocations", "wake", &unaffected]);
    assert_eq!(shop.result(&unaffected).await, "old");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreleased_standby_runs_only_moved_invocations_and_their_calls() {
    let shop = Shop::with(1, "shipping+old").await;
    let abide = &shop.abide;
    let caller = shop.cluster.send(0, "Cart/1/pay", &json!("waits")).await;
    let moved = shop.cluster.send(0, "Cart/2/pay", &json!("waits")).await;
    shop.until("both wait", || abide.json("invocations --status suspended").len() == 2).await;
    abide.prints("limits pause key:Cart/depot");
    abide.prints(&["invocations", "complete", &caller, "true"]);
    shop.until("the handler has called", || abide.json("invocations --handler ship").len() == 1).await;
    let delayed = abide.prints("call Cart/3/ship 0 --send --delay 1h");

    let replaced = abide.run(&["services", "register", &shop.url("shipping+old"), "--force"]);
    assert!(replaced.stderr.contains("drops the handler Cart/ship"), "{replaced:?}");
    let standby = deployment(abide, &shop.standby("shipping"));
    let standby = standby["id"].as_str().unwrap();
    abide.prints("limits resume key:Cart/depot");
    abide.prints(&["invocations", "wake", &delayed]);
    let lacking = ["sql", "select id from sys_invocation where last_failure_error_code = 'RT0011'"];
    shop.until("both calls lack their handler", || abide.json(&lacking).len() == 2).await;

    shop.cluster.operate(0, &caller, "kill").await;
    for id in [&delayed, &moved] {
        shop.cluster.operate(0, id, &format!("resume?deployment={standby}")).await;
    }
    assert_eq!(shop.result(&delayed).await, "shipping");
    shop.until("it waits again", || abide.json("invocations --status suspended").len() == 1).await;
    abide.prints(&["invocations", "complete", &moved, "true"]);
    assert_eq!(shop.result(&moved).await, "shipping");
}
