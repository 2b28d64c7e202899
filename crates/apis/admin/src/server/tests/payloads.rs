//! Payloads as bytes.

use super::*;

#[tokio::test]
async fn payloads_are_downloads_that_browsers_do_not_interpret() {
    let api = api();
    for path in
        [format!("/api/v1/invocations/{}/journal/1/input", known_id()), "/api/v1/state/counter/a%2Fb/count".to_owned()]
    {
        let request = http::Request::get(&path).header("accept-encoding", "gzip");
        let request = request.body(Body::empty()).unwrap();
        let response = api.router.clone().oneshot(request).await.unwrap();
        assert_eq!(response.status(), 200, "{path}");
        for (name, expected) in [
            ("content-type", "application/octet-stream"),
            ("x-content-type-options", "nosniff"),
            ("content-disposition", "attachment"),
            ("content-length", &PAYLOAD.len().to_string()),
        ] {
            assert_eq!(response.headers()[name], expected, "{path}");
        }
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, PAYLOAD, "{path}");
    }
}

#[tokio::test]
async fn unknown_payloads_are_not_found() {
    let api = api();
    let id = known_id();
    let path = |rest: &str| format!("/api/v1/invocations/{id}/journal/{rest}");
    check_error(
        api.get(&path("1/output")).await,
        404,
        &format!("The requested payload 'output of entry 1 of {id}' does not exist"),
    );
    assert_eq!(api.get(&path("1/other")).await.0, 404);
    assert_eq!(api.get(&path("one/input")).await.0, 400);
    assert_eq!(api.get("/api/v1/state/counter/k/other").await.0, 404);
}

#[tokio::test]
async fn a_state_is_listed_with_its_version() {
    check(
        api().get("/api/v1/state/counter/k").await,
        "ID",
        expect![[r#"
        200 {"version":"v1","entries":[{"name":"count","size":40}]}
    "#]],
    );
}
