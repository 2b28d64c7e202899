//! Tests a service with the test harness of the Rust SDK, and Abide as the server.

use restate_sdk::prelude::*;
use restate_sdk_testcontainers::TestEnvironment;

struct Counter;

#[object]
impl Counter {
    #[handler]
    async fn add(&self, context: ObjectContext<'_>, amount: u64) -> HandlerResult<u64> {
        let total = context.get::<u64>("total").await?.unwrap_or(0) + amount;
        context.set("total", total);
        Ok(total)
    }
}

#[tokio::test]
async fn calls_a_service() {
    let image = std::env::var("ABIDE_IMAGE").unwrap_or_else(|_| "abide:0.9.0-dev".to_owned());
    let (name, tag) = image.rsplit_once(':').expect("the image has a tag");
    let environment = TestEnvironment::new()
        .with_container(name.to_owned(), tag.to_owned())
        .start(Endpoint::builder().bind(Counter).build())
        .await
        .expect("the server starts");
    let add = async |amount: &'static str| {
        reqwest::Client::new()
            .post(format!("{}/Counter/a/add", environment.ingress_url()))
            .header("content-type", "application/json")
            .body(amount)
            .send()
            .await
            .expect("the ingress responds")
            .text()
            .await
            .expect("the response is text")
    };
    assert_eq!(add("2").await, "2");
    assert_eq!(add("3").await, "5");
}
