//! Limits the connections to all deployments together, so that storage and clients keep their file descriptors. Start
//! at [`Sockets::acquire`].
//!
//! Slow handlers over HTTP/1.1 keep a connection each, so a few deployments could take all sockets. Each address
//! therefore has a few such connections for itself, and all further ones share three quarters of the sockets.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_clock::{Instant, now, timeout};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::connection::error::ConnectError;

/// How often unused connections are closed while requests wait for a socket.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(100);

/// One in this many sockets is left out of the shared ones.
const RESERVED_ONE_OF: usize = 4;
/// Each address can have one in this many sockets without waiting for a shared one.
const GUARANTEED_ONE_OF: usize = 256;

/// An owner of connections, which can close those that no request needs.
pub(crate) trait HoldsSockets: Send + Sync {
    /// Closes idle connections, and old ones after their last stream.
    fn release_sockets(&self, now: Instant);
}

/// The node's budget of sockets for deployments, with one permit for each open connection.
pub(crate) struct Sockets {
    permits: Arc<Semaphore>,
    max: usize,
    /// One permit for each exchange that has a connection to itself, beyond those that its address is guaranteed.
    pub(crate) shared: Arc<Semaphore>,
    remotes: Mutex<Vec<Weak<dyn HoldsSockets>>>,
    reclaimed_at: Mutex<Option<Instant>>,
}

impl Sockets {
    pub(crate) fn new(max: usize) -> Self {
        let max = max.clamp(1, Semaphore::MAX_PERMITS);
        Self {
            permits: Arc::new(Semaphore::new(max)),
            max,
            shared: Arc::new(Semaphore::new(max - max / RESERVED_ONE_OF)),
            remotes: Mutex::default(),
            reclaimed_at: Mutex::default(),
        }
    }

    /// The exchanges with connections of their own that each address can have, whatever the others use.
    pub(crate) fn guaranteed(&self) -> usize {
        self.max.div_ceil(GUARANTEED_ONE_OF)
    }

    /// Adds a remote whose unused connections can be closed.
    pub(crate) fn add(&self, remote: Weak<dyn HoldsSockets>) {
        let mut remotes = self.remotes.lock();
        remotes.retain(|remote| remote.strong_count() > 0);
        remotes.push(remote);
    }

    /// Waits until another connection may be opened.
    pub(crate) async fn acquire(&self) -> Result<OwnedSemaphorePermit, ConnectError> {
        let mut permit = pin!(self.permits.clone().acquire_owned());
        loop {
            if self.is_exhausted() {
                self.reclaim();
            }
            if let Ok(permit) = timeout(RECLAIM_INTERVAL, permit.as_mut()).await {
                return permit.map_err(|_| ConnectError::Aborted);
            }
        }
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.permits.available_permits() == 0
    }

    /// Whether more than half of the sockets are free. Only then are connections opened that no request waits for.
    pub(crate) fn has_plenty(&self) -> bool {
        self.max / 2 < self.permits.available_permits()
    }

    fn reclaim(&self) {
        let now = now();
        {
            let mut reclaimed_at = self.reclaimed_at.lock();
            if reclaimed_at.is_some_and(|at| now < at + RECLAIM_INTERVAL) {
                return;
            }
            *reclaimed_at = Some(now);
        }
        let remotes = self.remotes.lock().clone();
        for remote in remotes.iter().filter_map(Weak::upgrade) {
            remote.release_sockets(now);
        }
    }
}
