//! The connections of this node to deployments. Start at [`Remote::stream`].

use std::collections::HashMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use abide_clock::{Instant, now, sleep, timeout};
use abide_schema::{Deployment, HttpVersion, IdToken};
use abide_types::DeploymentId;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use h2::client::SendRequest;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::auth::id_tokens::IdTokens;
use crate::connection::address::{Address, AddressError};
use crate::connection::connect::{Transport, connect, handshake};
use crate::connection::error::ConnectError;
use crate::lambda::Lambda;
use crate::metrics::Metrics;
use crate::options::InvokerOptions;
use crate::transport::health::Health;
use crate::transport::http1_pool::IdleConnections;

/// All deployments with connections.
pub(crate) struct Pool {
    options: Arc<InvokerOptions>,
    metrics: Arc<Metrics>,
    remotes: Mutex<HashMap<DeploymentId, Arc<Remote>>>,
}

/// The address and connections of one deployment.
pub(crate) struct Remote {
    /// The registered address. If it or the headers change, the pool creates a new `Remote`.
    uri: String,
    additional_headers: std::collections::BTreeMap<String, String>,
    id_token: Option<IdToken>,
    pub(crate) address: Address,
    options: Arc<InvokerOptions>,
    metrics: Arc<Metrics>,
    pub(crate) health: Arc<Health>,
    connections: Mutex<Connections>,
    pub(crate) idle_http1: IdleConnections,
    /// One permit per exchange over HTTP/1.1, because each needs a connection.
    http1_exchanges: Arc<Semaphore>,
}

#[derive(Default)]
struct Connections {
    open: Vec<Arc<Connection>>,
    /// The connection that is being opened. All requests that need it wait for it.
    opening: Option<Shared<BoxFuture<'static, Result<(), ConnectError>>>>,
}

struct Connection {
    /// Cloned for every stream.
    sender: Mutex<SendRequest<Bytes>>,
    streams: AtomicUsize,
    streams_max: usize,
    closed: AtomicBool,
    used_at: Mutex<Instant>,
}

impl Connection {
    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Reserves a stream, unless the connection has reached its limit.
    fn take(self: &Arc<Self>) -> Option<(SendRequest<Bytes>, Lease)> {
        let sender = self.sender.lock().clone();
        let most = sender.current_max_send_streams().clamp(1, self.streams_max);
        self.streams
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |streams| {
                (streams < most).then_some(streams + 1)
            })
            .ok()?;
        Some((sender, Lease(self.clone())))
    }

    /// Reserves a stream above the limit. The library opens it when another one has ended.
    fn queue(self: &Arc<Self>) -> (SendRequest<Bytes>, Lease) {
        self.streams.fetch_add(1, Ordering::AcqRel);
        (self.sender.lock().clone(), Lease(self.clone()))
    }
}

/// A reserved stream on a connection.
pub(crate) struct Lease(Arc<Connection>);

impl Lease {
    /// Marks the connection as closed for new streams.
    pub(crate) fn retire_connection(&self) {
        self.0.closed.store(true, Ordering::Release);
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.0.streams.fetch_sub(1, Ordering::AcqRel) == 1 {
            *self.0.used_at.lock() = now();
        }
    }
}

impl Pool {
    pub(crate) fn new(options: Arc<InvokerOptions>, metrics: Arc<Metrics>) -> Self {
        Self {
            options,
            metrics,
            remotes: Mutex::default(),
        }
    }

    /// Number of open HTTP/2 connections and of their streams.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let remotes: Vec<_> = self.remotes.lock().values().cloned().collect();
        let mut counts = (0, 0);
        for remote in remotes {
            let connections = remote.connections.lock();
            for connection in connections.open.iter().filter(|open| !open.is_closed()) {
                counts.0 += 1;
                counts.1 += connection.streams.load(Ordering::Relaxed);
            }
        }
        counts
    }

    /// The remote of a deployment with its current registration.
    pub(crate) fn remote(&self, deployment: &Deployment) -> Result<Arc<Remote>, AddressError> {
        let mut remotes = self.remotes.lock();
        if let Some(remote) = remotes.get(&deployment.id)
            && remote.is_for(&deployment.uri, deployment)
        {
            return Ok(remote.clone());
        }
        // Also remove deployments that are no longer used.
        remotes.retain(|_, remote| {
            Arc::strong_count(remote) > 1
                || !remote.connections.lock().open.is_empty()
                || !remote.idle_http1.is_empty()
        });
        let uri = deployment.uri.clone();
        let remote = Remote::new(
            uri,
            deployment,
            &self.options,
            &self.metrics,
            Arc::default(),
        )?;
        remotes.insert(deployment.id, remote.clone());
        Ok(remote)
    }
}

impl Remote {
    /// The remote of a deployment at `uri`, without connections.
    pub(crate) fn new(
        uri: String,
        deployment: &Deployment,
        options: &Arc<InvokerOptions>,
        metrics: &Arc<Metrics>,
        health: Arc<Health>,
    ) -> Result<Arc<Self>, AddressError> {
        let address = Address::new(&uri, &deployment.additional_headers, &options.headers)?
            .with_role(deployment.role.as_deref())
            .with_id_token(deployment.id_token.as_ref())
            .through(options.proxy.as_ref());
        let exchanges_max = options.connections_max.min(Semaphore::MAX_PERMITS);
        Ok(Arc::new(Self {
            uri,
            additional_headers: deployment.additional_headers.clone(),
            id_token: deployment.id_token.clone(),
            address,
            options: Arc::clone(options),
            metrics: Arc::clone(metrics),
            health,
            connections: Mutex::default(),
            idle_http1: IdleConnections::default(),
            http1_exchanges: Arc::new(Semaphore::new(exchanges_max)),
        }))
    }

    /// Whether it has this address and the current registration of the deployment.
    pub(crate) fn is_for(&self, uri: &str, deployment: &Deployment) -> bool {
        self.uri == uri
            && self.role() == deployment.role.as_deref()
            && self.id_token == deployment.id_token
            && self.additional_headers == deployment.additional_headers
    }

    /// Number of exchanges in progress.
    pub(crate) fn load(&self) -> usize {
        let http1_max = self.options.connections_max.min(Semaphore::MAX_PERMITS);
        let http1 = http1_max.saturating_sub(self.http1_exchanges.available_permits());
        let connections = self.connections.lock();
        let streams = connections.open.iter();
        let streams = streams.map(|open| open.streams.load(Ordering::Relaxed));
        http1 + streams.sum::<usize>()
    }

    /// The registered address.
    pub(crate) fn uri(&self) -> &str {
        &self.uri
    }

    /// The role with which a function is called.
    fn role(&self) -> Option<&str> {
        self.address.function.as_ref()?.role.as_deref()
    }

    /// The client for functions.
    pub(crate) fn lambda(&self) -> Arc<Lambda> {
        self.options.lambda.clone()
    }

    /// The source of ID tokens.
    pub(crate) fn id_tokens(&self) -> &IdTokens {
        &self.options.id_tokens
    }

    /// How long a connection may take to open.
    pub(crate) fn connect_timeout(&self) -> Duration {
        self.options.connect_timeout
    }

    /// How long a connection without streams stays open.
    pub(crate) fn idle_timeout(&self) -> Duration {
        self.options.idle_timeout
    }

    /// Waits until the number of connections allows another exchange over HTTP/1.1. `None` if the
    /// node stops.
    pub(crate) async fn http1_exchange(&self) -> Option<OwnedSemaphorePermit> {
        self.http1_exchanges.clone().acquire_owned().await.ok()
    }

    /// Reserves a stream on an open connection. Opens a new one if all have reached their limit.
    pub(crate) async fn stream(
        self: &Arc<Self>,
    ) -> Result<(SendRequest<Bytes>, Lease), ConnectError> {
        loop {
            let opening = {
                let mut connections = self.connections.lock();
                connections
                    .open
                    .retain(|connection| !connection.is_closed());
                if let Some(taken) = connections.open.iter().find_map(Connection::take) {
                    return Ok(taken);
                }
                if connections.open.len() >= self.options.connections_max {
                    let streams = |open: &&Arc<Connection>| open.streams.load(Ordering::Relaxed);
                    if let Some(least_used) = connections.open.iter().min_by_key(streams) {
                        return Ok(least_used.queue());
                    }
                }
                connections
                    .opening
                    .get_or_insert_with(|| self.clone().open())
                    .clone()
            };
            opening.await?;
        }
    }

    /// Opens a connection in a separate task, so that it is not aborted with the request that
    /// needed it.
    fn open(self: Arc<Self>) -> Shared<BoxFuture<'static, Result<(), ConnectError>>> {
        let task = tokio::spawn(async move {
            let connected = match timeout(self.options.connect_timeout, self.connect()).await {
                Ok(connected) => connected,
                Err(_) => Err(ConnectError::TimedOut(self.options.connect_timeout)),
            };
            match &connected {
                Ok(_) => self.metrics.connections_opened.increment(1),
                Err(_) => self.metrics.connections_failed.increment(1),
            }
            let mut connections = self.connections.lock();
            connections.opening = None;
            connections.open.push(connected?);
            Ok(())
        });
        task.map(|joined| joined.unwrap_or(Err(ConnectError::Aborted)))
            .boxed()
            .shared()
    }

    async fn connect(&self) -> Result<Arc<Connection>, ConnectError> {
        if let Some(dialer) = &self.options.dialer {
            let authority = self.address.authority.to_string();
            let dialed = dialer.dial(&authority).await;
            let stream = dialed.map_err(|error| ConnectError::Connect {
                authority,
                reason: error.to_string(),
            })?;
            return self.handshake(stream).await;
        }
        let stream = connect(&self.address, &[HttpVersion::Http2]).await?;
        match stream {
            Transport::Plain(stream) => self.handshake(stream).await,
            Transport::Tls(stream) => self.handshake(stream).await,
        }
    }

    async fn handshake<T>(&self, stream: T) -> Result<Arc<Connection>, ConnectError>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, connection) =
            handshake(stream)
                .await
                .map_err(|error| ConnectError::Handshake {
                    authority: self.address.authority.to_string(),
                    reason: error.to_string(),
                })?;
        let shared = Arc::new(Connection {
            sender: Mutex::new(sender),
            streams: AtomicUsize::new(0),
            streams_max: self.options.streams_per_connection_max,
            closed: AtomicBool::new(false),
            used_at: Mutex::new(now()),
        });
        tokio::spawn(drive(
            connection,
            Arc::downgrade(&shared),
            self.options.clone(),
        ));
        Ok(shared)
    }
}

/// Runs a connection until it ends, is idle for too long, or does not answer a ping.
async fn drive<T>(
    mut connection: h2::client::Connection<T, Bytes>,
    shared: std::sync::Weak<Connection>,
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
    poll_fn(|cx| {
        if let Poll::Ready(ended) = connection.as_mut().poll(cx) {
            if let Err(error) = ended {
                tracing::debug!(%error, "connection to a deployment ended");
            }
            return Poll::Ready(());
        }
        if let (Some(pings), Some(_)) = (&mut pings, unanswered) {
            match pings.poll_pong(cx) {
                Poll::Ready(Ok(_)) => unanswered = None,
                Poll::Ready(Err(_)) => return Poll::Ready(()),
                Poll::Pending if silence.as_mut().poll(cx).is_ready() => {
                    tracing::info!(
                        "closing a connection to a deployment that does not answer pings"
                    );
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
            let streams = shared.streams.load(Ordering::Acquire);
            if streams == 0 && now() - *shared.used_at.lock() >= options.idle_timeout {
                // The pool removes closed connections later.
                shared.closed.store(true, Ordering::Release);
                if shared.streams.load(Ordering::Acquire) == 0 {
                    return Poll::Ready(());
                }
            }
            if let (Some(pings), None, true) = (&mut pings, unanswered, streams > 0)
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
        shared.closed.store(true, Ordering::Release);
    }
}
