//! HTTP/2 connections to one deployment. Start at [`Connections::take`].
//!
//! One address can stand for many processes, and a load balancer chooses among them once per connection. Streams are
//! therefore spread over several connections, and each connection is replaced after a few seconds.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use abide_clock::{Instant, now, sleep};
use abide_pacing::jittered;
use bytes::Bytes;
use h2::client::SendRequest;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::yield_now;
use tokio_util::sync::CancellationToken;

use crate::connection::connect::handshake_with_settings;
use crate::options::InvokerOptions;

/// The number of connections over which a steady load is spread.
const SPREAD: usize = 8;
/// Up to [`SPREAD`], another connection is opened when each open one has a stream or has served this many.
const SPREAD_AFTER_STREAMS: usize = 4;
/// The length of a *turn*. One connection gets all new streams for this time, so that their messages share system
/// calls.
const TURN: Duration = Duration::from_millis(20);
/// A turn ends early when its connection has this many streams more than the least used connection.
const TURN_LEAD_MAX: usize = 32;
/// Limits the growth of draining connections, which long streams keep open after their replacement. For each this many
/// draining connections, the open ones stay in use for one more [`lifetime`]. For example, with 64 draining
/// connections, a connection is replaced after three lifetimes.
const DRAINING_STEP: usize = 32;
/// After a failure to connect, no connection is opened for this time merely to spread the load or to replace an old
/// one.
const REOPEN_AFTER: Duration = Duration::from_secs(1);

/// How long a new connection is used for new requests.
pub(crate) fn lifetime() -> Duration {
    jittered(Duration::from_secs(5), 1.0..2.0)
}

/// The connections of one deployment.
#[derive(Default)]
pub(crate) struct Connections {
    open: Vec<Arc<Connection>>,
    /// The *draining* connections, which get no new streams. Each closes when its last stream has ended.
    draining: Vec<Weak<Connection>>,
    /// The connection that gets new streams, and until when.
    turn: Option<(Weak<Connection>, Instant)>,
    turns: u64,
    failed_at: Option<Instant>,
}

impl Connections {
    /// Reserves a stream, unless all connections have reached their limits.
    pub(crate) fn take(&mut self, now: Instant) -> Option<Lease> {
        loop {
            self.drain(Connection::is_closed);
            let lease = self.choose(now)?.lease();
            // The connection may have been closed as idle before the new stream was counted.
            if !lease.0.is_closed() {
                return Some(lease);
            }
        }
    }

    fn choose(&mut self, now: Instant) -> Option<Arc<Connection>> {
        let with_room = self.open.iter().filter(|open| open.has_room());
        let least_used = with_room.min_by_key(|open| (open.streams(), open.last_turn.load(Ordering::Relaxed)))?;
        if let Some((current, until)) = &self.turn
            && now < *until
            && let Some(current) = current.upgrade()
            && !current.is_closed()
            && current.has_room()
            && current.streams() < least_used.streams() + TURN_LEAD_MAX
        {
            return Some(current);
        }
        self.turns += 1;
        least_used.last_turn.store(self.turns, Ordering::Relaxed);
        self.turn = Some((Arc::downgrade(least_used), now + TURN));
        Some(Arc::clone(least_used))
    }

    /// Reserves a stream on the least used connection, above its limit. The stream waits for another one to end if the
    /// endpoint allows no more. Returns `None` if no connection is open, or fewer than `max`, so that the caller opens
    /// another.
    pub(crate) fn queue(&self, max: usize) -> Option<Lease> {
        let least_used = self.open.iter().min_by_key(|open| open.streams())?;
        (max <= self.open.len()).then(|| Arc::clone(least_used).lease())
    }

    /// Whether to open a connection to spread the load, or to replace an old one.
    pub(crate) fn wants_another(&self, max: usize, now: Instant) -> bool {
        let is_used =
            |open: &Arc<Connection>| open.streams() > 0 || open.served.load(Ordering::Relaxed) >= SPREAD_AFTER_STREAMS;
        let grows = self.open.len() < SPREAD && self.open.iter().all(is_used);
        let lifetimes = self.lifetimes();
        let renews = self.open.iter().any(|open| open.is_old(lifetimes, now));
        (grows || renews) && self.open.len() < max && self.failed_at.is_none_or(|at| at + REOPEN_AFTER <= now)
    }

    /// Adds a connection.
    pub(crate) fn add(&mut self, connection: Arc<Connection>) {
        self.draining.retain(|draining| draining.strong_count() > 0);
        self.open.push(connection);
    }

    /// Gives old connections no more streams. Unless sockets are scarce, this is called only when a new connection is
    /// open, because opening one can fail.
    pub(crate) fn retire_old(&mut self, now: Instant) {
        let lifetimes = self.lifetimes();
        self.drain(|open| open.is_old(lifetimes, now));
    }

    /// Closes the connections that have had streams, and have none now.
    pub(crate) fn close_idle(&mut self) {
        self.drain(|open| open.streams() == 0 && open.served.load(Ordering::Relaxed) > 0);
    }

    /// Notes that a connection could not be opened.
    pub(crate) fn on_failure(&mut self, now: Instant) {
        self.failed_at = Some(now);
    }

    /// The number of connections, and of their streams.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let open = self.open.iter().map(|connection| (connection.is_closed(), connection.streams()));
        let draining = self.draining.iter().filter_map(Weak::upgrade);
        open.chain(draining.map(|connection| (true, connection.streams())))
            .filter(|(is_closed, streams)| !is_closed || *streams > 0)
            .fold((0, 0), |sum, (_, streams)| (sum.0 + 1, sum.1 + streams))
    }

    fn lifetimes(&self) -> u32 {
        u32::try_from(1 + self.draining.len() / DRAINING_STEP).unwrap_or(u32::MAX)
    }

    fn drain(&mut self, is_done: impl Fn(&Connection) -> bool) {
        for done in self.open.extract_if(.., |open| is_done(open)) {
            done.closed.store(true, Ordering::SeqCst);
            self.draining.push(Arc::downgrade(&done));
        }
    }
}

/// An open connection. It closes when the pool and all its streams have dropped it.
pub(crate) struct Connection {
    /// The handle that opens streams. It is cloned for every stream.
    sender: Mutex<SendRequest<Bytes>>,
    streams: AtomicUsize,
    /// The maximum number of concurrent streams that this node's options allow.
    streams_max: usize,
    /// The maximum number of concurrent streams that the endpoint allowed when the last stream started.
    streams_allowed: AtomicUsize,
    /// The number of streams that were ever reserved on this connection.
    served: AtomicUsize,
    last_turn: AtomicU64,
    /// Whether the connection takes no new streams.
    closed: AtomicBool,
    /// Cancelled when the endpoint has sent GOAWAY.
    goaway: CancellationToken,
    has_missed_ping: AtomicBool,
    opened_at: Instant,
    lifetime: Duration,
    used_at: Mutex<Instant>,
}

impl Connection {
    /// Starts HTTP/2 on a socket.
    pub(crate) async fn over<T>(
        stream: T,
        socket: OwnedSemaphorePermit,
        options: &Arc<InvokerOptions>,
    ) -> Result<Arc<Self>, h2::Error>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, connection) = handshake_with_settings(stream).await?;
        let shared = Arc::new(Self {
            streams_allowed: AtomicUsize::new(sender.current_max_send_streams()),
            sender: Mutex::new(sender),
            streams: AtomicUsize::new(0),
            streams_max: options.streams_per_connection_max,
            served: AtomicUsize::new(0),
            last_turn: AtomicU64::new(0),
            closed: AtomicBool::new(false),
            goaway: CancellationToken::new(),
            has_missed_ping: AtomicBool::new(false),
            opened_at: now(),
            lifetime: lifetime(),
            used_at: Mutex::new(now()),
        });
        let driving = drive(connection, Arc::downgrade(&shared), options.clone());
        tokio::spawn(async move {
            driving.await;
            drop(socket);
        });
        Ok(shared)
    }

    /// Reserves a stream, regardless of the limit.
    pub(crate) fn lease(self: Arc<Self>) -> Lease {
        self.streams.fetch_add(1, Ordering::SeqCst);
        self.served.fetch_add(1, Ordering::Relaxed);
        Lease(self)
    }

    fn streams(&self) -> usize {
        self.streams.load(Ordering::SeqCst)
    }

    fn has_room(&self) -> bool {
        let allowed = self.streams_allowed.load(Ordering::Relaxed);
        self.streams() < allowed.min(self.streams_max).max(1)
    }

    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    fn has_ended(&self) -> bool {
        let readiness = self.sender.lock().poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(readiness, Poll::Ready(Err(_)))
    }

    fn is_old(&self, lifetimes: u32, now: Instant) -> bool {
        self.lifetime.saturating_mul(lifetimes) <= now.saturating_duration_since(self.opened_at)
    }
}

/// A reserved stream on a connection.
pub(crate) struct Lease(Arc<Connection>);

impl Lease {
    /// The handle that opens the stream.
    pub(crate) fn sender(&self) -> SendRequest<Bytes> {
        let sender = self.0.sender.lock().clone();
        let allowed = sender.current_max_send_streams();
        self.0.streams_allowed.store(allowed, Ordering::Relaxed);
        sender
    }

    pub(crate) fn has_missed_ping(&self) -> bool {
        self.0.has_missed_ping.load(Ordering::SeqCst)
    }

    /// Whether the connection can open no further stream, whatever the request.
    pub(crate) fn has_connection_ended(&self) -> bool {
        self.0.has_ended()
    }

    pub(crate) fn goaway(&self) -> &CancellationToken {
        &self.0.goaway
    }

    /// Marks the connection as closed for new streams.
    pub(crate) fn retire_connection(&self) {
        self.0.closed.store(true, Ordering::SeqCst);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.0.streams.fetch_sub(1, Ordering::SeqCst) == 1 {
            *self.0.used_at.lock() = now();
        }
    }
}

/// Runs a connection until it ends, is idle for too long, or does not answer a ping.
async fn drive<T>(
    mut connection: h2::client::Connection<T, Bytes>,
    shared: Weak<Connection>,
    options: Arc<InvokerOptions>,
) where
    T: AsyncRead + AsyncWrite + Unpin,
{
    let mut pings = connection.ping_pong();
    let mut connection = pin!(connection);
    let interval = options.keep_alive_interval.max(Duration::from_millis(1));
    let mut tick = pin!(sleep(interval));
    let mut unanswered: Option<Instant> = None;
    let mut silence = pin!(sleep(Duration::ZERO));
    let mut has_yielded = false;
    poll_fn(|cx| {
        // Tokio runs a woken task next, so each message would get a write of its own. The attempts of the other streams
        // often have theirs ready too, because one commit has answered them all.
        has_yielded = !has_yielded && shared.upgrade().is_some_and(|connection| connection.streams() > 1);
        if has_yielded {
            ready!(pin!(yield_now()).poll(cx));
        }
        if let Poll::Ready(ended) = connection.as_mut().poll(cx) {
            if let Err(error) = ended {
                tracing::debug!(%error, "connection to a deployment ended");
            }
            return Poll::Ready(());
        }
        // h2 does not report a GOAWAY to the streams that may continue. It only refuses to open further ones.
        if let Some(shared) = shared.upgrade().filter(|shared| shared.has_ended()) {
            shared.closed.store(true, Ordering::SeqCst);
            shared.goaway.cancel();
        }
        if let Some(pings) = &mut pings
            && unanswered.is_some()
        {
            match pings.poll_pong(cx) {
                Poll::Ready(Ok(_)) => unanswered = None,
                Poll::Ready(Err(_)) => return Poll::Ready(()),
                Poll::Pending if silence.as_mut().poll(cx).is_ready() => {
                    tracing::info!("closing a connection to a deployment that does not answer pings");
                    if let Some(shared) = shared.upgrade() {
                        shared.has_missed_ping.store(true, Ordering::SeqCst);
                    }
                    return Poll::Ready(());
                }
                Poll::Pending => {}
            }
        }
        while tick.as_mut().poll(cx).is_ready() {
            tick.as_mut().reset(now() + interval);
            let Some(shared) = shared.upgrade() else {
                continue;
            };
            let streams = shared.streams.load(Ordering::SeqCst);
            if streams == 0 && now() - *shared.used_at.lock() >= options.idle_timeout {
                // The pool removes closed connections later.
                shared.closed.store(true, Ordering::SeqCst);
                if shared.streams.load(Ordering::SeqCst) == 0 {
                    return Poll::Ready(());
                }
            }
            if let Some(pings) = &mut pings
                && unanswered.is_none()
                && streams > 0
                && pings.send_ping(h2::Ping::opaque()).is_ok()
            {
                unanswered = Some(now());
                silence.as_mut().reset(now() + options.keep_alive_timeout);
                cx.waker().wake_by_ref();
            }
        }
        Poll::Pending
    })
    .await;
    if let Some(shared) = shared.upgrade() {
        shared.closed.store(true, Ordering::SeqCst);
    }
}
