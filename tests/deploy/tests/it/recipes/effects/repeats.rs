//! Sends each request of the recipes twice, and again after the retention.

use std::iter;

use super::catalog::{APPROVAL, PURCHASE, RECIPES, Recipe, WEBHOOK};
use super::incidents::follow_advice;
use super::shop::{Fault, Shop};
use crate::recipes::{Language, PYTHON, TYPESCRIPT};

#[tokio::test]
async fn in_typescript_requests_can_come_twice_or_late() {
    repeat_requests(&TYPESCRIPT).await;
}

#[tokio::test]
async fn in_python_requests_can_come_twice_or_late() {
    repeat_requests(&PYTHON).await;
}

async fn repeat_requests(language: &Language) {
    let mut shop = Shop::start(language).await;
    a_double_click_on_cancel_refunds(&mut shop, language).await;
    for recipe in RECIPES {
        a_second_request_has_no_effect(&mut shop, recipe).await;
    }

    configure(&shop, "Order", "workflow_completion_retention", "1s").await;
    a_late_approval_is_refused(&mut shop).await;

    configure(&shop, "Book", "workflow_completion_retention", "1s").await;
    for service in shop.column("name", "sys_service where public").await {
        configure(&shop, &service, "idempotency_retention", "1s").await;
    }
    shop.run("abide streams enable Agent --retention 1s").await;
    a_late_webhook_is_ignored(&mut shop).await;
    for recipe in RECIPES {
        a_late_request_is_new_unless_its_input_has_a_key(&mut shop, recipe).await;
    }
}

async fn a_double_click_on_cancel_refunds(shop: &mut Shop, language: &Language) {
    shop.next_case().await;
    let held = ["ship 1", "recall 1"];
    shop.set_faults(&held.map(|step| (step.to_owned(), Fault::Held)));
    let id = shop.send(&PURCHASE).await;
    let cancel = format!("{} && id={id} {}", language.enter, language.cancel);
    for step in held {
        shop.until(|| shop.steps().contains(step)).await;
        shop.run(&cancel).await;
    }
    shop.set_faults(&[]);
    assert_times(shop, &PURCHASE, 0).await;

    shop.run(&format!("abide invocations purge {id} --yes")).await;
    shop.run(&cancel).await;
    shop.send(&PURCHASE).await;
    assert_times(shop, &PURCHASE, 1).await;
}

pub(super) async fn a_second_request_has_no_effect(shop: &mut Shop, recipe: &Recipe) {
    shop.next_case().await;
    shop.send(recipe).await;
    shop.send(recipe).await;
    assert_times(shop, recipe, 1).await;
    shop.send(recipe).await;
    for request in shop.requests() {
        shop.answer(&request).await;
    }
    assert_times(shop, recipe, 1).await;
}

async fn a_late_approval_is_refused(shop: &mut Shop) {
    run_and_expire(shop, &APPROVAL).await;
    let request = shop.requests().remove(0);
    assert_eq!(shop.answer(&request).await, "404");
    shop.send(&APPROVAL).await;
    shop.until(|| shop.requests().len() == 2).await;
    assert_eq!(shop.answer(&request).await, "404");

    // The refused answers are an incident, whose repair must not approve the new run either.
    assert!(follow_advice(shop, &APPROVAL).await.is_some());
    shop.until_none("target_handler_name = 'decide' and status <> 'completed'").await;
    assert_eq!(shop.run("abide call Order/CASE/status").await.trim(), r#""undecided""#);
}

async fn a_late_webhook_is_ignored(shop: &mut Shop) {
    // With this timeout, the handler suspends as soon as it has to wait.
    configure(shop, "Contracts", "inactivity_timeout", "0s").await;
    run_and_expire(shop, &WEBHOOK).await;
    let request = shop.requests().remove(0);
    shop.answer(&request).await;
    shop.send(&WEBHOOK).await;
    shop.until(|| shop.requests().len() == 2).await;
    shop.answer(&request).await;
    let waiting = "abide sql --json 'select status from sys_invocation'";
    shop.session.check(&[(waiting, 0, r#"{"status":"suspended"}"#)]).await;
}

async fn a_late_request_is_new_unless_its_input_has_a_key(shop: &mut Shop, recipe: &Recipe) {
    run_and_expire(shop, recipe).await;
    shop.send(recipe).await;
    assert_times(shop, recipe, if recipe.outlasts_retention { 1 } else { 2 }).await;
}

async fn run_and_expire(shop: &mut Shop, recipe: &Recipe) {
    shop.next_case().await;
    let id = shop.send(recipe).await;
    assert_times(shop, recipe, 1).await;
    shop.until_none(&format!("id = '{id}'")).await;
    let streams = "select count(*) as found from sys_stream where expires_at < now() + interval '1 hour'";
    shop.session.check(&[(&format!(r#"abide sql --json "{streams}""#), 0, r#"{"found":0}"#)]).await;
}

async fn configure(shop: &Shop, service: &str, setting: &str, value: &str) {
    let body = format!(r#"--header 'content-type: application/json' --data '{{"{setting}": "{value}"}}'"#);
    shop.run(&format!("curl --fail --request PATCH $ABIDE_ADMIN_URL/services/{service} {body}")).await;
}

/// Waits for the end of the work, and checks that each effect of the recipe has happened so many times.
async fn assert_times(shop: &mut Shop, recipe: &Recipe, times: usize) {
    assert!(shop.settle().await, "{} is stuck", recipe.target);
    let expected: Vec<_> = recipe.effects.iter().flat_map(|effect| iter::repeat_n(*effect, times)).collect();
    let effects = shop.effects(recipe).await;
    assert!(shop.are_equal(&effects, &expected), "{}: {effects:?} instead of {expected:?}", recipe.target);
}
