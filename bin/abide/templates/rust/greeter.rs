//! Run these tests with `abide test -- cargo test`.

/// Calls `Service/handler` or `Service/key/handler` with JSON, and returns the JSON of the result.
fn call(target: &str, input: &str) -> String {
    let ingress = std::env::var("ABIDE_INGRESS_URL");
    let ingress = ingress.expect("run the tests with `abide test -- cargo test`");
    let request = ureq::post(format!("{ingress}/{target}")).content_type("application/json");
    let request = request.config().http_status_as_error(false).proxy(None);
    let mut response = request.build().send(input).unwrap();
    let text = response.body_mut().read_to_string().unwrap();
    assert!(response.status().is_success(), "{target} failed: {text}");
    text
}

#[test]
fn a_greeting_has_the_name_and_a_ticket() {
    let greeting = call("Greeter/greet", r#""Ada""#);
    assert!(greeting.contains("Hello Ada, your ticket is"), "{greeting}");
}
