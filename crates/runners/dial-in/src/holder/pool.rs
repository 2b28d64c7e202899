//! The tunnels of one name on this node, and their slots. Start at [`Pool::claim`].
//!
//! The claim that has waited longest gets the next slot. All other claims of its party then go to the end, so a party
//! gains nothing by waiting in many partitions. While a tunnel has
//! *ample* room, leaders skip the claim and its round trip, and the pool refuses the attempts that turn out to be too many.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_orphans::{Origin, Wanted};
use abide_types::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use super::sender::Sender;
use crate::report::{NameReport, TunnelReport, TunnelState};
use crate::wire;

/// The free slots from which a tunnel has ample room.
const AMPLE: usize = 64;

/// The handlers of a deployment or a runner, each as `service/handler`.
pub type Handlers = BTreeSet<String>;

/// The headers that a deployment adds to its requests.
pub type Headers = BTreeMap<String, String>;

/// What leaders need to know about the runners of one name at one holder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Presence {
    /// The hashed IDs of the runners with ample room.
    pub(crate) ample: Vec<u64>,
    /// Whether a runner gets attempts, now or when it has a free slot.
    pub(crate) is_ready: bool,
    /// Whether running attempts should end if they can: a claim waits for their slots, or their tunnel drains.
    pub(crate) is_needed: bool,
    /// The best runner for control requests: whether its discovery has succeeded, and when it has connected.
    newest: Option<(bool, u64)>,
    /// See [`Fitness::versions`].
    versions_of_newest: u64,
}

impl Presence {
    /// The rank of the best runner for control requests, if there is one.
    pub(crate) fn fitness(&self) -> Option<Fitness> {
        let (is_discovered, connected_at) = self.newest?;
        Some(Fitness { is_discovered, versions: self.versions_of_newest, connected_at })
    }
}

/// The rank of a runner for control requests, such as the discovery of a registration. The highest one gets them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fitness {
    is_discovered: bool,
    /// The sum of the code versions of its services. An old runner that reconnects during a rolling update has the
    /// newest tunnel, but a registration must not take its lower version.
    versions: u64,
    connected_at: u64,
}

/// The tunnels of one name.
pub(crate) struct Pool {
    state: Mutex<State>,
    created: Instant,
    pub(crate) presence: watch::Sender<Presence>,
}

#[derive(Default)]
struct State {
    tunnels: BTreeMap<u64, Entry>,
    next_tunnel: u64,
    /// The waiting claims by their number. The first in turn is notified when a slot is free.
    claims: BTreeMap<u64, Claim>,
    next_claim: u64,
    /// Counts the granted slots, so that equally busy tunnels take turns.
    grants: u64,
    expected: Arc<Handlers>,
    left_at: Option<u64>,
}

/// For whom a leader claims a slot.
#[derive(Debug, Clone, Copy, Default)]
pub struct Claimant {
    /// Identifies a tenant or a handler in all partitions.
    pub party: u64,
    /// The priority of the party.
    pub head_start: Duration,
    /// How long the party has waited, plus its head start.
    pub waited: Duration,
}

struct Claim {
    claimant: Claimant,
    /// When the wait began, in microseconds after the creation of the pool.
    since: i128,
    turn: Arc<Notify>,
}

impl State {
    /// The claim whose turn it is.
    fn first_claim(&self) -> Option<(&u64, &Claim)> {
        self.claims.iter().min_by_key(|(_, claim)| claim.since)
    }
}

/// A tunnel.
pub(super) struct Entry {
    sender: Sender,
    /// Its field `state` is derived from the fields below.
    pub(super) report: TunnelReport,
    /// The runner's handlers, or why its discovery has failed. `None` before the first discovery.
    pub(super) handlers: Option<Result<Arc<Handlers>, Undiscovered>>,
    /// See [`Fitness::versions`].
    pub(super) versions: u64,
    pub(super) is_silent: bool,
    pub(super) is_program_silent: bool,
    pub(super) is_draining: bool,
    /// The attempts whose tails the runner offers.
    named: BTreeMap<Origin, ()>,
    last_grant: u64,
    /// Notified when the tunnel drains and has no attempts left.
    drained: Arc<Notify>,
    /// Notified when the runner is found unusable.
    unusable: Arc<Notify>,
}

/// Why a discovery has failed.
pub(super) struct Undiscovered {
    pub(super) reason: String,
    /// Whether the service has denied access. It may need the headers of a registration that is yet to come.
    pub(super) is_denied: bool,
}

impl From<String> for Undiscovered {
    fn from(reason: String) -> Self {
        Self { reason, is_denied: false }
    }
}

/// A slot of a tunnel, which is free again when this is dropped.
pub(crate) struct Ticket {
    pool: Arc<Pool>,
    tunnel: u64,
}

/// The place of a tunnel in its pool. Dropping it removes the tunnel.
pub(super) struct PoolEntry {
    pool: Arc<Pool>,
    tunnel: u64,
    pub(super) drained: Arc<Notify>,
    pub(super) unusable: Arc<Notify>,
}

impl Pool {
    pub(super) fn new(expected: Arc<Handlers>) -> Self {
        let state = Mutex::new(State { expected, ..State::default() });
        Self { state, created: abide_clock::now(), presence: watch::Sender::default() }
    }

    pub(super) fn add(self: Arc<Self>, sender: Sender, report: TunnelReport) -> PoolEntry {
        let mut state = self.state.lock();
        let drained = Arc::default();
        let unusable = Arc::default();
        state.next_tunnel += 1;
        let tunnel = state.next_tunnel;
        let entry = Entry {
            sender,
            report,
            handlers: None,
            versions: 0,
            is_silent: false,
            is_program_silent: false,
            is_draining: false,
            named: BTreeMap::new(),
            last_grant: 0,
            drained: Arc::clone(&drained),
            unusable: Arc::clone(&unusable),
        };
        state.tunnels.insert(tunnel, entry);
        drop(state);
        PoolEntry { pool: self, tunnel, drained, unusable }
    }

    /// Sets the handlers that a runner must have.
    pub(super) fn expect(&self, expected: Arc<Handlers>) {
        let mut state = self.state.lock();
        state.tunnels.values_mut().for_each(|entry| entry.judge(&expected));
        state.expected = expected;
        self.publish(&state);
    }

    /// Waits for a slot.
    pub(crate) async fn claim(self: Arc<Self>, claimant: Claimant) -> Ticket {
        struct Queued<'a>(&'a Pool, u64);
        impl Drop for Queued<'_> {
            fn drop(&mut self) {
                let mut state = self.0.state.lock();
                state.claims.remove(&self.1);
                self.0.publish(&state);
            }
        }
        if let Some(ticket) = self.try_take() {
            return ticket;
        }
        let since = self.micros_before_now(claimant.waited);
        let turn = Arc::new(Notify::new());
        let queued = {
            let mut state = self.state.lock();
            state.next_claim += 1;
            let number = state.next_claim;
            state.claims.insert(number, Claim { claimant, since, turn: Arc::clone(&turn) });
            self.publish(&state);
            Queued(&self, number)
        };
        loop {
            turn.notified().await;
            let mut state = self.state.lock();
            if state.first_claim().is_some_and(|(number, _)| *number == queued.1)
                && let Some(ticket) = self.take(&mut state)
            {
                let is_of_party = |claim: &&mut Claim| claim.claimant.party == claimant.party;
                for claim in state.claims.values_mut().filter(is_of_party) {
                    claim.since = self.micros_before_now(claim.claimant.head_start);
                }
                return ticket;
            }
        }
    }

    fn micros_before_now(&self, time: Duration) -> i128 {
        (abide_clock::now() - self.created).as_micros().cast_signed() - time.as_micros().cast_signed()
    }

    /// The wanted attempts that the runners have named.
    pub(super) fn named(&self, wanted: Wanted) -> Vec<Origin> {
        let state = self.state.lock();
        let answering = state.tunnels.values().filter(|entry| !entry.is_silent);
        answering.flat_map(|entry| wanted.select(&entry.named)).collect()
    }

    /// The newest tunnel of the runner that has named an attempt.
    pub(super) fn sender_for(&self, origin: &Origin) -> Option<Sender> {
        let state = self.state.lock();
        state.tunnels.values().rfind(|entry| entry.named.contains_key(origin)).map(|entry| entry.sender.clone())
    }

    /// Takes a slot if the waiting claims leave one.
    pub(crate) fn try_take(self: &Arc<Self>) -> Option<Ticket> {
        let mut state = self.state.lock();
        let is_left = state.claims.is_empty() || state.claims.len() < state.tunnels.values().map(Entry::free).sum();
        if is_left { self.take(&mut state) } else { None }
    }

    fn take(self: &Arc<Self>, state: &mut State) -> Option<Ticket> {
        let with_room = state.tunnels.iter_mut().filter(|(_, entry)| entry.free() > 0);
        let (&tunnel, entry) = with_room.min_by_key(|(_, entry)| (entry.report.running, entry.last_grant))?;
        state.grants += 1;
        entry.last_grant = state.grants;
        entry.report.running += 1;
        if entry.free() < AMPLE {
            self.publish(state);
        }
        Some(Ticket { pool: Arc::clone(self), tunnel })
    }

    /// The newest runner, for a request that needs no slot. It may lack registered handlers, so that a registration
    /// can replace them.
    pub(crate) fn newest(&self) -> Option<Sender> {
        let state = self.state.lock();
        let answering = state.tunnels.values().filter(|entry| entry.fitness().is_some());
        answering.max_by_key(|entry| entry.fitness()).map(|entry| entry.sender.clone())
    }

    pub(super) fn report(&self) -> NameReport {
        let state = self.state.lock();
        NameReport {
            tunnels: state
                .tunnels
                .values()
                .map(|entry| TunnelReport { idle: entry.sender.idle_attempts(), ..entry.report.clone() })
                .collect(),
            left_at: state.left_at,
        }
    }

    /// Tells the first claim and the leaders about a change.
    fn publish(&self, state: &State) {
        let tunnels = || state.tunnels.values();
        let has_room = tunnels().any(|entry| entry.free() > 0);
        if has_room && let Some((_, first)) = state.first_claim() {
            first.turn.notify_one();
        }
        let is_busy_draining = |entry: &Entry| entry.is_draining && entry.report.running > 0;
        let best = tunnels().filter_map(Entry::fitness).max();
        let presence = Presence {
            ample: tunnels().filter(|entry| entry.free() >= AMPLE).map(Entry::runner_hash).collect(),
            is_ready: tunnels().any(|entry| entry.report.state == TunnelState::Ready),
            is_needed: !state.claims.is_empty() && !has_room || tunnels().any(is_busy_draining),
            newest: best.map(|best| (best.is_discovered, best.connected_at)),
            versions_of_newest: best.map_or(0, |best| best.versions),
        };
        self.presence.send_if_modified(|known| std::mem::replace(known, presence) != *known);
    }
}

impl Entry {
    fn free(&self) -> usize {
        let report = &self.report;
        if report.state == TunnelState::Ready { report.slots.saturating_sub(report.running) } else { 0 }
    }

    /// `None` if the runner gets no control requests.
    fn fitness(&self) -> Option<Fitness> {
        let handlers = self
            .handlers
            .as_ref()
            .filter(|discovered| discovered.as_ref().err().is_none_or(|failure| failure.is_denied))?;
        let is_reachable = !self.is_silent && !self.is_program_silent && !self.is_draining;
        is_reachable.then_some(Fitness {
            is_discovered: handlers.is_ok(),
            versions: self.versions,
            connected_at: self.report.connected_at,
        })
    }

    fn is_unusable(&self) -> bool {
        matches!(self.report.state, TunnelState::Unusable(_))
    }

    fn runner_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.report.runner.hash(&mut hasher);
        hasher.finish()
    }

    fn judge(&mut self, expected: &Handlers) {
        self.report.state = match &self.handlers {
            _ if self.is_draining => TunnelState::Draining,
            _ if self.is_silent || self.is_program_silent => TunnelState::Silent,
            None => TunnelState::Starting,
            Some(Err(failure)) => TunnelState::Unusable(failure.reason.clone()),
            Some(Ok(handlers)) => expected.difference(handlers).next().map_or(TunnelState::Ready, |missing| {
                TunnelState::Unusable(format!(
                    "it lacks the registered handler {missing}; give new code a new name, \
                     or register this name again with `--force`"
                ))
            }),
        };
        if self.is_unusable() {
            self.unusable.notify_one();
        }
        self.notify_if_drained();
    }

    fn notify_if_drained(&self) {
        if self.is_draining && self.report.running == 0 {
            self.drained.notify_one();
        }
    }
}

impl Ticket {
    /// `None` if the tunnel gets no more attempts.
    pub(crate) fn sender(&self) -> Option<Sender> {
        let state = self.pool.state.lock();
        let entry = state.tunnels.get(&self.tunnel).filter(|entry| entry.report.state == TunnelState::Ready)?;
        // The task of a retired tunnel may not have changed its state yet.
        (!entry.sender.requests.is_retired()).then(|| entry.sender.clone())
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.pool.state.lock();
        let Some(entry) = state.tunnels.get_mut(&self.tunnel) else {
            return;
        };
        entry.report.running -= 1;
        entry.notify_if_drained();
        if entry.free() <= AMPLE {
            self.pool.publish(&state);
        }
    }
}

impl PoolEntry {
    pub(super) fn rename(&self, change: &wire::Named) {
        let mut state = self.pool.state.lock();
        let named = &mut state.tunnels.get_mut(&self.tunnel).expect("a member is in its pool").named;
        for origin in change.removed.iter().filter_map(|text| Origin::parse(text)) {
            named.remove(&origin);
        }
        let added = change.added.iter().filter_map(|text| Origin::parse(text));
        named.extend(added.take(wire::NAMED_MAX - named.len()).map(|origin| (origin, ())));
    }

    pub(super) fn is_unusable(&self) -> bool {
        self.pool.state.lock().tunnels[&self.tunnel].is_unusable()
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Entry)) {
        let state = &mut *self.pool.state.lock();
        let entry = state.tunnels.get_mut(&self.tunnel).expect("a member is in its pool");
        change(entry);
        // The runners of a name usually have the same handlers, which then need memory only once.
        if let Some(Ok(handlers)) = &mut entry.handlers
            && *handlers == state.expected
        {
            *handlers = Arc::clone(&state.expected);
        }
        entry.judge(&state.expected);
        self.pool.publish(state);
    }
}

impl Drop for PoolEntry {
    fn drop(&mut self) {
        let mut state = self.pool.state.lock();
        if state
            .tunnels
            .remove(&self.tunnel)
            .is_some_and(|entry| entry.last_grant > 0 || matches!(entry.handlers, Some(Ok(_))) || entry.is_draining)
        {
            state.left_at = Some(Timestamp::from_system(abide_clock::time_of_day()).0);
        }
        self.pool.publish(&state);
    }
}
