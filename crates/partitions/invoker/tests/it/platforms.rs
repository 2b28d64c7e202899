//! Platforms and proxies that answer in place of the endpoint.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};

use abide_invoker::api::{Effect, Retry};
use bytes::Bytes;
use http::Response;

use crate::support::*;

/// How the leader is to continue after an attempt. `None` if it has not failed.
async fn retry(leader: &mut Leader) -> Option<Retry> {
    loop {
        match leader.next().await.effects.pop() {
            Some(Effect::Failed(failure)) => return Some(failure.retry),
            Some(Effect::End) => return None,
            _ => {}
        }
    }
}

#[tokio::test]
async fn a_503_counts_only_while_the_deployment_passes_its_probe() {
    let health = Arc::new(AtomicU16::new(0));
    let status = health.clone();
    let uri = endpoint(move |mut stream| {
        let status = status.load(Ordering::Relaxed);
        async move {
            let is_probe = stream.path.ends_with("/health");
            stream.reject(if is_probe { status } else { 503 });
        }
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    for (status, expected) in
        [(200, Retry::Policy), (503, Retry::NotStarted), (404, Retry::Policy), (502, Retry::NotStarted)]
    {
        health.store(status, Ordering::Relaxed);
        let mut handles = Vec::new();
        for _ in 0..10 {
            let attempt = leader.attempt("Plain", "h");
            handles.push(leader.start(attempt).await);
        }
        for _ in &handles {
            assert_eq!(retry(&mut leader).await, Some(expected), "{status}");
        }
    }
}

#[tokio::test]
async fn requests_to_slow_down_do_not_count() {
    let uri = endpoint(|mut stream| async move {
        let head = match stream.path.rsplit('/').nth(1) {
            Some("Plain") => Response::builder().status(429),
            Some("Object") => Response::builder().status(503).header("retry-after", "soon"),
            _ => Response::builder().status(200),
        };
        stream.answer(head.body(()).unwrap(), true);
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    for service in ["Plain", "Object"] {
        let attempt = leader.attempt(service, "h");
        let _handle = leader.start(attempt).await;
        assert_eq!(retry(&mut leader).await, Some(Retry::NotStarted));
    }
}

#[tokio::test]
async fn a_request_with_too_much_state_is_sent_again_with_less() {
    let accepted = Arc::new(AtomicUsize::new(0));
    let entries = accepted.clone();
    let uri = endpoint(move |mut stream| {
        let entries = entries.clone();
        async move {
            let (start, _) = stream.replay().await;
            if start.state_map.len() > 20 {
                return stream.reject(413);
            }
            assert!(start.partial_state);
            entries.store(start.state_map.len(), Ordering::Relaxed);
            stream.accept();
            stream.send(join([output("1"), end()]));
            stream.finish().await;
        }
    })
    .await;
    let mut leader = Leader::new(&uri, "BIDI_STREAM", 6);
    // 60 entries, 29, 14, and 14 again for the next invocation.
    for expected in [Some(Retry::Resend), Some(Retry::Resend), None, None] {
        let mut attempt = leader.attempt("Object", "h");
        let entry = |number: u8| (Bytes::from(vec![number]), Bytes::from(vec![0; 1000]));
        attempt.state = (0..60).map(entry).collect();
        let _handle = leader.start(attempt).await;
        assert_eq!(retry(&mut leader).await, expected);
    }
    assert_eq!(accepted.load(Ordering::Relaxed), 14);
}
