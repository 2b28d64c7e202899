//! Drives one connection between two nodes. One task reads, dispatches and writes.
//!
//! The task reads before it writes, so that immediate replies leave in the same iteration without
//! waking a task. Payloads are slices of the read buffer: a small payload that is kept for long
//! retains up to [`READ_BYTES`], so copy it. Start at [`Connection::run`] and
//! [`Connection::serve`].

use std::future::poll_fn;
use std::io;
use std::mem;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use crate::frame::Header;
use crate::outbox::{Batch, CallError, Outbox, Taken};
use crate::status::LastReceived;

/// Size of a read buffer.
const READ_BYTES: usize = 64 * 1024;
/// A new buffer is allocated if less space than this remains.
const READ_ROOM_MIN: usize = 4 * 1024;
/// The length in a header cannot be trusted, so the memory for a larger frame is reserved only after this much of it
/// has arrived.
const READ_AHEAD_BYTES_MAX: usize = 1024 * 1024;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ended {
    #[error("closed by the peer")]
    ByPeer,
    #[error("closed by this node")]
    Here,
    #[error("connection failed: {0}")]
    Failed(#[from] io::Error),
    #[error("a frame of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    #[error("protocol violation: {0}")]
    Violation(&'static str),
}

/// An established connection after the handshake.
pub(crate) struct Connection<S> {
    pub stream: S,
    pub outbox: Arc<Outbox>,
    pub heard: Arc<LastReceived>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Runs a connection that this node has opened, until it ends. `on_frame` receives the frames in order, except
    /// those that report a missing response, which fail their calls.
    pub async fn run(self, mut on_frame: impl FnMut(Header, Bytes) -> Result<(), &'static str>) -> Ended {
        let outbox = Arc::clone(&self.outbox);
        let on_frame = |header: Header, payload| match CallError::of_missing_response(header) {
            Some(error) => {
                outbox.answered(header.correlation, Err(error));
                Ok(())
            }
            None => on_frame(header, payload),
        };
        self.drive(Side::Calling, on_frame).await
    }

    /// Runs a connection that the peer has opened, until it ends. `on_frame` receives all frames in order.
    ///
    /// Reading pauses while the responses exceed the limit of the queue. A peer that does not read them then shows no
    /// sign of life, and loses the connection like any silent peer.
    pub async fn serve(self, on_frame: impl FnMut(Header, Bytes) -> Result<(), &'static str>) -> Ended {
        self.drive(Side::Responding, on_frame).await
    }

    async fn drive(self, side: Side, on_frame: impl FnMut(Header, Bytes) -> Result<(), &'static str>) -> Ended {
        let mut driver =
            Driver { connection: self, side, read: BytesMut::new(), batch: Batch::default(), is_full: false, on_frame };
        poll_fn(|cx| driver.poll(cx)).await
    }
}

/// The role of this node in a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Calling,
    Responding,
}

struct Driver<S, F> {
    connection: Connection<S>,
    side: Side,
    read: BytesMut,
    batch: Batch,
    /// Whether the stream accepted no more data.
    is_full: bool,
    on_frame: F,
}

impl<S, F> Driver<S, F>
where
    S: AsyncRead + AsyncWrite + Unpin,
    F: FnMut(Header, Bytes) -> Result<(), &'static str>,
{
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Ended> {
        if !self.connection.outbox.mark_awake(cx.waker()) {
            return Poll::Ready(Ended::Here);
        }
        loop {
            let was_paused = self.is_paused();
            let read = if was_paused { Poll::Pending } else { self.poll_read(cx) };
            if let Poll::Ready(Err(ended)) = read {
                return Poll::Ready(ended);
            }
            if let Poll::Ready(ended) = self.poll_write(cx) {
                return Poll::Ready(ended);
            }
            let resumes = was_paused && !self.is_paused();
            if read.is_pending() && !resumes {
                return Poll::Pending;
            }
        }
    }

    /// Whether reading waits for room in the queue. The calling side always reads, or the two could wait for each other.
    fn is_paused(&self) -> bool {
        self.side == Side::Responding && self.connection.outbox.is_overfull()
    }

    /// Reads once and dispatches the complete frames.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Ended>> {
        if self.read.capacity() - self.read.len() < READ_ROOM_MIN {
            self.read.reserve(READ_BYTES);
        }
        let count = {
            let read = pin!(self.connection.stream.read_buf(&mut self.read));
            ready!(read.poll(cx))?
        };
        if count == 0 {
            return Poll::Ready(Err(Ended::ByPeer));
        }
        self.connection.outbox.note_life();
        self.connection.heard.now();
        Poll::Ready(self.dispatch_frames())
    }

    fn dispatch_frames(&mut self) -> Result<(), Ended> {
        let bytes_max = self.connection.outbox.payload_bytes_max();
        while let Some(header) = self.read.first_chunk::<{ Header::LENGTH }>() {
            let header = Header::decode(header).ok_or(Ended::Violation("unknown frame type"))?;
            let bytes = header.length as usize;
            if bytes > bytes_max {
                return Err(Ended::TooLarge { bytes, bytes_max });
            }
            let whole = Header::LENGTH + bytes;
            if self.read.len() < whole {
                let missing = whole - self.read.len();
                // A buffer that grows is copied, and needs its memory twice meanwhile. A large frame therefore gets its
                // final size in one step, with the room that the last read needs.
                let is_arriving = self.read.len() >= READ_AHEAD_BYTES_MAX;
                self.read.reserve(if is_arriving {
                    missing + READ_ROOM_MIN
                } else {
                    missing.min(READ_AHEAD_BYTES_MAX)
                });
                break;
            }
            self.read.advance(Header::LENGTH);
            let payload = self.read.split_to(bytes).freeze();
            if bytes > READ_AHEAD_BYTES_MAX {
                // Otherwise the connection would reuse the buffer of its largest frame for ever.
                self.read = BytesMut::from(&self.read[..]);
            }
            (self.on_frame)(header, payload).map_err(Ended::Violation)?;
        }
        Ok(())
    }

    /// Writes until the queue is empty or the stream blocks. Ready only when the connection ends.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Ended> {
        loop {
            if self.batch.is_empty() {
                match self.connection.outbox.take(&mut self.batch) {
                    Taken::Frames => {}
                    Taken::Nothing => return self.poll_flush(cx),
                    Taken::Closed => return Poll::Ready(Ended::Here),
                }
            }
            self.connection.outbox.take_ping(&mut self.batch);
            let stream = Pin::new(&mut self.connection.stream);
            match self.batch.poll_write(stream, cx) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(error.into()),
                Poll::Pending => {
                    self.is_full = true;
                    return Poll::Pending;
                }
            }
            self.note_room();
        }
    }

    /// Sends what the stream has accepted but not sent: TLS encrypts more than the socket takes. Ready only when the
    /// connection ends.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Ended> {
        match Pin::new(&mut self.connection.stream).poll_flush(cx) {
            Poll::Ready(Ok(())) => self.note_room(),
            Poll::Ready(Err(error)) => return Poll::Ready(error.into()),
            Poll::Pending => self.is_full = true,
        }
        Poll::Pending
    }

    /// The peer acknowledged data if that made room for more. It may send nothing else while a large frame is on its
    /// way.
    fn note_room(&mut self) {
        if mem::take(&mut self.is_full) {
            self.connection.outbox.note_life();
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::time::Instant;

    use tokio::io::{BufWriter, DuplexStream};
    use tokio::task::yield_now;

    use super::*;
    use crate::frame::Kind;
    use crate::outbox::Limits;

    const SILENT_TICKS_MAX: u32 = 10;
    /// What the peer reads per heartbeat.
    const READ_PER_TICK: usize = 4 * 1024;

    /// A connection to a peer that is slow to read, and the peer's end of it.
    fn connect() -> (Arc<Outbox>, DuplexStream) {
        connect_through(|stream| stream)
    }

    fn connect_through<S>(wrap: impl FnOnce(DuplexStream) -> S) -> (Arc<Outbox>, DuplexStream)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let outbox = Outbox::new(Limits { payload_bytes_max: 1 << 20, queue_bytes_max: 8 << 20 });
        outbox.open();
        let (stream, peer) = tokio::io::duplex(READ_PER_TICK);
        let connection = Connection {
            stream: wrap(stream),
            outbox: Arc::clone(&outbox),
            heard: Arc::new(LastReceived::new(Instant::now())),
        };
        tokio::spawn(connection.run(|_, _| Ok(())));
        (outbox, peer)
    }

    /// One heartbeat interval. The tests count ticks and do not depend on a clock.
    async fn tick(outbox: &Outbox) {
        outbox.tick(true, SILENT_TICKS_MAX);
        yield_now().await;
    }

    /// Reads for some ticks. Returns what arrived.
    async fn read_slowly(outbox: &Outbox, peer: &mut DuplexStream, ticks: u32) -> Vec<u8> {
        let mut received = Vec::new();
        for _ in 0..ticks {
            tick(outbox).await;
            let mut part = [0; READ_PER_TICK];
            let count = peer.read(&mut part).await.unwrap();
            received.extend_from_slice(&part[..count]);
        }
        received
    }

    fn kinds(mut received: &[u8]) -> Vec<Kind> {
        let mut kinds = Vec::new();
        while let Some(header) = received.first_chunk::<{ Header::LENGTH }>() {
            let header = Header::decode(header).unwrap();
            kinds.push(header.kind);
            let whole = Header::LENGTH + header.length as usize;
            received = received.get(whole..).unwrap_or_default();
        }
        kinds
    }

    #[tokio::test(flavor = "current_thread")]
    async fn a_peer_that_receives_a_large_frame_is_alive_although_it_sends_nothing() {
        let (outbox, mut peer) = connect();
        outbox.send(0, Bytes::from(vec![0; 1 << 20])).unwrap();
        read_slowly(&outbox, &mut peer, 5 * SILENT_TICKS_MAX).await;
        assert!(outbox.is_open(), "the peer still receives the frame");
        // What the stream accepts after the last read is another sign of life.
        for _ in 0..SILENT_TICKS_MAX + 3 {
            tick(&outbox).await;
        }
        assert!(!outbox.is_open(), "the peer receives nothing more");
    }

    #[tokio::test(flavor = "current_thread")]
    async fn frames_do_not_stay_in_the_buffer_of_the_stream() {
        let (outbox, mut peer) = connect_through(BufWriter::new);
        outbox.send(0, Bytes::from_static(b"first")).unwrap();
        let mut received = [0; Header::LENGTH + 5];
        peer.read_exact(&mut received).await.unwrap();
        assert!(received.ends_with(b"first"));
    }

    #[tokio::test(flavor = "current_thread")]
    async fn pings_overtake_queued_frames() {
        let (outbox, mut peer) = connect();
        for bytes in [100, 20_000, 100, 100, 20_000, 100] {
            for _ in 0..10 {
                outbox.send(0, Bytes::from(vec![0; bytes])).unwrap();
            }
        }
        let received = read_slowly(&outbox, &mut peer, 200).await;
        let kinds = kinds(&received);
        let messages = kinds.iter().filter(|kind| **kind == Kind::Message);
        assert_eq!(messages.count(), 60, "no frame is damaged");
        let first = kinds.iter().position(|kind| *kind == Kind::Ping).unwrap();
        assert!(first <= 12, "{first} frames arrived before the first ping");
    }
}
