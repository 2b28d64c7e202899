#![allow(clippy::unwrap_used, reason = "tests")]

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use abide_access::{AccessControl, Grant, Mode, Role, Tokens};
use abide_fake_partitions::FakePartitions;
use abide_partition_client::api::{Finished, HeldMemory, Outcome};
use abide_schema::Defaults;
use abide_types::{HandlerKind, InvocationTarget, ServiceKind};
use bytes::Bytes;
use expect_test::{Expect, expect};
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::*;
use crate::fixture::schema;
use crate::rate::{RateLimiter, RateOptions};
use crate::status::{Refreshed, Stats};

/// Longer than a successful test takes.
const TIMEOUT: Duration = Duration::from_secs(20);

mod connections;
mod grants;
mod ingestion;
mod overload;
mod registry;

struct Running {
    address: SocketAddr,
    shutdown: CancellationToken,
    served: JoinHandle<()>,
}

/// The status of a node that is ready, or unready for a reason.
#[derive(Default)]
struct FakeStatus {
    unready: Option<&'static str>,
    /// Receives the services when the schema is refreshed.
    registered_elsewhere: Option<watch::Sender<Arc<Schema>>>,
}

impl NodeStatus for FakeStatus {
    fn unready_reason(&self) -> Option<String> {
        self.unready.map(str::to_owned)
    }

    fn cluster_stats(&self) -> Stats<'_> {
        let stats = match self.unready {
            None => Ok(json!({ "status": "healthy" })),
            Some(reason) => Err(reason.to_owned()),
        };
        Box::pin(async { stats })
    }

    fn state_machine(&self) -> u32 {
        u32::MAX
    }

    fn refresh_schema(&self) -> Refreshed<'_> {
        Box::pin(async {
            if let Some(known) = &self.registered_elsewhere {
                known.send_replace(Arc::new(schema()));
            }
        })
    }
}

async fn start(fake: &FakePartitions, options: IngressOptions) -> Running {
    start_with_status(fake, options, FakeStatus::default()).await
}

async fn start_with_status(fake: &FakePartitions, options: IngressOptions, status: FakeStatus) -> Running {
    let (_, schema) = watch::channel(Arc::new(schema()));
    start_with_schema(fake, options, status, schema).await
}

async fn start_with_schema(
    fake: &FakePartitions,
    options: IngressOptions,
    status: FakeStatus,
    schema: watch::Receiver<Arc<Schema>>,
) -> Running {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let shutdown = CancellationToken::new();
    let ingress = Ingress::new(options, fake.client(), schema, Arc::new(status), ByteBudget::new(1 << 20));
    let served = tokio::spawn(Arc::new(ingress).serve(listener, None, shutdown.clone()));
    Running { address, shutdown, served }
}

impl Running {
    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Sends text on a new connection and returns the whole response.
    async fn exchange(&self, request: &str) -> String {
        let mut stream = self.connect().await;
        let request = request.replace('\n', "\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        read_all(stream).await
    }
}

async fn read_all(mut stream: TcpStream) -> String {
    let mut response = Vec::new();
    let read = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut response));
    read.await.expect("the connection is closed").unwrap();
    String::from_utf8(response).unwrap().replace('\r', "")
}

/// Compares a response without its date and random ids.
fn check(response: &str, expected: Expect) {
    let lines = response.lines().filter(|line| !line.starts_with("date: "));
    let lines = lines.map(|line| match line.split_once("inv_1") {
        Some((before, _)) if line.starts_with("x-restate-id") => format!("{before}inv_1…\n"),
        _ => format!("{line}\n"),
    });
    expected.assert_eq(&lines.collect::<String>());
}

#[tokio::test]
async fn a_call_over_http_1_returns_the_documented_headers() {
    let running = start(&FakePartitions::new(4), IngressOptions::default()).await;
    let response = running
        .exchange("POST /counter/k/add HTTP/1.1\nhost: x\norigin: http://x\ncontent-type: application/json\ncontent-length: 5\nconnection: close\n\n\"Bob\"")
        .await;
    check(
        &response,
        expect![[r#"
            HTTP/1.1 200 OK
            content-type: application/json
            x-restate-id: inv_1…
            vary: origin, access-control-request-method, access-control-request-headers
            access-control-allow-credentials: true
            access-control-allow-origin: http://x
            access-control-expose-headers: x-restate-id,x-restate-error-source,idempotency-expires,retry-after,www-authenticate,stream-next-offset,stream-up-to-date,stream-closed,stream-cursor,stream-ttl,stream-expires-at,stream-sse-data-encoding,producer-epoch,producer-seq,producer-expected-seq,producer-received-seq,abide-message-count,abide-first-message,etag,location
            connection: close
            content-length: 5

            "Bob"
        "#]],
    );
    let response = running.exchange("POST /nope/hi HTTP/1.1\nhost: x\nconnection: close\n\n").await;
    check(
        &response,
        expect![[r#"
            HTTP/1.1 404 Not Found
            content-type: application/json
            x-restate-error-source: ingress
            vary: origin
            connection: close
            content-length: 122

            {"code":404,"message":"service 'nope' not found, make sure to register the service before calling it.","source":"ingress"}
        "#]],
    );
}

#[tokio::test]
async fn a_service_that_another_node_has_just_registered_is_found() {
    let (known, schema) = watch::channel(Arc::new(Schema::new([], Defaults::default())));
    let status = FakeStatus { registered_elsewhere: Some(known), ..FakeStatus::default() };
    let fake = FakePartitions::new(4);
    let running = start_with_schema(&fake, IngressOptions::default(), status, schema).await;
    let response = running
        .exchange("POST /counter/k/add/send HTTP/1.1\nhost: x\ncontent-type: application/json\ncontent-length: 5\nconnection: close\n\n\"Bob\"")
        .await;
    assert!(response.starts_with("HTTP/1.1 202 "), "{response}");
}

fn allowing(website: &str) -> IngressOptions {
    let websites = crate::Websites { allowed: vec![website.parse().unwrap()], ..crate::Websites::default() };
    IngressOptions { websites, ..IngressOptions::default() }
}

#[tokio::test]
async fn a_preflight_request_is_allowed() {
    let running = start(&FakePartitions::new(4), allowing("http://x.com")).await;
    let response = running
        .exchange("OPTIONS /greeter/greet HTTP/1.1\nhost: x\nOrigin: http://x.com\nAccess-Control-Request-Method: POST\nAccess-Control-Request-Headers: idempotency-key,content-type\nconnection: close\n\n")
        .await;
    check(
        &response,
        expect![[r#"
            HTTP/1.1 200 OK
            access-control-allow-credentials: true
            vary: origin, access-control-request-method, access-control-request-headers
            access-control-allow-methods: POST
            access-control-allow-headers: idempotency-key,content-type
            access-control-allow-origin: http://x.com
            connection: close
            content-length: 0

        "#]],
    );
}

#[tokio::test]
async fn only_allowed_websites_can_send_requests_and_read_responses() {
    let running = start(&FakePartitions::new(4), allowing("Shop.example/")).await;
    for (origin, is_allowed) in [("https://shop.example", true), ("https://evil.example", false)] {
        for method in ["GET", "OPTIONS"] {
            let request =
                format!("{method} /restate/health HTTP/1.1\nhost: x\norigin: {origin}\nconnection: close\n\n");
            let response = running.exchange(&request).await;
            let header = format!("access-control-allow-origin: {origin}");
            assert_eq!(response.contains(&header), is_allowed, "{response}");
            assert!(response.starts_with(if is_allowed { "HTTP/1.1 200" } else { "HTTP/1.1 403" }), "{response}");
        }
    }
}

#[tokio::test]
async fn a_page_can_read_that_its_body_is_too_large_or_its_rate_too_high() {
    let rate = Arc::new(RateLimiter::new(RateOptions { per_client: NonZeroU32::new(1), ..Default::default() }));
    let options = IngressOptions { rate, request_bytes_max: 4, ..allowing("https://shop.example") };
    let running = start(&FakePartitions::new(4), options).await;
    let head = "POST /greeter/greet HTTP/1.1\nhost: x\norigin: https://shop.example\nconnection: close\n";
    for (rest, status) in [("content-length: 5\n\n12345", "HTTP/1.1 413"), ("\n", "HTTP/1.1 429")] {
        // On a busy machine, a second can pass between two requests.
        let refused = tokio::time::timeout(TIMEOUT, async {
            loop {
                let response = running.exchange(&format!("{head}{rest}")).await;
                if response.starts_with(status) {
                    return response;
                }
            }
        });
        let refused = refused.await.expect("a request is refused");
        assert!(refused.contains("\naccess-control-allow-origin: https://shop.example\n"), "{refused}");
        assert!(refused.contains(",retry-after,"), "{refused}");
    }
}

#[tokio::test]
async fn a_monitor_with_the_headers_of_a_browser_gets_only_the_health() {
    let running = start(&FakePartitions::new(4), IngressOptions::default()).await;
    let headers = "host: x\nuser-agent: Mozilla/5.0\naccept-language: en\nconnection: close";
    for (path, status) in [("/restate/health", "200"), ("/counter/k/get", "403")] {
        let response = running.exchange(&format!("GET {path} HTTP/1.1\n{headers}\n\n")).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
    }
}

#[tokio::test]
async fn a_body_that_is_parsed_has_a_lower_limit_than_that_of_a_call() {
    let running = start(&FakePartitions::new(1), IngressOptions::default()).await;
    let head = "POST /restate/lookup HTTP/1.1\nhost: x\nconnection: close\ncontent-length: 1048577\n\n";
    let refused = running.exchange(&format!("{head}{}", " ".repeat(1_048_577))).await;
    assert!(refused.starts_with("HTTP/1.1 413"), "{refused}");
}

#[tokio::test]
async fn large_bodies_are_rejected_with_and_without_content_length() {
    let options = IngressOptions { request_bytes_max: 4, ..IngressOptions::default() };
    let running = start(&FakePartitions::new(4), options).await;
    let announced = running.exchange("POST /greeter/greet HTTP/1.1\nhost: x\ncontent-length: 5\n\n12345").await;
    assert!(announced.starts_with("HTTP/1.1 413"), "{announced}");
    assert!(announced.contains("\nconnection: close\n"), "{announced}");
    assert!(announced.ends_with("\n\nlength limit exceeded"), "{announced}");
    let head = "POST /greeter/greet HTTP/1.1\nhost: x\ncontent-type: application/json\ntransfer-encoding: chunked\nconnection: close\n\n";
    let found = running.exchange(&format!("{head}3\n123\n3\n456\n0\n\n")).await;
    assert!(found.starts_with("HTTP/1.1 413"), "{found}");
    assert!(found.contains(r#""message":"cannot read body: LengthLimitError""#), "{found}");
    let fits = running.exchange(&format!("{head}2\n12\n2\n34\n0\n\n")).await;
    assert!(fits.starts_with("HTTP/1.1 200") && fits.ends_with("\n\n1234"), "{fits}");
}

#[tokio::test]
async fn awakeables_are_completed_with_the_body() {
    let fake = FakePartitions::new(4);
    let running = start(&fake, IngressOptions::default()).await;
    for verb in ["resolve", "reject"] {
        let response = running
            .exchange(&format!("POST /restate/a/sign_18AonhJFDSX9Ia-QxwkD4kF47XWiNx3foAAAAEQ/{verb} HTTP/1.1\nhost: x\ncontent-length: 2\nconnection: close\n\nno"))
            .await;
        assert!(response.starts_with("HTTP/1.1 202"), "{response}");
    }
    let signals = fake.signals().into_iter();
    let signals: Vec<_> = signals.map(|(signal, outcome)| format!("{signal} {outcome:?}")).collect();
    assert_eq!(
        signals,
        [
            r#"signal 17 Value(b"no")"#,
            r#"signal 17 Failure(Failure { code: 500, message: "no", metadata: [], stacktrace: None })"#
        ]
    );
}

/// Returns the status and the body of a `GET` request to a node.
async fn get(unready: Option<&'static str>, path: &str) -> String {
    let fake = FakePartitions::new(4);
    let status = FakeStatus { unready, ..FakeStatus::default() };
    let running = start_with_status(&fake, IngressOptions::default(), status).await;
    let request = format!("GET {path} HTTP/1.1\nhost: x\nconnection: close\n\n");
    let response = running.exchange(&request).await;
    let (head, body) = response.split_once("\n\n").unwrap();
    let status = head.split(' ').nth(1).unwrap();
    format!("{status} {body}")
}

#[tokio::test]
async fn health_checks_return_the_state_of_the_node_and_the_cluster() {
    let starting = Some("it starts");
    let stats = "/api/v1/cluster/stats";
    assert_eq!(get(None, "/health").await, r#"200 {"ready":true}"#);
    assert_eq!(get(starting, "/health").await, r#"503 {"ready":false,"reason":"it starts"}"#);
    assert_eq!(get(None, stats).await, r#"200 {"status":"healthy"}"#);
    assert_eq!(
        get(starting, stats).await,
        r#"503 {"code":503,"message":"cannot read the cluster's status: it starts","source":"ingress"}"#
    );
}

#[tokio::test]
async fn a_client_above_its_rate_is_told_when_to_retry() {
    let options = IngressOptions {
        rate: Arc::new(RateLimiter::new(RateOptions { per_client: NonZeroU32::new(1), ..Default::default() })),
        ..Default::default()
    };
    let running = start(&FakePartitions::new(4), options).await;
    let request = "GET /greeter/greet HTTP/1.1\nhost: x\nconnection: close\n\n";
    // On a busy machine, a second can pass between two requests.
    let refused = tokio::time::timeout(TIMEOUT, async {
        loop {
            let response = running.exchange(request).await;
            if response.starts_with("HTTP/1.1 429") {
                return response;
            }
        }
    });
    let refused = refused.await.expect("a request is refused");
    assert!(refused.contains("\nretry-after: 1\n"), "{refused}");
    let health = "GET /health HTTP/1.1\nhost: x\nconnection: close\n\n";
    let health = running.exchange(health).await;
    assert!(health.starts_with("HTTP/1.1 200"), "{health}");
}

#[tokio::test]
async fn results_of_private_handlers_are_hidden() {
    let fake = FakePartitions::new(4);
    let running = start(&fake, IngressOptions::default()).await;
    for (service, handler, status) in [("greeter", "greet", 200), ("priv", "hi", 404)] {
        let target = InvocationTarget {
            service: service.to_owned(),
            key: None,
            handler: handler.to_owned(),
            service_kind: ServiceKind::Service,
            handler_kind: HandlerKind::Plain,
        };
        let id = target.scoped_id(None, Some("key"), 0);
        let finished =
            Finished { outcome: Outcome::Value(Bytes::new()), expires_at: None, target, memory: HeldMemory::default() };
        fake.insert_result(id, finished);
        for path in ["attach", "output"] {
            let request = format!("GET /restate/{path}/{id} HTTP/1.1\nhost: x\nconnection: close\n\n");
            let response = running.exchange(&request).await;
            let expected = format!("HTTP/1.1 {status}");
            assert!(response.starts_with(&expected), "{response}");
        }
    }
}

#[tokio::test]
async fn limited_callers_reach_only_the_handlers_that_their_token_names() {
    let mut tokens = Tokens::default();
    let grant: Grant = "caller on counter/add".parse().unwrap();
    let secret = tokens.create("shop", [grant], 0, None).unwrap();
    let access = AccessControl::new(Mode::Required);
    access.set_tokens(&tokens);
    let options = IngressOptions { access: Arc::new(access), ..IngressOptions::default() };
    let fake = FakePartitions::new(4);
    let running = start(&fake, options).await;
    let ask = async |method: &str, path: &str| {
        let request = format!(
            "{method} {path} HTTP/1.1\nhost: x\nauthorization: Bearer {secret}\ncontent-length: 0\nconnection: close\n\n"
        );
        running.exchange(&request).await
    };
    let called = ask("POST", "/counter/k/add").await;
    assert!(called.starts_with("HTTP/1.1 200"), "{called}");
    let refused = ask("POST", "/counter/k/get").await;
    let reason = "the token 'shop' needs the grant 'caller on counter/get'";
    assert!(refused.starts_with("HTTP/1.1 403") && refused.contains(reason), "{refused}");
    // Clients can compute the ids of invocations with a key.
    for (handler, status) in [("add", 200), ("get", 403)] {
        let target = InvocationTarget {
            service: "counter".to_owned(),
            key: Some("k".to_owned()),
            handler: handler.to_owned(),
            service_kind: ServiceKind::VirtualObject,
            handler_kind: HandlerKind::Exclusive,
        };
        let id = target.scoped_id(None, Some("key"), 0);
        let finished =
            Finished { outcome: Outcome::Value(Bytes::new()), expires_at: None, target, memory: HeldMemory::default() };
        fake.insert_result(id, finished);
        let read = ask("GET", &format!("/restate/attach/{id}")).await;
        assert!(read.starts_with(&format!("HTTP/1.1 {status}")), "{read}");
    }
}

#[tokio::test]
async fn callers_need_a_token_that_handlers_do_not_see() {
    let mut tokens = Tokens::default();
    let secret = tokens.create("shop", [Role::Caller], 0, None).unwrap();
    let access = AccessControl::new(Mode::Required);
    access.set_tokens(&tokens);
    let options = IngressOptions { access: Arc::new(access), ..IngressOptions::default() };
    let running = start(&FakePartitions::new(4), options).await;
    for (authorization, status) in [("x", 401), (&format!("Bearer {secret}"), 200)] {
        let request = format!(
            "POST /counter/k/add HTTP/1.1\nhost: x\nauthorization: {authorization}\ncontent-length: 0\nconnection: close\n\n"
        );
        let response = running.exchange(&request).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
    }
    assert!(running.exchange(HEALTH).await.starts_with("HTTP/1.1 200"));
}

const WAIT: &str = "GET /counter/wait/get HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
const CALL: &str = "GET /greeter/greet HTTP/1.1\nhost: x\nconnection: close\n\n";
const HEALTH: &str = "GET /restate/health HTTP/1.1\nhost: x\nconnection: close\n\n";

#[tokio::test]
async fn requests_above_the_limit_are_rejected_until_another_one_completes() {
    let options = IngressOptions { concurrent_requests_max: NonZeroUsize::new(1), ..IngressOptions::default() };
    let fake = FakePartitions::new(4);
    let running = start(&fake, options).await;
    let mut first = running.connect().await;
    first.write_all(WAIT.as_bytes()).await.unwrap();
    fake.until_waiting(1).await;
    assert!(running.exchange(HEALTH).await.starts_with("HTTP/1.1 200"));
    let refused = running.exchange(CALL).await;
    assert!(refused.starts_with("HTTP/1.1 429") && refused.contains("retry-after: 1"), "{refused}");
    fake.finish_one();
    assert!(read_all(first).await.starts_with("HTTP/1.1 200"));
    assert!(running.exchange(CALL).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_client_that_disconnects_frees_its_request() {
    let fake = FakePartitions::new(4);
    let running = start(&fake, IngressOptions::default()).await;
    let mut stream = running.connect().await;
    stream.write_all(WAIT.as_bytes()).await.unwrap();
    fake.until_waiting(1).await;
    drop(stream);
    fake.until_waiting(0).await;
}

#[tokio::test]
async fn http_2_is_served_on_the_same_port() {
    let fake = FakePartitions::new(4);
    let running = start(&fake, IngressOptions::default()).await;
    let io = TokioIo::new(running.connect().await);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    let request =
        |path: &str| Request::get(format!("http://{}{path}", running.address)).body(Full::<Bytes>::default()).unwrap();
    // Resetting a stream frees its request and does not affect the other streams.
    let waiting = tokio::spawn(sender.send_request(request("/counter/wait/get")));
    fake.until_waiting(1).await;
    waiting.abort();
    fake.until_waiting(0).await;
    let response = sender.send_request(request("/restate/health")).await.unwrap();
    assert_eq!(response.status(), 200);
    let body = response.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(body, r#"{"services":["api","counter","greeter","health","old","priv","wf"]}"#);
}

#[tokio::test]
async fn shutdown_completes_requests_in_progress_and_refuses_new_connections() {
    let fake = FakePartitions::new(4);
    let options = IngressOptions { drain: TIMEOUT, ..IngressOptions::default() };
    let running = start(&fake, options).await;
    let idle = running.connect().await;
    let mut stream = running.connect().await;
    stream.write_all(WAIT.as_bytes()).await.unwrap();
    fake.until_waiting(1).await;
    running.shutdown.cancel();
    assert_eq!(read_all(idle).await, "");
    assert!(TcpStream::connect(running.address).await.is_err());
    fake.finish_one();
    assert!(read_all(stream).await.starts_with("HTTP/1.1 200"));
    running.served.await.unwrap();
}

/// A client whose connection is refused can retry on another node. After a reset it cannot know
/// whether its request was processed.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn closing_the_listener_resets_no_connection() {
    for _ in 0..3 {
        let running = start(&FakePartitions::new(4), IngressOptions::default()).await;
        let address = running.address;
        let client = move || async move {
            let mut answered = 0;
            while let Ok(mut stream) = TcpStream::connect(address).await {
                let request = "GET /restate/health HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
                stream.write_all(request.as_bytes()).await.unwrap();
                let response = read_all(stream).await;
                assert!(response.starts_with("HTTP/1.1 200"), "{response:?}");
                answered += 1;
            }
            answered
        };
        let clients: Vec<JoinHandle<u32>> = (0..16).map(|_| tokio::spawn(client())).collect();
        running.shutdown.cancel();
        for client in clients {
            assert!(client.await.unwrap() > 0);
        }
        running.served.await.unwrap();
    }
}

#[tokio::test]
async fn requests_that_exceed_the_drain_timeout_are_aborted() {
    let fake = FakePartitions::new(4);
    let options = IngressOptions { drain: Duration::from_millis(10), ..IngressOptions::default() };
    let running = start(&fake, options).await;
    let mut stream = running.connect().await;
    stream.write_all(WAIT.as_bytes()).await.unwrap();
    fake.until_waiting(1).await;
    running.shutdown.cancel();
    tokio::time::timeout(TIMEOUT, running.served).await.unwrap().unwrap();
    assert_eq!(fake.waiting(), 0);
}

#[tokio::test]
async fn streams_of_one_connection_share_the_memory_for_bodies() {
    let fake = FakePartitions::new(4);
    let running = start(&fake, IngressOptions::default()).await;
    let io = TokioIo::new(running.connect().await);
    let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    // Each fits into the budget of the test, but all together do not.
    let calls = (0..8).map(|_| {
        let mut sender = sender.clone();
        let body = Full::new(Bytes::from(vec![b' '; 900 << 10]));
        let request = Request::post(format!("http://{}/greeter/greet/send", running.address));
        let request = request.header("content-type", "application/json");
        async move { sender.send_request(request.body(body).unwrap()).await }
    });
    for answer in futures::future::join_all(calls).await {
        assert_eq!(answer.unwrap().status(), 202);
    }
}

/// Each request copies its future several times, and each idle connection keeps room for one.
#[test]
fn the_future_of_a_request_is_small() {
    fn size_of_result<A, B, C, R>(_: impl Fn(A, B, C) -> R) -> usize {
        size_of::<R>()
    }
    let bytes = size_of_result(<super::Requests as abide_listener::Handler>::respond);
    assert!(bytes <= 4096, "{bytes}");
}
