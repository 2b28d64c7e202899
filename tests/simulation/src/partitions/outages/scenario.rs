//! Fails any nodes of a cluster whose logs have been trimmed, and returns them in any order. Start at [`run`].

use std::sync::Arc;
use std::time::Duration;

use abide_metadata::View;
use abide_rpc::proto::operations::change_node::Change;
use abide_types::Lsn;
use parking_lot::Mutex;

use super::watch::{Watch, Withdrawals};
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::node::node_name;
use crate::control::scenario::RECOVERY_MAX;
use crate::coverage;
use crate::partitions::operators::losses::wait_until_trimmed;
use crate::partitions::operators::requests::{Command, wait_for_replication};
use crate::partitions::operators::waits::{MOVED_MAX, wait_for};
use crate::partitions::parts::{self, Parts};
use crate::partitions::scenario::{check_work, compare_replicas};
use crate::partitions::shape::Shape;
use crate::partitions::workload::clients::Traffic;
use crate::world::Violation;

/// Runs one seed.
///
/// # Errors
/// The cluster has not served again, has deleted data too early or lowered its quorum, or another rule did not hold.
pub fn run(seed: u64) -> Result<(), Violation> {
    let shape = Shape::new(seed);
    parts::run(shape.settings(seed), |cluster, parts| {
        tracing::info!(?shape, "the cluster");
        let mut outage = Outage { cluster, parts, shape: &shape, failed: Vec::new(), withdrawals: Arc::default() };
        outage.prepare()?;
        if outage.cluster.random().chance(0.3) {
            outage.replace_one_node()?;
        }
        outage.begin_moves()?;
        outage.fail_and_return()?;
        outage.expect_recovery()
    })
}

struct Outage<'a> {
    cluster: &'a mut ControlPlane,
    parts: &'a Parts,
    shape: &'a Shape,
    failed: Vec<HostId>,
    withdrawals: Arc<Mutex<Withdrawals>>,
}

impl Outage<'_> {
    /// Sets the replication, and waits until a new replica needs more than the log.
    fn prepare(&mut self) -> Result<(), Violation> {
        let write_quorum = self.shape.write_quorum.unwrap_or(0);
        Command::Replication(self.shape.replicas as u32, write_quorum as u32).insist(self.cluster, 0)?;
        self.cluster.run_for(Duration::from_secs(1))?;
        self.parts.clients.set_traffic(Traffic::Slow);
        wait_for_replication(self.cluster, 0)?;
        wait_until_trimmed(self.cluster, self.parts)?;
        let watch = Watch::new(self.parts, self.cluster.checks().clone(), self.shape, Arc::clone(&self.withdrawals));
        self.cluster.begin(watch.run());
        Ok(())
    }

    /// Kills one node. If the others can do without it, it must lose its replicas, and the logs must be trimmed.
    fn replace_one_node(&mut self) -> Result<(), Violation> {
        let workers = self.shape.workers();
        let host = workers[self.cluster.random().index(workers.len())];
        let keeps_metadata = workers.len() < self.shape.founders || self.cluster.has_spare_voter();
        // With a write quorum of one, a takeover needs all replicas.
        if !keeps_metadata || !(2..workers.len()).contains(&self.shape.quorum()) {
            return Ok(());
        }
        self.cluster.kill(host);
        self.failed.push(host);
        wait_for(self.cluster, "a dead node was not replaced", RECOVERY_MAX, |view| {
            let (node, _) = view.nodes.members().find(|(_, entry)| entry.name == node_name(host))?;
            let (partition, entry) = view.partition_table.partitions.iter().find(|(_, entry)| entry.holds(node))?;
            Some(format!("partition {partition} has {entry:?}"))
        })?;
        wait_until_trimmed(self.cluster, self.parts)
    }

    /// Lets the outage meet a growth or a drain.
    fn begin_moves(&mut self) -> Result<(), Violation> {
        while self.cluster.count() < self.shape.roles.len() {
            self.cluster.add_node();
        }
        let workers = self.shape.workers();
        if workers.len() > self.shape.replicas && self.cluster.random().chance(0.3) {
            let host = workers[self.cluster.random().index(workers.len())];
            self.withdrawals.lock().drained.insert(host);
            self.cluster.send_command(Command::node(Change::Drain, host).send(&self.cluster.ctl(0)));
        }
        self.cluster.run_for(self.cluster.random().millis(0..5000))
    }

    /// Runs waves of failures. Some nodes return between two waves, and all after the last one.
    fn fail_and_return(&mut self) -> Result<(), Violation> {
        for waves_left in (0..self.cluster.random().number(1..3)).rev() {
            let running = (0..self.cluster.count()).filter(|host| !self.failed.contains(host));
            let mut running: Vec<HostId> = running.collect();
            // The controller can do harm only while the metadata plane works.
            if self.cluster.random().chance(0.6) {
                running.retain(|host| self.shape.workers().contains(host));
            }
            for host in self.some_of(running) {
                self.fail(host);
                self.pause()?;
            }
            self.cluster.run_for(self.long_time())?;
            let failed = self.cluster.random().sample(self.failed.clone(), self.failed.len());
            let returning = if waves_left == 0 { failed } else { self.some_of(failed) };
            for host in returning {
                self.restore(host);
                self.pause()?;
            }
        }
        Ok(())
    }

    /// At least one of `hosts`, if there are any, in a random order.
    fn some_of(&self, hosts: Vec<HostId>) -> Vec<HostId> {
        if hosts.is_empty() {
            return hosts;
        }
        let count = 1 + self.cluster.random().index(hosts.len());
        self.cluster.random().sample(hosts, count)
    }

    fn fail(&mut self, host: HostId) {
        coverage::count_fault();
        self.failed.push(host);
        match self.cluster.random().index(8) {
            0..=2 => self.cluster.kill(host),
            3..=5 => self.cluster.cut_power(host),
            6 => self.cluster.set_isolated(host, true),
            _ => {
                self.cluster.kill(host);
                self.withdrawals.lock().without_roles.insert(host);
                self.cluster.set_roles(host, self.shape.wrong_roles(host));
                self.cluster.start(host);
            }
        }
    }

    fn restore(&mut self, host: HostId) {
        self.failed.retain(|failed| *failed != host);
        self.cluster.set_isolated(host, false);
        if self.cluster.set_roles(host, self.shape.roles[host]) {
            self.cluster.kill(host);
        }
        self.cluster.start(host);
    }

    /// Lets two events happen together, shortly after each other, or with a replacement between them.
    fn pause(&mut self) -> Result<(), Violation> {
        let pause = match self.cluster.random().index(4) {
            0 | 1 => Duration::ZERO,
            2 => self.cluster.random().millis(0..1000),
            _ => self.long_time(),
        };
        self.cluster.run_for(pause)
    }

    /// A time that ends shortly before a replacement, during its copy, or after it.
    fn long_time(&self) -> Duration {
        self.shape.replacement_delay + self.cluster.random().millis(0..3000)
    }

    fn expect_recovery(&mut self) -> Result<(), Violation> {
        let parts = self.parts;
        wait_for(self.cluster, "a partition is stranded", 2 * RECOVERY_MAX, |view| stranded(parts, view))?;
        self.cluster.settle(RECOVERY_MAX)?;
        wait_for_replication(self.cluster, 0)?;
        wait_until_trimmed(self.cluster, parts)?;
        check_work(self.cluster, parts)?;
        wait_for(self.cluster, "a moved store was not deleted", MOVED_MAX, |view| leftover(parts, view))?;
        compare_replicas(self.cluster, parts)
    }
}

/// A partition that no node leads.
fn stranded(parts: &Parts, view: &View) -> Option<String> {
    let (partition, entry) = view.partition_table.partitions.iter().find(|(partition, entry)| {
        let mut replicas = parts.engines.iter().filter_map(|engine| engine.statuses().remove(partition));
        !replicas.any(|replica| replica.serves(entry.epoch))
    })?;
    Some(format!("partition {partition} has {entry:?}"))
}

/// A store on a node that has no replica of its partition.
fn leftover(parts: &Parts, view: &View) -> Option<String> {
    view.nodes.members().find_map(|(node, member)| {
        let engine = parts.engines.iter().find(|engine| engine.name() == member.name)?;
        let mut moved = view.partition_table.partitions.iter().filter(|(_, entry)| !entry.holds(node));
        let (partition, _) = moved.find(|(partition, _)| engine.on_disk(**partition) > Lsn::ZERO)?;
        Some(format!("{node} has partition {partition}"))
    })
}
