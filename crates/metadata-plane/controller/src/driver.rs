//! The event loop of the controller. It watches the metadata, the connections and the reports of other nodes, runs the
//! planner, and commits the resulting changes.
//!
//! Each node runs a driver to monitor the other nodes, but only the driver on the metadata leader makes changes. The
//! controller needs no election and no persistent state, because a successor plans from what it observes.
//!
//! The loop sleeps until an event or a timeout. A change is committed concurrently with the loop ([`Job`]), so that the
//! driver notices further failures in the meantime. Start at [`Driver::run`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_metadata::{Metadata, MetadataServer, Upgrade, View};
use abide_rpc::Fabric;
use abide_types::{NodeId, NodeIncarnation, Timestamp};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, Health};
use crate::elections::Elections;
use crate::features;
use crate::job::{Change, Job, finished};
use crate::monitor::Monitor;
use crate::moves::Moves;
use crate::observed::{self, Reports};
use crate::options::{ControllerOptions, ControllerParts};
use crate::plan::plan;
use crate::takeovers::{LogEpochs, Takeovers};

/// Delay after a change that failed.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The maximum number of round trips between nodes that a takeover needs. Their time is added to the takeover timeout.
const TAKEOVER_ROUND_TRIPS: u32 = 10;
/// How long new copies wait after a node has begun to drain. When several nodes are drained one after the other, the
/// replicas of the first must not move to the second.
const DRAIN_DELAY: Duration = Duration::from_secs(1);

/// A single node has no events, and must still notice that the time of an upgrade has passed.
const IDLE_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Driver {
    own: NodeIncarnation,
    options: ControllerOptions,
    born: Instant,
    metadata: Metadata,
    server: Option<MetadataServer>,
    peers: Arc<Fabric>,
    monitor: Monitor,
    moves: Moves,
    log_epochs: LogEpochs,
    elections: Elections,
    /// Set while this node is the leader of the metadata plane.
    leader_state: Option<LeaderState>,
}

/// The state that a driver keeps only while its node is the leader of the metadata plane.
struct LeaderState {
    /// When this node became the leader. In a new cluster, the time is reset whenever another node joins or connects.
    since: Instant,
    /// The highest value so far of the number of members plus the number of members that can take replicas. An increase
    /// shows that a node of a new cluster has joined or connected.
    arrived: usize,
    /// The change that is being committed.
    job: Option<Job>,
    balanced_at: Option<Instant>,
    /// When to retry after a failed change.
    retry_at: Option<Instant>,
    takeovers: Takeovers,
    /// The nodes that may not have replicas, for example because they are draining.
    drained: BTreeSet<NodeId>,
    /// When a node was last added to `drained`.
    drained_at: Option<Instant>,
}

impl Driver {
    pub(crate) fn new(parts: ControllerParts, options: ControllerOptions, monitor: Monitor) -> Self {
        let now = abide_clock::now();
        let identity = parts.peers.identity();
        Self {
            own: NodeIncarnation { node: identity.node, generation: identity.generation },
            options,
            born: now,
            metadata: parts.metadata,
            server: parts.server,
            peers: parts.peers,
            monitor,
            moves: Moves::default(),
            log_epochs: LogEpochs::default(),
            elections: Elections::default(),
            leader_state: None,
        }
    }

    pub(crate) async fn run(mut self, mut reports: watch::Receiver<Reports>, stop: CancellationToken) {
        let mut views = self.metadata.watch();
        let mut peers = self.peers.peers();
        let mut leader = match &self.server {
            Some(server) => server.leader(),
            None => watch::channel(None).1,
        };
        loop {
            let now = abide_clock::now();
            let view = Arc::clone(&views.borrow_and_update());
            peers.borrow_and_update();
            let heard = reports.borrow_and_update().clone();
            let leading = *leader.borrow_and_update();
            self.moves.observe(now, &view.partition_table);
            if let Some(server) = &self.server {
                self.monitor.discount_outage(now, server);
            }
            let mut due = self.monitor.update(now, &view, &heard);
            if let Some(server) = &self.server {
                let elections = &mut self.elections;
                due = earliest(due, elections.update(now, server, leading, &self.monitor));
            }
            if leading == Some(self.own.node) {
                due = earliest(due, self.decide(now, &view, &heard)).or(Some(now + IDLE_MAX));
            } else {
                self.leader_state = None;
            }
            let job = self.leader_state.as_mut().and_then(|leader_state| leader_state.job.as_mut());
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                done = finished(job) => self.on_finished(done),
                changed = views.changed() => if changed.is_err() { return },
                changed = peers.changed() => if changed.is_err() { return },
                changed = reports.changed() => if changed.is_err() { return },
                Ok(()) = leader.changed() => {}
                () = at(due) => {}
            }
        }
    }

    /// Plans the next change of the metadata, and starts to commit it. Necessary changes come before those for balance.
    /// Returns when to decide again if no event occurs.
    fn decide(&mut self, now: Instant, view: &View, reports: &Reports) -> Option<Instant> {
        let leader_state = self.leader_state.get_or_insert_with(|| LeaderState::new(now));
        if let Some(at) = leader_state.retry_at.take_if(|at| *at > now) {
            leader_state.retry_at = Some(at);
            return Some(at);
        }
        // This node is handing over the metadata plane. Its successor reaches more nodes, so it can plan better.
        if let Some(until) = self.elections.hands_over_until(now) {
            return Some(until);
        }
        let health = self.monitor.health();
        let mut cluster = observed::cluster(view, &health, reports)?;
        cluster.unfit = self.monitor.unfit(view);
        cluster.moved_at = self.moves.latest().clone();
        cluster.limits = self.options.move_limits;
        // A finalization cannot be undone, so it needs all members and a clock that is not in doubt.
        let is_calm = health.values().all(|health| health.answers())
            && abide_clock::agreement::fault().is_none()
            && !view.is_paused();
        let time = Timestamp::from_system(abide_clock::time_of_day());
        let document = view.cluster.as_ref()?;
        if features::may_be_due(document, &view.nodes)
            && let Some((next, upgrade)) = features::due(document, &Upgrade::of(view), &view.nodes, time, is_calm)
        {
            // The change can contain the time, so it would differ at each event and replace its predecessor.
            if !matches!(self.leader_state.as_ref()?.job, Some(Job { change: Change::Features(..), .. })) {
                self.begin(Change::Features((next != **document).then(|| Box::new(next)), upgrade), view);
            }
            return None;
        }
        if let Some(until) = self.waits_for_nodes(now, &cluster, view) {
            return until;
        }
        let leader_state = self.leader_state.as_mut()?;
        let leaders = self.log_epochs.leaders(view);
        let timeout = self.options.takeover_timeout + self.peers.longest_round_trip() * TAKEOVER_ROUND_TRIPS;
        let (overdue, due) = leader_state.takeovers.overdue(now, &leaders, timeout);
        cluster.overdue = overdue;
        cluster.fences = self.log_epochs.fences(view);
        let taking_over = leaders.iter().filter(|(_, leader)| !leader.has_taken_over);
        cluster.taking_over = taking_over.map(|(partition, _)| *partition).collect();
        let copies_at = leader_state.waits_for_drains(now, &cluster);
        if copies_at.is_some() {
            cluster.limits.copies = 0;
        }
        let due = earliest(due, copies_at);
        let needed = plan(&cluster);
        if !needed.is_empty() {
            if let Some(until) = self.waits_for_connections(now, &health) {
                return Some(until);
            }
            self.begin(Change::Placements(needed), view);
            return due;
        }
        earliest(due, self.balance(now, view, cluster))
    }

    /// Moves replicas and leaders to reliable nodes that have too few. If the balance interval has not passed yet,
    /// returns when to try again.
    ///
    /// Balancing does not wait until all nodes are reliable. A large or overloaded cluster always has a node that has
    /// just failed.
    fn balance(&mut self, now: Instant, view: &View, mut cluster: Cluster) -> Option<Instant> {
        let leader_state = self.leader_state.as_mut()?;
        if leader_state.job.is_some() || has_leaving_node(&cluster) {
            return None;
        }
        let next = leader_state.balanced_at.map(|at| at + self.options.balance_interval);
        if let Some(next) = next.filter(|next| *next > now) {
            return Some(next);
        }
        leader_state.balanced_at = Some(now);
        for (node, member) in &mut cluster.nodes {
            if self.monitor.had_broken_link(*node, now) {
                member.health = member.health.max(Health::Alive);
            }
        }
        cluster.balances = true;
        let moves = plan(&cluster);
        if !moves.is_empty() {
            self.begin(Change::Placements(moves), view);
        }
        None
    }

    /// Starts to commit `change`, concurrently with the event loop.
    ///
    /// If a different change is still being committed, it is abandoned. This happens, for example, when a further node
    /// has failed. At most one of the two changes takes effect, because both expect the same version.
    fn begin(&mut self, change: Change, view: &View) {
        let (Some(leader_state), Some(server)) = (&mut self.leader_state, &self.server) else {
            return;
        };
        if leader_state.job.as_ref().is_some_and(|job| job.change == change) {
            return;
        }
        let within = self.options.commit_timeout;
        leader_state.job = Some(Job::start(change, view, server, &self.metadata, within));
    }

    fn on_finished(&mut self, succeeded: bool) {
        let Some(leader_state) = &mut self.leader_state else {
            return;
        };
        leader_state.job = None;
        if !succeeded {
            leader_state.retry_at = Some(abide_clock::now() + RETRY_AFTER);
        }
    }

    /// Delays the first placement until the expected nodes of a new cluster have arrived. Otherwise all partitions
    /// would be placed on the first node and moved a moment later.
    ///
    /// Returns `None` if the wait is over, and `Some(Some(time))` to wait until that time. `Some(None)` means to wait
    /// without a deadline, because there are too few nodes for a write quorum.
    fn waits_for_nodes(&mut self, now: Instant, cluster: &Cluster, view: &View) -> Option<Option<Instant>> {
        // A recovery of the metadata leaves entries without replicas.
        let placed = cluster.table.values().filter(|placement| !placement.replicas.is_empty());
        if placed.count() >= usize::from(cluster.partitions) {
            return None;
        }
        let there = cluster.nodes.keys().filter(|node| cluster.takes_replicas(**node)).count();
        let leader_state = self.leader_state.as_mut()?;
        // On a busy machine, nodes arrive one after the other, so each arrival restarts the wait.
        let arrived = cluster.nodes.len() + there;
        if leader_state.arrived < arrived {
            leader_state.arrived = arrived;
            leader_state.since = now;
        }
        let since = leader_state.since;
        let replication = view.cluster.as_ref()?.replication;
        let quorum = match replication.replicas {
            0 => 1,
            _ => usize::from(replication.effective(there).1),
        };
        if there < quorum {
            if since == now {
                tracing::info!(there, quorum, "waiting for more nodes before placing partitions");
            }
            return Some(None);
        }
        let until = since + self.options.first_placement_wait;
        (there < self.options.nodes_expected && now < until).then_some(Some(until))
    }

    /// Delays changes shortly after this process has started, while some nodes are still suspect. Returns the end of
    /// the delay, or `None` if there is none.
    ///
    /// Without the delay, the first node to start after a restart of the whole cluster would receive all leaders. It
    /// would lose most of them a moment later.
    fn waits_for_connections(&self, now: Instant, health: &BTreeMap<NodeId, Health>) -> Option<Instant> {
        let until = self.born + self.options.liveness.boot_grace;
        let unsure = health.values().any(|health| *health == Health::Suspect);
        (unsure && now < until).then_some(until)
    }
}

impl LeaderState {
    fn new(now: Instant) -> Self {
        Self {
            since: now,
            arrived: 0,
            job: None,
            balanced_at: None,
            retry_at: None,
            takeovers: Takeovers::default(),
            drained: BTreeSet::new(),
            drained_at: None,
        }
    }

    /// Returns the time before which no new copies may start, because further nodes may be about to drain. Returns
    /// `None` if no node has begun to drain within [`DRAIN_DELAY`].
    fn waits_for_drains(&mut self, now: Instant, cluster: &Cluster) -> Option<Instant> {
        let drained = cluster.nodes.iter().filter(|(_, member)| !member.eligible);
        let drained: BTreeSet<NodeId> = drained.map(|(node, _)| *node).collect();
        if !drained.is_subset(&self.drained) {
            self.drained_at = Some(now);
        }
        self.drained = drained;
        Some(self.drained_at? + DRAIN_DELAY).filter(|until| now < *until)
    }
}

fn has_leaving_node(cluster: &Cluster) -> bool {
    cluster.nodes.values().any(|member| member.leaving && !member.health.is_dead())
}

fn earliest(left: Option<Instant>, right: Option<Instant>) -> Option<Instant> {
    [left, right].into_iter().flatten().min()
}

async fn at(due: Option<Instant>) {
    match due {
        Some(due) => abide_clock::sleep_until(due).await,
        None => std::future::pending().await,
    }
}
