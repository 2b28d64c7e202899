//! Ingresses that exchange their reports, on a clock of their own.

use std::collections::VecDeque;

use super::*;

/// Calls a second of the whole cluster.
const RATES: [f64; 5] = [0.01, 1.0, 50.0, 1000.0, 10_000.0];

struct Cluster {
    /// The nodes that lead partitions. They are the first ingresses.
    leaders: Vec<NodeId>,
    ingresses: Vec<Loads>,
    is_busy: bool,
    now: Instant,
    /// How long reports travel.
    delay: Duration,
    reports: VecDeque<(Instant, usize, Bytes)>,
}

/// What became of some calls.
#[derive(Debug)]
struct Shares {
    calls: usize,
    /// In percent.
    forwarded: usize,
    /// The calls of the node with the most, in percent of the mean, rounded up.
    busiest: usize,
    /// Each goes to all other nodes.
    reports: usize,
}

impl Cluster {
    fn new(leaders: u32) -> Self {
        let now = abide_clock::now();
        let ingress = |node| Loads::new(NodeId(node), now);
        Self {
            leaders: (0..leaders).map(NodeId).collect(),
            ingresses: (0..=leaders).map(ingress).collect(),
            is_busy: true,
            now,
            delay: Duration::from_millis(1),
            reports: VecDeque::new(),
        }
    }

    /// Sends calls for 20 seconds, and at least 600 for three nodes. `ingress` maps the number of a call to the index
    /// of its ingress.
    fn call(&mut self, rate: f64, ingress: impl Fn(usize) -> usize) -> Shares {
        let nodes = self.leaders.len();
        let calls = ((rate * 20.0) as usize).max(100 * nodes * (nodes - 1));
        let mut forwarded = 0;
        let mut reports = 0;
        let mut received = vec![0; self.leaders.len()];
        for from in (0..calls).map(ingress) {
            self.now += Duration::from_secs_f64(1.0 / rate);
            self.deliver();
            let to = self.ingresses[from].choose(&self.leaders, self.is_busy, self.now);
            received[to] += 1;
            forwarded += usize::from(to != from);
            if let Some(report) = self.ingresses[from].take_report() {
                self.reports.push_back((self.now + self.delay, from, report));
                reports += 1;
            }
        }
        Shares {
            forwarded: 100 * forwarded / calls,
            busiest: (100 * nodes * received.into_iter().max().unwrap_or(0)).div_ceil(calls),
            reports,
            calls,
        }
    }

    fn deliver(&mut self) {
        while let Some((_, from, report)) = self.reports.pop_front_if(|(due, ..)| *due <= self.now) {
            for to in (0..self.leaders.len()).filter(|to| *to != from) {
                self.ingresses[to].add_report(report.clone(), self.now);
            }
        }
    }
}

/// One of `count` ingresses, as if by chance.
fn any_of(count: usize) -> impl Fn(usize) -> usize {
    move |call| {
        let key = abide_types::PartitionKey::of_key(&call.to_string());
        (key.0 % count as u64) as usize
    }
}

#[test]
fn even_load_stays_on_its_nodes_at_any_rate() {
    for rate in RATES {
        let in_turn = Cluster::new(3).call(rate, |call| call % 3);
        assert_eq!(in_turn.forwarded, 0, "{rate} a second");
        let by_chance = Cluster::new(3).call(rate, any_of(3));
        assert!(by_chance.forwarded < 3, "{rate} a second: {by_chance:?}");
    }
}

#[test]
fn bursts_and_late_reports_of_overloaded_nodes_cause_little_forwarding() {
    let mut cluster = Cluster::new(3);
    cluster.delay = Duration::from_millis(500);
    let shares = cluster.call(10_000.0, |call| call / 1000 % 3);
    assert!(shares.forwarded < 10, "{shares:?}");
}

#[test]
fn load_through_one_node_spreads_at_any_rate() {
    for rate in RATES {
        let shares = Cluster::new(3).call(rate, |_| 0);
        assert!(shares.busiest <= 115, "{rate} a second: {shares:?}");
    }
}

#[test]
fn the_choice_follows_a_change_of_the_load() {
    for rate in RATES {
        let mut cluster = Cluster::new(3);
        cluster.call(rate, any_of(3));
        let uneven = cluster.call(rate, |_| 1);
        assert!(uneven.busiest <= 115, "{rate} a second: {uneven:?}");
        let even = cluster.call(rate, any_of(3));
        assert!(even.forwarded < 5, "{rate} a second: {even:?}");
    }
}

#[test]
fn busy_ingresses_share_the_idle_nodes() {
    let shares = Cluster::new(10).call(1000.0, any_of(5));
    assert!(shares.busiest <= 115 && shares.forwarded < 60, "{shares:?}");
}

#[test]
fn load_through_any_number_of_thirty_nodes_spreads() {
    for ingresses in [1, 3, 26, 30] {
        let mut cluster = Cluster::new(30);
        cluster.call(50.0, any_of(ingresses));
        let shares = cluster.call(5000.0, any_of(ingresses));
        assert!(shares.busiest <= 115, "{ingresses}: {shares:?}");
        assert!(ingresses < 30 || shares.forwarded < 10, "{shares:?}");
    }
}

#[test]
fn reports_of_thirty_nodes_cost_few_messages_at_low_rates_and_no_more_at_high_ones() {
    let slow = Cluster::new(30).call(50.0, any_of(30));
    assert!(29 * slow.reports < slow.calls / 6, "{slow:?}");
    let mut cluster = Cluster::new(30);
    cluster.call(10_000.0, |call| call % 30);
    let fast = cluster.call(10_000.0, |call| call % 30);
    assert!(fast.reports <= 2 * 30 * 20, "two a second: {fast:?}");
}

#[test]
fn an_ingress_without_leaders_uses_all_nodes() {
    assert!(Cluster::new(3).call(50.0, |_| 3).busiest <= 101);
}

#[test]
fn a_node_that_joins_receives_only_its_share() {
    let mut cluster = Cluster::new(3);
    cluster.leaders.pop();
    cluster.call(10_000.0, any_of(2));
    cluster.leaders.push(NodeId(2));
    let shares = cluster.call(30.0, any_of(2));
    assert!(shares.busiest <= 115, "{shares:?}");
}

#[test]
fn reports_are_much_rarer_than_calls() {
    for (rate, percent_max) in [(1.0, 8), (1000.0, 0)] {
        let mut cluster = Cluster::new(3);
        cluster.call(rate, any_of(3));
        let shares = cluster.call(rate, any_of(3));
        assert!(100 * shares.reports / shares.calls <= percent_max, "{rate} a second: {shares:?}");
    }
}

#[test]
fn a_report_that_is_cut_or_names_unknown_nodes_changes_nothing() {
    let mut cluster = Cluster::new(3);
    let loads = &mut cluster.ingresses[0];
    loads.choose(&cluster.leaders, true, cluster.now);
    loads.age(cluster.now);
    let before = loads.mean();
    loads.add_report(Bytes::from_static(&[0xFF; 15]), cluster.now);
    assert!((loads.mean() - before).abs() < 0.001);
}

#[test]
fn a_node_that_is_not_busy_forwards_only_if_it_leads_nothing() {
    for rate in RATES {
        let idle = || Cluster { is_busy: false, ..Cluster::new(3) };
        assert_eq!(idle().call(rate, |_| 0).busiest, 300);
        let without_leaders = idle().call(rate, |_| 3);
        assert!(without_leaders.busiest <= 101, "{without_leaders:?}");
    }
}
