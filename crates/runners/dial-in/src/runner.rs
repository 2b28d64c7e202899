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

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{random, timeout};
use abide_pacing::Backoff;
use abide_rpc::Dialer;
use futures::future::BoxFuture;
use tokio::sync::Notify;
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

/// Keeps a tunnel to the cluster open, and passes its requests to a program.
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
            attempts: TaskTracker::new(),
            tasks: TaskTracker::new(),
        };
        Self { cluster, service: Arc::new(service) }
    }

    /// Connects, and connects again whenever the tunnel ends. Returns only if the cluster rejects the runner for good,
    /// with the reason. Open tunnels outlive this future.
    pub async fn run(&self, mut on_event: impl FnMut(Event<'_>)) -> String {
        let addresses = &self.service.key.addresses;
        let mut pauses = RETRY_AFTER;
        // Runners begin at different nodes, and one that is down delays no connection to the others.
        let mut next = random::bits() as usize % addresses.len();
        loop {
            for _ in 0..addresses.len() {
                next = (next + 1) % addresses.len();
                let address = &addresses[next];
                let timed_out = |_| Err(Rejection::Temporary(format!("no answer within {CONNECT_TIMEOUT:?}")));
                let reason = match timeout(CONNECT_TIMEOUT, self.connect(address)).await.unwrap_or_else(timed_out) {
                    Ok(session) => {
                        on_event(Event::Connected(address));
                        pauses.reset();
                        session.serve().await
                    }
                    Err(Rejection::Temporary(reason)) => reason,
                    Err(Rejection::Final(reason)) => return reason,
                };
                on_event(Event::Disconnected(address, reason));
            }
            pauses.wait().await;
        }
    }

    /// The future is boxed, so that the relay is compiled in this crate. The crate of the caller is not optimized.
    #[inline(never)]
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Session, Rejection>> {
        Box::pin(async move {
            let stream = self.cluster.dial(address).await.map_err(|error| Rejection::Temporary(error.to_string()))?;
            Session::open(stream, Arc::clone(&self.service)).await
        })
    }

    /// Takes no further attempts, and waits for the running steps. The future of [`Self::run`] must be dropped first.
    pub async fn drain(&self) {
        self.service.stopping.cancel();
        self.service.attempts.close();
        self.service.tasks.close();
        self.service.tasks.wait().await;
    }
}
