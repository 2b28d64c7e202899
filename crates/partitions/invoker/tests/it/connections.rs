//! Attempts through the limits and load balancers of ordinary servers and proxies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::support::*;
use abide_invoker::api::ToAttempt;
use abide_invoker::{Instance, InstanceSource};
use abide_schema::HttpVersion;
use abide_service_protocol::{MessageType, Notification, manifest, proto};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use h2::{Reason, server};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::Barrier;

const DONE: &str = "pinned v6\nOutput(Value(b\"1\"))\nend\n";
/// Long enough for an attempt to react to what precedes it.
const STEP: Duration = Duration::from_millis(500);

fn suspension() -> bytes::Bytes {
    let suspension = proto::Suspension { waiting_completions: vec![1], ..Default::default() };
    message(MessageType::Suspension, &suspension)
}

#[tokio::test]
async fn a_burst_respects_the_stream_limit_of_the_endpoint_from_the_start() {
    const CALLS: usize = 60;
    let all_run = Arc::new(Barrier::new(CALLS));
    let mut builder = server::Builder::new();
    builder.max_concurrent_streams(20);
    let uri = endpoint_with(builder, move |mut stream| {
        let all_run = all_run.clone();
        async move {
            all_run.wait().await;
            stream.complete().await;
        }
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let mut handles = Vec::new();
    for _ in 0..CALLS {
        let attempt = leader.attempt("Plain", "h");
        handles.push(leader.start(attempt).await);
    }
    for _ in 0..CALLS {
        assert_eq!(leader.transcript().await, DONE);
    }
}

#[tokio::test]
async fn only_a_refused_stream_is_sent_again() {
    for (reason, is_resent) in [(Reason::REFUSED_STREAM, true), (Reason::CANCEL, false)] {
        let uri = endpoint(move |mut stream| async move { stream.abort(reason) }).await;
        let failed = Leader::new(&uri, "BIDI_STREAM", 6).run("Plain", "h").await;
        assert!(failed.contains("failed RT0010"), "{failed}");
        assert_eq!(failed.ends_with("Resend not counted\n"), is_resent, "{failed}");
    }
}

#[tokio::test]
async fn only_streams_after_the_last_one_of_a_goaway_are_sent_again() {
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const HEADERS: u8 = 1;
    for (last_stream, is_resent) in [(0, true), (1, false)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(&SETTINGS).await.unwrap();
            socket.read_exact(&mut [0; 24]).await.unwrap();
            let mut header = [0; 9];
            while header[3] != HEADERS {
                socket.read_exact(&mut header).await.unwrap();
                let length = u16::from_be_bytes([header[1], header[2]]);
                socket.read_exact(&mut vec![0; length.into()]).await.unwrap();
            }
            let goaway = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, last_stream, 0, 0, 0, 0];
            socket.write_all(&goaway).await.unwrap();
            socket.shutdown().await.unwrap();
            let _ = socket.read_to_end(&mut Vec::new()).await;
        });
        let failed = Leader::new(&uri, "BIDI_STREAM", 6).run("Plain", "h").await;
        assert!(failed.contains("failed RT0010"), "{failed}");
        assert_eq!(failed.ends_with("Resend not counted\n"), is_resent, "{failed}");
    }
}

#[tokio::test]
async fn a_connection_that_is_closed_at_once_has_run_no_handler() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let uri = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    let failed = Leader::new(&uri, "BIDI_STREAM", 6).run("Plain", "h").await;
    assert!(failed.ends_with("NotStarted not counted\n"), "{failed}");
}

#[tokio::test]
async fn a_handler_with_too_many_notifications_finishes_its_step_and_suspends() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        stream.accept();
        stream.send(run(1));
        assert!(tokio::time::timeout(STEP, stream.frame()).await.is_err(), "the request outlasts the step");
        stream.send(proposal(1, "7"));
        assert_eq!(stream.frame().await, None);
        stream.send(suspension());
        stream.end();
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let attempt = leader.attempt("Plain", "h");
    let handle = leader.start(attempt).await;
    leader.next().await;
    handle.sender.send(ToAttempt::Overflow).await.unwrap();
    assert_eq!(leader.transcript().await, "proposal completion 1 Value(b\"7\")\nsuspended on completion 1\n");
}

#[tokio::test]
async fn a_goaway_ends_the_request_of_a_waiting_handler_only_if_that_replays() {
    let uri = endpoint(|mut stream| async move {
        stream.replay().await;
        stream.accept();
        stream.goaway.notify_one();
        match stream.frame().await {
            Some(_) => stream.send(join([output("1"), end()])),
            None => stream.send(suspension()),
        }
        stream.finish().await;
    })
    .await;
    assert_eq!(Leader::new(&uri, "BIDI_STREAM", 6).run("Plain", "h").await, "suspended on completion 1\n");

    let mut declared = manifest_json("BIDI_STREAM", 6);
    declared["services"][0]["handlers"][0]["metadata"] = serde_json::json!({ "abide.replay": "false" });
    let body = declared.to_string();
    let content_type = Some("application/vnd.restate.endpointmanifest.v4+json");
    let manifest = manifest::read(manifest::Response { content_type, server: None, body: body.as_bytes() }).unwrap();
    let mut leader = Leader::of_manifest(&uri, manifest, HttpVersion::Http2, |_| {});
    let attempt = leader.attempt("Plain", "h");
    let handle = leader.start(attempt).await;
    tokio::time::sleep(STEP).await;
    handle.sender.send(notification(1, Notification::slept(1))).await.unwrap();
    assert_eq!(leader.transcript().await, DONE);
}

#[tokio::test]
async fn a_handler_suspends_in_time_after_a_proxy_has_cut_its_idle_stream() {
    let requests = AtomicUsize::new(0);
    let uri = endpoint(move |mut stream| {
        let request = requests.fetch_add(1, Ordering::Relaxed);
        async move {
            stream.replay().await;
            stream.accept();
            let sleep = proto::SleepCommand { result_completion_id: 1, ..Default::default() };
            stream.send(message(MessageType::Sleep, &sleep));
            if request == 1 {
                while stream.frame().await.is_some() {}
                stream.send(suspension());
                return stream.end();
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            stream.abort(Reason::INTERNAL_ERROR);
        }
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let cut = leader.run("Plain", "h").await;
    assert!(cut.ends_with("Resend not counted\n"), "{cut}");
    let next = leader.run("Plain", "h").await;
    assert!(next.ends_with("suspended on completion 1\n"), "{next}");
    // A handler that crashes instead of suspending uses up its attempts.
    let crashed = leader.run("Plain", "h").await;
    assert!(crashed.contains("failed RT0010") && !crashed.contains("not counted"));
}

#[tokio::test]
async fn a_long_key_is_sent_only_in_the_body() {
    let mut builder = server::Builder::new();
    builder.max_header_list_size(8192);
    let uri = endpoint_with(builder, |mut stream| async move {
        let (start, _) = stream.replay().await;
        assert_eq!(start.key.chars().count(), 10_000);
        stream.accept();
        stream.send(join([output("1"), end()]));
        stream.finish().await;
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    let mut attempt = leader.attempt("Object", "h");
    attempt.target.key = Some("ü".repeat(10_000));
    let _handle = leader.start(attempt).await;
    assert_eq!(leader.transcript().await, DONE);
}

/// An endpoint that completes all invocations, and the connection of each.
async fn counting_endpoint() -> (String, Arc<Mutex<Vec<usize>>>) {
    let connections = Arc::new(Mutex::new(Vec::new()));
    let seen = connections.clone();
    let uri = endpoint(move |mut stream| {
        seen.lock().push(stream.connection);
        async move { stream.complete().await }
    });
    (uri.await, connections)
}

#[tokio::test]
async fn a_request_with_large_headers_has_its_own_connection() {
    let (uri, connections) = counting_endpoint().await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    for length in [1, 4096, 4096] {
        let mut attempt = leader.attempt("Object", "h");
        attempt.target.key = Some("k".repeat(length));
        let _handle = leader.start(attempt).await;
        assert_eq!(leader.transcript().await, DONE);
    }
    assert_eq!(*connections.lock(), [0, 1, 2]);
}

#[tokio::test]
async fn a_steady_load_uses_several_connections_and_replaces_them() {
    let (uri, connections) = counting_endpoint().await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    // Eight are open at a time, so that a load balancer has replaced one when the ninth gets calls.
    let replaced = async {
        while BTreeSet::from_iter(connections.lock().clone()).len() < 9 {
            assert_eq!(leader.run("Plain", "h").await, DONE);
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), replaced).await.unwrap();
}

#[tokio::test]
async fn attempts_share_or_wait_at_the_limit_of_sockets() {
    let (uri, connections) = counting_endpoint().await;
    let mut leader = Leader::with(&uri, "BIDI_STREAM", 6, HttpVersion::Http2, |options| {
        options.sockets_max = 1;
        options.streams_per_connection_max = 1;
    });
    let mut handles = Vec::new();
    for _ in 0..10 {
        let attempt = leader.attempt("Plain", "h");
        handles.push(leader.start(attempt).await);
    }
    for _ in 0..10 {
        assert_eq!(leader.transcript().await, DONE);
    }
    assert_eq!(*connections.lock(), [0; 10]);
    // It needs its own connection, and gets the socket of the idle one.
    let mut attempt = leader.attempt("Object", "h");
    attempt.target.key = Some("k".repeat(4096));
    let _handle = leader.start(attempt).await;
    assert_eq!(leader.transcript().await, DONE);
}

struct Instances(Vec<Instance>);

impl InstanceSource for Instances {
    fn follow(&self, _service: &str) -> BoxStream<'static, Vec<Instance>> {
        let first = futures::stream::iter([self.0.clone()]);
        first.chain(futures::stream::pending()).boxed()
    }
}

#[tokio::test]
async fn an_instance_that_answers_without_running_handlers_is_ejected() {
    for status in [503, 500, 404, 200] {
        let broken = endpoint(move |mut stream| async move {
            match status {
                200 => stream.accept(),
                _ => return stream.reject(status),
            }
            stream.end();
        });
        let uris = [broken.await, counting_endpoint().await.0];
        let instances = uris.iter().zip(0..).map(|(uri, distance)| Instance {
            id: uri.clone(),
            address: uri.split('/').nth(2).unwrap().parse().unwrap(),
            distance,
        });
        let mut leader = Leader::new("registry://shop/", "BIDI_STREAM", 6);
        let source = Arc::new(Instances(instances.collect()));
        leader.invoker.follow_instances(source);
        let mut failures = 0;
        while leader.run("Plain", "h").await != DONE {
            failures += 1;
            assert!(failures < 10, "{status}");
        }
    }
}
