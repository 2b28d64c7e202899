//! Runs the script that erases a customer, and searches all tables for the customer's data.

use super::shop::Shop;
use crate::recipes::{Language, PYTHON, TYPESCRIPT};

/// Each table with data of customers, and an expression that identifies its rows.
const TABLES: [(&str, &str); 5] = [
    ("sys_invocation", "id"),
    ("sys_journal", "concat(id, ' ', index)"),
    ("state", "concat(scope, service_name, service_key, key, value_utf8)"),
    ("sys_promise", "concat(scope, service_key, key)"),
    ("sys_stream", "concat(scope, path)"),
];

#[tokio::test]
async fn in_typescript_only_the_customer_is_erased() {
    erase_customers(&TYPESCRIPT).await;
}

#[tokio::test]
async fn in_python_only_the_customer_is_erased() {
    erase_customers(&PYTHON).await;
}

async fn erase_customers(language: &Language) {
    let shop = Shop::start(language).await;
    let erase = |arguments: &str| format!("({} && {} {arguments})", language.enter, language.erase);
    add_customer(&shop, "c42", "").await;
    let with_one = all_rows(&shop).await;
    add_customer(&shop, "c4", "--scope acme").await;
    let with_two = all_rows(&shop).await;
    add_customer(&shop, "c4", "").await;

    let delayed = r#"abide call Mailer/mail '"offer"' --delay 1d -H 'x-abide-label-customer: c4'"#;
    let delayed = shop.run(delayed).await;
    let delayed = delayed.trim();
    let with_three = all_rows(&shop).await;
    shop.session.check(&[(&erase("c4"), 1, &format!("...wait for or cancel {delayed}"))]).await;
    shop.session.check(&[(&erase(r#""o'brien""#), 1, "...invalid name 'o'brien'...")]).await;
    assert_eq!(all_rows(&shop).await, with_three);

    shop.run(&format!("abide invocations cancel {delayed} --yes")).await;
    shop.run(&erase("c4")).await;
    assert_eq!(all_rows(&shop).await, with_two);
    shop.session.check(&[(&erase("c4"), 0, "erased c4; purged invocations: 0")]).await;
    shop.run(&erase("c4 acme")).await;
    assert_eq!(all_rows(&shop).await, with_one);
}

/// Leaves a callee with a restart, a workflow with a promise, state and streams.
async fn add_customer(shop: &Shop, customer: &str, scope: &str) {
    let labelled = format!("{scope} -H 'x-abide-label-customer: {customer}'");
    let campaign = shop.run(&format!(r#"abide call Campaign/launch '["home"]' --send {labelled}"#)).await;
    shop.until_none("status <> 'completed'").await;
    let callees = shop.column("id", &format!("sys_invocation where invoked_by_id = '{}'", campaign.trim())).await;
    shop.run(&format!("abide invocations restart {} --yes", callees[0])).await;

    let earlier = shop.requests().len();
    shop.run(&format!(r#"abide call Order/for-{customer}/run '"home"' --send {labelled}"#)).await;
    shop.until(|| shop.requests().len() > earlier).await;
    let request = shop.requests().remove(earlier);
    let (_, code) = request.rsplit_once(' ').unwrap();
    let answer = format!(r#"{{"code": "{code}", "approved": true}}"#);
    shop.run(&format!("abide call Order/for-{customer}/decide '{answer}' {labelled}")).await;

    shop.run(&format!(r#"abide call Cart/{customer}/add '"tea"' {scope}"#)).await;
    // The TypeScript agent names its stream after this key, which has to be encoded in a URL.
    shop.run(&format!(r#"abide call Agent/{customer}/ask '"Hello"' --idempotency-key 'a b?' {scope}"#)).await;
    shop.until_none("status <> 'completed'").await;
}

async fn all_rows(shop: &Shop) -> Vec<String> {
    let mut rows = Vec::new();
    for (table, identity) in TABLES {
        let found = shop.column(identity, &format!("{table} order by 1")).await;
        assert!(!found.is_empty(), "{table} is empty");
        rows.extend(found);
    }
    rows
}
