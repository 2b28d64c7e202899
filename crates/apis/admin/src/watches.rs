//! The invocations that clients watch.
//!
//! However many clients watch an invocation, its leader is asked once for all of them: the first client that needs a
//! newer state asks about everything that is watched, and the others wait for the answer. Start at [`Watches::states`].

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use abide_partition_client::api::InvocationInfo;
use abide_types::InvocationId;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::engine::Engine;

/// How often the leaders are asked.
pub(crate) const INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of clients that watch at the same time.
const MAX_CLIENTS: usize = 500;

/// What is known of the watched invocations. `None` if an invocation does not exist.
pub(crate) type States = HashMap<InvocationId, Option<InvocationInfo>>;

/// The clients of this node that watch invocations.
#[derive(Default)]
pub(crate) struct Watches {
    clients: Mutex<Clients>,
    /// The last answer and its time.
    last: tokio::sync::Mutex<Option<(Instant, Arc<States>)>>,
    closed: CancellationToken,
}

#[derive(Default)]
struct Clients {
    count: usize,
    /// The number of clients that watch each invocation.
    watched: HashMap<InvocationId, usize>,
}

impl Watches {
    /// Adds a client. Returns `false` if there are too many.
    pub(crate) fn add(&self, ids: &[InvocationId]) -> bool {
        let mut clients = self.clients();
        if clients.count == MAX_CLIENTS {
            return false;
        }
        clients.count += 1;
        for id in ids {
            *clients.watched.entry(*id).or_default() += 1;
        }
        true
    }

    /// Removes a client that was added with the same ids.
    pub(crate) fn remove(&self, ids: &[InvocationId]) {
        let mut clients = self.clients();
        clients.count -= 1;
        for id in ids {
            if let Some(count) = clients.watched.get_mut(id) {
                *count -= 1;
                if *count == 0 {
                    clients.watched.remove(id);
                }
            }
        }
    }

    /// The states of all watched invocations, not older than [`INTERVAL`]. It lacks those that were added since, and
    /// those whose partition does not answer.
    pub(crate) async fn states(&self, engine: &dyn Engine, now: Instant) -> Arc<States> {
        let mut last = self.last.lock().await;
        if let Some((at, states)) = &*last
            && now < *at + INTERVAL
        {
            return Arc::clone(states);
        }
        let watched: Vec<InvocationId> = self.clients().watched.keys().copied().collect();
        let states = Arc::new(engine.describe(&watched).await);
        *last = Some((now, Arc::clone(&states)));
        states
    }

    /// Ends all watches, because the node stops.
    pub(crate) fn close(&self) {
        self.closed.cancel();
    }

    /// Returns when the node stops.
    pub(crate) async fn closed(&self) {
        self.closed.cancelled().await;
    }

    fn clients(&self) -> MutexGuard<'_, Clients> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
