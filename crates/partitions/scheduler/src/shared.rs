//! The few counters that the schedulers of a node share, because their options apply to the whole node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use abide_clock::Instant;
use abide_clock::random::HashMap;
use parking_lot::Mutex;

/// What the schedulers of one node count together.
#[derive(Debug, Default)]
pub struct NodeLoad {
    /// The calls that wait for their start.
    pub(crate) calls: Total,
    /// By `service/handler`.
    handlers: Mutex<HashMap<String, HandlerLoad>>,
}

/// What they count for one handler.
#[derive(Debug, Clone, Default)]
pub(crate) struct HandlerLoad {
    /// The calls without a scope that wait for their start, and not for a key.
    pub(crate) calls: Total,
    /// Until when they count as an overload. It moves between partitions, because these take turns with calls without a key.
    pub(crate) overloaded_until: Arc<Mutex<Option<Instant>>>,
    /// The leaders with due retries, which share the handler's budget.
    pub(crate) retrying: Total,
}

impl NodeLoad {
    pub(crate) fn of(&self, handler: &str) -> HandlerLoad {
        let mut handlers = self.handlers.lock();
        handlers.entry(handler.to_owned()).or_default().clone()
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

/// What one owner adds to a total, until it is dropped.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) total: Total,
    own: usize,
}

impl Part {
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
