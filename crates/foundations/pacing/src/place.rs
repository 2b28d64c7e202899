//! Tells a running attempt whether other invocations need its place. Start at [`LimitedPlace::is_needed`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether an invocation waits because a limit on concurrency is reached. Clones share the value, so a change costs no
/// message to the attempts under that limit.
#[derive(Debug, Clone, Default)]
pub struct Demand(Arc<AtomicBool>);

impl Demand {
    /// The current value.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Changes the value of all clones.
    pub fn set(&self, is_needed: bool) {
        self.0.store(is_needed, Ordering::Relaxed);
    }
}

/// The place of an attempt under its limits on concurrency.
#[derive(Debug, Clone)]
pub struct LimitedPlace {
    /// One for each limit.
    pub demands: Box<[Demand]>,
    /// Whether the attempt keeps the place while it waits for a promise, an awakeable or a signal.
    pub counts_callbacks: bool,
}

impl LimitedPlace {
    /// Whether an invocation waits at one of the limits.
    pub fn is_needed(&self) -> bool {
        self.demands.iter().any(Demand::is_set)
    }
}
