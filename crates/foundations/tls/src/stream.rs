//! A connection with or without TLS.

use std::io;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;
use tokio_util::io::poll_read_buf;

/// Bytes that are read at once below TLS. rustls asks for 4 KiB at a time, so that a record would need several system
/// calls.
const AHEAD_BYTES: usize = 64 << 10;

/// A stream that first repeats bytes that were already read.
#[derive(Debug)]
pub struct Rewound<S> {
    /// Occupies no memory while it is empty.
    unread: BytesMut,
    reads_ahead: bool,
    /// Whether the last read filled the buffer of the caller.
    expects_more: bool,
    stream: S,
}

impl<S> Rewound<S> {
    pub(crate) fn new(first: Option<u8>, stream: S) -> Self {
        Self { unread: first.as_slice().into(), reads_ahead: false, expects_more: false, stream }
    }

    /// Reads more than the caller asks for. For the stream below TLS.
    pub(crate) fn read_ahead(self) -> Self {
        Self { reads_ahead: true, ..self }
    }

    /// Whether another read will probably not wait.
    fn has_more(&self) -> bool {
        self.expects_more || !self.unread.is_empty()
    }
}

/// A connection with or without TLS.
#[derive(Debug)]
pub enum Stream<S> {
    /// Without TLS.
    Plain(Rewound<S>),
    /// With TLS.
    Tls(Box<TlsStream<Rewound<S>>>),
}

impl<S> Stream<S> {
    /// A connection without TLS.
    pub fn plain(stream: S) -> Self {
        Self::Plain(Rewound::new(None, stream))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Rewound<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.unread.is_empty() {
            // Most messages fit into the buffer of the caller.
            if !mem::take(&mut this.expects_more) {
                ready!(Pin::new(&mut this.stream).poll_read(cx, buffer))?;
                this.expects_more = this.reads_ahead && buffer.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            let mut unread = BytesMut::with_capacity(AHEAD_BYTES);
            ready!(poll_read_buf(Pin::new(&mut this.stream), cx, &mut unread))?;
            this.unread = unread;
        }
        let count = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread[..count]);
        this.unread.advance(count);
        if this.unread.is_empty() {
            this.unread = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => read_records(stream, cx, buffer),
        }
    }
}

/// A read of a TLS stream returns one record at most. Continues while others have arrived, so that the caller handles
/// them together.
fn read_records<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut TlsStream<Rewound<S>>,
    cx: &mut Context<'_>,
    buffer: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    let start = buffer.filled().len();
    loop {
        let before = buffer.filled().len();
        let read = Pin::new(&mut *stream).poll_read(cx, buffer);
        if !matches!(read, Poll::Ready(Ok(()))) && start < before {
            // The next read reports the error again, or waits for the rest of the record.
            return Poll::Ready(Ok(()));
        }
        let has_more = stream.get_ref().0.has_more() && buffer.remaining() > 0;
        if !has_more || before == buffer.filled().len() {
            return read;
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Rewound<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
