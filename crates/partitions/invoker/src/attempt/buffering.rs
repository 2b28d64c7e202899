//! Finds out whether a proxy holds back a stream. Start at [`until_detected`].
//!
//! A proxy that buffers passes a request on only after its end, so a stream never reaches the handler. Silence alone
//! does not prove that, because some frameworks begin their response only after the first step. A *probe* does: it
//! keeps a request to the path `health` open for a while. Behind such a proxy, the answer waits for the end.
//!
//! The SDK's handler for Node.js waits there too. A second probe therefore sends an invocation without a `Start`, which
//! that SDK rejects at once. It is repeated with another duration, because a busy process can be late by coincidence.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Context;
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
pub(super) const ADVICE: &str = "bypass the buffering, or register the URL again with `--no-stream` (`stream` in the admin API); under `abide dev`, \
    remove `bidirectional` or `protocol` from the endpoint";
/// An answer within this time after the end of the request has waited for that end.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// Returns if a probe shows that requests are buffered, and otherwise never. All attempts that wait while a probe runs
/// share its result.
pub(super) async fn until_detected(remote: Arc<Remote>, version: HttpVersion, invocation: Request<()>) {
    let asked_at = now();
    let mut last = remote.last_stream_probe.lock().await;
    if last.is_none_or(|(ended_at, _)| ended_at < asked_at) {
        let mut health = health_request(&remote).map(|()| Outgoing::default());
        *health.method_mut() = Method::POST;
        let invalid = || invocation.clone().map(|()| body_without_start());
        let is_buffered = awaits_end(&remote, version, health, PROBE_TIMEOUT).await
            && awaits_end(&remote, version, invalid(), PROBE_TIMEOUT).await
            && awaits_end(&remote, version, invalid(), ANSWER_TIME).await;
        *last = Some((now(), is_buffered));
    }
    let is_buffered = last.is_some_and(|(_, is_buffered)| is_buffered);
    drop(last);
    if !is_buffered {
        std::future::pending().await
    }
}

fn body_without_start() -> Outgoing {
    let mut body = Outgoing::default();
    body.put_message(MessageType::Input, &());
    body
}

/// Whether the endpoint ignores a request that stays open for `duration`, and reacts as soon as it ends.
async fn awaits_end(
    remote: &Arc<Remote>,
    version: HttpVersion,
    request: Request<Outgoing>,
    duration: Duration,
) -> bool {
    let (mut head, mut body) = request.into_parts();
    head.extensions.insert(BeyondLimit);
    let Ok(mut exchange) = Exchange::start(remote, version, Request::from_parts(head, ())).await else {
        return false;
    };
    let mut poll_answer = |cx: &mut Context<'_>, ends: bool| {
        // Polling the response also reports an error of sending.
        let _ = exchange.poll_send(cx, &mut body, ends);
        exchange.poll_head(cx)
    };
    if timeout(duration, poll_fn(|cx| poll_answer(cx, false))).await.is_ok() {
        return false;
    }
    timeout(ANSWER_TIME, poll_fn(|cx| poll_answer(cx, true))).await.is_ok()
}
