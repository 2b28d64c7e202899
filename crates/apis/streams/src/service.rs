//! Executes the requests that the ingress has accepted. Start at [`Streams::respond`].

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_encryption::HeaderCipher;
use abide_listener::{BodyMemory, ByteBudget, Parties};
use abide_partition_client::PartitionClient;
use abide_partition_client::api::HeldMemory;
use abide_partition_client::streams::{
    APPEND_BYTES_MAX, ChangeStream, Empty, ExpiryKind, ReadStream, Reader, Start, StreamId, StreamLimits,
    StreamOperation, StreamPage, StreamStatus, Tails,
};
use abide_types::Timestamp;
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt as _, Either, StreamBody};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::error::StreamError;
use crate::request::{Live, Operation, Read, Request};
use crate::response::{self, Response, Sent};
use crate::{content, events, headers, links};

/// A long poll ends after this time, and a response with events after that one. Proxies end a response that is silent
/// for a minute.
const LONG_POLL_FOR: Duration = Duration::from_secs(20);
const EVENTS_FOR: Duration = Duration::from_secs(55);
/// The copies of a large append that exist until its response is ready.
const COPIES: usize = 3;
/// A read that is not live joins pages up to this size, because some clients take its first response for the whole
/// stream.
const JOINED_BYTES_MAX: usize = APPEND_BYTES_MAX;

/// The streams of the cluster, as one ingress serves them. Cheap to clone.
#[derive(Clone)]
pub struct Streams {
    partitions: PartitionClient,
    tails: Tails,
    cipher: Arc<HeaderCipher>,
    budget: ByteBudget,
}

/// An accepted request, and what the ingress knows about it.
pub struct Exchange<'a> {
    /// The stream.
    pub id: StreamId,
    /// The scheme and the host of its URL, as far as the request shows them.
    pub origin: &'a (dyn Fn() -> String + Sync),
    /// The path of its URL.
    pub path: &'a str,
    /// The body of the request.
    pub body: Bytes,
    /// The limits of the stream's service.
    pub limits: StreamLimits,
    /// The longest lifetime that the request can give to a stream.
    pub ttl_max: Option<Duration>,
    /// Those for whom the memory of a large response counts.
    pub parties: Parties,
    /// The request's permit from the ingress, which it keeps until its response has ended.
    pub permit: HeldMemory,
    /// Ends the waits of readers when the node drains.
    pub drain: &'a CancellationToken,
}

/// What a read needs for each of its pages.
struct Pages {
    streams: Streams,
    id: StreamId,
    parties: Parties,
    drain: CancellationToken,
    until: Instant,
}

impl Streams {
    /// Responses with large appends take their memory from `budget`, and `cipher` signs links.
    pub fn new(partitions: PartitionClient, cipher: Arc<HeaderCipher>, budget: ByteBudget) -> Self {
        Self { tails: Tails::new(partitions.clone()), partitions, cipher, budget }
    }

    /// For how long the link of a request is still valid. `None` if it has no link.
    ///
    /// # Errors
    /// The link is not valid for this stream, or no longer.
    pub fn check_link(&self, id: &StreamId, request: &Request) -> Result<Option<Duration>, StreamError> {
        let left =
            |link| Some(links::expiry(&self.cipher, id, link)?.since(now())).filter(|remaining| !remaining.is_zero());
        request.link.as_deref().map(|link| left(link).ok_or(StreamError::InvalidLink)).transpose()
    }

    /// Executes a request.
    ///
    /// # Errors
    /// It has failed, and the response needs no headers of the protocol.
    pub async fn respond(&self, request: Request, exchange: Exchange<'_>) -> Result<Response, StreamError> {
        let valid_for = self.check_link(&exchange.id, &request)?;
        match request.operation {
            Operation::Change(change) => self.change(*change, exchange).await,
            Operation::Read(read) => Box::pin(self.read(read, valid_for, exchange)).await,
            Operation::ReadAfterClose => Ok(response::complete(StatusCode::NO_CONTENT, Bytes::new())),
            Operation::Link(validity) => {
                let until = Timestamp::from_system(abide_clock::time_of_day() + validity);
                let signed = links::sign(&self.cipher, &exchange.id, until);
                let (link, until) =
                    signed.ok_or_else(|| StreamError::Unavailable("the node has no key for links yet".to_owned()))?;
                Ok(response::of_link(&(exchange.origin)(), &format!("{}?link={link}", exchange.path), until))
            }
            Operation::Describe => {
                let read =
                    ReadStream { from: Some(Start::Now(Empty {})), only_describes: true, ..ReadStream::default() };
                let page = self.partitions.read_stream(exchange.id, read).await?;
                Ok(response::of_description(&found(page)?))
            }
        }
    }

    async fn change(&self, mut change: ChangeStream, exchange: Exchange<'_>) -> Result<Response, StreamError> {
        if let Some(max) = exchange.ttl_max.filter(|max| requested_ttl(&change).is_some_and(|ttl| *max < ttl)) {
            return Err(StreamError::Invalid(format!(
                "invalid expiry: `ingress.max-stream-ttl` allows at most {} seconds",
                max.as_secs()
            )));
        }
        content::add_body(&mut change, &exchange.body)?;
        change.limits = Some(exchange.limits);
        let sent = Sent {
            operation: change.operation(),
            has_data: !change.data.is_empty(),
            producer_seq: change.producer.as_ref().map(|producer| producer.seq),
        };
        let created_type = (sent.operation == StreamOperation::Create).then(|| change.content_type.clone());
        let reply = self.partitions.change_stream(exchange.id, change).await;
        let reply = reply.map_err(|error| match StreamError::from(error) {
            StreamError::Unavailable(cause) => StreamError::Unconfirmed(cause),
            error => error,
        })?;
        let mut response = response::of_reply(&sent, &reply);
        if let Some(content_type) = created_type.filter(|_| response.status().is_success()) {
            let headers = response.headers_mut();
            headers::set(headers, header::CONTENT_TYPE, content_type);
            headers::set(headers, header::LOCATION, (exchange.origin)() + exchange.path);
        }
        Ok(response)
    }

    async fn read(
        &self,
        read: Read,
        valid_for: Option<Duration>,
        exchange: Exchange<'_>,
    ) -> Result<Response, StreamError> {
        let lasts = if read.live == Some(Live::Events) { EVENTS_FOR } else { LONG_POLL_FOR };
        let pages = Pages {
            streams: self.clone(),
            id: exchange.id,
            parties: exchange.parties,
            drain: exchange.drain.clone(),
            until: abide_clock::now() + valid_for.map_or(lasts, |valid_for| valid_for.min(lasts)),
        };
        let reader = || Reader::new(&self.tails, exchange.id, read.from);
        let page = match read.live {
            Some(Live::Events) => {
                return pages.respond_with_events(reader(), &read, exchange.permit).await;
            }
            Some(Live::LongPoll) => reader().wait_until(pages.ended()).await?,
            None => pages.read(read.from).await?,
        };
        let (page, memory) = if read.live.is_none() && !page.is_up_to_date {
            pages.join(found(page)?).await?
        } else {
            pages.complete(page, |bytes| bytes).await?
        };
        let memory = HeldMemory::new(memory);
        Ok(response::of_page(&read, &page, memory))
    }
}

impl Pages {
    /// Returns when a reader has to come back with a new request.
    async fn ended(&self) {
        tokio::select! {
            () = abide_clock::sleep_until(self.until) => {}
            () = self.drain.cancelled() => {}
        }
    }

    async fn read(&self, from: Option<Start>) -> Result<StreamPage, StreamError> {
        let read = ReadStream { from, ..ReadStream::default() };
        Ok(self.streams.partitions.read_stream(self.id, read).await?)
    }

    async fn reserve(&self, bytes: usize) -> Result<BodyMemory, StreamError> {
        let reserved = self.streams.budget.reserve(bytes, self.parties).await;
        reserved.map_err(|error| StreamError::Unavailable(error.to_string()))
    }

    /// Adds the following appends, up to the end of the stream or [`JOINED_BYTES_MAX`].
    async fn join(&self, first: StreamPage) -> Result<(StreamPage, BodyMemory), StreamError> {
        let mut reserved = self.reserve(COPIES * JOINED_BYTES_MAX).await?;
        let mut page = self.with_data(first).await?;
        let separator = content::separator(&page).len();
        let mut bytes: usize = page.chunks.iter().map(|chunk| chunk.data.len() + separator).sum();
        let mut is_full = false;
        while !page.is_up_to_date && !is_full {
            let mut next = found(self.read(Some(Start::Offset(page.end()))).await?)?;
            next.chunks.retain(|chunk| {
                is_full |= bytes + chunk.size as usize > JOINED_BYTES_MAX;
                if !is_full {
                    bytes += chunk.size as usize + separator;
                }
                !is_full
            });
            page.is_up_to_date = next.is_up_to_date && !is_full;
            page.is_closed = next.is_closed && !is_full;
            page.chunks.extend(content::merge(&self.with_data(next).await?));
        }
        reserved.shrink_to(&self.streams.budget, bytes, self.parties);
        Ok((page, reserved))
    }

    /// Adds the data of a large append, when there is memory for a response of `size_of` its bytes.
    async fn complete(
        &self,
        page: StreamPage,
        size_of: impl Fn(usize) -> usize,
    ) -> Result<(StreamPage, BodyMemory), StreamError> {
        let page = found(page)?;
        let Some(size) = large_append(&page) else {
            return Ok((page, BodyMemory::default()));
        };
        let reserved = self.reserve(size_of(size).max(COPIES * size)).await?;
        Ok((self.with_data(page).await?, reserved))
    }

    /// Adds the data of a large append. The caller has reserved its memory.
    async fn with_data(&self, mut page: StreamPage) -> Result<StreamPage, StreamError> {
        self.streams.partitions.complete_page(self.id, &mut page).await?;
        found(page)
    }

    async fn respond_with_events(
        self,
        mut reader: Reader,
        read: &Read,
        permit: HeldMemory,
    ) -> Result<Response, StreamError> {
        let first = found(reader.next().await?)?;
        let mut response = response::complete(StatusCode::OK, Bytes::new());
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("private, no-cache, no-store"));
        // nginx would hold the events back otherwise.
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        if !events::is_text(&first.content_type) {
            headers.insert(headers::DATA_ENCODING, HeaderValue::from_static("base64"));
        }
        if matches!(read.from, Some(Start::Message(_))) {
            headers.insert(headers::FIRST_MESSAGE, first.start.unwrap_or_default().messages.into());
        }
        let feed = Feed {
            pages: self,
            reader,
            first: Some(first),
            is_closed: false,
            cursor: response::cursor_after(read.cursor),
            unsent: Arc::new(Semaphore::new(1)),
            _permit: permit,
        };
        let frames = futures::stream::unfold(feed, |mut feed| async move {
            let frame = Frame::data(feed.next().await?);
            Some((Ok::<_, Infallible>(frame), feed))
        });
        Ok(response.map(|_| Either::Right(StreamBody::new(frames).boxed_unsync())))
    }
}

/// The source of a response with events.
struct Feed {
    pages: Pages,
    reader: Reader,
    first: Option<StreamPage>,
    is_closed: bool,
    cursor: u64,
    /// Taken until the connection has sent the last page. The server would otherwise collect several for a reader that
    /// stalls.
    unsent: Arc<Semaphore>,
    _permit: HeldMemory,
}

impl Feed {
    /// The events of the next page. After an error the response ends, and the client learns the reason when it
    /// reconnects.
    async fn next(&mut self) -> Option<Bytes> {
        if self.is_closed {
            return None;
        }
        let mut events = Vec::from(if self.first.is_some() { events::RETRY } else { &[] });
        let next = async {
            let unsent = Arc::clone(&self.unsent).acquire_owned().await.ok()?;
            let page = match self.first.take() {
                Some(first) => first,
                None => self.reader.wait().await.ok()?,
            };
            Some((self.pages.complete(page, events::size_max).await.ok()?, unsent))
        };
        let ((page, mut memory), unsent) = tokio::select! {
            biased;
            () = self.pages.ended() => return None,
            next = next => next?,
        };
        self.is_closed = page.is_closed;
        events::encode(&page, self.cursor, &mut events);
        // A reader that stalls keeps this memory, so it must not be that of the worst case.
        events.shrink_to_fit();
        memory.shrink_to(&self.pages.streams.budget, events.len(), self.pages.parties);
        Some(HeldMemory::new((memory, unsent)).attach_to(events.into()))
    }
}

/// For how long a command asks to keep its stream without further use.
fn requested_ttl(change: &ChangeStream) -> Option<Duration> {
    Some(Duration::from_millis(match change.expiry?.kind? {
        ExpiryKind::IdleMs(idle) => idle,
        ExpiryKind::At(at) => at.saturating_sub(now().0),
    }))
}

/// The size of an append whose data is not part of its page.
fn large_append(page: &StreamPage) -> Option<usize> {
    page.chunks.iter().find(|chunk| chunk.data.is_empty()).map(|chunk| chunk.size as usize)
}

fn found(page: StreamPage) -> Result<StreamPage, StreamError> {
    match page.status() {
        StreamStatus::Done => Ok(page),
        status => Err(StreamError::Rejected(status)),
    }
}

fn now() -> Timestamp {
    Timestamp::from_system(abide_clock::time_of_day())
}
