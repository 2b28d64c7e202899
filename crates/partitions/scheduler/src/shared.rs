//! The counters that the schedulers of a node share, because the limits that use them apply to the whole node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_types::DeploymentId;
use parking_lot::Mutex;

use crate::desertions::Desertions;
use crate::quickest_commits::QuickestCommits;

/// What the schedulers of one node count together.
#[derive(Debug, Default)]
pub struct NodeLoad {
    /// The counters of each handler, by the name `service/handler`.
    handlers: Mutex<HashMap<String, Arc<HandlerLoad>>>,
    pub(crate) commits: Mutex<QuickestCommits>,
}

/// What the schedulers of one node count together for one handler.
#[derive(Debug, Default)]
pub(crate) struct HandlerLoad {
    /// The number of calls without a scope that wait for their start, and not for a key.
    pub(crate) calls: Total,
    /// The time until which the queue of `calls` counts as overloaded. It is kept for the node, because an overload
    /// moves between partitions as they take turns with calls that have no key.
    pub(crate) overloaded_until: Mutex<Option<Instant>>,
    pub(crate) desertions: Desertions,
    /// The number of leaders with due retries. They share the handler's retry budget.
    pub(crate) retrying: Total,
    /// The number of running attempts that also count for a scope or a key (see `Lane::holder`).
    pub(crate) running_for_holders: Total,
    /// The number of running attempts that count only for the handler.
    pub(crate) running_alone: Total,
    /// The deployment at which the handler's attempts last ran.
    pub(crate) deployment: Mutex<Option<DeploymentId>>,
}

impl HandlerLoad {
    pub(crate) fn running(&self) -> usize {
        self.running_for_holders.get() + self.running_alone.get()
    }
}

impl NodeLoad {
    pub(crate) fn of(&self, handler: &str) -> Arc<HandlerLoad> {
        let mut handlers = self.handlers.lock();
        handlers.entry(handler.to_owned()).or_default().clone()
    }

    /// The number of running attempts of each deployment that has any. All attempts of a handler count for the
    /// deployment at which it last ran.
    pub(crate) fn running(&self) -> HashMap<Option<DeploymentId>, usize> {
        let mut running = HashMap::default();
        for load in self.handlers.lock().values().filter(|load| load.running() > 0) {
            *running.entry(*load.deployment.lock()).or_default() += load.running();
        }
        running
    }
}

/// A sum of [`Part`]s.
#[derive(Debug, Clone, Default)]
pub(crate) struct Total(Arc<AtomicUsize>);

impl Total {
    pub(crate) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn part(&self) -> Part {
        let total = self.clone();
        Part { total, own: 0 }
    }
}

/// One owner's contribution to a [`Total`]. Dropping it removes the contribution.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) total: Total,
    own: usize,
}

impl Part {
    pub(crate) fn own(&self) -> usize {
        self.own
    }

    pub(crate) fn set(&mut self, own: usize) {
        let change = own.wrapping_sub(std::mem::replace(&mut self.own, own));
        if change != 0 {
            self.total.0.fetch_add(change, Ordering::Relaxed);
        }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.set(0);
    }
}
