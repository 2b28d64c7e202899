//! Chooses the node for an invocation that can be in any partition: this one, unless it has more than its share of them.
//!
//! Forwarding costs two messages, which is most of the cost of a refused call. Busy ingresses therefore tell each other how many
//! invocations they receive, and pass only their excess to the nodes that receive fewer. Start at [`Demand::choose`].

use std::collections::BTreeMap;
use std::f64::consts::GOLDEN_RATIO;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_rpc::{Fabric, Handler, Reply, Service};
use abide_types::NodeId;
use bytes::Bytes;
use parking_lot::Mutex;

/// The time for which an ingress counts before it reports.
const PERIOD: Duration = Duration::from_millis(500);
/// An ingress that has not reported for this long counts as idle.
const VALID_FOR: Duration = PERIOD.saturating_mul(3);
/// A node keeps up to this multiple of the mean, so that chance causes little forwarding.
const TOLERANCE: f64 = 1.1;

/// The invocations that the ingresses of a cluster receive.
pub(crate) struct Demand {
    counts: Mutex<Counts>,
}

struct Counts {
    own: NodeId,
    period_end: Instant,
    /// The invocations of this period and of the last one.
    received: [u32; 2],
    /// The last report of each other ingress, and when it arrived.
    reports: BTreeMap<NodeId, (u32, Instant)>,
    /// Decides about the next invocation. Steps of the golden ratio cover its range from 0 to 1 evenly.
    lot: f64,
}

impl Demand {
    /// Follows the reports that arrive through `fabric`.
    pub(crate) fn new(fabric: &Fabric) -> Arc<Self> {
        let counts = Counts::new(fabric.identity().node, abide_clock::now());
        let demand = Arc::new(Self {
            counts: Mutex::new(counts),
        });
        fabric.register(Service::Demand, demand.clone());
        demand
    }

    /// Counts an invocation, and returns the index of its node among the `nodes` that lead partitions.
    pub(crate) fn choose(&self, nodes: &[NodeId], fabric: &Fabric) -> usize {
        let now = abide_clock::now();
        let mut counts = self.counts.lock();
        let (report, chosen, own) = (counts.add(now), counts.choose(nodes, now), counts.own);
        drop(counts);
        if let Some(count) = report {
            let payload = Bytes::copy_from_slice(&count.to_be_bytes());
            for node in nodes.iter().filter(|node| **node != own) {
                // A node without the report only forwards more.
                let _ = fabric.send(*node, Service::Demand, payload.clone());
            }
        }
        chosen
    }
}

impl Handler for Demand {
    fn on_message(&self, from: NodeId, payload: Bytes) {
        if let Some(count) = payload.first_chunk().copied().map(u32::from_be_bytes) {
            let report = (count, abide_clock::now());
            self.counts.lock().reports.insert(from, report);
        }
    }

    fn on_call(&self, _: NodeId, _: Bytes, reply: Reply) {
        reply.refuse("this service has no calls");
    }
}

impl Counts {
    fn new(own: NodeId, now: Instant) -> Self {
        Self {
            own,
            period_end: now,
            received: [0; 2],
            reports: BTreeMap::new(),
            lot: 0.0,
        }
    }

    /// Counts an invocation. Returns the count to report, if a period has ended.
    fn add(&mut self, now: Instant) -> Option<u32> {
        let has_ended = self.period_end <= now;
        if has_ended {
            let is_recent = now < self.period_end + PERIOD;
            self.received = [0, if is_recent { self.received[0] } else { 0 }];
            self.period_end = now + PERIOD;
        }
        self.received[0] = self.received[0].saturating_add(1);
        has_ended.then_some(self.received[1])
    }

    fn choose(&mut self, nodes: &[NodeId], now: Instant) -> usize {
        self.lot = (self.lot + GOLDEN_RATIO).fract();
        self.reports.retain(|_, (_, at)| now < *at + VALID_FOR);
        let own = f64::from(self.received[0].max(self.received[1]));
        let reported = |node| self.reports.get(node).map_or(0.0, |it| f64::from(it.0));
        let mean = (own + self.reports.keys().map(reported).sum::<f64>()) / nodes.len() as f64;
        let kept = (TOLERANCE * mean).min(own) / own;
        // Each node gets a part of the excess that is proportional to what it lacks of the mean.
        let lacks = |node| match node == &self.own {
            true => 0.0,
            false => (mean - reported(node)).max(0.0),
        };
        let lot = match nodes.iter().position(|node| *node == self.own) {
            Some(index) if self.lot < kept => return index,
            Some(_) => (self.lot - kept) / (1.0 - kept),
            None => self.lot,
        };
        let mut left = lot * nodes.iter().map(lacks).sum::<f64>();
        let is_drawn = |node| {
            left -= lacks(node);
            left < 0.0
        };
        nodes.iter().position(is_drawn).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// The percentage that each node gets of the 1,000 invocations of an ingress in a period.
    fn percentages(own: u32, reports: &[(u32, u32)], age: Duration) -> [u32; 3] {
        let start = abide_clock::now();
        let mut counts = Counts::new(NodeId(own), start);
        let reports = reports
            .iter()
            .map(|&(node, it)| (NodeId(node), (it, start)));
        counts.reports.extend(reports);
        counts.received = [0, 1000];
        let mut chosen = [0; 3];
        (0..1000).for_each(|_| chosen[counts.choose(&NODES, start + age)] += 1);
        chosen.map(|count| (count + 5) / 10)
    }

    #[test]
    fn an_ingress_keeps_what_is_near_the_mean() {
        assert_eq!(percentages(2, &[(1, 900), (3, 850)], PERIOD), [0, 100, 0]);
        assert_eq!(percentages(2, &[(1, 9000)], PERIOD), [0, 100, 0]);
    }

    #[test]
    fn the_excess_goes_to_the_nodes_that_receive_less() {
        assert_eq!(percentages(1, &[], PERIOD), [37, 32, 32]);
        assert_eq!(percentages(1, &[(2, 1000)], PERIOD), [73, 0, 27]);
        assert_eq!(percentages(1, &[(2, 1000)], VALID_FOR), [37, 32, 32]);
    }

    #[test]
    fn an_ingress_without_leaders_evens_out_the_others() {
        assert_eq!(percentages(4, &[], PERIOD), [33; 3]);
        assert_eq!(percentages(4, &[(1, 500)], PERIOD), [0, 50, 50]);
    }

    #[test]
    fn a_period_is_reported_once_and_forgotten_after_a_pause() {
        let start = abide_clock::now();
        let mut counts = Counts::new(NODES[0], start);
        let reports = [0, 0, 1, 1, 3].map(|periods| counts.add(start + periods * PERIOD));
        assert_eq!(reports, [Some(0), None, Some(2), None, Some(0)]);
    }
}
