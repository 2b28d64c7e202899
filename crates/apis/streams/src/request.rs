//! Reads the path, the query and the headers of a request. Start at [`route`] and [`Request::parse`].

use std::borrow::Cow;
use std::time::Duration;

use abide_input::duration;
use abide_partition_client::streams::{
    ChangeStream, Empty, ExpiryKind, PathError, Start, StreamExpiry, StreamOffset, StreamOperation, StreamPath,
    StreamProducer,
};
use abide_types::content_type::without_parameters;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};

use crate::error::StreamError;
use crate::events::LAST_ID;
use crate::{headers, links};

/// The longest header whose value is stored.
const HEADER_BYTES_MAX: usize = 256;
/// The largest integer that JavaScript represents exactly.
const NUMBER_MAX: u64 = (1 << 53) - 1;
const FORK_HEADERS: [&str; 3] = ["stream-forked-from", "stream-fork-offset", "stream-fork-sub-offset"];

/// What a client asks of a stream.
#[derive(Debug)]
pub struct Request {
    pub(crate) operation: Operation,
    /// The value of a link that replaces a token.
    pub(crate) link: Option<String>,
}

#[derive(Debug)]
pub(crate) enum Operation {
    /// The command lacks the body and the limits.
    Change(Box<ChangeStream>),
    /// Sign a link that is valid for this long.
    Link(Duration),
    Describe,
    Read(Read),
    /// An `EventSource` reconnects although it has received the close.
    ReadAfterClose,
}

#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) from: Option<Start>,
    pub(crate) live: Option<Live>,
    /// The cursor of the client's last response.
    pub(crate) cursor: Option<u64>,
    pub(crate) known_tags: Option<HeaderValue>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Live {
    LongPoll,
    Events,
}

/// The stream at a path. `None` if the path belongs to something else.
///
/// `/api/v1/streams` and `/api/v1/streams/send` are a call and a send to a service with the name `api`.
pub fn route(path: &str) -> Option<Result<StreamPath, StreamError>> {
    let rest = path.strip_prefix("/api/v1/")?;
    let (scope, rest) = match rest.strip_prefix("scope/") {
        Some(scoped) => scoped.split_once('/').map(|(scope, rest)| (Some(scope), rest))?,
        None => (None, rest),
    };
    let rest = rest.strip_prefix("streams/")?;
    if scope.is_none() && matches!(rest.trim_end_matches('/'), "" | "send") {
        return None;
    }
    Some(match StreamPath::parse(scope, rest) {
        Err(PathError::Reserved) => Err(StreamError::Unsupported),
        path => path.map_err(StreamError::Path),
    })
}

impl Request {
    /// Reads the head of a request to `path`.
    ///
    /// # Errors
    /// It is malformed, or uses a part of the protocol that is not supported.
    pub fn parse(parts: &Parts, path: &StreamPath) -> Result<Self, StreamError> {
        let headers = &parts.headers;
        let query = Query(parts.uri.query().unwrap_or_default());
        let mut link = query.get("link")?.map(Cow::into_owned);
        let encoding = text(headers, &header::CONTENT_ENCODING)?;
        if encoding.is_some_and(|encoding| !encoding.eq_ignore_ascii_case("identity")) {
            return Err(StreamError::Compressed);
        }
        let change = |change| Operation::Change(Box::new(change));
        let operation = match parts.method {
            Method::GET => read(headers, query)?,
            Method::HEAD => Operation::Describe,
            Method::POST => match link.take() {
                Some(validity) => Operation::Link(validity_of(&validity)?),
                None => change(append(headers)?),
            },
            Method::PUT | Method::DELETE if link.is_some() => return Err(StreamError::InvalidLink),
            Method::PUT => change(create(headers, path)?),
            Method::DELETE => {
                change(ChangeStream { operation: StreamOperation::Delete as i32, ..ChangeStream::default() })
            }
            _ => return Err(StreamError::Method),
        };
        Ok(Self { operation, link })
    }

    /// Whether it deletes the stream.
    pub fn is_deletion(&self) -> bool {
        matches!(&self.operation, Operation::Change(change) if change.operation() == StreamOperation::Delete)
    }

    /// Whether it can stay open until the stream grows.
    pub fn is_live(&self) -> bool {
        matches!(&self.operation, Operation::Read(read) if read.live.is_some())
    }
}

#[derive(Clone, Copy)]
struct Query<'a>(&'a str);

impl<'a> Query<'a> {
    fn get(self, name: &str) -> Result<Option<Cow<'a, str>>, StreamError> {
        let pairs = form_urlencoded::parse(self.0.as_bytes());
        let mut values = pairs.filter(|(key, _)| key == name).map(|(_, value)| value);
        match (values.next(), values.next()) {
            (value, None) => Ok(value),
            (_, Some(_)) => Err(invalid(format!("query: '{name}' is given twice"))),
        }
    }
}

fn invalid(what: impl std::fmt::Display) -> StreamError {
    StreamError::Invalid(format!("invalid {what}"))
}

fn validity_of(text: &str) -> Result<Duration, StreamError> {
    match duration::or_count_of(Duration::from_secs, text) {
        _ if text.is_empty() => Ok(links::VALID_FOR),
        Ok(validity) if !validity.is_zero() && validity <= links::VALID_FOR_MAX => Ok(validity),
        _ if links::is_link(text) => Err(StreamError::InvalidLink),
        _ => Err(invalid("validity of a link: use a duration of up to 7 days, such as 'link=15m'")),
    }
}

fn read(headers: &HeaderMap, query: Query<'_>) -> Result<Operation, StreamError> {
    let live = match query.get("live")?.as_deref() {
        None => None,
        Some("long-poll") => Some(Live::LongPoll),
        Some("sse") => Some(Live::Events),
        Some(_) => return Err(invalid("parameter 'live': use 'sse' or 'long-poll'")),
    };
    // An `EventSource` reconnects with its first URL.
    let resumed = text(headers, &headers::LAST_EVENT_ID)?.filter(|id| live == Some(Live::Events) && !id.is_empty());
    let offset = query.get("offset")?;
    let message = query.get("message")?;
    let from = match (resumed.or(offset.as_deref()), message) {
        (Some(LAST_ID), _) if resumed.is_some() => return Ok(Operation::ReadAfterClose),
        (Some(_), Some(_)) if resumed.is_none() => {
            return Err(invalid("query: use either 'offset' or 'message'"));
        }
        (Some("-1"), _) => None,
        (Some("now"), _) => Some(Start::Now(Empty {})),
        (Some(offset), _) => {
            let offset = StreamOffset::parse(offset);
            Some(Start::Offset(offset.ok_or_else(|| invalid("offset: use -1, now, or an offset from a response"))?))
        }
        (None, Some(message)) => Some(Start::Message(number(&message, "parameter 'message'")?)),
        (None, None) if live.is_some() => {
            return Err(invalid("query: 'live' needs an offset, such as 'offset=-1'"));
        }
        (None, None) => None,
    };
    Ok(Operation::Read(Read {
        from,
        live,
        cursor: query.get("cursor")?.and_then(|text| number(&text, "cursor").ok()),
        known_tags: headers.get(header::IF_NONE_MATCH).cloned(),
    }))
}

fn create(headers: &HeaderMap, path: &StreamPath) -> Result<ChangeStream, StreamError> {
    if FORK_HEADERS.iter().any(|name| headers.contains_key(*name)) {
        return Err(StreamError::Unsupported);
    }
    let kind = match (text(headers, &headers::TTL)?, text(headers, &headers::EXPIRES_AT)?) {
        (Some(_), Some(_)) => {
            return Err(invalid("expiry: use either Stream-TTL or Stream-Expires-At"));
        }
        (Some(ttl), None) if ttl.len() > 1 && ttl.starts_with('0') => {
            return Err(invalid("Stream-TTL: it begins with a zero"));
        }
        (Some(ttl), None) => Some(ExpiryKind::IdleMs(number(ttl, "Stream-TTL")? * 1000)),
        (None, Some(time)) => {
            let time = time.parse::<jiff::Timestamp>();
            let time = time.map_err(|_| invalid("Stream-Expires-At: use a time such as 2030-01-31T12:00:00Z"))?;
            Some(ExpiryKind::At(u64::try_from(time.as_millisecond()).unwrap_or(0)))
        }
        (None, None) => None,
    };
    let content_type = text(headers, &header::CONTENT_TYPE)?.filter(|value| !without_parameters(value).is_empty());
    Ok(ChangeStream {
        operation: StreamOperation::Create as i32,
        path: Some(path.clone()),
        content_type: content_type.unwrap_or("application/octet-stream").to_owned(),
        closes: closes(headers),
        expiry: kind.map(|kind| StreamExpiry { kind: Some(kind) }),
        ..ChangeStream::default()
    })
}

fn append(headers: &HeaderMap) -> Result<ChangeStream, StreamError> {
    let producer = match (
        text(headers, &headers::PRODUCER_ID)?,
        text(headers, &headers::PRODUCER_EPOCH)?,
        text(headers, &headers::PRODUCER_SEQ)?,
    ) {
        (None, None, None) => None,
        (Some(id), Some(epoch), Some(seq)) if !id.is_empty() => Some(StreamProducer {
            id: id.to_owned(),
            epoch: number(epoch, "Producer-Epoch")?,
            seq: number(seq, "Producer-Seq")?,
        }),
        _ => {
            return Err(invalid("producer: it needs Producer-Id, Producer-Epoch and Producer-Seq"));
        }
    };
    let content_type = text(headers, &header::CONTENT_TYPE)?.unwrap_or_default();
    Ok(ChangeStream {
        content_type: without_parameters(content_type).to_owned(),
        closes: closes(headers),
        seq: text(headers, &headers::SEQ)?.map(|seq| Bytes::copy_from_slice(seq.as_bytes())),
        producer,
        ..ChangeStream::default()
    })
}

/// The protocol ignores all other values.
fn closes(headers: &HeaderMap) -> bool {
    headers.get(headers::CLOSED).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, StreamError> {
    let text = |value: &'a HeaderValue| {
        std::str::from_utf8(value.as_bytes()).ok().filter(|text| text.len() <= HEADER_BYTES_MAX)
    };
    let malformed = || invalid(format!("header {name}: use a text of up to {HEADER_BYTES_MAX} bytes"));
    headers.get(name).map(|value| text(value).ok_or_else(malformed)).transpose()
}

fn number(text: &str, name: &str) -> Result<u64, StreamError> {
    let number = text.parse().ok().filter(|number| *number <= NUMBER_MAX && !text.starts_with('+'));
    number.ok_or_else(|| invalid(format!("{name}: use a whole number from 0 to {NUMBER_MAX}")))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn only_paths_that_no_call_can_have_are_streams() {
        for path in [
            "/api/v1/streams",
            "/api/v1/streams/",
            "/api/v1/streams/send",
            "/api/v1/scope/send",
            "/api/v1/scope/streams",
            "/Chat/ada/streams",
        ] {
            assert!(route(path).is_none(), "{path}");
        }
        let path = route("/api/v1/scope/acme/streams/Chat/a%2Fb/c/d/e/f/g/h/i").unwrap().unwrap();
        assert_eq!((path.scope.as_deref(), &*path.key, &*path.name), (Some("acme"), "a/b", "c/d/e/f/g/h/i"));
        let status = |path| route(path).unwrap().unwrap_err().status().as_u16();
        assert_eq!(status("/api/v1/streams/Chat/ada"), 400);
        assert_eq!(status("/api/v1/streams/Chat/%2E%2E/a"), 400);
        assert_eq!(status("/api/v1/streams/Chat/ada/a/./b"), 400);
        assert_eq!(status("/api/v1/streams/Chat/ada/__ds/subscriptions/a"), 501);
    }

    #[test]
    fn the_id_of_the_last_event_replaces_the_start_in_the_url() {
        let offset = StreamOffset { incarnation: 1, messages: 2, hash: 3 };
        let read_with = |query, id: &str| {
            let headers = HeaderMap::from_iter([(headers::LAST_EVENT_ID, id.parse().unwrap())]);
            read(&headers, Query(query)).unwrap()
        };
        for query in ["offset=-1&live=sse", "offset=now&live=sse", "message=7&live=sse"] {
            let read = read_with(query, &offset.to_string());
            assert!(matches!(read, Operation::Read(read) if read.from == Some(Start::Offset(offset))));
            assert!(matches!(read_with(query, LAST_ID), Operation::ReadAfterClose));
        }
        assert!(matches!(read_with("offset=-1", LAST_ID), Operation::Read(read) if read.from.is_none()));
    }
}
