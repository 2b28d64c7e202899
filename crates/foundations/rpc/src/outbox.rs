//! The send queue of one connection, and its pending calls.
//!
//! Senders copy small frames into the buffer that the connection writes next. A message therefore
//! costs one short lock and no allocation, and all queued frames leave in one write. Large payloads
//! are queued by reference. [`crate::connection`] performs the writes. Start at [`Outbox::send`]
//! and [`Outbox::call`].

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use abide_clock::Instant;
use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use tokio::sync::oneshot;

use crate::frame::{ERROR_DROPPED, ERROR_NO_ROOM, ERROR_REFUSED, ERROR_TOO_LARGE, Header, Kind};

/// Larger payloads are queued by reference. For smaller ones, copying is cheaper than writing
/// another slice.
const COPY_BYTES_MAX: usize = 16 * 1024;
/// Larger buffers are released after a burst. Also the maximum size of a chunk of small frames, so
/// that a ping does not have to wait for many of them.
const BUFFER_KEPT_BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of slices per vectored write.
const SLICES_MAX: usize = 64;
/// A busy connection sends a ping after this many ticks, to read the clock of the peer.
const BUSY_TICKS_MAX: u32 = 5;

/// The number of the last connection of this process.
static LAST_CONNECTION: AtomicU64 = AtomicU64::new(0);

/// Why a message was not sent. It never left this node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The node is not connected.
    #[error("the node is not connected")]
    Unreachable,
    /// The send queue of the node is full: retry later.
    #[error("the send queue is full")]
    Full,
    /// The payload exceeds the maximum frame size.
    #[error("a payload of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// Size of the payload.
        bytes: usize,
        /// The limit, which is equal on all nodes.
        bytes_max: usize,
    },
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// Not executed: the node is not connected.
    #[error("the node is not connected")]
    Unreachable,
    /// Not executed: the send queue of the node is full.
    #[error("the send queue is full")]
    Full,
    /// Not executed: the payload exceeds the maximum frame size.
    #[error("a payload of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// Size of the payload.
        bytes: usize,
        /// The limit, which is equal on all nodes.
        bytes_max: usize,
    },
    /// Not executed: the other node rejected the call for this reason.
    #[error("refused: {0}")]
    Refused(String),
    /// Outcome unknown: the connection broke.
    #[error("the connection closed before the response arrived")]
    Broken,
    /// Outcome unknown: the handler dropped the call.
    #[error("the node dropped the call without a response")]
    Dropped,
    /// Outcome unknown: the handler responded while the send queue of its node was full.
    #[error("the node has no room for the response in its send queue")]
    NoRoomForResponse,
    /// Outcome unknown: the response of the handler exceeds the maximum frame size.
    #[error("the response exceeds the maximum message size")]
    ResponseTooLarge,
    /// Outcome unknown: the deadline expired.
    #[error("the call timed out")]
    TimedOut,
}

impl CallError {
    /// The error that a frame reports, if it stands in for a response that the other node could not send.
    pub(crate) fn of_missing_response(header: Header) -> Option<Self> {
        match (header.kind, header.service) {
            (Kind::Error, ERROR_DROPPED) => Some(Self::Dropped),
            (Kind::Error, ERROR_NO_ROOM) => Some(Self::NoRoomForResponse),
            (Kind::Error, ERROR_TOO_LARGE) => Some(Self::ResponseTooLarge),
            _ => None,
        }
    }
}

impl From<SendError> for CallError {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Unreachable => Self::Unreachable,
            SendError::Full => Self::Full,
            SendError::TooLarge { bytes, bytes_max } => Self::TooLarge { bytes, bytes_max },
        }
    }
}

type Answer = Result<Bytes, CallError>;

/// The send queue of one connection. A link reuses it across reconnections. It rejects messages
/// while it is closed.
pub(crate) struct Outbox {
    state: Mutex<State>,
    limits: Limits,
    /// The correlation ID of a ping is the time since then, in microseconds.
    created: Instant,
    /// Whether the peer showed a sign of life since the last tick.
    heard: AtomicBool,
    /// Whether a ping must be sent before all other frames.
    ping: AtomicBool,
    /// Number of consecutive ticks without a sign of life.
    silent_ticks: AtomicU32,
}

/// Limits of one connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub payload_bytes_max: usize,
    pub queue_bytes_max: usize,
}

/// Invariant: `bytes` is the size of the queued frames and of those being written.
#[derive(Default)]
struct State {
    open: bool,
    /// Identifies the current or last connection.
    connection: u64,
    /// Complete chunks to write before `staging`.
    chunks: VecDeque<Chunk>,
    staging: Vec<u8>,
    bytes: usize,
    /// Whether a frame other than a ping was queued since the last tick.
    wrote: bool,
    /// Number of ticks since the last ping.
    busy_ticks: u32,
    waker: Option<Waker>,
    /// Whether the connection task sleeps and must be woken for the next frame.
    armed: bool,
    correlation_last: u64,
    /// By correlation.
    waiting: BTreeMap<u64, oneshot::Sender<Answer>>,
}

/// Bytes to write.
struct Chunk {
    bytes: Bytes,
    /// Whether the next chunk starts with a new frame.
    ends_frame: bool,
}

/// The result of [`Outbox::take`].
pub(crate) enum Taken {
    Frames,
    Nothing,
    Closed,
}

impl Outbox {
    pub fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            limits,
            created: abide_clock::now(),
            heard: AtomicBool::new(false),
            ping: AtomicBool::new(false),
            silent_ticks: AtomicU32::new(0),
        })
    }

    /// The size of the queued frames.
    pub fn queued_bytes(&self) -> usize {
        self.state.lock().bytes
    }

    /// Whether the queued frames exceed the limit of the queue.
    pub fn is_overfull(&self) -> bool {
        self.queued_bytes() > self.limits.queue_bytes_max
    }

    /// Called when a connection is established. Starts to accept frames.
    pub fn open(&self) {
        self.heard.store(true, Ordering::Relaxed);
        self.silent_ticks.store(0, Ordering::Relaxed);
        self.ping.store(false, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.open = true;
        state.connection = LAST_CONNECTION.fetch_add(1, Ordering::Relaxed) + 1;
        state.bytes = 0;
    }

    /// Closes the connection. Discards queued frames and fails pending calls.
    pub fn close(&self) {
        let (waiting, waker) = {
            let mut state = self.state.lock();
            state.open = false;
            state.chunks.clear();
            state.staging = Vec::new();
            (mem::take(&mut state.waiting), state.waker.take())
        };
        for answer in waiting.into_values() {
            let _ = answer.send(Err(CallError::Broken));
        }
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub fn is_open(&self) -> bool {
        self.state.lock().open
    }

    /// Identifies the current connection; `None` while there is none.
    pub fn connection(&self) -> Option<u64> {
        let state = self.state.lock();
        state.open.then_some(state.connection)
    }

    /// Queues a message.
    pub fn send(&self, service: u8, payload: Bytes) -> Result<(), SendError> {
        let mut state = self.state.lock();
        self.check(&state, payload.len())?;
        let waker = state.push(Kind::Message, service, 0, payload);
        drop(state);
        wake(waker);
        Ok(())
    }

    /// Queues a call. Await the response with [`Waiting::answer`]. Dropping [`Waiting`] abandons
    /// the call.
    pub fn call(self: &Arc<Self>, service: u8, payload: Bytes) -> Result<Waiting, SendError> {
        let mut state = self.state.lock();
        self.check(&state, payload.len())?;
        state.correlation_last += 1;
        let correlation = state.correlation_last;
        let (sender, answer) = oneshot::channel();
        state.waiting.insert(correlation, sender);
        let waker = state.push(Kind::Call, service, correlation, payload);
        drop(state);
        wake(waker);
        Ok(Waiting { outbox: Arc::clone(self), correlation, answer })
    }

    /// Queues a response. One that does not fit fails its call, because a missing response would look like a slow one.
    ///
    /// The connection stays open, because a few large responses can fill the queue of a healthy peer. For example, a
    /// node that catches up can ask for three records of 30 MB at once. Errors are therefore queued even beyond the
    /// limit. Their number is bounded, because the connection reads no calls while the queue [`Self::is_overfull`].
    pub fn answer(&self, kind: Kind, service: u8, correlation: u64, payload: Bytes) {
        let mut state = self.state.lock();
        if !state.open {
            return;
        }
        let waker = if kind == Kind::Error || self.has_room(&state, payload.len()) {
            state.push(kind, service, correlation, payload)
        } else if kind == Kind::Reply {
            state.push(Kind::Error, ERROR_NO_ROOM, correlation, Bytes::new())
        } else {
            // A pong is not needed, because the queued frames are signs of life too.
            None
        };
        drop(state);
        wake(waker);
    }

    fn give(&self, correlation: u64, answer: Answer) {
        let (kind, code, payload) = match answer {
            Ok(payload) if payload.len() <= self.limits.payload_bytes_max => (Kind::Reply, 0, payload),
            Ok(payload) => {
                tracing::error!(bytes = payload.len(), "response exceeds the maximum frame size");
                (Kind::Error, ERROR_TOO_LARGE, Bytes::new())
            }
            Err(CallError::Refused(reason)) => (Kind::Error, ERROR_REFUSED, Bytes::from(reason)),
            Err(_) => (Kind::Error, ERROR_DROPPED, Bytes::new()),
        };
        self.answer(kind, code, correlation, payload);
    }

    /// The maximum payload size of a frame.
    pub fn payload_bytes_max(&self) -> usize {
        self.limits.payload_bytes_max
    }

    /// Passes a response to its pending call. Responses to abandoned calls are dropped.
    pub fn answered(&self, correlation: u64, answer: Answer) {
        let sender = self.state.lock().waiting.remove(&correlation);
        if let Some(sender) = sender {
            let _ = sender.send(answer);
        }
    }

    fn check(&self, state: &State, bytes: usize) -> Result<(), SendError> {
        let bytes_max = self.limits.payload_bytes_max;
        if bytes > bytes_max {
            return Err(SendError::TooLarge { bytes, bytes_max });
        }
        if !state.open {
            return Err(SendError::Unreachable);
        }
        if !self.has_room(state, bytes) {
            return Err(SendError::Full);
        }
        Ok(())
    }

    /// An empty queue has room for any payload. Otherwise a payload of maximum size could never be sent.
    fn has_room(&self, state: &State, bytes: usize) -> bool {
        state.bytes == 0 || state.bytes + bytes <= self.limits.queue_bytes_max
    }

    /// Records a sign of life: the peer sent data, or made room for more by acknowledging some.
    pub fn note_life(&self) {
        self.heard.store(true, Ordering::Relaxed);
    }

    /// Called once per heartbeat interval. Sends a ping if the connection is idle or the peer is
    /// silent, and closes it if the peer was silent for too long.
    ///
    /// Counts ticks instead of time, so that a process that was suspended does not treat its peers
    /// as silent.
    pub fn tick(&self, pings: bool, silent_ticks_max: u32) {
        let silent = if self.heard.swap(false, Ordering::Relaxed) {
            self.silent_ticks.store(0, Ordering::Relaxed);
            0
        } else {
            self.silent_ticks.fetch_add(1, Ordering::Relaxed) + 1
        };
        if silent > silent_ticks_max {
            self.close();
            return;
        }
        if !pings {
            return;
        }
        let mut state = self.state.lock();
        let wrote = mem::take(&mut state.wrote);
        state.busy_ticks = state.busy_ticks.saturating_add(1);
        let is_busy = wrote && silent == 0 && state.busy_ticks < BUSY_TICKS_MAX;
        if !state.open || is_busy || self.ping.swap(true, Ordering::Relaxed) {
            return;
        }
        state.busy_ticks = 0;
        state.bytes += Header::LENGTH;
        let waker = state.disarm();
        drop(state);
        wake(waker);
    }

    /// Called when the connection task runs and need not be woken for frames. Returns false if the
    /// connection was closed.
    pub fn mark_awake(&self, waker: &Waker) -> bool {
        let mut state = self.state.lock();
        state.armed = false;
        match &mut state.waker {
            Some(known) => known.clone_from(waker),
            none => *none = Some(waker.clone()),
        }
        state.open
    }

    /// Releases what `batch` has written and refills it with all queued frames.
    pub fn take(&self, batch: &mut Batch) -> Taken {
        let mut state = self.state.lock();
        state.bytes = state.bytes.saturating_sub(mem::take(&mut batch.written));
        if !state.open {
            return Taken::Closed;
        }
        let pings = self.ping.load(Ordering::Relaxed);
        if state.chunks.is_empty() && state.staging.is_empty() && !pings {
            state.armed = true;
            return Taken::Nothing;
        }
        batch.fill(&mut state);
        Taken::Frames
    }

    /// Inserts a due ping into `batch`.
    pub fn take_ping(&self, batch: &mut Batch) {
        if self.ping.load(Ordering::Relaxed) && self.ping.swap(false, Ordering::Relaxed) {
            let micros = (abide_clock::now() - self.created).as_micros();
            batch.insert_ping(u64::try_from(micros).unwrap_or(u64::MAX));
        }
    }

    /// When the ping with this correlation ID was sent.
    pub fn pinged_at(&self, correlation: u64) -> Option<Instant> {
        self.created.checked_add(Duration::from_micros(correlation))
    }
}

impl State {
    /// Queues a frame. The caller wakes the connection task after it releases the lock.
    fn push(&mut self, kind: Kind, service: u8, correlation: u64, payload: Bytes) -> Option<Waker> {
        let header = Header {
            length: u32::try_from(payload.len()).expect("payload sizes are limited"),
            kind,
            service,
            correlation,
        };
        self.staging.extend_from_slice(&header.encode());
        self.bytes += Header::LENGTH + payload.len();
        if payload.len() <= COPY_BYTES_MAX {
            self.staging.extend_from_slice(&payload);
            if self.staging.len() > BUFFER_KEPT_BYTES_MAX {
                self.push_staging(true);
            }
        } else {
            self.push_staging(false);
            self.chunks.push_back(Chunk { bytes: payload, ends_frame: true });
        }
        self.wrote = true;
        self.disarm()
    }

    fn push_staging(&mut self, ends_frame: bool) {
        let bytes = Bytes::from(mem::take(&mut self.staging));
        self.chunks.push_back(Chunk { bytes, ends_frame });
    }

    /// The connection task, if it sleeps and must be woken.
    fn disarm(&mut self) -> Option<Waker> {
        if mem::take(&mut self.armed) { self.waker.clone() } else { None }
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// A pending call.
pub(crate) struct Waiting {
    outbox: Arc<Outbox>,
    correlation: u64,
    answer: oneshot::Receiver<Answer>,
}

impl Waiting {
    pub async fn answer(mut self) -> Answer {
        (&mut self.answer).await.unwrap_or(Err(CallError::Broken))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.outbox.state.lock().waiting.remove(&self.correlation);
    }
}

/// The frames that a connection is writing.
#[derive(Default)]
pub(crate) struct Batch {
    chunks: VecDeque<Chunk>,
    /// Whether the last written byte is inside a frame that continues in `chunks`.
    in_frame: bool,
    tail: Vec<u8>,
    tail_written: usize,
    /// The number of bytes written since the last [`Outbox::take`].
    written: usize,
}

impl Batch {
    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.tail_written == self.tail.len()
    }

    fn fill(&mut self, state: &mut State) {
        self.tail.clear();
        self.tail_written = 0;
        if self.tail.capacity() > BUFFER_KEPT_BYTES_MAX {
            self.tail = Vec::new();
        }
        mem::swap(&mut self.chunks, &mut state.chunks);
        mem::swap(&mut self.tail, &mut state.staging);
    }

    /// Inserts a ping before all frames of which nothing has been written.
    fn insert_ping(&mut self, correlation: u64) {
        let header = Header { length: 0, kind: Kind::Ping, service: 0, correlation };
        if self.chunks.is_empty() && self.tail_written > 0 {
            self.tail.extend_from_slice(&header.encode());
            return;
        }
        let ends = self.chunks.iter().position(|chunk| chunk.ends_frame);
        let before = ends.filter(|_| self.in_frame).map_or(0, |end| end + 1);
        let ping = Chunk { bytes: Bytes::copy_from_slice(&header.encode()), ends_frame: true };
        self.chunks.insert(before, ping);
    }

    /// Writes once, as much as the stream accepts.
    pub fn poll_write(&mut self, stream: Pin<&mut impl AsyncWrite>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let tail = &self.tail[self.tail_written..];
        let written = if self.chunks.is_empty() {
            ready!(stream.poll_write(cx, tail))?
        } else {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let pieces = self.chunks.iter().map(|chunk| &chunk.bytes[..]);
            let count =
                slices.iter_mut().zip(pieces.chain([tail])).map(|(slice, piece)| *slice = IoSlice::new(piece)).count();
            ready!(stream.poll_write_vectored(cx, &slices[..count]))?
        };
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        self.advance(written);
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, mut count: usize) {
        self.written += count;
        while let Some(chunk) = self.chunks.front_mut() {
            if count < chunk.bytes.len() {
                chunk.bytes.advance(count);
                self.in_frame |= count > 0;
                return;
            }
            count -= chunk.bytes.len();
            self.in_frame = !chunk.ends_frame;
            self.chunks.pop_front();
        }
        self.tail_written += count;
    }
}

/// The recipient of a call's response.
pub(crate) enum Return {
    Remote { outbox: Arc<Outbox>, correlation: u64 },
    Local(oneshot::Sender<Answer>),
}

impl Return {
    pub fn give(self, answer: Answer) {
        match self {
            Self::Local(sender) => {
                let _ = sender.send(answer);
            }
            Self::Remote { outbox, correlation } => outbox.give(correlation, answer),
        }
    }
}
