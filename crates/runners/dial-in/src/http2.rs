//! HTTP/2 as all three parties use it: settings, pings and bodies. Start at [`connect`].

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use abide_clock::{sleep, timeout};
use bytes::{Bytes, BytesMut};
use futures::future::OptionFuture;
use h2::client::SendRequest;
use h2::server::SendResponse;
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http::{Request, Response, StatusCode, Uri};
use tokio::io::{AsyncRead, AsyncWrite};

/// The most bytes of one stream that wait in a party for the next one.
const STREAM_WINDOW: u32 = 256 << 10;
/// Connections have the largest window, so that the streams of a slow runner cannot block the others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
const HEADERS_BYTES_MAX: u32 = 64 << 10;
/// The settings of both roles, whose builders share no trait.
macro_rules! configured {
    ($builder:expr) => {{
        let mut builder = $builder;
        builder.initial_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        builder.max_send_buffer_size(STREAM_WINDOW as usize).max_header_list_size(HEADERS_BYTES_MAX);
        // Resets are routine here: they withdraw claims and abort attempts.
        builder.max_pending_accept_reset_streams(usize::MAX).max_local_error_reset_streams(None);
        if abide_clock::simulated::is_active() {
            // The library measures this time with the real clock, which must not influence a simulation.
            builder.reset_stream_duration(Duration::from_secs(86_400));
        }
        builder
    }};
}

pub(crate) fn server() -> h2::server::Builder {
    configured!(h2::server::Builder::new())
}

/// Starts a client, and waits for the settings of the server, which include its limit on streams.
pub(crate) async fn connect<S>(stream: S) -> Result<(SendRequest<Bytes>, h2::client::Connection<S>), h2::Error>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut builder = configured!(h2::client::Builder::new());
    let (sender, mut connection) = builder.enable_push(false).initial_max_send_streams(0).handshake(stream).await?;
    poll_fn(|cx| match Pin::new(&mut connection).poll(cx) {
        Poll::Ready(ended) => Poll::Ready(ended.and(Err(h2::Error::from(Reason::REFUSED_STREAM)))),
        Poll::Pending if sender.current_max_send_streams() > 0 => Poll::Ready(Ok(())),
        Poll::Pending => Poll::Pending,
    })
    .await?;
    Ok((sender, connection))
}

/// Drives a connection, but lets the other ready tasks run before each poll.
///
/// Tokio runs a woken task next, so each message would get a write of its own. The other streams often have their
/// messages ready too, because one read or one commit has woken them all.
pub(crate) async fn batched<T>(connection: impl Future<Output = T>) -> T {
    let mut connection = pin!(connection);
    let mut has_yielded = false;
    poll_fn(|cx| {
        has_yielded = !has_yielded;
        if has_yielded {
            std::task::ready!(pin!(tokio::task::yield_now()).poll(cx));
        }
        connection.as_mut().poll(cx)
    })
    .await
}

/// Whether a connection takes no further requests.
pub(crate) fn has_ended(requests: &SendRequest<Bytes>) -> bool {
    matches!(requests.clone().poll_ready(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
}

/// Sends a ping after each `interval`, and returns when one is not answered within `patience`.
pub(crate) async fn until_silent(pings: Option<PingPong>, interval: Duration, patience: Duration) {
    let mut pings = pings.expect("nothing else sends pings");
    loop {
        sleep(interval).await;
        if !matches!(timeout(patience, pings.ping(Ping::opaque())).await, Ok(Ok(_))) {
            return;
        }
    }
}

/// Sends a ping after each `interval`, and reports when its answer is overdue by as long, and when it then arrives.
/// Returns only when an answer has been overdue for `patience`.
pub(crate) async fn watch_silence(
    pings: Option<PingPong>,
    interval: Duration,
    patience: Option<Duration>,
    set_silent: impl Fn(bool),
) {
    let mut pings = pings.expect("nothing else sends pings");
    loop {
        sleep(interval).await;
        let mut pong = pin!(pings.ping(Ping::opaque()));
        if timeout(interval, &mut pong).await.is_err() {
            set_silent(true);
            tokio::select! {
                biased;
                _ = pong => set_silent(false),
                Some(()) = OptionFuture::from(patience.map(sleep)) => return,
            }
        }
    }
}

/// A URL with this path. No party reads the host.
pub(crate) fn url(path: &str) -> Uri {
    Uri::try_from(format!("http://localhost{path}")).unwrap_or_default()
}

pub(crate) fn get(path: &str) -> Request<()> {
    let mut request = Request::new(());
    *request.uri_mut() = url(path);
    request
}

/// Responds without a body. The client may have left, which needs no handling.
pub(crate) fn reply(respond: &mut SendResponse<Bytes>, status: StatusCode) {
    let mut response = Response::new(());
    *response.status_mut() = status;
    let _ = respond.send_response(response, true);
}

/// Reads a body line by line.
pub(crate) struct Lines {
    body: RecvStream,
    buffer: BytesMut,
    line_bytes_max: usize,
}

impl Lines {
    pub(crate) fn new(body: RecvStream, line_bytes_max: usize) -> Self {
        Self { body, buffer: BytesMut::new(), line_bytes_max }
    }

    /// The next line. `None` at the end of the body, after an error, or if the line is too long.
    pub(crate) async fn next<T: serde::de::DeserializeOwned>(&mut self) -> Option<T> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                return serde_json::from_slice(&self.buffer.split_to(end + 1)).ok();
            }
            let data = self.body.data().await?.ok().filter(|_| self.buffer.len() <= self.line_bytes_max)?;
            self.body.flow_control().release_capacity(data.len()).ok()?;
            self.buffer.extend_from_slice(&data);
        }
    }
}

/// Sends a value as one line of JSON.
pub(crate) async fn send_line(to: &mut SendStream<Bytes>, value: &impl serde::Serialize) -> Result<(), h2::Error> {
    let mut line = serde_json::to_vec(value).map_err(|_| Reason::INTERNAL_ERROR)?;
    line.push(b'\n');
    send(to, line.into(), false).await
}

/// Sends data as fast as the receiver takes it. The data of two calls never shares a frame, as the Python SDK requires.
pub(crate) async fn send(to: &mut SendStream<Bytes>, mut data: Bytes, is_last: bool) -> Result<(), h2::Error> {
    loop {
        to.reserve_capacity(data.len());
        while to.capacity() == 0 && !data.is_empty() {
            poll_fn(|cx| to.poll_capacity(cx)).await.ok_or(Reason::STREAM_CLOSED)??;
        }
        let piece = data.split_to(to.capacity().min(data.len()));
        to.send_data(piece, is_last && data.is_empty())?;
        if data.is_empty() {
            return Ok(());
        }
    }
}

/// Waits until the receiver resets a stream, or the connection ends.
pub(crate) async fn until_reset(stream: &mut SendStream<Bytes>) {
    let _ = poll_fn(|cx| stream.poll_reset(cx)).await;
}

/// The next data of a body; `None` at its end. The caller has to release the data's share of the window.
pub(crate) async fn receive(from: &mut RecvStream) -> Result<Option<Bytes>, h2::Error> {
    match from.data().await.transpose() {
        // A server that has completed its response may reset the request with NO_ERROR.
        Err(error) if error.is_reset() && error.reason() == Some(Reason::NO_ERROR) => Ok(None),
        received => received,
    }
}

/// Reads a whole body as a protobuf message. `None` if it breaks, is invalid or has more than `bytes_max`.
pub(crate) async fn receive_message<T: prost::Message + Default>(mut body: RecvStream, bytes_max: usize) -> Option<T> {
    let mut collected = BytesMut::new();
    while let Some(data) = receive(&mut body).await.ok()? {
        if collected.len() + data.len() > bytes_max {
            return None;
        }
        collected.extend_from_slice(&data);
        body.flow_control().release_capacity(data.len()).ok()?;
    }
    T::decode(collected.freeze()).ok()
}
