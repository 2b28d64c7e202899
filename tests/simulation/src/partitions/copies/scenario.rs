//! Makes a copy of a cluster under load, and boots and stops both sides in any order. Start at [`run`].

use std::collections::BTreeSet;
use std::time::Duration;

use abide_clock::now;
use abide_metadata::{Quarantine, View};

use super::operator;
use super::staging::{FIRST_TOKEN, Staging};
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::scenario::RECOVERY_MAX;
use crate::coverage;
use crate::partitions::operators::backups::{FOLDER, create};
use crate::partitions::operators::requests::{Command, wait_for_replication};
use crate::partitions::operators::waits::{MOVED_MAX, wait_until_idle};
use crate::partitions::parts::{self, Parts};
use crate::partitions::scenario::compare_replicas;
use crate::partitions::shape::Shape;
use crate::partitions::workload::clients::Traffic;
use crate::partitions::workload::orders::Orders;
use crate::situation::Situation;
use crate::world::Violation;

/// The number of times that nodes are started or stopped.
const STEPS: usize = 8;
/// The operator interrupts a recovery that takes longer.
const PATIENCE: Duration = Duration::from_secs(12);
/// After this time, each cluster has noticed the other one.
const NOTICED_AFTER: Duration = Duration::from_secs(4);

/// Runs one seed.
///
/// # Errors
/// The original has lost a call, has accepted a node or an order of the copy, or does not serve beside it.
pub fn run(seed: u64) -> Result<(), Violation> {
    let mut shape = Shape::new(seed);
    // The second half of the hosts is for the twins.
    shape.roles.truncate(shape.founders);
    let servers = shape.metadata_servers();
    shape.roles.extend_from_within(..);
    parts::run(shape.settings(seed), |cluster, parts| {
        tracing::info!(?shape, "the cluster");
        parts.clients.set_traffic(Traffic::Paused);
        let orders = Orders::new(parts.clients.clone(), parts.engines.clone(), cluster.partitions());
        let load = cluster.begin(orders.clone().run());
        let write_quorum = shape.write_quorum.unwrap_or(0);
        Command::Replication(shape.replicas as u32, write_quorum as u32).insist(cluster, 0)?;
        cluster.run_for(Duration::from_secs(1))?;
        wait_for_replication(cluster, 0)?;
        forbid_strangers(cluster);

        let mut day = Day::new(cluster, parts, &servers);
        day.make_copy()?;
        (0..STEPS).try_for_each(|_| day.step())?;
        day.boot_both_sides()?;

        load.abort();
        wait_until_idle(cluster, parts)?;
        cluster.ask(orders.clone().check(orders.take_acknowledged()))?.map_err(Violation)?;
        cluster.ask(orders.check_below(FIRST_TOKEN))?.map_err(Violation)?;
        compare_replicas(cluster, parts)
    })
}

/// Fails the run as soon as a node of the original knows another fingerprint, or a member at another address.
fn forbid_strangers(cluster: &ControlPlane) {
    let fingerprint_of = |view: &View| view.cluster.as_ref().map(|document| document.fingerprint);
    let fingerprint = fingerprint_of(&cluster.checks().newest_view());
    let addresses: BTreeSet<String> = (0..cluster.count()).map(|host| cluster.address(host).to_owned()).collect();
    cluster.checks().set_rule(move |view| {
        if fingerprint_of(view) != fingerprint {
            return Err("a node of the original has joined the copy".to_owned());
        }
        match view.nodes.members().find(|(_, member)| !addresses.contains(&member.address)) {
            Some((node, member)) => Err(format!("the original has accepted {node} at {}", member.address)),
            None => Ok(()),
        }
    });
}

struct Day<'a> {
    cluster: &'a mut ControlPlane,
    parts: &'a Parts,
    staging: Staging,
    /// The twin of a metadata server, at which the operator runs commands.
    console: HostId,
    /// Whether the original has further metadata servers, which a recovered copy calls.
    has_several_servers: bool,
    /// A node of the original that is off, because the console has its address.
    displaced: Option<HostId>,
}

impl<'a> Day<'a> {
    /// Chooses any set of nodes that has a metadata server.
    fn new(cluster: &'a mut ControlPlane, parts: &'a Parts, servers: &[HostId]) -> Self {
        let random = cluster.random();
        let count = cluster.count();
        let server = servers[random.index(servers.len())];
        let others = (0..count).filter(|host| *host != server).collect();
        let mut originals = random.sample(others, random.one_of([0, 0, random.index(count), count]));
        originals.push(server);
        let staging = Staging::new(cluster, parts, &originals);
        let has_several_servers = servers.len() > 1;
        Self { cluster, parts, staging, console: count + server, has_several_servers, displaced: None }
    }

    fn originals(&self) -> Vec<HostId> {
        (0..self.cluster.count()).filter(|host| Some(*host) != self.displaced).collect()
    }

    fn make_copy(&mut self) -> Result<(), Violation> {
        if self.cluster.random().chance(0.3) {
            return self.restore();
        }
        if self.cluster.random().chance(0.6) {
            self.stop(self.originals())?;
        }
        self.staging.clone_directories(self.cluster, self.parts);
        if self.cluster.random().chance(0.7) {
            self.stop(self.originals())?;
            self.start(self.staging.hosts())?;
            self.recover()?;
        }
        Ok(())
    }

    /// Restores a backup of the original. Often that happens at the address of one of its nodes, while all of them are off.
    fn restore(&mut self) -> Result<(), Violation> {
        self.cluster.settle(RECOVERY_MAX)?;
        let backup = self.cluster.ask(create(self.cluster.ctl(0), self.parts.surroundings.url(FOLDER)))?;
        let backup = backup.map_err(|error| Violation(format!("no backup: {}", error.message())))?;
        self.cluster.run_for(self.cluster.random().millis(0..2000))?;
        if self.cluster.random().chance(0.6) {
            self.stop(self.originals())?;
            let original = self.console - self.cluster.count();
            self.displaced = Some(original);
            self.cluster.set_address(self.console, self.cluster.address(original).to_owned());
            self.cluster.list_each_other(&self.staging.hosts());
        }
        self.staging.restore(self.cluster, self.parts, self.console, backup)?;
        coverage::reach(Situation::RestoredCopy);
        self.cluster.run_for(self.cluster.random().millis(0..3000))
    }

    fn step(&mut self) -> Result<(), Violation> {
        let random = self.cluster.random();
        let side = if random.chance(0.5) { self.originals() } else { self.staging.hosts() };
        let count = random.one_of([side.len(), 1 + random.index(side.len().max(1))]);
        let hosts = random.sample(side, count);
        match random.index(6) {
            0..3 => self.start(hosts)?,
            3..5 => self.stop(hosts)?,
            _ => self.recover()?,
        }
        self.cluster.run_for(self.cluster.random().millis(0..2500))?;
        self.count_quarantines();
        Ok(())
    }

    /// Starts nodes in any order.
    fn start(&mut self, hosts: Vec<HostId>) -> Result<(), Violation> {
        let pause_max = self.cluster.random().one_of([1, 100, 1000]);
        for host in self.cluster.random().sample(hosts, usize::MAX) {
            self.cluster.start(host);
            self.cluster.run_for(self.cluster.random().millis(0..pause_max))?;
        }
        Ok(())
    }

    fn stop(&mut self, hosts: Vec<HostId>) -> Result<(), Violation> {
        self.parts.durability.check_all().map_err(Violation)?;
        for host in hosts {
            coverage::count_fault();
            self.cluster.kill(host);
        }
        Ok(())
    }

    /// Runs the recovery at the copy, which may refuse. The original can boot meanwhile.
    fn recover(&mut self) -> Result<(), Violation> {
        self.cluster.start(self.console);
        self.cluster.run_for(self.cluster.random().millis(100..1500))?;
        let command = self.cluster.begin(operator::recover(self.cluster.ctl(self.console)));
        let deadline = now() + PATIENCE;
        if self.cluster.random().chance(0.25) {
            self.cluster.run_for(self.cluster.random().millis(0..1500))?;
            self.start(self.originals())?;
        }
        while !command.is_finished() && now() < deadline {
            self.cluster.run_for(Duration::from_millis(250))?;
        }
        command.abort();
        Ok(())
    }

    /// Starts all nodes of both sides. The original must serve, and report a copy that was recovered.
    fn boot_both_sides(&mut self) -> Result<(), Violation> {
        let mut hosts = [self.originals(), self.staging.hosts()].concat();
        if let Some(displaced) = self.displaced.take() {
            self.start(hosts.clone())?;
            self.cluster.run_for(NOTICED_AFTER)?;
            self.count_quarantines();
            self.stop(vec![self.console])?;
            // As the message of a waiting node advises.
            let waiting = self.originals().into_iter().filter(|host| self.cluster.quarantine(*host).is_some());
            self.stop(waiting.collect())?;
            hosts.retain(|host| *host != self.console);
            hosts.push(displaced);
        }
        self.start(hosts)?;
        self.cluster.settle(MOVED_MAX)?;
        self.count_quarantines();
        // Beside its running original, even a copy that accepts new addresses does no harm.
        self.cluster.accept_new_address(self.console);
        self.cluster.run_for(NOTICED_AFTER)?;
        self.count_quarantines();
        if !self.staging.orders.take_acknowledged().is_empty() {
            coverage::reach(Situation::CopyHasServed);
        }
        let is_recovered = |view: &View| view.cluster.as_ref().is_some_and(|cluster| !cluster.survivors.is_empty());
        let copy = self.cluster.view(self.console).filter(|view| is_recovered(view));
        let original = self.cluster.checks().newest_view();
        let calls_original = copy.and_then(|view| view.cluster.clone()).is_some_and(|cluster| {
            original.nodes.members().any(|(_, member)| cluster.former_addresses.contains(&member.address))
        });
        if self.has_several_servers && calls_original {
            coverage::reach(Situation::RecoveredCopy);
            self.expect_report()?;
        }
        Ok(())
    }

    fn expect_report(&mut self) -> Result<(), Violation> {
        let status = self.cluster.ask(self.cluster.ctl(0).status())?;
        let problems = status.map_err(|error| Violation(format!("no status: {}", error.message())))?.problems;
        if problems.iter().any(|problem| problem.code == "two-clusters") {
            return Ok(());
        }
        Err(Violation(format!("the original does not report the recovered copy: {problems:?}")))
    }

    fn count_quarantines(&self) {
        let hosts = [self.originals(), self.staging.hosts()].concat();
        if hosts.iter().any(|host| self.cluster.waits_at_new_address(*host)) {
            coverage::reach(Situation::CopyHasWaited);
        }
        for quarantine in hosts.into_iter().filter_map(|host| self.cluster.quarantine(host)) {
            coverage::reach(match quarantine {
                Quarantine::Duplicate { .. } => Situation::QuarantinedDuplicate,
                Quarantine::Restored { .. } => Situation::QuarantinedByRestore,
            });
        }
    }
}
