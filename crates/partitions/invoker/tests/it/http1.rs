//! Attempts at HTTP/1.1 endpoints.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::support::*;
use abide_schema::HttpVersion;
use abide_service_protocol::{MessageType, RawEntry};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

const DONE: &str = "pinned v6\nOutput(Value(b\"h1\"))\nend\n";

/// Starts an endpoint that answers after it has received the whole request. Also returns the number
/// of its connections.
async fn endpoint(close: bool) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("http://{}/", listener.local_addr().unwrap());
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = connections.clone();
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            counted.fetch_add(1, Ordering::Relaxed);
            let service = service_fn(move |request: Request<Incoming>| async move {
                assert_eq!(request.uri(), "/invoke/Plain/h");
                assert!(request.headers().contains_key("host"));
                let content_type = request.headers()["content-type"].clone();
                let body = request.into_body().collect().await?.to_bytes();
                assert!(body.len() > 100_000);
                let response = Response::builder()
                    .header("content-type", content_type)
                    .header("connection", if close { "close" } else { "keep-alive" })
                    .body(Full::new(join([output("h1"), end()])));
                Ok::<_, hyper::Error>(response.unwrap())
            });
            let io = hyper_util::rt::TokioIo::new(socket);
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(io, service));
        }
    });
    (uri, connections)
}

fn leader(uri: &str) -> Leader {
    Leader::with(uri, "BIDI_STREAM", 6, HttpVersion::Http11, |_| {})
}

fn large_entry() -> RawEntry {
    RawEntry { ty: MessageType::Run.code(), payload: vec![0; 100_000].into() }
}

async fn run(leader: &mut Leader) -> String {
    let mut attempt = leader.attempt("Plain", "h");
    attempt.journal.push(large_entry());
    let handle = leader.start(attempt).await;
    // Like a leader after the last effect of an attempt.
    handle.guard.disarm();
    leader.transcript().await
}

#[tokio::test]
async fn sequential_attempts_reuse_a_connection() {
    let (uri, connections) = endpoint(false).await;
    let mut leader = leader(&uri);
    for _ in 0..20 {
        assert_eq!(run(&mut leader).await, DONE);
        // The response ends shortly after its last frame.
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    let connections = connections.load(Ordering::Relaxed);
    assert!(connections < 4, "{connections} connections for 20 attempts");
}

#[tokio::test]
async fn concurrent_attempts_wait_for_a_connection() {
    let (uri, connections) = endpoint(false).await;
    let mut leader = Leader::with(&uri, "BIDI_STREAM", 6, HttpVersion::Http11, |options| {
        options.connections_max = 1;
    });
    let mut handles = Vec::new();
    for _ in 0..10 {
        let mut attempt = leader.attempt("Plain", "h");
        attempt.journal.push(large_entry());
        let handle = leader.start(attempt).await;
        handle.guard.disarm();
        handles.push(handle.sender);
    }
    for _ in 0..10 {
        assert_eq!(leader.transcript().await, DONE);
    }
    assert_eq!(connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn closed_connections_are_replaced() {
    let (uri, connections) = endpoint(true).await;
    let mut leader = leader(&uri);
    for _ in 0..5 {
        assert_eq!(run(&mut leader).await, DONE);
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    assert_eq!(connections.load(Ordering::Relaxed), 5);
}

#[tokio::test]
async fn a_reused_connection_that_is_closed_does_not_count_as_a_failed_attempt() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut seen = Vec::new();
            while !seen.ends_with(b"\r\n0\r\n\r\n") {
                assert_ne!(socket.read_buf(&mut seen).await.unwrap(), 0);
            }
            let body = join([output("h1"), end()]);
            let head = format!(
                "HTTP/1.1 200 OK\r\ncontent-type: application/vnd.restate.invocation.v6\r\ncontent-length: {}\r\n\r\n",
                body.len()
            );
            let answer: Bytes = join([Bytes::from(head), body]);
            socket.write_all(&answer).await.unwrap();
            // Receive the next request, but close the connection without a response.
            let _ = socket.read(&mut [0; 10]).await;
        }
    });
    let mut leader = leader(&uri);
    assert_eq!(run(&mut leader).await, DONE);
    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    let failed = run(&mut leader).await;
    assert!(failed.starts_with("failed RT0010") && failed.ends_with("Resend not counted\n"), "{failed}");
    assert_eq!(run(&mut leader).await, DONE);
}

/// An endpoint that accepts connections and never answers. Also returns the connections.
fn silent_endpoint() -> (String, tokio::sync::mpsc::UnboundedReceiver<tokio::net::TcpStream>) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(128).unwrap();
    let uri = format!("http://{}/", listener.local_addr().unwrap());
    let (sender, connections) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move { while sender.send(listener.accept().await.unwrap().0).is_ok() {} });
    (uri, connections)
}

#[tokio::test]
async fn three_thousand_attempts_have_a_connection_at_once() {
    let (uri, mut connections) = silent_endpoint();
    let mut leader = leader(&uri);
    let mut running = Vec::new();
    for _ in 0..3000 {
        let attempt = leader.attempt("Plain", "h");
        let handle = leader.start(attempt).await;
        running.push((handle, tokio::time::timeout(TIMEOUT, connections.recv()).await.unwrap()));
    }
    assert_eq!(leader.invoker.load().slots_used, 3000);
}

#[tokio::test]
async fn an_attempt_reports_the_beginning_and_the_end_of_its_wait_for_a_connection() {
    let (uri, mut connections) = silent_endpoint();
    let mut leader = Leader::with(&uri, "BIDI_STREAM", 6, HttpVersion::Http11, |options| options.connections_max = 1);
    let attempts = [(); 2].map(|()| leader.attempt("Plain", "h"));
    let waiting = attempts[1].attempt;
    let [first, second] = attempts;
    let first = leader.start(first).await;
    let _connection = connections.recv().await;
    let _second = leader.start(second).await;
    let mut next_report = async || loop {
        let effects = leader.next().await;
        if effects.attempt == waiting {
            return describe(&effects.effects[0]);
        }
    };
    assert_eq!(next_report().await, "AwaitsConnection(true)");
    drop(first);
    assert_eq!(next_report().await, "AwaitsConnection(false)");
}
