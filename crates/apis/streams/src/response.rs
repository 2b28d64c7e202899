//! Creates the responses to writes and to reads of single pages.

use std::convert::Infallible;
use std::time::UNIX_EPOCH;

use abide_partition_client::api::HeldMemory;
use abide_partition_client::streams::{ExpiryKind, Start, StreamOperation, StreamPage, StreamReply, StreamStatus};
use abide_types::Timestamp;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{Either, Full};
use serde_json::{Value, json};

use crate::content::body_of;
use crate::error::StreamError;
use crate::headers::{self, TRUE, set};
use crate::request::{Live, Read};

/// A complete body, or one with events.
pub type Body = Either<Full<Bytes>, UnsyncBoxBody<Bytes, Infallible>>;
/// A response about a stream.
pub type Response = http::Response<Body>;

/// The protocol counts cursors in intervals of this length, from 9 October 2024.
const CURSOR_SECONDS: u64 = 20;
const CURSOR_EPOCH: u64 = 1_728_432_000;
/// A cursor that is not behind advances by up to an hour.
const CURSOR_JITTER_MAX: u64 = 3600 / CURSOR_SECONDS;

/// What the response to a command depends on, besides the reply.
pub(crate) struct Sent {
    pub(crate) operation: StreamOperation,
    pub(crate) has_data: bool,
    pub(crate) producer_seq: Option<u64>,
}

pub(crate) fn complete(status: StatusCode, body: Bytes) -> Response {
    let mut response = Response::new(Either::Left(Full::new(body)));
    *response.status_mut() = status;
    response
}

fn json(status: StatusCode, body: &Value) -> Response {
    let mut response = complete(status, body.to_string().into());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// The response to a command. A rejection has headers too, which tell the writer how to continue.
pub(crate) fn of_reply(sent: &Sent, reply: &StreamReply) -> Response {
    let mut response = match (reply.status(), sent.operation) {
        (StreamStatus::Done, StreamOperation::Delete) => {
            return complete(StatusCode::NO_CONTENT, Bytes::new());
        }
        (StreamStatus::Done, StreamOperation::Create) => complete(StatusCode::CREATED, Bytes::new()),
        (StreamStatus::Repeated, StreamOperation::Create) => complete(StatusCode::OK, Bytes::new()),
        (StreamStatus::Done, _) if sent.has_data && sent.producer_seq.is_some() => {
            complete(StatusCode::OK, Bytes::new())
        }
        (StreamStatus::Done | StreamStatus::Repeated, _) => complete(StatusCode::NO_CONTENT, Bytes::new()),
        (status, _) => rejection(&StreamError::Rejected(status)),
    };
    let headers = response.headers_mut();
    if let Some(end) = reply.end {
        set(headers, headers::NEXT_OFFSET, end);
    }
    if reply.is_closed {
        headers.insert(headers::CLOSED, TRUE);
    }
    if let Some(last) = &reply.producer {
        headers.insert(headers::PRODUCER_EPOCH, last.epoch.into());
        headers.insert(headers::PRODUCER_SEQ, last.seq.into());
    }
    if let (StreamStatus::ProducerGap, Some(received)) = (reply.status(), sent.producer_seq) {
        let expected = reply.producer.as_ref().map_or(0, |last| last.seq + 1);
        headers.insert(headers::EXPECTED_SEQ, expected.into());
        headers.insert(headers::RECEIVED_SEQ, received.into());
    }
    response
}

/// An error, in the form of all errors of the ingress.
fn rejection(error: &StreamError) -> Response {
    let status = error.status();
    let mut response =
        json(status, &json!({ "code": status.as_u16(), "message": error.to_string(), "source": "ingress" }));
    if error.is_temporary() {
        response.headers_mut().insert(header::RETRY_AFTER, 1.into());
    }
    response
}

/// The response to the request for a link.
pub(crate) fn of_link(origin: &str, path: &str, expires_at: Timestamp) -> Response {
    json(StatusCode::OK, &json!({ "url": format!("{origin}{path}"), "path": path, "expiresAt": civil(expires_at) }))
}

/// The response to `HEAD`. `page` is the end of the stream.
pub(crate) fn of_description(page: &StreamPage) -> Response {
    let mut response = complete(StatusCode::OK, Bytes::new());
    let headers = response.headers_mut();
    describe(headers, page);
    headers.insert(headers::MESSAGE_COUNT, page.end().messages.into());
    match page.expiry.and_then(|expiry| expiry.kind) {
        Some(ExpiryKind::IdleMs(idle)) => set(headers, headers::TTL, idle / 1000),
        Some(ExpiryKind::At(at)) => set(headers, headers::EXPIRES_AT, civil(Timestamp(at))),
        None => {}
    }
    response
}

/// The response to a read without events. Its body keeps `memory` until the client has it.
pub(crate) fn of_page(read: &Read, page: &StreamPage, memory: HeldMemory) -> Response {
    let start = page.start.unwrap_or_default();
    let tag = format!("\"{}:{}{}\"", start.messages, page.end(), tag_suffix(page));
    let has_tag = !matches!(read.from, Some(Start::Now(_)));
    let known = read.known_tags.as_ref().and_then(|tags| tags.to_str().ok());
    let mut response = if read.live == Some(Live::LongPoll) && page.chunks.is_empty() {
        complete(StatusCode::NO_CONTENT, Bytes::new())
    } else if has_tag && known.is_some_and(|known| known.contains(&tag)) {
        complete(StatusCode::NOT_MODIFIED, Bytes::new())
    } else {
        complete(StatusCode::OK, memory.attach_to(body_of(page)))
    };
    let is_cacheable = has_tag && response.status() != StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    describe(headers, page);
    if is_cacheable {
        set(headers, header::ETAG, tag);
        // A path can be used again, and the first page of a stream grows.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
    }
    if page.is_up_to_date {
        headers.insert(headers::UP_TO_DATE, TRUE);
    }
    if read.live.is_some() && !page.is_closed {
        headers.insert(headers::CURSOR, cursor_after(read.cursor).into());
    }
    if matches!(read.from, Some(Start::Message(_))) {
        headers.insert(headers::FIRST_MESSAGE, start.messages.into());
    }
    response
}

/// A cache must not hide that the same appends are no longer the last ones, or have become the last ones for good.
fn tag_suffix(page: &StreamPage) -> &'static str {
    match (page.is_up_to_date, page.is_closed) {
        (_, true) => ":closed",
        (true, false) => ":last",
        (false, false) => "",
    }
}

fn describe(headers: &mut HeaderMap, page: &StreamPage) {
    set(headers, header::CONTENT_TYPE, &page.content_type);
    set(headers, headers::NEXT_OFFSET, page.end());
    if page.is_closed {
        headers.insert(headers::CLOSED, TRUE);
    }
}

/// The cursor for the next request of a client. It always grows, so that no cache answers that request with this
/// response.
pub(crate) fn cursor_after(last: Option<u64>) -> u64 {
    let now = abide_clock::time_of_day().duration_since(UNIX_EPOCH).unwrap_or_default();
    let current = now.as_secs().saturating_sub(CURSOR_EPOCH) / CURSOR_SECONDS;
    match last {
        Some(last) if current <= last => last + 1 + abide_clock::random::bits() % CURSOR_JITTER_MAX,
        _ => current,
    }
}

fn civil(at: Timestamp) -> String {
    let millis = i64::try_from(at.0).unwrap_or(i64::MAX);
    format!("{:.3}", jiff::Timestamp::from_millisecond(millis).unwrap_or(jiff::Timestamp::MAX))
}
