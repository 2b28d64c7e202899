//! Discovery of endpoints with valid and invalid responses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::support::*;
use abide_invoker::{DiscoverRequest, Invoker, InvokerOptions, SerdesError, SerdesOperation, SerdesRequest};
use abide_schema::{HttpVersion, Schema};
use abide_service_protocol::manifest::ProtocolMode;
use bytes::Bytes;
use expect_test::{Expect, expect};
use http::Response;
use tokio::sync::watch;

fn invoker() -> Invoker {
    let (_, schema) = watch::channel(Arc::new(Schema::default()));
    let options =
        InvokerOptions { headers: vec![("x-restate-cluster-name".into(), "c".into())], ..InvokerOptions::default() };
    Invoker::new(options, schema)
}

fn request(uri: &str, use_http_11: bool) -> DiscoverRequest {
    DiscoverRequest {
        uri: uri.to_owned(),
        role: None,
        id_token: None,
        additional_headers: BTreeMap::from([("x-mine".into(), "yes".into())]),
        use_http_11,
    }
}

/// Checks the error for this response, and the number of requests.
async fn check(status: u16, content_type: &'static str, body: &'static str, expected: Expect) {
    let asked = Arc::new(AtomicUsize::new(0));
    let counter = asked.clone();
    let uri = endpoint(move |mut stream| {
        counter.fetch_add(1, Ordering::Relaxed);
        async move {
            let head = Response::builder().status(status).header("content-type", content_type).body(()).unwrap();
            stream.answer(head, false);
            stream.send(Bytes::from_static(body.as_bytes()));
            stream.end();
        }
    })
    .await;
    let error = invoker().discover(&request(&uri, false)).await.unwrap_err();
    let code = error.code().map_or("-", |code| code.as_str());
    let text = error.to_string().replace(&uri, "URI");
    let asked = asked.load(Ordering::Relaxed);
    expected.assert_eq(&format!("{code} {text}, asked {asked}"));
}

const NEWEST: &str = "application/vnd.restate.endpointmanifest.v6+json";

#[tokio::test]
async fn discovery_uses_the_path_of_the_endpoint_and_all_headers() {
    let uri = endpoint(|mut stream| async move {
        assert_eq!(stream.path, "/base/discover");
        assert_eq!(stream.headers["x-mine"], "yes");
        assert_eq!(stream.headers["x-restate-cluster-name"], "c");
        assert!(stream.headers["accept"].to_str().unwrap().ends_with(NEWEST));
        let head = Response::builder()
            .header("content-type", NEWEST)
            .header("x-restate-server", "sdk/1.2.3")
            .body(())
            .unwrap();
        stream.answer(head, false);
        stream.send(manifest_json("BIDI_STREAM", 7).to_string());
        stream.end();
    })
    .await;
    let found = invoker().discover(&request(&uri, false)).await.unwrap();
    assert_eq!(found.sdk_version.as_deref(), Some("sdk/1.2.3"));
    assert_eq!(found.http_version, HttpVersion::Http2);
    assert_eq!(found.manifest.protocol_mode, ProtocolMode::BidiStream);
    assert_eq!(found.manifest.services.len(), 4);
}

#[tokio::test]
async fn invalid_responses_are_reported() {
    check(404, "text/plain", "nothing here", expect!["META0003 the endpoint URI answered the discovery with 404 Not Found (check that the URI includes the path at which the SDK's handler is mounted): nothing here, asked 1"]).await;
    check(
        403,
        "text/html; charset=utf-8",
        "<html>",
        expect!["META0003 the endpoint URI answered the discovery with 403 Forbidden: a web page, asked 1"],
    )
    .await;
    check(
        503,
        "text/plain",
        "soon",
        expect!["META0003 the endpoint URI answered the discovery with 503 Service Unavailable: soon, asked 5"],
    )
    .await;
    check(
        200,
        "application/json",
        "{}",
        expect!["META0013 bad discovery response: unexpected content-type 'application/json', asked 1"],
    )
    .await;
    check(200, NEWEST, "{}", expect!["- cannot decode the discovery response: missing field `services` at line 1 column 2. Response body: {}, asked 1"]).await;
}

#[tokio::test]
async fn http_1_endpoints_are_only_discovered_with_http_1() {
    use http_body_util::Full;
    use hyper::service::service_fn;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            let service = service_fn(|request: http::Request<hyper::body::Incoming>| async move {
                assert_eq!(request.uri(), "/discover");
                let response = Response::builder().header("content-type", NEWEST);
                let body = manifest_json("REQUEST_RESPONSE", 6).to_string();
                Ok::<_, hyper::Error>(response.body(Full::new(Bytes::from(body))).unwrap())
            });
            let io = hyper_util::rt::TokioIo::new(socket);
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(io, service));
        }
    });
    let error = invoker().discover(&request(&uri, false)).await.unwrap_err();
    let text = error.to_string().replace(&uri, "URI");
    expect!["META0003 the endpoint URI cannot be reached: stream closed because of a broken pipe"]
        .assert_eq(&format!("{} {text}", error.code().unwrap()));
    let found = invoker().discover(&request(&uri, true)).await.unwrap();
    assert_eq!(found.http_version, HttpVersion::Http11);
    assert_eq!(found.manifest.protocol_mode, ProtocolMode::RequestResponse);
}

#[tokio::test]
async fn an_endpoint_encodes_with_the_selected_serializer() {
    let uri = endpoint(|mut stream| async move {
        let known = "/base/serdes/Greeter/encode/greet/input%20%C3%BC";
        let status = if stream.path == known { 200 } else { 404 };
        assert_eq!(stream.headers["content-type"], "application/json");
        let head = Response::builder().status(status).body(()).unwrap();
        stream.answer(head, false);
        stream.send(stream.path.clone());
        stream.end();
    })
    .await;
    let leader = Leader::new(&uri, "BIDI_STREAM", 7);
    let schema = leader.schema.borrow().clone();
    let encode = async |serde| {
        let request = SerdesRequest {
            deployment: schema.deployments().next().unwrap(),
            service: "Greeter",
            operation: SerdesOperation::Encode,
            serde,
            body: Bytes::from_static(b"{}"),
        };
        leader.invoker.serdes(request).await
    };
    let encoded = encode("greet/input ü").await.unwrap();
    assert_eq!(encoded, "/base/serdes/Greeter/encode/greet/input%20%C3%BC");
    let unknown = encode("greet").await;
    assert!(matches!(unknown, Err(SerdesError::Status { status, .. }) if status == 404));
}

#[tokio::test]
async fn a_redirect_names_its_target() {
    let uri = endpoint(|mut stream| async move {
        let head = Response::builder().status(308).header("location", "https://shop/moved/discover");
        stream.answer(head.body(()).unwrap(), true);
    })
    .await;
    let error = invoker().discover(&request(&uri, false)).await.unwrap_err().to_string();
    assert!(error.ends_with("redirects to https://shop/moved: register that address instead"), "{error}");
}
