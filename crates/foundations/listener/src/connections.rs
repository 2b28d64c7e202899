//! All connections of a port, with their deadlines and limits.
//!
//! [`Connections::check`] runs regularly and compares the activity of each connection with what it
//! was before. One check for all connections costs less than timers for each of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::activity::{Activity, Observed, Order};
use crate::connection_limit::ConnectionLimit;
use crate::limits::Limits;

/// The interval of checks.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long an idle connection may take to close before it is aborted.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum time between two searches for connections to replace, because each examines all connections.
pub(crate) const REPLACE_INTERVAL: Duration = Duration::from_millis(10);
/// A new connection is not replaced for this time, so that it can send its first request.
const FIRST_REQUEST_GRACE: Duration = Duration::from_secs(1);

/// The connections of a port.
pub(crate) struct Connections {
    limits: Limits,
    is_closing: AtomicBool,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    next: u64,
    /// In the order in which they were accepted.
    entries: BTreeMap<u64, Entry>,
    /// The last search for connections to replace.
    searched: Option<Instant>,
}

struct Entry {
    activity: Arc<Activity>,
    address: Option<IpAddr>,
    accepted: Instant,
    observed: Observed,
    /// Time without a request.
    idle: Duration,
    /// Time in which the client did not read although it had to.
    stalled: Duration,
    /// Time since the connection was told to close.
    closing: Option<Duration>,
}

impl Entry {
    fn order(&mut self, order: Order) {
        self.closing.get_or_insert(Duration::ZERO);
        self.activity.order(order);
    }

    /// Enforces the deadlines.
    fn check(&mut self, limits: &Limits) {
        let before = std::mem::replace(&mut self.observed, self.activity.observe());
        let now = self.observed;
        if now.is_peer {
            return;
        }
        self.idle = if now.requests == 0 && now.started == before.started {
            self.idle + CHECK_INTERVAL
        } else {
            Duration::ZERO
        };
        self.stalled = if now.waits_for_reader && now.progress == before.progress {
            self.stalled + CHECK_INTERVAL
        } else {
            Duration::ZERO
        };
        let idle_timeout = if now.has_protocol { limits.idle_timeout } else { limits.first_bytes_timeout };
        if limits.stall_timeout <= self.stalled {
            return self.order(Order::Abort);
        }
        match &mut self.closing {
            None if idle_timeout <= self.idle => self.order(Order::Finish),
            Some(closing) if now.requests == 0 => {
                *closing += CHECK_INTERVAL;
                if *closing >= CLOSE_TIMEOUT {
                    self.activity.order(Order::Abort);
                }
            }
            None | Some(_) => {}
        }
    }
}

impl Open {
    /// Closes up to `count` connections to make room for others. Chooses idle ones of the address with the most
    /// connections.
    fn replace(&mut self, count: usize, replace_busy: bool, time: Instant) {
        let mut per_address = HashMap::<Option<IpAddr>, usize>::new();
        let mut candidates = Vec::new();
        for entry in self.entries.values_mut() {
            let now = entry.activity.observe();
            if entry.closing.is_some() || now.is_peer {
                continue;
            }
            *per_address.entry(entry.address).or_default() += 1;
            let is_new = now.started == 0 && time < entry.accepted + FIRST_REQUEST_GRACE;
            if replace_busy || now.requests == 0 {
                candidates.push((is_new, now.requests == 0, entry));
            }
        }
        // Of equal ones, the first has waited longest.
        candidates.sort_by_cached_key(|(is_new, is_idle, entry)| {
            let of_address = per_address.get(&entry.address).copied();
            Reverse((of_address, *is_idle, !is_new, entry.idle))
        });
        // Other clients must not lose their connections because those of the largest one are new.
        let chosen = candidates.into_iter().take_while(|(is_new, ..)| !is_new);
        for (_, is_idle, entry) in chosen.take(count) {
            entry.order(if is_idle { Order::Finish } else { Order::Abort });
        }
    }

    /// The connections that were told to close and have no request in progress.
    fn closing(&self) -> impl Iterator<Item = &Entry> {
        let entries = self.entries.values();
        entries.filter(|entry| entry.closing.is_some() && entry.activity.is_idle())
    }
}

impl Connections {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, is_closing: AtomicBool::new(false), open: Mutex::default() }
    }

    pub(crate) fn limit(&self) -> &ConnectionLimit {
        &self.limits.connections
    }

    /// Whether requests on further connections are refused.
    pub(crate) fn is_full(&self) -> bool {
        !self.limits.replace_busy && self.limit().free() == 0
    }

    /// Closes connections if too many are open. Returns whether another one can be accepted now.
    pub(crate) fn make_room(&self, now: Instant) -> bool {
        let limit = self.limit();
        let excess = limit.open().saturating_sub(limit.kept_max());
        let has_room = limit.open() < limit.open_max();
        if excess == 0 {
            return has_room;
        }
        let mut open = self.open.lock();
        if open.searched.is_some_and(|at| now < at + REPLACE_INTERVAL) {
            return has_room;
        }
        open.searched = Some(now);
        if !has_room {
            for entry in open.closing() {
                entry.activity.order(Order::Abort);
            }
        }
        let count = excess.saturating_sub(open.closing().count());
        open.replace(count, self.limits.replace_busy, now);
        has_room
    }

    /// Registers a connection and returns its number.
    pub(crate) fn insert(&self, address: Option<IpAddr>) -> (u64, Arc<Activity>) {
        self.limit().on_open();
        let mut open = self.open.lock();
        let number = open.next;
        open.next += 1;
        let activity = Arc::new(Activity::default());
        let entry = Entry {
            activity: Arc::clone(&activity),
            address,
            accepted: Instant::now(),
            observed: Observed::default(),
            idle: Duration::ZERO,
            stalled: Duration::ZERO,
            closing: None,
        };
        open.entries.insert(number, entry);
        (number, activity)
    }

    pub(crate) fn remove(&self, number: u64) {
        let removed = self.open.lock().entries.remove(&number);
        if removed.is_some_and(|entry| !entry.activity.observe().is_peer) {
            self.limit().on_close();
        }
    }

    /// Exempts a connection from deadlines and limits.
    pub(crate) fn exempt(&self, activity: &Activity) {
        if activity.mark_as_peer() {
            self.limit().on_close();
        }
    }

    /// Closes connections that exceed a deadline. Called once per [`CHECK_INTERVAL`].
    pub(crate) fn check(&self) {
        let mut open = self.open.lock();
        for entry in open.entries.values_mut() {
            entry.check(&self.limits);
        }
    }

    /// Closes an idle connection, because the process has no file descriptors left.
    pub(crate) fn free_one(&self) {
        self.open.lock().replace(1, self.limits.replace_busy, Instant::now());
    }

    /// Announces the shutdown. Returns the number of the next connection.
    pub(crate) fn begin_closing(&self) -> u64 {
        self.is_closing.store(true, Ordering::Relaxed);
        self.open.lock().next
    }

    /// Whether the port is closing, so that responses should announce it.
    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    /// Gives an order to all connections before the one with the number `end`.
    pub(crate) fn order_until(&self, end: u64, order: Order) {
        for (_, entry) in self.open.lock().entries.range_mut(..end) {
            entry.order(order);
        }
    }

    /// Gives an order to all connections.
    pub(crate) fn order_all(&self, order: Order) {
        self.order_until(u64::MAX, order);
    }
}

#[cfg(test)]
mod tests;
