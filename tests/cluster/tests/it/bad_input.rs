//! Invalid input gets a specific error and never stops a node.

use std::time::Duration;

use abide_test_cluster::{Api, Cluster, Language, Options, Services};
use futures::future::join_all;
use http::Method;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The largest body that the test cluster accepts.
const BODY_BYTES_MAX: usize = 1 << 20;
const JSON: &[(&str, &str)] = &[("content-type", "application/json")];
const TEXT: &[(&str, &str)] = &[("content-type", "text/plain")];

async fn start() -> (Cluster, Services) {
    let services = Services::start(Language::Rust).await;
    let options = Options::small().with_config("networking.message-size-limit = \"1 MiB\"");
    let cluster = Cluster::start(1, options).await;
    cluster.register(&services.uri()).await;
    (cluster, services)
}

/// Sends a request such as `POST /path BODY` to a base URL. Returns the status and the body of the response.
async fn send(base: &str, request: &str, headers: &[(&str, &str)]) -> (u16, String) {
    let mut parts = request.splitn(3, ' ');
    let method = parts.next().unwrap().parse().unwrap();
    let url = format!("{base}{}", parts.next().unwrap());
    let body = parts.next().unwrap_or_default().to_owned();
    let answer = Api::default().request(method, &url, headers, body).await;
    let answer = answer.unwrap();
    (answer.status.as_u16(), answer.json().to_string())
}

/// Checks each line of `cases`: `REQUEST => STATUS: a part of the response`.
async fn expect(base: &str, headers: &[(&str, &str)], cases: &str) {
    for case in cases.lines().map(str::trim) {
        let (request, expected) = case.split_once(" => ").unwrap();
        let (status, message) = expected.split_once(':').unwrap();
        let answer = send(base, request, headers).await;
        let is_expected = answer.0.to_string() == status && answer.1.contains(message.trim());
        assert!(is_expected, "{case}, but got {answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ingress_explains_invalid_requests() {
    let (mut cluster, _services) = start().await;
    let ingress = &cluster.ingress(0);
    let cases = r#"POST /Nope/hi 1 => 404: service 'Nope' not found
        POST /RustBasics/nope 1 => 404: the handler 'nope' was not found
        POST / 1 => 400: bad path
        POST /a/b/c/d/e/f/g/h/i/j 1 => 400: bad path
        POST /RustStore/%ff/count 1 => 400: cannot decode key
        PUT /RustBasics/echo "x" => 405: method not allowed
        POST /RustBasics/echo/send?delay=soon "x" => 400: bad delay query parameter
        POST /RustBasics/echo?delay=1s "x" => 400: cannot use the delay query parameter with calls
        POST /restate/nope 1 => 404: not found"#;
    expect(ingress, JSON, cases).await;
    let text = "POST /RustBasics/echo x => 400: input validation error: Content-type 'text/plain' does not match";
    expect(ingress, TEXT, text).await;
    let keyed = r#"POST /RustFlow/w/run "x" => 400: cannot use the idempotency key with workflow handlers"#;
    expect(ingress, &[JSON[0], ("idempotency-key", "k")], keyed).await;
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_ids_are_rejected() {
    let (mut cluster, _services) = start().await;
    let ingress = &cluster.ingress(0);
    let admin = &cluster.admin(0);
    let unknown = "inv_1aVxz5VnrTfW74EXtlccSr4S3ip54ZhTIY";
    for id in ["x", "inv_", "inv_1", "inv_2abc", "inv_1$$$", "dp_15lNk3dHh4I0P0CdYbUf9jr", &"inv_1".repeat(500)] {
        let attach = format!("GET /restate/attach/{id} => 400: bad invocation id");
        expect(ingress, &[], &attach).await;
        let kill = format!("PATCH /invocations/{id}/kill => 400: invocation_id");
        expect(admin, &[], &kill).await;
    }
    let results = format!(
        "GET /restate/output/{unknown} => 404: invocation not found
         GET /restate/attach/{unknown} => 404: not found"
    );
    expect(ingress, &[], &results).await;
    let cancel = format!("PATCH /invocations/{unknown}/cancel => 404: does not exist");
    expect(admin, &[], &cancel).await;
    for id in ["x", "sign_1", "sign_1!!!!", "prom_1AAAA"] {
        let resolve = format!("POST /restate/awakeables/{id}/resolve 1 => 400: bad awakeable id");
        expect(ingress, JSON, &resolve).await;
    }
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_bodies_are_rejected() {
    let (mut cluster, _services) = start().await;
    let large = json!("x".repeat(BODY_BYTES_MAX + 10)).to_string();
    let url = format!("{}/RustBasics/echo", cluster.ingress(0));
    cluster.api().request(Method::POST, &url, JSON, large).await.unwrap().expect_status(413);
    let fits = json!("x".repeat(BODY_BYTES_MAX / 4));
    let answer = cluster.call(0, "RustBasics/echo", &fits).await;
    assert_eq!(answer.expect_success(), fits);
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_api_explains_invalid_requests() {
    let (mut cluster, _services) = start().await;
    let admin = &cluster.admin(0);
    let deep = "[".repeat(100_000);
    let no_uri = r#"{"uri": "not a uri"}"#;
    let malformed = ["", "{", "[1,", "\"uri\"", "{\"uri\": 5}", "{}", "\u{0}"];
    for body in malformed.into_iter().chain([&*deep, no_uri]) {
        let (status, text) = send(admin, &format!("POST /deployments {body}"), JSON).await;
        assert!((400..500).contains(&status), "{body:.40}: {status} {text}");
    }
    expect(admin, TEXT, "POST /deployments {} => 415:").await;
    // Nothing listens on the discard port.
    let unreachable = r#"POST /deployments {"uri": "http://127.0.0.1:9"} => 500: META0003"#;
    expect(admin, JSON, unreachable).await;
    let answer = send(admin, "GET /deployments/dp_1nonsense", &[]).await;
    assert!([400, 404].contains(&answer.0), "{answer:?}");
    let cases = "GET /services/Nope => 404: The requested service 'Nope' does not exist
        GET /services/RustBasics/handlers/nope => 404: The requested handler 'nope'
        GET /no/such/path => 404:
        DELETE /version => 405:";
    expect(admin, &[], cases).await;
    cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_survives_garbage_on_every_port() {
    let (mut cluster, _services) = start().await;
    let noise: Vec<u8> = (0..200_000u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    let mut preface = b"ABIDEFB1".to_vec();
    preface.extend_from_slice(&noise[..1000]);
    let mut huge = b"ABIDEFB1".to_vec();
    huge.extend_from_slice(&[0xFF; 64]);
    let greetings: Vec<Vec<u8>> = vec![
        Vec::new(),
        noise.clone(),
        vec![0; 100_000],
        preface,
        huge,
        b"ABIDE".to_vec(),
        b"GET / HTTP/1.1\r\n".to_vec(),
        b"GET /\xff\xfe HTTP/1.1\r\nhost: \x00\r\n\r\n".to_vec(),
        b"POST /x HTTP/1.1\r\nhost: x\r\ncontent-length: -1\r\n\r\n".to_vec(),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff\xff\xff".to_vec(),
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec(),
    ];
    let addresses =
        [cluster.node_address(0), cluster.ingress(0).replace("http://", ""), cluster.admin(0).replace("http://", "")];
    for address in &addresses {
        join_all(greetings.iter().map(|greeting| send_bytes(address, greeting))).await;
    }
    let answer = cluster.call(0, "RustBasics/echo", &json!("alive")).await;
    assert_eq!(answer.expect_success(), json!("alive"));
    cluster.assert_running();
}

/// Sends bytes to a port and waits briefly for a response.
async fn send_bytes(address: &str, bytes: &[u8]) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The server may close the connection while the test is still sending.
    let _ = stream.write_all(bytes).await;
    let _ = stream.shutdown().await;
    let mut answer = Vec::new();
    let _ = tokio::time::timeout(Duration::from_millis(300), stream.read_to_end(&mut answer)).await;
}
