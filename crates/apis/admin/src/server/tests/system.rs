//! The server itself: version prefixes, limits, compression and the OpenAPI document.

use super::*;

#[tokio::test]
async fn version_health_and_metrics_are_served() {
    let api = api();
    let (status, body) = api.get("/version").await;
    check(
        (status, body.replace(env!("CARGO_PKG_VERSION"), "RELEASE")),
        "-",
        expect![[r#"
            200 {"version":"1.8.1","release":"RELEASE","min_admin_api_version":2,"max_admin_api_version":5,"ingress_endpoint":"http://ingress:8080/","features":{"code_versions":true,"gcp_workload_identity_federation":false,"imports":true,"inconsistent_state_mutation_cleanup":false,"invocation_source_ingestion":false,"invoker_yield":false,"kafka_scope":false,"preflight_invocation_termination_retention":false,"preflight_signal_recording":false,"protocol_v7":true,"schema_bilrost_encoding":false,"scoped_key_rules":true,"scoped_promise_table_migration":false,"scoped_state_table_migration":false,"scoped_virtual_objects":true,"time_filters":true,"unique_random_seeds":false,"vqueue_obsolete_cleanup":false,"vqueues":false,"vqueues_async_refill":false,"vqueues_migration_skip_completed":false}}
        "#]],
    );
    assert_eq!(api.get("/health").await, (200, String::new()));
    assert_eq!(
        api.get("/cluster-health").await.1,
        r#"{"cluster_name":"test","metadata_cluster_health":{"members":[1,2]}}"#
    );
    assert_eq!(api.get("/metrics").await, (200, "up 1\n".to_owned()));
    let query = api.ask("POST", "/v4/query", json!({"query": "select 1"})).await;
    check_error(query, 501, "/query is not available on this node");
    assert_eq!(api.get("/query").await.0, 405);
    assert_eq!(api.get("/nowhere").await.0, 404);
    assert_eq!(api.get("/v6/version").await.0, 404);
    let (status, text) = api.get("/v1/version").await;
    assert_eq!(
        (status, text.as_str()),
        (400, "Unsupported Admin API version V1. This server supports versions between V2 and V5.")
    );
}

#[tokio::test]
async fn requests_above_the_limit_are_rejected() {
    let api = with_options(AdminOptions { concurrent_requests_max: NonZeroUsize::new(1), ..AdminOptions::default() });
    let held = api.gate.acquire().await.unwrap();
    let request = http::Request::get("/invocations").body(Body::empty()).unwrap();
    let waiting = tokio::spawn(api.router.clone().oneshot(request));
    while api.get("/version").await.0 == 200 {
        tokio::task::yield_now().await;
    }
    assert_eq!(api.get("/version").await.0, 429);
    assert_eq!(api.get("/health").await.0, 200);
    drop(held);
    assert_eq!(waiting.await.unwrap().unwrap().status(), 200);
    assert_eq!(api.get("/version").await.0, 200);
}

#[tokio::test]
async fn other_websites_cannot_change_the_cluster() {
    let api = api();
    let kill = format!("/invocations/{}/kill", known_id());
    let status = async |method, path: &str, site| {
        let headers = [("sec-fetch-site", site)];
        api.raw(method, path, &headers, String::new()).await.0
    };
    assert_eq!(status("PATCH", &kill, "cross-site").await, 403);
    assert_eq!(status("PATCH", &kill, "same-origin").await, 200);
    assert_eq!(status("PATCH", &kill, "none").await, 200);
    assert_eq!(status("GET", "/version", "cross-site").await, 200);
}

#[tokio::test]
async fn the_openapi_document_matches_the_routes() {
    let document = crate::routes::openapi::document();
    let described = document["paths"].as_object().unwrap();
    let paths: BTreeSet<String> = described.keys().cloned().collect();
    let routes = crate::server::routes(ApiVersion::Current).paths;
    assert_eq!(routes.into_iter().collect::<BTreeSet<_>>(), paths);

    let api = api();
    for (path, item) in described {
        let path = path.replace(['{', '}'], "");
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
            let (status, _, body) = api.raw(method, &path, &[], String::new()).await;
            // 405 has a body only if the route exists and rejects the request itself.
            let exists = status != 405 || !body.is_empty();
            let operation = item.get(method.to_lowercase());
            assert_eq!(exists, operation.is_some(), "{method} {path} {status}");
            if status == 501 {
                continue;
            }
            let responses = &operation.map_or(&Value::Null, |operation| &operation["responses"]);
            assert!(
                operation.is_none() || responses.get(status.to_string()).is_some(),
                "{method} {path} answers {status} {body}"
            );
        }
    }
}

#[tokio::test]
async fn the_openapi_document_is_served_under_every_version() {
    let api = api();
    for prefix in ["", "/v2", "/v5"] {
        let (status, body) = api.get(&format!("{prefix}/openapi")).await;
        let document: Value = serde_json::from_str(&body).unwrap();
        assert_eq!((status, &document["openapi"]), (200, &json!("3.1.0")));
        assert_eq!(document["info"]["version"], "1.8.1");
    }
}

#[tokio::test]
async fn responses_are_compressed_on_request() {
    let api = api();
    let request = |accept| {
        let request = http::Request::get("/version").header("accept-encoding", accept);
        api.router.clone().oneshot(request.body(Body::empty()).unwrap())
    };
    for (accept, expected) in [("gzip", Some("gzip")), ("gzip, br, zstd", Some("gzip")), ("identity", None)] {
        let answer = request(accept).await.unwrap();
        let header = |name| answer.headers().get(name).map(|value| value.to_str().unwrap());
        assert_eq!(header("content-encoding"), expected, "{accept}");
        assert_eq!(header("vary"), Some("accept-encoding"));
    }
}

#[tokio::test]
async fn only_supported_versions_are_served() {
    let api = api();
    for path in ["/v1", "/v1/version", "/v1/deployments/x"] {
        let (status, body) = api.get(path).await;
        assert_eq!(status, 400);
        assert!(body.contains("between V2 and V5"), "{body}");
    }
    for path in ["/v6/version", "/nope", "/deployments/", "/v2/"] {
        let (status, body) = api.get(path).await;
        assert_eq!(status, 404, "{path}");
        assert!(body.contains("use the ingress at http://ingress:8080/"), "{body}");
    }
}

/// Routes of Abide itself are under `/api/v1` and `/schedules`. The page shortens paths that differ in their last
/// segment.
#[test]
fn every_compatible_route_is_on_the_page_about_compatibility() {
    const PAGE: &str = include_str!("../../../../../../docs/reference/compatibility.md");
    for path in crate::server::routes(ApiVersion::Current).paths {
        let last = path.rsplit('/').next().unwrap_or_default();
        let is_listed = PAGE.contains(&format!("`{path}`")) || PAGE.contains(&format!("`…/{last}`"));
        let is_own = path.starts_with("/api/v1/") || path.starts_with("/schedules/");
        assert!(is_own || is_listed, "{path} is missing");
    }
}
