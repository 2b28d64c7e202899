//! Finds out whether a proxy holds back a stream over HTTP/1.1. Start at [`until_detected`].
//!
//! A proxy that buffers passes a request on only after its end, so a stream never reaches the handler. Silence alone
//! does not prove that, because some frameworks begin their response only after the first step. A *probe* does: it
//! keeps a request to the path `health` open for a while. Behind such a proxy, the answer waits for the end.
//!
//! The SDK's handler for Node.js waits there too. A second probe therefore sends an invocation without a `Start`, which
//! that SDK rejects at once.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{now, timeout};
use abide_schema::HttpVersion;
use abide_service_protocol::MessageType;
use http::{Method, Request};

use crate::attempt::unavailable::{PROBE_TIMEOUT, health_request};
use crate::transport::exchange::Exchange;
use crate::transport::http1::BeyondLimit;
use crate::transport::outgoing::Outgoing;
use crate::transport::pool::Remote;

/// What an operator can do about buffering.
pub(super) const ADVICE: &str = "bypass the buffering, or register the URL again with `--no-stream` (`stream_http_11` in the admin API); under `abide dev`, \
    remove `bidirectional` or `protocol` from the endpoint";
/// An answer within this time after the end of the request has waited for that end.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// Returns if a probe shows that requests are buffered, and otherwise never. All attempts that wait while a probe runs
/// share its result.
pub(super) async fn until_detected(remote: Arc<Remote>, invocation: Request<()>) {
    let asked_at = now();
    let mut last = remote.last_stream_probe.lock().await;
    if last.is_none_or(|(ended_at, _)| ended_at < asked_at) {
        let is_buffered = probe(&remote).await && is_unanswered(&remote, invocation).await;
        *last = Some((now(), is_buffered));
    }
    let is_buffered = last.is_some_and(|(_, is_buffered)| is_buffered);
    drop(last);
    if !is_buffered {
        std::future::pending().await
    }
}

async fn probe(remote: &Arc<Remote>) -> bool {
    let mut request = health_request(remote);
    *request.method_mut() = Method::POST;
    request.extensions_mut().insert(BeyondLimit);
    let Ok(mut exchange) = Exchange::start(remote, HttpVersion::Http11, request).await else {
        return false;
    };
    if timeout(PROBE_TIMEOUT, poll_fn(|cx| exchange.poll_head(cx))).await.is_ok() {
        return false;
    }
    let answer = poll_fn(|cx| {
        // Polling the response also reports an error of sending.
        let _ = exchange.poll_send(cx, &mut Outgoing::default(), true);
        exchange.poll_head(cx)
    });
    matches!(timeout(ANSWER_TIME, answer).await, Ok(Ok(_)))
}

/// Whether an invalid invocation gets no answer while its request is open.
async fn is_unanswered(remote: &Arc<Remote>, mut invocation: Request<()>) -> bool {
    invocation.extensions_mut().insert(BeyondLimit);
    let Ok(mut exchange) = Exchange::start(remote, HttpVersion::Http11, invocation).await else {
        return false;
    };
    let mut outgoing = Outgoing::default();
    outgoing.put_message(MessageType::Input, &());
    let answer = poll_fn(|cx| {
        // Polling the response also reports an error of sending.
        let _ = exchange.poll_send(cx, &mut outgoing, false);
        exchange.poll_head(cx)
    });
    timeout(PROBE_TIMEOUT, answer).await.is_err()
}
