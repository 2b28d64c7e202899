//! The web UI.

use super::*;

async fn get(api: &Api, path: &str, headers: &[(&str, &str)]) -> http::Response<Body> {
    let mut request = http::Request::get(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::empty()).unwrap();
    api.router.clone().oneshot(request).await.unwrap()
}

#[tokio::test]
async fn every_path_of_the_ui_returns_the_document() {
    let api = api();
    let root = get(&api, "/", &[]).await;
    assert_eq!(root.status(), 307);
    assert_eq!(root.headers()["location"], "ui/");
    for path in ["/ui", "/ui/", "/ui/invocations/x"] {
        let response = get(&api, path, &[]).await;
        assert_eq!(response.status(), 200, "{path}");
        let headers = response.headers();
        assert_eq!(headers["content-type"], "text/html; charset=utf-8");
        let policy = headers["content-security-policy"].to_str().unwrap();
        assert!(policy.contains("connect-src 'self' http://ingress:8080"), "{policy}");
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, abide_ui::document());
    }
    let compressed = get(&api, "/ui/", &[("accept-encoding", "gzip")]).await;
    assert_eq!(compressed.headers()["content-encoding"], "gzip");
}

#[tokio::test]
async fn a_known_document_is_not_sent_again() {
    let api = api();
    let first = get(&api, "/ui/", &[]).await;
    let etag = first.headers()["etag"].to_str().unwrap();
    let weak = format!("\"other\", W/{etag}");
    for (known, status) in [(etag, 304), (weak.as_str(), 304), ("\"other\"", 200)] {
        let response = get(&api, "/ui/", &[("if-none-match", known)]).await;
        assert_eq!(response.status(), status, "{known}");
        assert_eq!(response.headers()["etag"], etag);
    }
}

#[tokio::test]
async fn the_ui_can_be_disabled() {
    let api = with_options(AdminOptions { web_ui: false, ..AdminOptions::default() });
    for path in ["/", "/ui", "/ui/"] {
        assert_eq!(api.get(path).await.0, 404, "{path}");
    }
}
