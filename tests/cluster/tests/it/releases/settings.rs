//! The settings of an operator outlast the releases of a service.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_private_service_stays_private_and_keeps_its_retention_through_releases() {
    let shop = Shop::open(1).await;
    let abide = &shop.abide;
    abide.prints(&["services", "register", &shop.url("buggy")]);
    let wanted = json!({"public": false, "idempotency_retention": "7d", "abort_timeout": "1h"});
    shop.cluster.configure(Method::PATCH, "/services/Order", &wanted).await;
    let check = async |step: &str, version: &str| {
        let service = shop.cluster.ask(0, Method::GET, "/services/Order", &Value::Null).await.expect_success();
        assert_eq!(service["deployment_id"], deployment(abide, &shop.url(version))["id"], "{step}");
        for (setting, value) in wanted.as_object().unwrap() {
            assert_eq!(&service[setting], value, "{setting} after {step}");
        }
        let call = shop.cluster.call(0, "Order/a/run", &json!("nothing")).await;
        assert!(call.status == 400 && call.text().contains("not public"), "after {step}: {}", call.text());
    };

    abide.prints("deployments rollback");
    check("a rollback", "first").await;

    let registration = json!({"uri": shop.url("second"), "dry_run": true});
    let preview = shop.cluster.ask(0, Method::POST, "/deployments", &registration).await.expect_success();
    assert_eq!(preview["services"][0]["public"], false);
    abide.prints(&["services", "register", &shop.url("second")]);
    check("a new deployment", "second").await;

    abide.prints(&["services", "register", &shop.url("second"), "--force"]);
    check("a forced registration", "second").await;

    let good = shop.standby("good");
    abide.prints(&["deployments", "promote", &good]);
    check("a promotion", "good").await;

    let path = format!("/deployments/{}", deployment(abide, &good)["id"].as_str().unwrap());
    shop.cluster.configure(Method::PATCH, &path, &json!({"uri": good, "overwrite": true})).await;
    check("an update in place", "good").await;

    shop.cluster.configure(Method::DELETE, &format!("{path}?force=true"), &Value::Null).await;
    check("a removal", "second").await;
}
