//! The connections of this node to deployments. Start at [`Remote::stream`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, timeout};
use abide_schema::{Deployment, HttpVersion, IdToken};
use abide_types::DeploymentId;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::auth::id_tokens::IdTokens;
use crate::connection::address::{Address, AddressError};
use crate::connection::connect::{Transport, connect, open_socket};
use crate::connection::error::ConnectError;
use crate::lambda::Lambda;
use crate::metrics::Metrics;
use crate::options::InvokerOptions;
use crate::transport::health::Health;
use crate::transport::http1_pool::IdleConnections;
use crate::transport::http2_pool::{Connection, Connections, Lease};
use crate::transport::sockets::{HoldsSockets, Sockets};

/// All deployments with connections.
pub(crate) struct Pool {
    options: Arc<InvokerOptions>,
    metrics: Arc<Metrics>,
    sockets: Arc<Sockets>,
    remotes: Mutex<HashMap<DeploymentId, Arc<Remote>>>,
}

/// The address and connections of one deployment.
pub(crate) struct Remote {
    /// The registered address. If it or the headers change, the pool creates a new `Remote`.
    uri: String,
    additional_headers: std::collections::BTreeMap<String, String>,
    id_token: Option<IdToken>,
    pub(crate) address: Address,
    pub(crate) options: Arc<InvokerOptions>,
    metrics: Arc<Metrics>,
    pub(crate) sockets: Arc<Sockets>,
    /// The recent failures, if the address is that of a registered instance.
    pub(crate) health: Option<Arc<Health>>,
    /// When the last probe after a 503 began, and whether it succeeded. Locked while a probe runs.
    pub(crate) last_probe: tokio::sync::Mutex<Option<(Instant, bool)>>,
    /// When the last probe for a proxy that buffers ended, and whether it found one. Locked while such a probe runs.
    pub(crate) last_stream_probe: tokio::sync::Mutex<Option<(Instant, bool)>>,
    http2: Mutex<Http2Pool>,
    pub(crate) idle_http1: IdleConnections,
    /// One permit for each exchange that needs a connection of its own. These are all exchanges over HTTP/1.1, and
    /// those over HTTP/2 with large headers.
    own_connections: Arc<Semaphore>,
    /// Each of these exchanges also needs a permit of this semaphore, or else of [`Sockets::shared`].
    guaranteed: Arc<Semaphore>,
}

/// The right of an exchange to a connection of its own.
pub(crate) struct OwnConnection {
    _of_address: OwnedSemaphorePermit,
    _of_node: OwnedSemaphorePermit,
}

#[derive(Default)]
struct Http2Pool {
    connections: Connections,
    /// The connection that is being opened. All requests that need it wait for it.
    opening: Option<Opening>,
}

type Opening = Shared<BoxFuture<'static, Result<(), ConnectError>>>;

impl Pool {
    pub(crate) fn new(options: Arc<InvokerOptions>, metrics: Arc<Metrics>, sockets: Arc<Sockets>) -> Self {
        Self { options, metrics, sockets, remotes: Mutex::default() }
    }

    /// Number of open HTTP/2 connections and of their streams.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let remotes: Vec<_> = self.remotes.lock().values().cloned().collect();
        let mut counts = (0, 0);
        for remote in remotes {
            let (connections, streams) = remote.http2.lock().connections.counts();
            counts = (counts.0 + connections, counts.1 + streams);
        }
        counts
    }

    /// Returns the remote of a deployment. Creates a new one if there is none, or if the registration has changed.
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
                || remote.http2.lock().connections.counts().0 > 0
                || !remote.idle_http1.is_empty()
        });
        let uri = deployment.uri.clone();
        let remote = Remote::new(uri, deployment, &self.options, &self.metrics, &self.sockets, None)?;
        remotes.insert(deployment.id, remote.clone());
        Ok(remote)
    }
}

impl HoldsSockets for Remote {
    fn release_sockets(&self, now: Instant) {
        self.idle_http1.clear();
        let connections = &mut self.http2.lock().connections;
        connections.close_idle();
        connections.retire_old(now);
    }
}

impl Remote {
    /// The remote of a deployment at `uri`, without connections.
    pub(crate) fn new(
        uri: String,
        deployment: &Deployment,
        options: &Arc<InvokerOptions>,
        metrics: &Arc<Metrics>,
        sockets: &Arc<Sockets>,
        health: Option<Arc<Health>>,
    ) -> Result<Arc<Self>, AddressError> {
        let address = Address::new(&uri, &deployment.additional_headers, &options.headers)?
            .with_role(deployment.role.as_deref())
            .with_id_token(deployment.id_token.as_ref())
            .through(options.proxy.as_ref());
        let exchanges_max = options.connections_max.min(Semaphore::MAX_PERMITS);
        let remote = Arc::new(Self {
            uri,
            additional_headers: deployment.additional_headers.clone(),
            id_token: deployment.id_token.clone(),
            address,
            options: Arc::clone(options),
            metrics: Arc::clone(metrics),
            sockets: Arc::clone(sockets),
            health,
            last_probe: tokio::sync::Mutex::default(),
            last_stream_probe: tokio::sync::Mutex::default(),
            http2: Mutex::default(),
            idle_http1: IdleConnections::default(),
            own_connections: Arc::new(Semaphore::new(exchanges_max)),
            guaranteed: Arc::new(Semaphore::new(sockets.guaranteed())),
        });
        sockets.add(Arc::<Self>::downgrade(&remote));
        Ok(remote)
    }

    /// Whether this remote has the address `uri`, and the current role, ID token and headers of `deployment`.
    pub(crate) fn is_for(&self, uri: &str, deployment: &Deployment) -> bool {
        self.uri == uri
            && self.role() == deployment.role.as_deref()
            && self.id_token == deployment.id_token
            && self.additional_headers == deployment.additional_headers
    }

    /// Number of exchanges in progress.
    pub(crate) fn load(&self) -> usize {
        let max = self.options.connections_max.min(Semaphore::MAX_PERMITS);
        let own = max.saturating_sub(self.own_connections.available_permits());
        own + self.http2.lock().connections.counts().1
    }

    /// Whether the address can stand for several processes behind a load balancer, so that each connection may reach
    /// another one. The address of a registered instance cannot.
    fn is_shared(&self) -> bool {
        self.health.is_none()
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
    pub(crate) fn id_tokens(&self) -> &Arc<IdTokens> {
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

    /// Waits until the number of connections allows another exchange with a connection of its own.
    /// `None` if the node stops.
    pub(crate) async fn own_connection(&self) -> Option<OwnConnection> {
        let of_address = self.own_connections.clone().acquire_owned().await.ok()?;
        let of_node = tokio::select! {
            biased;
            permit = self.guaranteed.clone().acquire_owned() => permit,
            permit = self.sockets.shared.clone().acquire_owned() => permit,
        };
        Some(OwnConnection { _of_address: of_address, _of_node: of_node.ok()? })
    }

    /// Whether a further exchange over HTTP/1.1 would have to wait for a connection.
    pub(crate) fn lacks_connections(&self) -> bool {
        let of_node = self.guaranteed.available_permits() + self.sockets.shared.available_permits();
        self.own_connections.available_permits() == 0 || of_node == 0 || self.sockets.is_exhausted()
    }

    /// Reserves a stream on an open connection. Opens a new one if all have reached their limit.
    pub(crate) async fn stream(self: &Arc<Self>) -> Result<Lease, ConnectError> {
        let max = self.options.connections_max;
        loop {
            let opening = {
                let Http2Pool { connections, opening } = &mut *self.http2.lock();
                let now = now();
                let may_spread = self.is_shared() && opening.is_none() && self.sockets.has_plenty();
                if may_spread && connections.wants_another(max, now) {
                    *opening = Some(self.clone().open());
                }
                let max = if self.sockets.is_exhausted() { 0 } else { max };
                if let Some(lease) = connections.take(now).or_else(|| connections.queue(max)) {
                    return Ok(lease);
                }
                opening.get_or_insert_with(|| self.clone().open()).clone()
            };
            opening.await?;
        }
    }

    /// Reserves a stream on a connection that no other request uses.
    pub(crate) async fn isolated_stream(&self) -> Result<Lease, ConnectError> {
        Ok(self.connect().await?.lease())
    }

    /// Checks that the address accepts connections.
    pub(crate) async fn knock(&self) -> Result<(), ConnectError> {
        match self.dial().await {
            Some(dialed) => dialed.map(drop),
            None => open_socket(&self.address).await.map(drop),
        }
    }

    /// Opens a connection in a separate task, so that it is not aborted with the request that
    /// needed it.
    fn open(self: Arc<Self>) -> Opening {
        let task = tokio::spawn(async move {
            let connected = self.connect().await;
            let mut http2 = self.http2.lock();
            http2.opening = None;
            let connections = &mut http2.connections;
            let connection = connected.inspect_err(|_| connections.on_failure(now()))?;
            if self.is_shared() {
                connections.retire_old(now());
            }
            connections.add(connection);
            Ok(())
        });
        task.map(|joined| joined.unwrap_or(Err(ConnectError::Aborted))).boxed().shared()
    }

    async fn connect(&self) -> Result<Arc<Connection>, ConnectError> {
        let socket = self.sockets.acquire().await?;
        let connecting = async {
            if let Some(dialed) = self.dial().await {
                return self.handshake(dialed?, socket).await;
            }
            match connect(&self.address, &[HttpVersion::Http2]).await? {
                Transport::Plain(stream) => self.handshake(stream, socket).await,
                Transport::Tls(stream) => self.handshake(stream, socket).await,
            }
        };
        let limit = self.options.connect_timeout;
        let connected = timeout(limit, connecting).await;
        let connected = connected.unwrap_or(Err(ConnectError::TimedOut(limit)));
        match &connected {
            Ok(_) => self.metrics.connections_opened.increment(1),
            Err(_) => self.metrics.connections_failed.increment(1),
        }
        connected
    }

    /// Connects through the network of a simulation. Returns `None` outside of simulations.
    async fn dial(&self) -> Option<Result<impl AsyncRead + AsyncWrite + Unpin + Send + use<>, ConnectError>> {
        let dialer = self.options.dialer.as_ref()?;
        let authority = self.address.shown();
        let dialed = dialer.dial(&authority).await;
        Some(dialed.map_err(|error| ConnectError::Connect { authority, reason: error.to_string() }))
    }

    async fn handshake<T>(&self, stream: T, socket: OwnedSemaphorePermit) -> Result<Arc<Connection>, ConnectError>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let connection = Connection::over(stream, socket, &self.options).await;
        connection
            .map_err(|error| ConnectError::Handshake { authority: self.address.shown(), reason: error.to_string() })
    }
}
