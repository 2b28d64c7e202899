//! Byte streams between the hosts, with the properties of TCP connections. `abide_rpc::Fabric` uses
//! them instead of sockets.
//!
//! Bytes arrive in order and after a delay. While a direction is cut, they wait. When a process ends,
//! the other end of its streams is closed as soon as a packet can reach it. Start at
//! [`Streams::listen`] and [`Streams::dialer`].

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use abide_clock::{Instant, Sleep, now, sleep_until};
use abide_rpc::{Dialer, Dialing, Stream};
use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

use super::hosts::HostId;
use super::links::Links;
use super::traffic::Frames;

/// Bytes on their way in one direction. Writers wait while there are more.
const WINDOW_BYTES: usize = 256 << 10;
/// Interval at which a lost packet is sent again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The addresses at which processes accept connections. Clones share them.
#[derive(Clone)]
pub struct Streams {
    links: Links,
    listeners: Arc<Mutex<BTreeMap<String, Listener>>>,
    /// The directions of all connections, in the order in which they were opened.
    pipes: Arc<Mutex<Vec<Weak<Pipe>>>>,
}

#[derive(Clone)]
struct Listener {
    host: HostId,
    accepted: mpsc::UnboundedSender<End>,
}

impl Streams {
    /// Creates a network without listeners.
    pub fn new(links: Links) -> Self {
        Self { links, listeners: Arc::default(), pipes: Arc::default() }
    }

    /// Closes all connections of a host whose process ends. The tasks of a process end in an order that depends on
    /// former runs, so their connections must be closed before.
    pub fn close_all(&self, host: HostId) {
        let pipes: Vec<Arc<Pipe>> = self.pipes.lock().iter().filter_map(Weak::upgrade).collect();
        let of_host = |pipe: &&Arc<Pipe>| pipe.from == host || pipe.to == host;
        pipes.iter().filter(of_host).for_each(|pipe| pipe.close());
    }

    /// Resets all connections between two hosts. The bytes on their way are lost.
    pub fn reset(&self, one: HostId, other: HostId) {
        let pipes: Vec<Arc<Pipe>> = self.pipes.lock().iter().filter_map(Weak::upgrade).collect();
        for pipe in pipes {
            if [(one, other), (other, one)].contains(&(pipe.from, pipe.to)) {
                pipe.state.lock().packets.clear();
                pipe.close();
            }
        }
    }

    /// Accepts connections to `address` until the returned receiver is dropped.
    pub fn listen(&self, host: HostId, address: String) -> mpsc::UnboundedReceiver<End> {
        let (accepted, accept) = mpsc::unbounded_channel();
        let listener = Listener { host, accepted };
        self.listeners.lock().insert(address, listener);
        accept
    }

    /// Opens connections from `host`.
    pub fn dialer(&self, host: HostId) -> Arc<dyn Dialer> {
        Arc::new(From { host, streams: self.clone() })
    }

    async fn dial(&self, from: HostId, address: &str) -> io::Result<End> {
        let known = self.listeners.lock().get(address).cloned();
        let to = known.ok_or(io::ErrorKind::HostUnreachable)?.host;
        self.links.pass_firewall(to).await;
        self.links.pass(from, to).await;
        let (near, far) = self.pair(from, to);
        let listener = self.listeners.lock().get(address).cloned();
        let accepted = listener.is_some_and(|listener| listener.accepted.send(far).is_ok());
        self.links.pass(to, from).await;
        if accepted { Ok(near) } else { Err(io::ErrorKind::ConnectionRefused.into()) }
    }

    fn pair(&self, near: HostId, far: HostId) -> (End, End) {
        let there = Pipe::new(&self.links, near, far, far);
        let back = Pipe::new(&self.links, far, near, far);
        let mut pipes = self.pipes.lock();
        pipes.retain(|pipe| pipe.strong_count() > 0);
        pipes.extend([&there, &back].map(Arc::downgrade));
        let near = End::new(back.clone(), there.clone());
        (near, End::new(there, back))
    }
}

/// Opens connections from one host.
struct From {
    host: HostId,
    streams: Streams,
}

impl Dialer for From {
    fn dial<'a>(&'a self, address: &'a str) -> Dialing<'a> {
        Box::pin(async move {
            let end = self.streams.dial(self.host, address).await?;
            Ok(Box::new(end) as Box<dyn Stream>)
        })
    }
}

impl fmt::Debug for From {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "host {}", self.host)
    }
}

/// One direction of a connection.
struct Pipe {
    links: Links,
    from: HostId,
    to: HostId,
    /// The host that has accepted the connection.
    server: HostId,
    state: Mutex<State>,
}

struct State {
    /// With the time of arrival.
    packets: VecDeque<(Instant, Bytes)>,
    bytes: usize,
    last_at: Instant,
    /// Whether the writer or the reader has closed its end.
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    fn new(links: &Links, from: HostId, to: HostId, server: HostId) -> Arc<Self> {
        Arc::new(Self {
            links: links.clone(),
            from,
            to,
            server,
            state: Mutex::new(State {
                packets: VecDeque::new(),
                bytes: 0,
                last_at: now(),
                is_closed: false,
                reader: None,
                writer: None,
            }),
        })
    }

    fn close(&self) {
        let wakers = {
            let mut state = self.state.lock();
            state.is_closed = true;
            [state.reader.take(), state.writer.take()]
        };
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// Returns when to read again if nothing has arrived.
    fn read(&self, context: &Context<'_>, buffer: &mut ReadBuf<'_>) -> Result<(), Option<Instant>> {
        let mut state = self.state.lock();
        if state.packets.is_empty() && !state.is_closed {
            state.reader = Some(context.waker().clone());
            return Err(None);
        }
        let is_dropped = self.to == self.server && self.links.has_firewall(self.server);
        if is_dropped || !self.links.is_open(self.from, self.to) {
            return Err(Some(now() + RETRY_INTERVAL));
        }
        while let Some((at, packet)) = state.packets.front_mut() {
            if now() < *at {
                if buffer.filled().is_empty() {
                    return Err(Some(*at));
                } else {
                    break;
                }
            }
            let count = packet.len().min(buffer.remaining());
            buffer.put_slice(&packet[..count]);
            packet.advance(count);
            let is_read = packet.is_empty();
            state.bytes -= count;
            if !is_read {
                break;
            }
            state.packets.pop_front();
        }
        if let Some(writer) = state.writer.take() {
            writer.wake();
        }
        Ok(())
    }

    fn write(&self, context: &Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if state.bytes >= WINDOW_BYTES {
            state.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let count = bytes.len().min(WINDOW_BYTES);
        let at = state.last_at.max(now() + self.links.delay(self.from, self.to));
        state.last_at = at;
        state.bytes += count;
        let packet = Bytes::copy_from_slice(&bytes[..count]);
        state.packets.push_back((at, packet));
        if let Some(reader) = state.reader.take() {
            reader.wake();
        }
        Poll::Ready(Ok(count))
    }
}

/// One end of a connection.
pub struct End {
    incoming: Arc<Pipe>,
    outgoing: Arc<Pipe>,
    /// Set while the next packet is on its way.
    arrival: Option<Pin<Box<Sleep>>>,
    /// Whether the last read has found no packet.
    is_idle: bool,
    /// The frames that were read and those that were written, if they are counted.
    frames: Option<(Frames, Frames)>,
}

impl End {
    fn new(incoming: Arc<Pipe>, outgoing: Arc<Pipe>) -> Self {
        Self { incoming, outgoing, arrival: None, is_idle: false, frames: None }
    }

    /// Counts the frames of `abide_rpc::Fabric` in both directions. The next byte must begin one.
    pub(super) fn count_frames(&mut self) {
        self.frames = Some(Default::default());
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.incoming.close();
        self.outgoing.close();
    }
}

impl AsyncRead for End {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if std::mem::take(&mut self.is_idle) {
            let delay = self.incoming.links.reader_delay();
            self.arrival = delay.map(|delay| Box::pin(sleep_until(now() + delay)));
        }
        loop {
            if let Some(arrival) = &mut self.arrival {
                ready!(arrival.as_mut().poll(context));
                self.arrival = None;
            }
            let filled = buffer.filled().len();
            match self.incoming.read(context, buffer) {
                Ok(()) => {
                    let end = &mut *self;
                    if let Some((frames, _)) = &mut end.frames {
                        let read = &buffer.filled()[filled..];
                        end.incoming.links.count(|traffic| frames.count(read, traffic));
                    }
                    return Poll::Ready(Ok(()));
                }
                Err(None) => {
                    self.is_idle = true;
                    return Poll::Pending;
                }
                Err(Some(at)) => self.arrival = Some(Box::pin(sleep_until(at))),
            }
        }
    }
}

impl AsyncWrite for End {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let end = self.get_mut();
        let written = ready!(end.outgoing.write(context, bytes))?;
        if let Some((_, frames)) = &mut end.frames {
            end.outgoing.links.count(|traffic| frames.count(&bytes[..written], traffic));
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.outgoing.close();
        Poll::Ready(Ok(()))
    }
}
