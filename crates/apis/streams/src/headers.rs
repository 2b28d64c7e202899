//! The headers of the protocol, and those that keep a browser from running what a writer has stored.

use http::{HeaderMap, HeaderName, HeaderValue, header};

pub(crate) const TTL: HeaderName = HeaderName::from_static("stream-ttl");
pub(crate) const EXPIRES_AT: HeaderName = HeaderName::from_static("stream-expires-at");
pub(crate) const SEQ: HeaderName = HeaderName::from_static("stream-seq");
pub(crate) const CLOSED: HeaderName = HeaderName::from_static("stream-closed");
pub(crate) const NEXT_OFFSET: HeaderName = HeaderName::from_static("stream-next-offset");
pub(crate) const UP_TO_DATE: HeaderName = HeaderName::from_static("stream-up-to-date");
pub(crate) const CURSOR: HeaderName = HeaderName::from_static("stream-cursor");
pub(crate) const DATA_ENCODING: HeaderName = HeaderName::from_static("stream-sse-data-encoding");
pub(crate) const PRODUCER_ID: HeaderName = HeaderName::from_static("producer-id");
pub(crate) const PRODUCER_EPOCH: HeaderName = HeaderName::from_static("producer-epoch");
pub(crate) const PRODUCER_SEQ: HeaderName = HeaderName::from_static("producer-seq");
pub(crate) const EXPECTED_SEQ: HeaderName = HeaderName::from_static("producer-expected-seq");
pub(crate) const RECEIVED_SEQ: HeaderName = HeaderName::from_static("producer-received-seq");
pub(crate) const MESSAGE_COUNT: HeaderName = HeaderName::from_static("abide-message-count");
pub(crate) const FIRST_MESSAGE: HeaderName = HeaderName::from_static("abide-first-message");
pub(crate) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

pub(crate) const TRUE: HeaderValue = HeaderValue::from_static("true");
pub(crate) const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");

/// The headers that the scripts of other websites may read.
pub const EXPOSED: [HeaderName; 15] = [
    NEXT_OFFSET,
    UP_TO_DATE,
    CLOSED,
    CURSOR,
    TTL,
    EXPIRES_AT,
    DATA_ENCODING,
    PRODUCER_EPOCH,
    PRODUCER_SEQ,
    EXPECTED_SEQ,
    RECEIVED_SEQ,
    MESSAGE_COUNT,
    FIRST_MESSAGE,
    header::ETAG,
    header::LOCATION,
];

/// Adds the headers that each response about a stream needs, also an error.
///
/// Writers choose the content type. Without these headers, one could store HTML whose scripts would run in the origin
/// of the ingress when someone opens the stream's URL.
pub fn protect(response: &mut HeaderMap) {
    response.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; default-src 'none'"));
    // Other websites can still read it with CORS, but cannot embed it as a script.
    response.insert(HeaderName::from_static("cross-origin-resource-policy"), HeaderValue::from_static("same-origin"));
    response.entry(header::CACHE_CONTROL).or_insert(NO_STORE);
}

/// Sets a header, unless the text is not a valid value.
pub(crate) fn set(headers: &mut HeaderMap, name: HeaderName, value: impl ToString) {
    if let Ok(value) = HeaderValue::try_from(value.to_string()) {
        headers.insert(name, value);
    }
}
