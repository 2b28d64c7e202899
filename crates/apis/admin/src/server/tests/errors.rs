//! The codes of errors.

use super::*;

#[tokio::test]
async fn errors_have_a_code_also_in_plain_text() {
    let api = with_ports(Ports::default());
    for (method, path, body, status, code) in [
        ("GET", "/services/Missing", "", 404, "service-not-found"),
        ("GET", "/missing", "", 404, "unknown-route"),
        ("GET", "/v1/services", "", 400, "malformed-request"),
        ("GET", "/api/v1/invocations?status=asleep", "", 400, "invalid-argument"),
        ("DELETE", "/v3/services", "", 405, "method-not-allowed"),
        ("POST", "/deployments", "{", 400, "malformed-request"),
        ("POST", "/deployments", "{}", 422, "invalid-body"),
        ("POST", "/deployments", r#"{"uri": "http://unreachable/"}"#, 500, "endpoint-unreachable"),
    ] {
        let request = http::Request::builder().method(method).uri(path).header("content-type", "application/json");
        let response = api.router.clone().oneshot(request.body(Body::from(body)).unwrap()).await.unwrap();
        assert_eq!(response.status(), status, "{method} {path}");
        assert_eq!(response.headers()["abide-error-code"], code, "{method} {path}");
    }
    let (_, _, body) = api.raw("GET", "/services/Missing", &[], String::new()).await;
    assert_eq!(serde_json::from_str::<Value>(&body).unwrap()["code"], "service-not-found");
}
