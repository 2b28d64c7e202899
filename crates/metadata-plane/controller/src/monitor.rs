//! What each node knows about the others: their health, the links between them, and their clocks.
//!
//! All nodes report their connections to each other, so a new leader of the metadata plane can plan at once. Start at
//! [`Monitor::update`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::agreement::{self, ClockFault, Member};
use abide_metadata::MetadataServer;
use abide_metadata::{PartitionEntry, View};
use abide_rpc::proto::cluster::{Heard, Notice, notice};
use abide_rpc::{Fabric, Service};
use abide_types::{NodeId, NodeIncarnation};
use bytes::Bytes;
use prost::Message as _;
use tokio::sync::watch;

use crate::cluster::{Health, Unfit};
use crate::links::{self, BrokenLinks, Candidates, Link, Links, link};
use crate::liveness::{Contact, Detector, LivenessOptions};
use crate::membership::Membership;
use crate::observed::{self, Reports};

/// How long a node's clock must be wrong before the node reports it and loses its leaders. If all clocks jump together,
/// each node notices its own jump first and briefly considers itself wrong.
const WRONG_CLOCK_AFTER: Duration = Duration::from_secs(2);
/// How long the link to a leader must be broken before this node reports that it cannot serve. This gives the
/// controller time to move the leader.
const UNREADY_AFTER: Duration = Duration::from_secs(1);
/// How long all links of a node must have worked before balancing gives it partitions again.
const CALM_AFTER: Duration = Duration::from_secs(10);

/// The health of all members.
pub(crate) type Healths = Arc<BTreeMap<NodeId, Health>>;

/// The state of the network, as one node knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Connectivity {
    /// The links that do not work although both nodes run.
    pub broken: Vec<Link>,
    /// Why clients should use another node; `None` if this node can serve them.
    pub isolation: Option<String>,
}

/// Watches the other nodes.
pub(crate) struct Monitor {
    peers: Arc<Fabric>,
    failure_timeout: Duration,
    detector: Detector,
    links: Links,
    membership: Membership,
    contacts: BTreeMap<NodeId, Contact>,
    broken: BrokenLinks,
    /// When each node last had a broken link.
    last_broken: BTreeMap<NodeId, Instant>,
    wrong_clock_since: Option<Instant>,
    wrong_clocks: BTreeSet<NodeId>,
    /// The last report of this node, and when it was sent.
    reported: Option<(Instant, Heard)>,
    health: watch::Sender<Healths>,
    connectivity: watch::Sender<Connectivity>,
}

impl Monitor {
    pub(crate) fn new(peers: Arc<Fabric>, options: LivenessOptions) -> Self {
        Self {
            peers,
            failure_timeout: options.failure_timeout,
            detector: Detector::new(options, abide_clock::now()),
            links: Links::default(),
            membership: Membership::default(),
            contacts: BTreeMap::new(),
            broken: BrokenLinks::new(),
            last_broken: BTreeMap::new(),
            wrong_clock_since: None,
            wrong_clocks: BTreeSet::new(),
            reported: None,
            health: watch::Sender::default(),
            connectivity: watch::Sender::default(),
        }
    }

    pub(crate) fn subscribe(&self) -> (watch::Receiver<Healths>, watch::Receiver<Connectivity>) {
        (self.health.subscribe(), self.connectivity.subscribe())
    }

    /// Updates the health of the nodes, their clocks and the broken links from the connections and the `reports`. Sends
    /// this node's own report if it is due. Returns when to update again if no event occurs.
    pub(crate) fn update(&mut self, now: Instant, view: &View, reports: &Reports) -> Option<Instant> {
        self.membership = Membership::of(&view.nodes);
        self.contacts = observed::contacts(&self.peers, now, view, reports, self.failure_timeout);
        let health_due = self.update_health(now);
        self.mark_departed();
        self.compare_clocks(now);
        let own = self.own_report(now);
        // Each node repeats its report after one failure timeout, so a report that is much older is outdated.
        let others = reports.heard_within(self.failure_timeout * 3 / 2, now);
        let reports: Vec<(NodeId, &Heard)> = others.chain([(self.own(), &own)]).collect();
        let wrong = reports.iter().filter(|(_, report)| report.has_wrong_clock);
        self.wrong_clocks = wrong.map(|(node, _)| *node).collect();
        let links_due = self.update_links(now, &reports);
        let connectivity =
            Connectivity { broken: self.broken.keys().copied().collect(), isolation: self.isolation(now, view) };
        self.connectivity.send_replace(connectivity);
        let report_due = self.send(now, own);
        [health_due, links_due, report_due].into_iter().flatten().min()
    }

    pub(crate) fn own(&self) -> NodeId {
        self.peers.identity().node
    }

    pub(crate) fn health(&self) -> Healths {
        Arc::clone(&self.health.borrow())
    }

    /// Restarts the replacement delays if most metadata voters have been dead since the last update. No node can join
    /// without them, so that time says nothing about the other dead nodes.
    pub(crate) fn discount_outage(&mut self, now: Instant, server: &MetadataServer) {
        let health = self.health();
        if health.values().all(|health| !health.is_dead()) {
            return;
        }
        let voters = server.status().voters;
        let live = voters.iter().filter(|voter| health.get(voter).is_some_and(|health| !health.is_dead()));
        if live.count() <= voters.len() / 2 {
            self.detector.restart_delays(now);
        }
    }

    /// Whether the port of `node` refuses connections.
    pub(crate) fn is_refused_by(&self, node: NodeId) -> bool {
        self.contacts.get(&node).is_some_and(|contact| contact.refused && !contact.connected)
    }

    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.peers.longest_round_trip()
    }

    /// The number of links of `node` that have been broken for at least `age`.
    pub(crate) fn broken_links_of(&self, node: NodeId, age: Duration, now: Instant) -> usize {
        let is_old = |other: &NodeId| self.broken[&link(node, *other)] + age <= now;
        links::unlinked(&self.broken, node).filter(is_old).count()
    }

    /// Whether a link of `node` was broken within [`CALM_AFTER`], so that it may well break again.
    pub(crate) fn had_broken_link(&self, node: NodeId, now: Instant) -> bool {
        self.last_broken.get(&node).is_some_and(|at| now < *at + CALM_AFTER)
    }

    /// Returns the running nodes that should not lead, because their clock is wrong or their links are broken.
    pub(crate) fn unfit(&self, view: &View) -> BTreeMap<NodeId, Unfit> {
        let mut led: BTreeMap<NodeId, usize> = self.living().map(|incarnation| (incarnation.node, 0)).collect();
        let entries = view.partition_table.partitions.values();
        for leader in entries.filter_map(|entry| entry.leader) {
            led.entry(leader.node).and_modify(|count| *count += 1);
        }
        let nodes = Candidates { own: self.own(), led: &led, members: &self.membership };
        let clocks = self.wrong_clocks.iter();
        let clocks = clocks.map(|node| (*node, Unfit::WrongClock));
        let broken = self.links.with_neighbours(&self.broken);
        clocks.chain(links::unfit(&broken, &nodes)).collect()
    }

    fn update_health(&mut self, now: Instant) -> Option<Instant> {
        let (health, due) = self.detector.assess(now, &self.contacts);
        self.health.send_if_modified(|known| {
            for (node, state) in &health {
                if known.get(node).map(|known| known.liveness()) != Some(state.liveness()) {
                    tracing::info!(%node, state = state.liveness().name(), "node health changed");
                }
                if *state == Health::Lost && known.get(node) != Some(state) {
                    tracing::warn!(%node, "a node has been dead for the replacement delay");
                }
            }
            let news = **known != health;
            if news {
                *known = Arc::new(health);
            }
            news
        });
        due
    }

    /// Tells the fabric which members store no data and are dead, because such members accumulate.
    ///
    /// Their return is not delayed. A member that returns connects to those that store data, which connect back at once
    /// and become its witnesses for all others.
    fn mark_departed(&self) {
        let health = self.health();
        let dataless = self.membership.all.difference(&self.membership.storing);
        let departed = dataless.filter(|node| health[*node].is_dead() && !self.peers.is_accepted(**node));
        self.peers.set_departed(&departed.copied().collect());
    }

    fn compare_clocks(&mut self, now: Instant) {
        // The metadata has not arrived yet.
        if self.contacts.is_empty() {
            return;
        }
        let stores_data = |node| self.membership.storing.contains(&node);
        let member = |node| Member { stores_data: stores_data(node), reading: self.peers.clock(node) };
        let others: Vec<Member> = self.others().map(member).collect();
        agreement::compare(stores_data(self.own()), &others);
        let is_wrong = matches!(agreement::fault(), Some(ClockFault::Wrong { .. }));
        self.wrong_clock_since = is_wrong.then(|| self.wrong_clock_since.unwrap_or(now));
    }

    fn own_report(&self, now: Instant) -> Heard {
        let health = self.health();
        let answering = health.iter().filter(|(_, health)| health.answers());
        let is_linked = |node: &NodeId| self.contacts[node].connected && self.peers.is_accepted(*node);
        let unlinked = self.others().filter(|node| !is_linked(node));
        Heard {
            nodes: answering.map(|(node, _)| node.0).collect(),
            unlinked: unlinked.map(|node| node.0).collect(),
            has_wrong_clock: self.wrong_clock_since.is_some_and(|at| at + WRONG_CLOCK_AFTER <= now),
        }
    }

    fn update_links(&mut self, now: Instant, reports: &[(NodeId, &Heard)]) -> Option<Instant> {
        let down = reports.iter().flat_map(|(node, report)| {
            let others = report.unlinked.iter();
            others.map(|other| link(*node, NodeId(*other)))
        });
        let living = self.living().collect();
        let round_trip = self.longest_round_trip();
        let (broken, due) = self.links.assess(now, &living, &down.collect(), round_trip);
        for (one, other) in broken.keys().filter(|link| !self.broken.contains_key(link)) {
            tracing::info!(%one, %other, "the link between two nodes is broken");
        }
        let ends = broken.keys().flat_map(|(one, other)| [*one, *other]);
        self.last_broken.extend(ends.map(|node| (node, now)));
        self.broken = broken;
        due
    }

    /// Returns why this node cannot serve clients although other nodes may, or `None` if there is no such reason.
    ///
    /// A reason exists if the node cannot serve some partition, and either reaches too few nodes or has a broken link
    /// that explains it. A partition that no node serves is not a reason in itself.
    fn isolation(&self, now: Instant, view: &View) -> Option<String> {
        let own = self.own();
        let health = self.health();
        let reaches = |node: &NodeId| health.get(node).is_some_and(|health| health.answers());
        let replication = view.cluster.as_ref()?.replication;
        let serves = |entry: &&PartitionEntry| match entry.leader {
            Some(leader) if leader.node == own => {
                entry.quorum(replication) <= entry.replicas.iter().filter(|replica| reaches(replica)).count()
            }
            leader => leader.is_some_and(|leader| reaches(&leader.node)),
        };
        let entries = view.partition_table.partitions.values();
        let unserved: Vec<&PartitionEntry> = entries.filter(|entry| !serves(entry)).collect();
        let reached = health.keys().filter(|node| reaches(node)).count();
        let members = health.len();
        let serves_none = unserved.len() == view.partition_table.partitions.len();
        let share = self.membership.compare_to_half(reaches);
        let is_minority = share.is_lt() || share.is_eq() && serves_none;
        if is_minority && !unserved.is_empty() {
            return Some(format!("the node reaches only {reached} of {members} nodes"));
        }
        let leaders = unserved.iter().filter_map(|entry| entry.leader);
        let mut leaders = leaders.map(|leader| leader.node);
        let is_cut = |leader: &NodeId| {
            if *leader == own {
                links::unlinked(&self.broken, own).next().is_some()
            } else {
                self.broken.get(&link(own, *leader)).is_some_and(|at| *at + UNREADY_AFTER <= now)
            }
        };
        leaders.find(is_cut).map(|leader| {
            if leader == own {
                "the node cannot reach the replicas of partitions that it leads".to_owned()
            } else {
                format!("the node cannot reach {leader}, which leads partitions")
            }
        })
    }

    /// Sends `report` to all other nodes if it has changed, or if the last one is a failure timeout old. Returns when
    /// the next report is due, or `None` if there are no other nodes.
    fn send(&mut self, now: Instant, report: Heard) -> Option<Instant> {
        self.others().next()?;
        if let Some((at, reported)) = &self.reported
            && *reported == report
            && now < *at + self.failure_timeout
        {
            return Some(*at + self.failure_timeout);
        }
        let notice =
            Notice { generation: self.peers.identity().generation.0, body: Some(notice::Body::Heard(report.clone())) };
        let notice = Bytes::from(notice.encode_to_vec());
        for node in self.others() {
            // A lost report does no harm, because reports are repeated.
            let _ = self.peers.send(node, Service::Cluster, notice.clone());
        }
        self.reported = Some((now, report));
        Some(now + self.failure_timeout)
    }

    fn others(&self) -> impl Iterator<Item = NodeId> {
        let own = self.own();
        self.contacts.keys().copied().filter(move |node| *node != own)
    }

    fn living(&self) -> impl Iterator<Item = NodeIncarnation> {
        let health = self.health();
        let contacts = self.contacts.iter();
        let living = contacts.filter(move |(node, _)| health.get(node).is_some_and(|health| !health.is_dead()));
        living.map(|(node, contact)| NodeIncarnation { node: *node, generation: contact.generation })
    }
}
