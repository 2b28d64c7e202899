//! Reads the appends of a stream, a page at a time. Start at [`read`].

use std::ops::ControlFlow;

use abide_types::Timestamp;

use super::StreamId;
use super::rows::{self, Incarnation};
use crate::proto::{ReadStream, Stream, StreamChunk, StreamOffset, StreamPage, StreamStatus, read_stream::From};
use crate::store::{Store, StoreError, decode_row};

/// The maximum size of a page. A larger append is alone on its page, and its data must be read separately; see
/// [`super::data_key`].
pub const PAGE_BYTES: usize = 64 << 10;
/// The bytes that each chunk counts toward the size of a page, in addition to its data.
const CHUNK_BYTES: usize = 64;

/// The result of a read.
#[derive(Debug)]
pub struct Read {
    /// The answer to the request.
    pub page: StreamPage,
    /// The row of the stream, if it exists.
    pub stream: Option<Stream>,
}

/// Adds the size of `chunk` to `bytes`, the size of a page so far, and returns whether the chunk fits. The first chunk
/// always fits.
pub fn fits_page(bytes: &mut usize, chunk: &StreamChunk) -> bool {
    let is_first = *bytes == 0;
    *bytes += CHUNK_BYTES + chunk.size as usize;
    is_first || *bytes <= PAGE_BYTES
}

/// Reads one page of a stream. A stream that has expired by `time` is treated as unknown.
///
/// # Errors
/// A row cannot be read.
pub fn read(store: &dyn Store, id: &StreamId, request: &ReadStream, time: Timestamp) -> Result<Read, StoreError> {
    let stream = rows::load(store, id)?.filter(|stream| time.0 < stream.expires_at);
    let page = match &stream {
        Some(stream) => page_of(store, id, stream, request.from)?,
        None => failed(StreamStatus::UnknownStream),
    };
    Ok(Read { page, stream })
}

fn page_of(store: &dyn Store, id: &StreamId, stream: &Stream, from: Option<From>) -> Result<StreamPage, StoreError> {
    let end = stream.end.unwrap_or_default();
    let message = match from {
        None => 0,
        Some(From::Offset(offset)) => offset.messages,
        Some(From::Message(message)) => message,
        Some(From::Now(_)) => end.messages,
    };
    let chunks =
        if message < end.messages { chunks_from(store, Incarnation::of(id, stream), message)? } else { Vec::new() };
    let start = chunks.first().and_then(|chunk| chunk.start).unwrap_or(end);
    if matches!(from, Some(From::Offset(offset)) if offset != start) {
        return Ok(failed(StreamStatus::UnknownOffset));
    }
    let is_up_to_date = chunks.last().is_none_or(|chunk| chunk.end == Some(end));
    Ok(StreamPage {
        status: StreamStatus::Done as i32,
        content_type: stream.content_type.clone(),
        expiry: stream.expiry,
        start: Some(start),
        chunks,
        is_up_to_date,
        is_closed: is_up_to_date && stream.is_closed,
    })
}

/// Reads as many chunks as fit on a page, beginning with the one that contains the message with the index `message`.
fn chunks_from(store: &dyn Store, incarnation: Incarnation, message: u64) -> Result<Vec<StreamChunk>, StoreError> {
    let mut chunks = Vec::new();
    let mut bytes = 0;
    store.scan(&incarnation.chunk(message + 1), &incarnation.producer(""), &mut |_, row| {
        let chunk = decode_row("decode an append", &incarnation.id, row.clone());
        if chunk.as_ref().is_ok_and(|chunk| !fits_page(&mut bytes, chunk)) {
            return ControlFlow::Break(());
        }
        let is_damaged = chunk.is_err();
        chunks.push(chunk);
        if is_damaged { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    chunks.into_iter().collect()
}

fn failed(status: StreamStatus) -> StreamPage {
    StreamPage { status: status as i32, ..StreamPage::default() }
}

impl StreamPage {
    /// The offset at which the next page begins.
    pub fn end(&self) -> StreamOffset {
        self.chunks.last().map_or(self.start, |chunk| chunk.end).unwrap_or_default()
    }

    /// Whether the page has nothing new for its reader: the stream is open and has no further appends. The reader can
    /// then wait for more.
    pub fn is_idle(&self) -> bool {
        self.status() == StreamStatus::Done && self.chunks.is_empty() && !self.is_closed
    }
}
