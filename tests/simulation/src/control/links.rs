//! Which hosts can reach each other, and how long a packet takes. Start at [`Links::pass`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::hosts::HostId;
use super::traffic::Traffic;
use crate::random::Random;

/// Interval at which a lost packet is sent again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The shortest delay of a packet while delays are exact.
const NEARBY: Duration = Duration::from_micros(50);

/// The links between all hosts. Clones share them.
#[derive(Clone)]
pub struct Links(Arc<Inner>);

struct Inner {
    random: Random,
    state: Mutex<State>,
    traffic: Mutex<Traffic>,
}

#[derive(Default)]
struct State {
    cuts: BTreeSet<(HostId, HostId)>,
    off: BTreeSet<HostId>,
    /// Hosts whose calls to and from metadata servers are lost.
    without_metadata: BTreeSet<HostId>,
    /// Hosts that drop all packets to their ports.
    firewalled: BTreeSet<HostId>,
    latency: Duration,
    /// Set while delays are exact: the delay of the links of each node.
    exact: Option<Vec<Duration>>,
    delays_readers: bool,
}

impl Links {
    /// Creates links without faults.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Inner { random: Random::new(seed, "links"), state: Mutex::default(), traffic: Mutex::default() }))
    }

    /// The messages between nodes since the run began.
    pub fn traffic(&self) -> Traffic {
        *self.0.traffic.lock()
    }

    pub(super) fn count(&self, count: impl FnOnce(&mut Traffic)) {
        count(&mut self.0.traffic.lock());
    }

    /// Cuts or restores the direction from one host to another.
    pub fn set_cut(&self, from: HostId, to: HostId, is_cut: bool) {
        let mut state = self.0.state.lock();
        if is_cut {
            state.cuts.insert((from, to))
        } else {
            state.cuts.remove(&(from, to))
        };
    }

    /// Cuts or restores only the gRPC connections of a host, so that its metadata becomes outdated.
    pub fn set_metadata_cut(&self, host: HostId, is_cut: bool) {
        let hosts = &mut self.0.state.lock().without_metadata;
        if is_cut {
            hosts.insert(host);
        } else {
            hosts.remove(&host);
        }
    }

    /// Drops or admits the packets to the ports of a host. Its own connections work in any case.
    pub fn set_firewall(&self, host: HostId, is_on: bool) {
        let hosts = &mut self.0.state.lock().firewalled;
        if is_on {
            hosts.insert(host);
        } else {
            hosts.remove(&host);
        }
    }

    /// Sets the time that all packets need in addition.
    pub fn set_latency(&self, latency: Duration) {
        self.0.state.lock().latency = latency;
    }

    /// Replaces the latency and the jitter with one delay for each node. A link has the longer delay of its two nodes.
    /// Other hosts are near all nodes.
    pub(super) fn set_exact(&self, delays: &[Duration]) {
        self.0.state.lock().exact = Some(delays.to_vec());
    }

    /// Turns a host on or off. A host that is off does not answer at all.
    pub fn set_on(&self, host: HostId, is_on: bool) {
        let mut state = self.0.state.lock();
        if is_on {
            state.off.remove(&host)
        } else {
            state.off.insert(host)
        };
    }

    /// Waits until a packet has arrived. It is repeated while the direction is cut.
    pub async fn pass(&self, from: HostId, to: HostId) {
        abide_clock::sleep(self.delay(from, to)).await;
        self.wait_until_open(from, to).await;
    }

    /// Like [`Self::pass`], for a packet that was sent together with one that has arrived.
    pub async fn wait_until_open(&self, from: HostId, to: HostId) {
        while !self.is_open(from, to) {
            abide_clock::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Waits until the firewall of `host` admits a packet to its port.
    pub async fn pass_firewall(&self, host: HostId) {
        while self.has_firewall(host) {
            abide_clock::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Like [`Self::pass`], for a packet of gRPC.
    pub async fn pass_grpc(&self, from: HostId, to: HostId) {
        let is_cut = |host| self.0.state.lock().without_metadata.contains(&host);
        while from != to && (is_cut(from) || is_cut(to)) {
            abide_clock::sleep(RETRY_INTERVAL).await;
        }
        self.count(|traffic| traffic.metadata += u64::from(from != to));
        self.pass(from, to).await;
    }

    /// Makes processes notice some packets late. After a freeze, a controller may then act before they were read.
    pub fn delay_readers(&self) {
        self.0.state.lock().delays_readers = true;
    }

    /// How long a waiting reader takes to notice a packet, if it is late.
    pub(super) fn reader_delay(&self) -> Option<Duration> {
        let is_late = self.0.state.lock().delays_readers && self.0.random.chance(0.1);
        is_late.then(|| self.0.random.millis(0..50))
    }

    pub(super) fn has_firewall(&self, host: HostId) -> bool {
        self.0.state.lock().firewalled.contains(&host)
    }

    pub(super) fn is_open(&self, from: HostId, to: HostId) -> bool {
        let state = self.0.state.lock();
        let is_off = state.off.contains(&from) || state.off.contains(&to);
        !is_off && !state.cuts.contains(&(from, to))
    }

    /// How long a packet takes. Usually less than a millisecond, sometimes much more.
    pub(super) fn delay(&self, from: HostId, to: HostId) -> Duration {
        if let Some(delays) = &self.0.state.lock().exact {
            return match (delays.get(from), delays.get(to)) {
                (Some(one), Some(other)) if from != to => NEARBY.max(*one).max(*other),
                _ => NEARBY,
            };
        }
        let random = &self.0.random;
        let jitter =
            if random.chance(0.01) { random.millis(1..40) } else { Duration::from_micros(random.number(50..1000)) };
        self.0.state.lock().latency + jitter
    }
}
