//! The runner's end of a tunnel, for a program that only listens on a local port. Start at [`Runner::run`].
//!
//! `session` serves one tunnel, and `service` one attempt. `slots` counts the attempts of all tunnels, and `program` has the
//! connections to the program. `recorder` and `offers` keep the results that another leader may need.

mod offers;
mod program;
mod recorder;
mod service;
mod session;
mod slots;

use std::convert::Infallible;
use std::future::pending;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{random, timeout};
use abide_pacing::Backoff;
use abide_rpc::Dialer;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::offers::Offers;
use self::program::Program;
use self::service::Service;
use self::session::{Rejection, Session};
pub use self::slots::SLOTS_MAX;
use self::slots::Slots;
use crate::key::ConnectKey;
use crate::signature::Verifier;

/// The pauses between attempts to connect.
const RETRY_AFTER: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// How long connecting and the handshake may take. Holders allow the handshake alone five seconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// What a runner serves, and where.
pub struct RunnerOptions {
    /// The token and the addresses of the cluster.
    pub key: ConnectKey,
    /// The name of the deployment, as in `connect://NAME`.
    pub name: String,
    /// Tells this runner from the others with its name. Visible ASCII.
    pub id: String,
    /// The most attempts that the program gets at once.
    pub slots: Option<NonZeroU32>,
    /// Connects to the addresses of the key.
    pub cluster: Arc<dyn Dialer>,
    /// Connects to `address`.
    pub program: Arc<dyn Dialer>,
    /// The `host:port` of the program.
    pub address: String,
    /// The path at which the program has mounted its handlers. It is empty or has a leading slash.
    pub path: String,
}

/// A change that the user of a runner wants to see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event<'a> {
    /// The node at this address has accepted a tunnel.
    Connected(&'a str),
    /// The tunnel to this address was not opened, or has ended, for this reason. The runner tries again.
    Disconnected(&'a str, String),
}

/// Keeps a tunnel to the cluster open, or one to each node while it is busy, and passes their requests to a program.
pub struct Runner {
    cluster: Arc<dyn Dialer>,
    service: Arc<Service>,
}

impl Runner {
    /// Creates a runner that is not connected.
    pub fn new(options: RunnerOptions) -> Self {
        let RunnerOptions { key, name, id, slots, cluster, program, address, path } = options;
        let stopping = CancellationToken::new();
        let service = Service {
            verifier: Verifier::new(&key.signing_key),
            key,
            name,
            id,
            slots: slots.map(Slots::new),
            program: Program::new(program, address, path, slots, stopping.clone()),
            stopping,
            offers: Offers::new(),
            named: Notify::new(),
            serving: Mutex::default(),
            busy: Notify::new(),
            attempts: TaskTracker::new(),
            tasks: TaskTracker::new(),
        };
        Self { cluster, service: Arc::new(service) }
    }

    /// Connects, and connects again whenever the tunnel ends. Returns only if the cluster rejects the runner for good,
    /// with the reason. Open tunnels outlive this future.
    pub async fn run(&self, on_event: impl FnMut(Event<'_>)) -> String {
        let first_tunnel = watch::Sender::new(None);
        // Only one holder can count the slots of a runner with a limit.
        let addresses = self.service.key.addresses.iter().filter(|_| self.service.slots.is_none());
        let shortcuts = join_all(addresses.map(|address| self.keep_shortcut(address, &first_tunnel)));
        tokio::select! {
            biased;
            reason = self.keep_first_tunnel(on_event, &first_tunnel) => reason,
            never = shortcuts.then(|_| pending::<Infallible>()) => match never {},
        }
    }

    /// Keeps one tunnel open to any node, and sets `connected` to its address.
    async fn keep_first_tunnel<'a>(
        &'a self,
        mut on_event: impl FnMut(Event<'_>),
        connected: &watch::Sender<Option<&'a str>>,
    ) -> String {
        let addresses = &self.service.key.addresses;
        let mut pauses = RETRY_AFTER;
        // Runners begin at different nodes, and one that is down delays no connection to the others.
        let mut next = random::bits() as usize % addresses.len();
        loop {
            for _ in 0..addresses.len() {
                next = (next + 1) % addresses.len();
                let address = &addresses[next];
                let reason = match self.connect(address).await {
                    Ok(session) => {
                        on_event(Event::Connected(address));
                        pauses.reset();
                        connected.send_replace(Some(address));
                        let reason = session.serve().await;
                        connected.send_replace(None);
                        reason
                    }
                    Err(Rejection::Temporary(reason)) => reason,
                    Err(Rejection::Final(reason)) => return reason,
                };
                on_event(Event::Disconnected(address, reason));
            }
            pauses.wait().await;
        }
    }

    /// Opens a further tunnel to `address` when the runner is busy, so that the attempts of that node pass through no
    /// other. The first tunnel serves them meanwhile, so a failure is not reported.
    async fn keep_shortcut(&self, address: &str, first_tunnel: &watch::Sender<Option<&str>>) -> Infallible {
        let mut pauses = RETRY_AFTER;
        loop {
            self.service.busy.notified().await;
            let is_useful = first_tunnel.borrow().is_some_and(|first| first != address);
            if is_useful && let Ok(session) = self.connect(address).await {
                pauses.reset();
                session.serve().await;
            }
            pauses.wait().await;
        }
    }

    /// The future is boxed, so that the relay is compiled in this crate. The crate of the caller is not optimized.
    #[inline(never)]
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Session, Rejection>> {
        let opened = async move {
            let stream = self.cluster.dial(address).await.map_err(|error| Rejection::Temporary(error.to_string()))?;
            Session::open(stream, Arc::clone(&self.service)).await
        };
        let timed_out = |_| Err(Rejection::Temporary(format!("no answer within {CONNECT_TIMEOUT:?}")));
        Box::pin(async move { timeout(CONNECT_TIMEOUT, opened).await.unwrap_or_else(timed_out) })
    }

    /// Takes no further attempts, and waits for the running steps. The future of [`Self::run`] must be dropped first.
    pub async fn drain(&self) {
        self.service.stopping.cancel();
        self.service.attempts.close();
        self.service.tasks.close();
        self.service.tasks.wait().await;
    }
}
