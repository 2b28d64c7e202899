//! Chooses the node for an invocation that can be in any partition: this one, unless it is busy and has more than
//! its share of them.
//!
//! Forwarding costs two messages and a round trip, and the other node can be far from its quorum. The ingresses tell
//! each other which nodes they have chosen, so that each knows the recent load of all nodes. The excess of a busy node
//! goes to the node with the least load. Start at [`IngressRates::choose`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_rpc::{Fabric, Handler, Reply, Service};
use abide_types::NodeId;
use bytes::{Buf, BufMut, Bytes};
use parking_lot::Mutex;

use crate::utilization::{Reading, Utilization};

/// An invocation counts half after this time. Much longer than the pauses of an overloaded node.
const HALF_LIFE: Duration = Duration::from_secs(4);
/// The mean load is at least this for each node that receives reports. Low rates are thus compared by enough
/// invocations, and reports cost less than one message in six invocations, whatever the number of nodes.
const LOAD_A_RECEIVER: f64 = 50.0;
/// A node keeps invocations up to this multiple of the mean load, so that chance and late reports cause little
/// forwarding.
const TOLERANCE: f64 = 1.15;
/// The more its ingress receives beyond that, the fewer it keeps, down to this multiple: chance does not explain such
/// load.
const TOLERANCE_MIN: f64 = 1.03;
/// An ingress reports when its choices add up to this part of the mean load: about once a second for a node's share.
const REPORTED_PART: f64 = 0.125;
/// A report has a node and a count for each node that was chosen.
const ENTRY_BYTES: usize = 8;

/// The invocations that the ingresses of a cluster receive.
pub(crate) struct IngressRates {
    loads: Mutex<Loads>,
    utilization: Mutex<Utilization>,
}

/// What one ingress knows.
struct Loads {
    own: NodeId,
    /// The nodes that lead partitions.
    nodes: Vec<Load>,
    /// The invocations that this ingress has received. Older ones count less.
    received: f64,
    aged_at: Instant,
}

struct Load {
    node: NodeId,
    /// The invocations for which any ingress has chosen the node. Older ones count less.
    recent: f64,
    /// Those of this ingress since its last report.
    unreported: u32,
}

impl IngressRates {
    /// Follows the reports that arrive through `fabric`.
    pub(crate) fn new(fabric: &Fabric) -> Arc<Self> {
        let loads = Loads::new(fabric.identity().node, abide_clock::now());
        let ingress_rates = Arc::new(Self { loads: Mutex::new(loads), utilization: Mutex::default() });
        fabric.register(Service::IngressRates, ingress_rates.clone());
        ingress_rates
    }

    /// Counts an invocation, and returns the index of its node among the `nodes` that lead partitions.
    pub(crate) fn choose(&self, nodes: &[NodeId], fabric: &Fabric, used_slots: &dyn Fn() -> f64) -> usize {
        let now = abide_clock::now();
        let is_busy = self.utilization.lock().is_busy(now, || Reading::with_slots(used_slots()));
        let mut loads = self.loads.lock();
        let chosen = loads.choose(nodes, is_busy, now);
        let report = loads.take_report();
        let own = loads.own;
        drop(loads);
        if let Some(report) = report {
            for node in nodes.iter().filter(|node| **node != own) {
                // A node without the report only forwards more.
                let _ = fabric.send(*node, Service::IngressRates, report.clone());
            }
        }
        chosen
    }
}

impl Handler for IngressRates {
    fn on_message(&self, _: NodeId, payload: Bytes) {
        self.loads.lock().add_report(payload, abide_clock::now());
    }

    fn on_call(&self, _: NodeId, _: Bytes, reply: Reply) {
        reply.refuse("this service has no calls");
    }
}

impl Loads {
    fn new(own: NodeId, now: Instant) -> Self {
        Self { own, nodes: Vec::new(), received: 0.0, aged_at: now }
    }

    fn choose(&mut self, nodes: &[NodeId], is_busy: bool, now: Instant) -> usize {
        if !self.nodes.iter().map(|load| &load.node).eq(nodes) {
            // All start equal. Otherwise a node that joins would receive all invocations until it has caught up.
            self.received = mean_min(nodes.len());
            let idle = |&node| Load { node, recent: mean_min(nodes.len()), unreported: 0 };
            self.nodes = nodes.iter().map(idle).collect();
        }
        self.age(now);
        let mean = self.mean();
        let excess = (self.received - TOLERANCE * mean).max(0.0);
        let share = (TOLERANCE * mean - excess).max(TOLERANCE_MIN * mean);
        let loads = || self.nodes.iter().enumerate();
        let own = loads().find(|(_, load)| load.node == self.own && (!is_busy || load.recent < share));
        let least = || loads().min_by(|a, b| a.1.recent.total_cmp(&b.1.recent));
        let Some((index, _)) = own.or_else(least) else {
            return 0;
        };
        self.received += 1.0;
        self.nodes[index].recent += 1.0;
        self.nodes[index].unreported += 1;
        index
    }

    /// The choices since the last report, if they are enough for another one.
    fn take_report(&mut self) -> Option<Bytes> {
        let unreported: u32 = self.nodes.iter().map(|load| load.unreported).sum();
        if f64::from(unreported) < REPORTED_PART * self.mean() {
            return None;
        }
        let mut report = Vec::new();
        for load in self.nodes.iter_mut().filter(|load| load.unreported > 0) {
            report.put_u32(load.node.0);
            report.put_u32(std::mem::take(&mut load.unreported));
        }
        Some(report.into())
    }

    fn add_report(&mut self, mut report: Bytes, now: Instant) {
        self.age(now);
        while report.len() >= ENTRY_BYTES {
            let node = NodeId(report.get_u32());
            let count = report.get_u32();
            if let Some(load) = self.nodes.iter_mut().find(|load| load.node == node) {
                load.recent += f64::from(count);
            }
        }
    }

    fn age(&mut self, now: Instant) {
        let passed = now.saturating_duration_since(std::mem::replace(&mut self.aged_at, now));
        let mean = self.mean();
        let mean_min = mean_min(self.nodes.len());
        if mean_min < mean {
            let factor = (-passed.div_duration_f64(HALF_LIFE)).exp2();
            let factor = factor.max(mean_min / mean);
            self.received *= factor;
            self.nodes.iter_mut().for_each(|load| load.recent *= factor);
        }
    }

    fn mean(&self) -> f64 {
        let sum: f64 = self.nodes.iter().map(|load| load.recent).sum();
        sum / self.nodes.len().max(1) as f64
    }
}

/// The lowest mean load of this number of nodes.
fn mean_min(nodes: usize) -> f64 {
    LOAD_A_RECEIVER * (nodes.max(2) - 1) as f64
}

#[cfg(test)]
mod tests;
