//! A simulated cluster of nodes that only run the control plane, and the faults that it survives.
//! Start at [`run`].

mod twins;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use abide_clock::simulated::Simulated;
use abide_clock::{Instant, now, sleep, sleep_until};
use abide_controller::{Connectivity, Health};
use abide_metadata::{Metadata, MetadataServer, View};
use abide_node_status::state::Member;
use abide_rpc::proto::metadata::metadata_client::MetadataClient;
use abide_rpc::proto::metadata::provision_reply::Outcome;
use abide_rpc::proto::metadata::{ProvisionRequest, ProvisionSpec};
use abide_types::{NodeId, NodeIncarnation, PartitionId, Role};
use futures::FutureExt as _;
use tokio::task::JoinHandle;

use super::checks::Checks;
use super::ctl::Ctl;
use super::disk::{MetadataCopy, MetadataDisk};
use super::grpc::Grpc;
use super::hosts::{HostId, Hosts};
use super::links::Links;
use super::node::{ALL_ROLES, DataPlane, Directory, Program, are_equal, differences, node_name};
use super::stand_in::StandIn;
use super::streams::Streams;
use super::takeover::has_taken_over;
use super::traffic::Traffic;
use crate::random::Random;
use crate::world::Violation;
use crate::{panics, trace};

/// How often a condition is checked at first, because most of them are slow.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The interval grows up to this one.
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(200);

/// After this time, the nodes have read the clocks of each other.
const CLOCKS_COMPARED_AFTER: Duration = Duration::from_millis(1100);
/// Longer than a freeze, a stall of the disk, and all requests of one command.
const COMMAND_MAX: Duration = Duration::from_secs(90);

/// A cluster whose time advances only in the methods of this type.
pub struct ControlPlane {
    random: Random,
    hosts: Hosts,
    /// The host of everything outside of the cluster.
    outside: HostId,
    links: Links,
    checks: Checks,
    nodes: Vec<Program>,
    /// The addresses that the configuration of each node listed at its last start.
    listed_at_start: Vec<Vec<String>>,
    /// The number of nodes that belong to the cluster. The others can be added.
    count: usize,
    /// Commands of operators that were not waited for.
    commands: Vec<JoinHandle<()>>,
    /// The same for those that run outside of the cluster.
    requests: Vec<JoinHandle<()>>,
}

/// Runs a scenario with nodes that have not started.
///
/// # Errors
/// A rule did not hold, or code panicked.
pub fn run(
    seed: u64,
    nodes: usize,
    partitions: u16,
    data_plane: impl Fn(HostId, &Links, &Streams, &Checks) -> Option<Arc<dyn DataPlane>>,
    scenario: impl FnOnce(&mut ControlPlane) -> Result<(), Violation>,
) -> Result<(), Violation> {
    panics::record();
    let _clock = Simulated::begin();
    trace::begin();
    abide_clock::random::seed(seed);
    let outcome =
        catch_unwind(AssertUnwindSafe(|| scenario(&mut ControlPlane::new(seed, nodes, partitions, data_plane))));
    match (panics::take(), outcome) {
        (Some(panic), _) => Err(Violation(panic)),
        (None, Ok(outcome)) => outcome,
        (None, Err(_)) => Err(Violation("a panic without a message".to_owned())),
    }
}

impl ControlPlane {
    fn new(
        seed: u64,
        nodes: usize,
        partitions: u16,
        data_plane: impl Fn(HostId, &Links, &Streams, &Checks) -> Option<Arc<dyn DataPlane>>,
    ) -> Self {
        let links = Links::new(seed);
        let grpc = Grpc::new(links.clone());
        let streams = Streams::new(links.clone());
        let checks = Checks::default();
        let addresses: Vec<String> = (0..nodes).map(first_address).collect();
        let disks: Vec<MetadataDisk> = (0..nodes).map(|host| MetadataDisk::new(seed, host)).collect();
        let program = |host: HostId| Program {
            host,
            name: node_name(host),
            address: addresses[host].clone(),
            listed: addresses.clone(),
            location: String::new(),
            roles: ALL_ROLES,
            replacement_delay: super::state::config().worker.replacement_delay,
            partitions,
            disk: disks[host].clone(),
            all_disks: disks.clone(),
            links: links.clone(),
            grpc: grpc.clone(),
            streams: streams.clone(),
            checks: checks.clone(),
            running: Arc::default(),
            directory: Arc::default(),
            fingerprint: Arc::default(),
            moved_from: Arc::default(),
            is_idle: false,
            auto_provision: true,
            data_plane: data_plane(host, &links, &streams, &checks).unwrap_or_else(|| Arc::new(StandIn)),
        };
        Self {
            random: Random::new(seed, "scenario"),
            nodes: (0..nodes).map(program).collect(),
            listed_at_start: vec![Vec::new(); nodes],
            count: nodes,
            hosts: Hosts::new(seed, nodes + 1),
            outside: nodes,
            commands: Vec::new(),
            requests: Vec::new(),
            links,
            checks,
        }
    }

    /// The random choices of the scenario.
    pub fn random(&self) -> &Random {
        &self.random
    }

    /// The number of nodes.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Creates the cluster with only its first nodes. None may have started.
    pub fn begin_with(&mut self, founders: usize) {
        self.count = founders;
        for node in &mut self.nodes {
            node.listed.truncate(founders);
        }
    }

    /// Starts the next node that [`Self::begin_with`] has left out.
    pub fn add_node(&mut self) {
        self.count += 1;
        self.start(self.count - 1);
    }

    /// Lists the addresses of all hosts in each configuration, from the next start on, so that any node can be
    /// replaced.
    pub fn list_all_addresses(&mut self) {
        let addresses: Vec<String> = self.nodes.iter().map(|node| node.address.clone()).collect();
        for node in &mut self.nodes {
            node.listed.clone_from(&addresses);
            node.auto_provision = false;
        }
    }

    /// The address of a node.
    pub fn address(&self, host: HostId) -> &str {
        &self.nodes[host].address
    }

    /// Whether a node has another address than at the beginning.
    pub fn has_moved(&self, host: HostId) -> bool {
        self.address(host) != first_address(host)
    }

    /// Gives a stopped node another address. No configuration of another node changes.
    pub fn set_address(&mut self, host: HostId, address: String) {
        tracing::info!(host, address, "new address");
        self.nodes[host].address = address;
    }

    /// Whether all configurations list the address of a node.
    pub fn is_listed(&self, host: HostId) -> bool {
        self.nodes.iter().all(|node| node.listed.contains(&self.nodes[host].address))
    }

    /// Whether the configuration of `host` listed the present address of `other` at its last start.
    pub fn was_listed_at_start(&self, host: HostId, other: HostId) -> bool {
        self.listed_at_start[host].contains(&self.nodes[other].address)
    }

    /// Sets the `region.zone` of a node, from its next start on.
    pub fn set_location(&mut self, host: HostId, location: &str) {
        location.clone_into(&mut self.nodes[host].location);
    }

    /// Sets the roles of a node, from its next start on. Returns whether that is a change.
    pub fn set_roles(&mut self, host: HostId, roles: &'static [Role]) -> bool {
        std::mem::replace(&mut self.nodes[host].roles, roles) != roles
    }

    /// Sets `worker.replacement-delay` on all nodes, from their next start on.
    pub fn set_replacement_delay(&mut self, delay: Duration) {
        for node in &mut self.nodes {
            node.replacement_delay = delay;
        }
    }

    /// The messages between nodes since the run began.
    pub fn traffic(&self) -> Traffic {
        self.links.traffic()
    }

    /// The number of partitions.
    pub fn partitions(&self) -> u16 {
        self.nodes[0].partitions
    }

    /// The rules.
    pub fn checks(&self) -> &Checks {
        &self.checks
    }

    /// The host of everything outside of the cluster.
    pub fn outside(&self) -> HostId {
        self.outside
    }

    /// Whether a node has a process, which may be frozen.
    pub fn is_started(&self, host: HostId) -> bool {
        self.hosts.is_started(host)
    }

    /// Starts a node. Has no effect if it runs.
    pub fn start(&mut self, host: HostId) {
        if !self.hosts.is_started(host) {
            tracing::info!(host, "start");
            self.links.set_on(host, true);
            self.listed_at_start[host].clone_from(&self.nodes[host].listed);
            self.hosts.start(host, self.nodes[host].clone().run());
        }
    }

    /// Starts all nodes that do not run.
    pub fn start_all(&mut self) {
        for host in 0..self.count() {
            self.start(host);
        }
    }

    /// Kills a node's process.
    pub fn kill(&mut self, host: HostId) {
        tracing::info!(host, "kill");
        self.end(host);
    }

    /// Cuts a node's power. It loses writes that were not synced, and the others get no answer.
    pub fn cut_power(&mut self, host: HostId) {
        tracing::info!(host, "power failure");
        self.links.set_on(host, false);
        self.end(host);
        self.nodes[host].disk.cut_power();
    }

    /// Cuts the power of all nodes at once, and starts them again.
    pub fn cut_all_power(&mut self) {
        for host in 0..self.count() {
            self.cut_power(host);
        }
        self.start_all();
    }

    fn end(&mut self, host: HostId) {
        self.nodes[host].streams.close_all(host);
        self.nodes[host].data_plane.close_connections();
        self.nodes[host].grpc.close(host);
        self.hosts.kill(host);
        *self.nodes[host].running.lock() = None;
        self.nodes[host].data_plane.on_killed();
    }

    /// Starts a program outside of the cluster.
    pub fn start_outside(&mut self, program: impl Future<Output = ()> + Send + 'static) {
        self.hosts.start(self.outside, program);
    }

    /// Delays the disk syncs of a node's metadata server until `duration` has passed.
    pub fn stall_disk(&mut self, host: HostId, duration: Duration) {
        tracing::info!(host, ?duration, "the disk stalls");
        self.nodes[host].disk.stall(duration);
    }

    /// Suspends a node's process.
    pub fn freeze(&mut self, host: HostId, duration: Duration) {
        tracing::info!(host, ?duration, "freeze");
        self.hosts.freeze(host, duration);
    }

    /// Sets how many milliseconds the time of day of a node is ahead.
    pub fn set_skew(&mut self, host: HostId, skew: i64) {
        self.hosts.set_skew(host, skew);
    }

    /// Advances the time of day everywhere, which is cheaper than simulating an idle cluster.
    ///
    /// # Errors
    /// A rule did not hold.
    pub fn skip(&mut self, duration: Duration) -> Result<(), Violation> {
        tracing::info!(?duration, "skip");
        self.hosts.skip(duration);
        self.run_for(CLOCKS_COMPARED_AFTER)
    }

    /// Cuts or restores one direction between two nodes.
    pub fn set_cut(&mut self, from: HostId, to: HostId, is_cut: bool) {
        tracing::info!(from, to, is_cut, "cut");
        self.links.set_cut(from, to, is_cut);
    }

    /// Cuts or restores all links between a node and the others.
    pub fn set_isolated(&mut self, host: HostId, is_cut: bool) {
        for other in (0..self.count()).filter(|other| *other != host) {
            self.set_cut(host, other, is_cut);
            self.set_cut(other, host, is_cut);
        }
    }

    /// Cuts or restores the connections between a node and the metadata servers of the others.
    pub fn set_metadata_cut(&mut self, host: HostId, is_cut: bool) {
        tracing::info!(host, is_cut, "cut from the metadata");
        self.links.set_metadata_cut(host, is_cut);
    }

    /// Drops or admits the packets to the port of a node.
    pub fn set_firewall(&mut self, host: HostId, is_on: bool) {
        tracing::info!(host, is_on, "firewall");
        self.links.set_firewall(host, is_on);
    }

    /// Sets the time that all packets need at least.
    pub fn set_latency(&mut self, latency: Duration) {
        self.links.set_latency(latency);
    }

    /// Ends the jitter of packets and timers. A packet between two nodes takes the longer one of their `delays`.
    pub fn set_exact_delays(&mut self, delays: &[Duration]) {
        self.hosts.set_exact();
        self.links.set_exact(delays);
    }

    /// Takes a snapshot of the metadata's disk.
    pub fn copy_disk(&self, host: HostId) -> MetadataCopy {
        self.nodes[host].disk.copy()
    }

    /// Replaces the disk of a stopped node with a snapshot.
    pub fn restore_disk(&mut self, host: HostId, copy: MetadataCopy) {
        tracing::info!(host, "restore older disks");
        self.nodes[host].disk.restore(copy);
        *self.nodes[host].directory.lock() = Directory::Restored;
    }

    /// Replaces the disks of all nodes, which are stopped, with snapshots of one moment. No node can notice that.
    pub fn restore_all_disks(&mut self, copies: Vec<MetadataCopy>) {
        for (node, copy) in self.nodes.iter().zip(copies) {
            node.disk.restore(copy);
            // The copy can be from before a recovery.
            *node.fingerprint.lock() = None;
        }
        self.checks.replaced_cluster();
    }

    /// Replaces the disks of all nodes, which are stopped, with snapshots of different moments.
    pub fn restore_unequal_disks(&mut self, copies: Vec<MetadataCopy>) {
        for node in &self.nodes[..copies.len()] {
            *node.directory.lock() = Directory::Copied;
        }
        self.restore_all_disks(copies);
    }

    /// Starts a task in the process of a node.
    pub fn spawn<T: Send + 'static>(
        &self,
        host: HostId,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<JoinHandle<T>> {
        self.hosts.spawn(host, task)
    }

    /// Makes the replicas of a node ignore that they were selected as leaders, from its next start on.
    pub fn set_idle(&mut self, host: HostId, is_idle: bool) {
        self.nodes[host].is_idle = is_idle;
    }

    /// Replaces the disk of a stopped node with an empty one.
    pub fn wipe(&mut self, host: HostId) {
        self.nodes[host].disk.wipe();
        *self.nodes[host].fingerprint.lock() = None;
    }

    /// Lets the machine of a stopped node answer that no process listens, instead of dropping packets.
    pub fn restore_power(&mut self, host: HostId) {
        self.links.set_on(host, true);
    }

    /// The connection of an operator to a node.
    pub fn ctl(&self, host: HostId) -> Ctl {
        Ctl::new(self.nodes[host].grpc.connector(self.outside), self.nodes[host].address.clone())
    }

    /// Starts a task of an operator outside of the cluster.
    ///
    /// # Panics
    /// [`Self::start_outside`] was not called.
    pub fn begin<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        let task = self.hosts.spawn(self.outside, task);
        task.expect("the host of the operators runs")
    }

    /// Advances the time until a task has ended, and returns its result.
    ///
    /// # Errors
    /// It takes too long, or a rule did not hold.
    pub fn finish<T>(&mut self, task: JoinHandle<T>) -> Result<T, Violation> {
        let deadline = now() + COMMAND_MAX;
        // Each wait is short, so that the scenario continues soon after the task.
        while !task.is_finished() && now() < deadline {
            self.run_until(now() + Duration::from_secs(1), |_| task.is_finished())?;
        }
        let result = task.now_or_never().and_then(Result::ok);
        result.ok_or_else(|| Violation(format!("a command did not end: {}", self.describe())))
    }

    /// Runs a task of an operator, such as a request of [`Ctl`], and returns its result.
    ///
    /// # Errors
    /// It takes too long, or a rule did not hold.
    pub fn ask<T: Send + 'static>(&mut self, task: impl Future<Output = T> + Send + 'static) -> Result<T, Violation> {
        self.finish(self.begin(task))
    }

    /// Recovers the metadata through the only node that has metadata, and waits for its restart.
    ///
    /// # Errors
    /// The node keeps refusing, or a rule did not hold.
    pub fn recover_from(&mut self, host: HostId) -> Result<(), Violation> {
        let deadline = now() + COMMAND_MAX;
        let ctl = self.ctl(host);
        loop {
            // The order is void if an entry that the lost servers had stored is committed meanwhile.
            let problem = match self.ask(ctl.recover_metadata())? {
                Ok(fingerprint) if self.restarts_as(host, fingerprint)? => return Ok(()),
                Ok(_) => "the node has skipped the recovery".to_owned(),
                Err(refusal) => refusal.message().to_owned(),
            };
            if deadline < now() {
                return Err(Violation(format!("cannot recover the metadata: {problem}")));
            }
            self.run_for(CHECK_INTERVAL)?;
        }
    }

    /// Waits for the restart that a recovery causes. Returns whether the cluster has the new fingerprint then.
    fn restarts_as(&mut self, host: HostId, fingerprint: u64) -> Result<bool, Violation> {
        self.checks.recovered();
        let started = |cluster: &Self| Some(cluster.nodes[host].running.lock().as_ref()?.started);
        let former = started(self);
        self.wait("the node did not restart", COMMAND_MAX, |cluster| started(cluster) > former)?;
        self.checks.recovered();
        let holdings = self.server(host).and_then(|server| server.holdings().ok());
        Ok(holdings.is_some_and(|holdings| holdings.fingerprint == fingerprint))
    }

    /// Replaces the machines of all nodes, whose disks are empty, with new ones that wait for [`Self::provision`].
    pub fn lose_all(&mut self) {
        tracing::info!("lose all machines");
        for host in 0..self.count() {
            self.cut_power(host);
            self.wipe(host);
            self.nodes[host].auto_provision = false;
        }
        self.checks.replaced_cluster();
    }

    /// Creates a cluster with a first node, as `abidectl` does.
    ///
    /// # Errors
    /// The node refuses, or does not answer.
    pub fn provision(&mut self, host: HostId, spec: ProvisionSpec) -> Result<(), Violation> {
        let address = self.nodes[host].address.clone();
        let connector = self.nodes[host].grpc.connector(self.outside);
        let provision = async move {
            let channel = loop {
                match connector.connect(&address).await {
                    Ok(channel) => break channel,
                    // The node is starting.
                    Err(_) => sleep(CHECK_INTERVAL).await,
                }
            };
            let request = ProvisionRequest { spec: Some(spec) };
            let reply = MetadataClient::new(channel).provision(request).await;
            reply.map(|reply| reply.into_inner().outcome)
        };
        let provision = self.hosts.spawn(self.outside, provision);
        let provision = provision.ok_or_else(|| Violation("no operator".to_owned()))?;
        let at_most = Duration::from_secs(10);
        self.wait("no cluster was created", at_most, |_| provision.is_finished())?;
        match provision.now_or_never() {
            Some(Ok(Ok(Some(Outcome::Provisioned(_))))) => Ok(()),
            other => Err(Violation(format!("cannot create a cluster: {other:?}"))),
        }
    }

    /// Changes the metadata through a node, in place of the admin API.
    ///
    /// # Errors
    /// The node is not ready, or the command takes too long.
    pub fn operate<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        host: HostId,
        command: impl FnOnce(Metadata) -> F,
    ) -> Result<(), Violation> {
        let metadata = self.metadata(host);
        let metadata = metadata.ok_or_else(|| Violation("the node is not ready".to_owned()))?;
        let command = self.hosts.spawn(host, command(metadata));
        let at_most = Duration::from_secs(10);
        self.wait("a command did not end", at_most, |_| command.as_ref().is_some_and(JoinHandle::is_finished))?;
        Ok(())
    }

    /// Starts a command of an operator on a node, and does not wait for it. It ends with the process. Has no effect if
    /// the node is not ready.
    pub fn begin_command<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        host: HostId,
        command: impl FnOnce(Metadata) -> F,
    ) {
        if let Some(metadata) = self.metadata(host) {
            let command = self.hosts.spawn(host, command(metadata));
            self.commands.extend(command);
        }
    }

    /// Sends a request of an operator, and does not wait for its answer.
    pub fn send_command<T: 'static>(&mut self, command: impl Future<Output = T> + Send + 'static) {
        self.requests.push(self.begin(command.map(drop)));
    }

    /// Waits for the answers to all requests of [`Self::send_command`].
    ///
    /// # Errors
    /// A request takes too long, or a rule did not hold.
    pub fn finish_commands(&mut self) -> Result<(), Violation> {
        let requests = std::mem::take(&mut self.requests);
        requests.into_iter().try_for_each(|request| self.finish(request))
    }

    /// Interrupts the commands that still run. Their last request can still take effect.
    pub fn abort_commands(&mut self) {
        self.commands.drain(..).for_each(|command| command.abort());
    }

    fn server(&self, host: HostId) -> Option<MetadataServer> {
        let state = self.nodes[host].running.lock().clone()?;
        state.server.get().cloned()
    }

    fn member<T>(&self, host: HostId, read: impl FnOnce(&Member) -> T) -> Option<T> {
        let state = self.nodes[host].running.lock().clone()?;
        state.member.get().map(read)
    }

    fn metadata(&self, host: HostId) -> Option<Metadata> {
        self.member(host, |member| member.metadata.clone())
    }

    /// The metadata that a node knows.
    pub fn view(&self, host: HostId) -> Option<Arc<View>> {
        self.member(host, |member| member.metadata.view())
    }

    /// The newest metadata that any node knows.
    pub fn newest_view(&self) -> Option<Arc<View>> {
        let views = (0..self.count()).filter_map(|host| self.view(host));
        views.max_by_key(|view| view.version)
    }

    /// The ID of the node on a host.
    pub fn node(&self, host: HostId) -> Option<NodeId> {
        self.member(host, |member| member.joined.node)
    }

    /// What a node knows about the network.
    pub fn connectivity(&self, host: HostId) -> Option<Connectivity> {
        self.member(host, |member| member.controller.connectivity())
    }

    /// Whether a node has joined and does not find itself cut off.
    pub fn is_ready(&self, host: HostId) -> bool {
        self.connectivity(host).is_some_and(|known| known.isolation.is_none())
    }

    /// The number of metadata servers that vote.
    pub fn voters(&self) -> usize {
        let leader = self.metadata_leader().and_then(|host| self.server(host));
        leader.map_or(0, |server| server.status().voters.len())
    }

    /// The voters according to the metadata server with the longest log.
    pub fn voter_ids(&self) -> Vec<NodeId> {
        let servers = (0..self.count()).filter_map(|host| Some(self.server(host)?.status()));
        let latest = servers.max_by_key(|status| (status.term, status.last_log));
        latest.map(|status| status.voters).unwrap_or_default()
    }

    /// The health of a node according to another one.
    pub fn health(&self, of: HostId, according_to: HostId) -> Option<Health> {
        let node = self.node(of)?;
        let health = self.member(according_to, |member| member.controller.health())?;
        health.borrow().get(&node).copied()
    }

    /// The host of the leader of the metadata plane, according to itself.
    pub fn metadata_leader(&self) -> Option<HostId> {
        let leads = |host: &HostId| {
            let server = self.server(*host);
            self.hosts.is_running(*host) && server.is_some_and(|server| server.is_leader())
        };
        (0..self.count()).find(leads)
    }

    /// Whether the metadata plane survives the loss of any node. A drain can leave it with two voters, and a change of
    /// the voters needs a majority of the old ones as well.
    pub fn has_spare_voter(&self) -> bool {
        let leader = self.metadata_leader().and_then(|host| self.server(host));
        let status = leader.map(|server| server.status());
        status.is_some_and(|status| status.voters.len() >= 3 && !status.changing && status.applied == status.last_log)
    }

    /// The leader of each partition according to the newest view, if it has taken over and runs.
    pub fn leaders(&self) -> BTreeMap<PartitionId, HostId> {
        let Some(view) = self.newest_view() else {
            return BTreeMap::new();
        };
        let table = view.partition_table.partitions.iter();
        let led = table.filter_map(|(partition, entry)| {
            let host = self.host_of(entry.leader?)?;
            let leads = has_taken_over(&view, *partition, entry.epoch);
            (leads && self.hosts.is_running(host)).then_some((*partition, host))
        });
        led.collect()
    }

    fn host_of(&self, node: NodeIncarnation) -> Option<HostId> {
        let runs = |host: &HostId| self.member(*host, Member::incarnation) == Some(node);
        (0..self.count()).find(runs)
    }

    /// Advances the time.
    ///
    /// # Errors
    /// A rule did not hold.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), Violation> {
        self.run_until(now() + duration, |_| false).map(drop)
    }

    /// Waits until a condition holds. Returns how long it took.
    ///
    /// # Errors
    /// It did not hold in time, or a rule did not hold.
    pub fn wait(
        &mut self,
        what: &str,
        at_most: Duration,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<Duration, Violation> {
        let begun = now();
        if self.run_until(begun + at_most, holds)? {
            Ok(now() - begun)
        } else {
            Err(Violation(format!("{what} within {at_most:?}: {}", self.describe())))
        }
    }

    /// Waits until each partition has a leader that has taken over, and all nodes have the same
    /// metadata.
    ///
    /// # Errors
    /// That did not happen in time, or a rule did not hold.
    pub fn settle(&mut self, at_most: Duration) -> Result<Duration, Violation> {
        self.wait("the cluster did not settle", at_most, Self::is_settled)
    }

    /// Whether each partition has a leader that has taken over, and all nodes have the same metadata.
    pub fn is_settled(&self) -> bool {
        self.has_all_leaders() && self.have_equal_views()
    }

    /// Whether each partition has a leader that has taken over.
    pub fn has_all_leaders(&self) -> bool {
        self.leaders().len() == usize::from(self.nodes[0].partitions)
    }

    fn have_equal_views(&self) -> bool {
        let Some(first) = self.view(0) else {
            return false;
        };
        (1..self.count()).all(|host| {
            let view = self.view(host);
            view.is_some_and(|view| are_equal(&first, &view))
        })
    }

    /// Returns whether the condition held before `deadline`.
    fn run_until(&mut self, deadline: Instant, holds: impl Fn(&Self) -> bool) -> Result<bool, Violation> {
        let mut end = pin!(sleep_until(deadline));
        let mut context = Context::from_waker(Waker::noop());
        let begun = now();
        let mut check_at = now();
        // A short wait can be for a state that passes quickly.
        let longest = ((deadline - begun) / 150).clamp(CHECK_INTERVAL, CHECK_INTERVAL_MAX);
        while end.as_mut().poll(&mut context).is_pending() {
            if check_at <= now() {
                if holds(self) {
                    return Ok(true);
                }
                check_at = now() + ((now() - begun) / 8).clamp(CHECK_INTERVAL, longest);
            }
            self.hosts.step();
            if let Some(panic) = panics::take() {
                self.checks.fail(panic);
            }
            if let Some(violation) = self.checks.violation() {
                return Err(Violation(violation));
            }
            for host in 0..self.nodes.len() {
                if self.hosts.has_ended(host) {
                    self.kill(host);
                    self.start(host);
                }
            }
        }
        Ok(holds(self))
    }

    /// The state of each node, for a violation.
    pub fn describe(&self) -> String {
        use std::fmt::Write as _;
        let mut text = String::new();
        for host in 0..self.count() {
            let status = self.server(host).map(|server| server.status());
            let status = status.map(|status| (status.state, status.leader, status.last_log));
            // Writing to a string cannot fail.
            let _ = write!(text, "\n  host {host}: {status:?}");
            let Some(view) = self.view(host) else {
                continue;
            };
            let _ = write!(text, " version {}:", view.version);
            for (partition, entry) in &view.partition_table.partitions {
                let leader = entry.leader.map(|leader| leader.to_string());
                let _ = write!(text, " {partition}={}", leader.unwrap_or_default());
                if !has_taken_over(&view, *partition, entry.epoch) {
                    text.push('?');
                }
            }
            if let Some(first) = self.view(0) {
                let different: Vec<&str> = differences(&first, &view).collect();
                let _ = write!(text, " different: {different:?}");
            }
        }
        text
    }
}

fn first_address(host: HostId) -> String {
    format!("n{}:5122", host + 1)
}
