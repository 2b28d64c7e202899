//! Exports spans to test receivers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use abide_telemetry::{Exporting, Span, Stage, TelemetryOptions, TracedInvocation, Tracer, Value, start};
use abide_types::{HandlerKind, InvocationTarget, ServiceKind, TraceContext};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value;
use opentelemetry_proto::tonic::trace::v1::Span as Received;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

const PATIENCE: Duration = Duration::from_secs(60);
const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

struct Receiver {
    messages: mpsc::UnboundedSender<ExportTraceServiceRequest>,
    refusals: Arc<AtomicUsize>,
}

#[tonic::async_trait]
impl TraceService for Receiver {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let left = |left: usize| left.checked_sub(1);
        let refused = self.refusals.try_update(Ordering::Relaxed, Ordering::Relaxed, left);
        if refused.is_ok() {
            return Err(Status::unavailable("not now"));
        }
        assert_eq!(request.metadata().get("authorization").unwrap(), "secret");
        assert!(!request.metadata().contains_key("x-ambient"));
        self.messages.send(request.into_inner()).unwrap();
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

type Messages = mpsc::UnboundedReceiver<ExportTraceServiceRequest>;

/// A service that rejects the first messages.
fn service(refusals: usize) -> (TraceServiceServer<Receiver>, Messages) {
    let (messages, received) = mpsc::unbounded_channel();
    let refusals = Arc::new(AtomicUsize::new(refusals));
    let service = TraceServiceServer::new(Receiver { messages, refusals });
    (service, received)
}

/// Serves gRPC at the root.
async fn receiver(refusals: usize) -> (SocketAddr, Messages) {
    let (service, received) = service(refusals);
    let router = axum::Router::new().fallback_service(service);
    (serve(router).await, received)
}

async fn serve(router: axum::Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, router).into_future());
    address
}

/// A tracer whose metrics can be read with [`counted`].
fn counting_tracer(endpoint: &str) -> (Tracer, Exporting, PrometheusHandle) {
    let recorder = PrometheusBuilder::new().build_recorder();
    let (tracer, exporting) = metrics::with_local_recorder(&recorder, || tracer(endpoint));
    (tracer, exporting, recorder.handle())
}

/// The numbers of sent and of dropped spans.
fn counted(metrics: &PrometheusHandle) -> [u64; 2] {
    let text = metrics.render();
    ["sent", "dropped"].map(|outcome| {
        let name = format!("abide_telemetry_spans_{outcome}_total ");
        let value = text.lines().find_map(|line| line.strip_prefix(&name));
        value.unwrap().parse().unwrap()
    })
}

fn tracer(endpoint: &str) -> (Tracer, Exporting) {
    start(TelemetryOptions {
        endpoint: endpoint.parse().unwrap(),
        headers: vec![("authorization".to_owned(), "secret".to_owned())],
        instance: "cluster/node".to_owned(),
        version: "1.2.3".to_owned(),
    })
    .unwrap()
}

fn span() -> Span {
    let target = InvocationTarget {
        service: "Counter".to_owned(),
        key: Some("k1".to_owned()),
        handler: "add".to_owned(),
        service_kind: ServiceKind::VirtualObject,
        handler_kind: HandlerKind::Exclusive,
    };
    let context = TraceContext::from_headers(PARENT, "a=b").unwrap();
    let subject = TracedInvocation { id: &target.invocation_id(None, 1), target: &target };
    Span::new(Stage::Attempt, subject, &context.with_span(7), context.span_id, SystemTime::now())
}

async fn next(received: &mut Messages) -> Vec<Received> {
    let message = tokio::time::timeout(PATIENCE, received.recv()).await;
    let message = message.expect("the receiver gets spans").unwrap();
    let mut spans = Vec::new();
    for resource in message.resource_spans {
        for scope in resource.scope_spans {
            spans.extend(scope.spans);
        }
    }
    spans
}

fn attribute(span: &Received, key: &str) -> Option<String> {
    let found = span.attributes.iter().find(|one| one.key == key)?;
    match found.value.clone()?.value? {
        any_value::Value::StringValue(text) => Some(text),
        _ => None,
    }
}

#[tokio::test]
async fn spans_are_exported_over_grpc() {
    let (address, mut received) = receiver(0).await;
    let (tracer, _exporting) = tracer(&format!("http://{address}"));
    assert!(tracer.is_on() && !Tracer::off().is_on());
    let mut failed = span();
    failed.add_event(
        SystemTime::now(),
        "restate.invocation.lifecycle.new_command",
        [("restate.journal.command.type", Value::from("Command/Run"))],
    );
    tracer.record(failed.failed("transient failure"));
    let spans = next(&mut received).await;
    let [span] = &spans[..] else { panic!("{spans:?}") };
    assert_eq!(span.name, "invocation-attempt Counter/{key}/add");
    assert_eq!(span.trace_id, 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c_u128.to_be_bytes());
    assert_eq!(span.span_id, 7_u64.to_be_bytes());
    assert_eq!(span.parent_span_id, 0xb7ad_6b71_6920_3331_u64.to_be_bytes());
    assert_eq!(span.trace_state, "a=b");
    let text = |key| attribute(span, key).unwrap();
    assert_eq!(text("rpc.system"), "restate");
    assert_eq!(text("rpc.service"), "Counter");
    assert_eq!(text("rpc.method"), "add");
    assert_eq!(text("restate.invocation.target"), "Counter/k1/add");
    assert!(text("restate.invocation.id").starts_with("inv_1"));
    assert_eq!(span.events.len(), 1);
    let status = span.status.clone().unwrap();
    assert_eq!((status.code, &*status.message), (2, "transient failure"));
    assert!(span.start_time_unix_nano <= span.end_time_unix_nano);
}

#[tokio::test]
async fn spans_are_resent_after_an_outage_of_the_receiver() {
    let (address, mut received) = receiver(2).await;
    let (tracer, _exporting) = tracer(&format!("grpc://{address}"));
    tracer.record(span());
    assert_eq!(next(&mut received).await.len(), 1);
}

#[tokio::test]
async fn queued_spans_are_sent_at_shutdown() {
    let (address, mut received) = receiver(0).await;
    let (tracer, exporting, metrics) = counting_tracer(&format!("http://{address}"));
    for _ in 0..700 {
        tracer.record(span());
    }
    exporting.finish(PATIENCE).await;
    let mut spans = 0;
    while let Ok(message) = received.try_recv() {
        spans += message.resource_spans[0].scope_spans[0].spans.len();
    }
    assert_eq!(spans, 700);
    tracer.record(span());
    assert_eq!(counted(&metrics), [700, 1]);
}

#[tokio::test]
async fn spans_are_dropped_and_counted_after_the_last_retry() {
    let (address, _received) = receiver(4).await;
    let (tracer, exporting, metrics) = counting_tracer(&format!("http://{address}"));
    tracer.record(span());
    exporting.finish(PATIENCE).await;
    assert_eq!(counted(&metrics), [0, 1]);
}

#[tokio::test]
async fn a_grpc_receiver_can_be_below_a_path() {
    let (service, mut received) = service(1);
    let address = serve(axum::Router::new().nest_service("/otlp", service)).await;
    let (tracer, _exporting) = tracer(&format!("http://{address}/otlp/"));
    tracer.record(span());
    assert_eq!(next(&mut received).await.len(), 1);
}

#[tokio::test]
async fn recording_never_blocks() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (tracer, exporting, metrics) = counting_tracer(&format!("http://{address}"));
    // The runtime of the test cannot send during the loop. One batch can leave the queue.
    for _ in 0..10_000 {
        tracer.record(span());
    }
    let [sent, dropped] = counted(&metrics);
    assert_eq!(sent, 0);
    assert!((1_296..=1_808).contains(&dropped), "{dropped}");
    // The receiver accepts no connection.
    exporting.finish(Duration::from_millis(100)).await;
}

/// Returns the head and the body of each HTTP/1.1 request.
async fn http_receiver() -> (SocketAddr, mpsc::UnboundedReceiver<(String, Vec<u8>)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (requests, received) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut bytes = Vec::new();
            let end = loop {
                socket.read_buf(&mut bytes).await.unwrap();
                if let Some(at) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
                    break at + 4;
                }
            };
            let head = String::from_utf8_lossy(&bytes[..end]).to_lowercase();
            let length = head.split("content-length: ").nth(1).unwrap();
            let length: usize = length.split("\r\n").next().unwrap().parse().unwrap();
            while bytes.len() < end + length {
                socket.read_buf(&mut bytes).await.unwrap();
            }
            requests.send((head, bytes.split_off(end))).unwrap();
            let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
            socket.write_all(answer).await.unwrap();
        }
    });
    (address, received)
}

#[tokio::test]
async fn spans_are_exported_over_http_as_protobuf_or_json() {
    let (address, mut received) = http_receiver().await;
    let (protobuf, _exporting) = tracer(&format!("otlp+http://{address}/v1/traces"));
    protobuf.record(span());
    let (head, body) = received.recv().await.unwrap();
    assert!(head.starts_with("post /v1/traces http/1.1\r\n"), "{head}");
    assert!(head.contains("content-type: application/x-protobuf\r\n"), "{head}");
    assert!(head.contains("authorization: secret\r\n"), "{head}");
    assert!(!head.contains("x-ambient"), "{head}");
    let message: ExportTraceServiceRequest = prost::Message::decode(&body[..]).unwrap();
    assert_eq!(message.resource_spans[0].scope_spans[0].spans.len(), 1);

    let (json, _exporting) = tracer(&format!("otlp+http+json://{address}/v1/traces"));
    json.record(span());
    let (head, body) = received.recv().await.unwrap();
    assert!(head.contains("content-type: application/json\r\n"), "{head}");
    let message: serde_json::Value = serde_json::from_slice(&body).unwrap();
    let span = &message["resourceSpans"][0]["scopeSpans"][0]["spans"][0];
    assert_eq!(span["traceId"], "0af7651916cd43dd8448eb211c80319c");
    assert_eq!(span["parentSpanId"], "b7ad6b7169203331");
}

/// Rejects one span of each batch.
struct Rejecting;

impl Rejecting {
    fn response() -> ExportTraceServiceResponse {
        let partial_success =
            Some(ExportTracePartialSuccess { rejected_spans: 1, error_message: "too old".to_owned() });
        ExportTraceServiceResponse { partial_success }
    }
}

#[tonic::async_trait]
impl TraceService for Rejecting {
    async fn export(
        &self,
        _request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        Ok(Response::new(Self::response()))
    }
}

#[tokio::test]
async fn rejected_spans_are_counted_as_dropped() {
    let protobuf = prost::Message::encode_to_vec(&Rejecting::response());
    let grpc = axum::Router::new().fallback_service(TraceServiceServer::new(Rejecting));
    let mut endpoints = vec![format!("grpc://{}", serve(grpc).await)];
    for (scheme, body) in [
        ("otlp+http", protobuf),
        ("otlp+http+json", br#"{"partialSuccess":{"rejectedSpans":"1"}}"#.to_vec()),
        ("otlp+http+json", br#"{"partialSuccess":{"rejectedSpans":1}}"#.to_vec()),
    ] {
        let answer = async move |_request: axum::body::Bytes| body;
        let address = serve(axum::Router::new().fallback(answer)).await;
        endpoints.push(format!("{scheme}://{address}"));
    }
    for endpoint in endpoints {
        let (tracer, exporting, metrics) = counting_tracer(&endpoint);
        for _ in 0..3 {
            tracer.record(span());
        }
        exporting.finish(PATIENCE).await;
        // The spans can be in two batches.
        let counted = counted(&metrics);
        assert!(matches!(counted, [2, 1] | [1, 2]), "{endpoint}: {counted:?}");
    }
}

/// Runs a test of this module in a new process, because a test cannot set variables safely.
fn run_with_variables(test: &str, variables: &[(&str, &str)]) {
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &format!("export::{test}")])
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("ok. 1 passed"), "{report}");
}

#[test]
fn variables_of_other_programs_change_nothing() {
    let variables = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "not a URI"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=x,x-ambient=1"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "0"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "1"),
        ("OTEL_BSP_SCHEDULE_DELAY", "3600000"),
        ("OTEL_TRACES_SAMPLER", "always_off"),
        ("OTEL_SDK_DISABLED", "true"),
    ];
    for test in [
        "spans_are_resent_after_an_outage_of_the_receiver",
        "queued_spans_are_sent_at_shutdown",
        "spans_are_exported_over_http_as_protobuf_or_json",
    ] {
        run_with_variables(test, &variables);
    }
}

/// Terminates TLS in front of `behind`.
async fn tls_proxy(config: rustls::ServerConfig, behind: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let mut sockets = TcpListenerStream::new(listener);
    tokio::spawn(async move {
        while let Some(Ok(socket)) = sockets.next().await {
            let mut client = acceptor.accept(socket).await.unwrap();
            let mut server = tokio::net::TcpStream::connect(behind).await.unwrap();
            let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
        }
    });
    address
}

#[tokio::test]
async fn spans_are_exported_over_tls_with_the_certificates_of_the_system() {
    const MARKER: &str = "TEST_CERTIFICATE_FILE";
    let Some(path) = std::env::var_os(MARKER) else {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let test = "spans_are_exported_over_tls_with_the_certificates_of_the_system";
        return run_with_variables(test, &[(MARKER, path), ("SSL_CERT_FILE", path)]);
    };
    let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(path, pair.cert.pem()).unwrap();
    let key = pair.signing_key.serialize_der().try_into().unwrap();
    #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![pair.cert.der().clone()], key)
        .unwrap();

    let (behind, mut received) = receiver(0).await;
    let address = tls_proxy(config.clone(), behind).await;
    let (grpc, _exporting) = tracer(&format!("https://{address}"));
    grpc.record(span());
    assert_eq!(next(&mut received).await.len(), 1);

    let (behind, mut received) = http_receiver().await;
    let address = tls_proxy(config, behind).await;
    let (http, _exporting) = tracer(&format!("otlp+https://{address}/v1/traces"));
    http.record(span());
    let request = tokio::time::timeout(PATIENCE, received.recv()).await;
    assert!(request.unwrap().unwrap().0.starts_with("post /v1/traces "));
}
