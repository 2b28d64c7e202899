//! Empties the disks of any nodes under load, and follows the advice of the cluster. Start at [`run`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_recovery::{Recovered, Stop};
use abide_rpc::proto::operations::change_node::Change;
use abide_types::{PartitionId, Role};

use super::operator::Terminal;
use super::remains::{Remains, chain};
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::scenario::RECOVERY_MAX;
use crate::coverage;
use crate::partitions::operators::losses::wait_until_trimmed;
use crate::partitions::operators::machines::lose_machine;
use crate::partitions::operators::requests::{Command, wait_for_replication};
use crate::partitions::operators::waits::{MOVED_MAX, wait_until_idle};
use crate::partitions::parts::{self, Parts};
use crate::partitions::scenario::compare_replicas;
use crate::partitions::shape::Shape;
use crate::partitions::workload::clients::Traffic;
use crate::partitions::workload::orders::{Acknowledged, Orders};
use crate::world::Violation;

const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Runs one seed.
///
/// # Errors
/// The advice has not led to a serving cluster, the recovery has lost more than it had to, an invocation waits for ever,
/// or another rule did not hold.
pub fn run(seed: u64) -> Result<(), Violation> {
    let shape = Shape::new(seed);
    parts::run(shape.settings(seed), |cluster, parts| {
        tracing::info!(?shape, "the cluster");
        // The usual jobs allow no loss.
        parts.clients.set_traffic(Traffic::Paused);
        let orders = Orders::new(parts.clients.clone(), parts.engines.clone(), cluster.partitions());
        let load = cluster.begin(orders.clone().run());
        let mut loss =
            Loss { cluster, parts, shape: &shape, orders, keeper: 0, lost: BTreeSet::new(), remains: BTreeMap::new() };
        loss.prepare()?;
        let before = loss.orders.take_acknowledged();
        loss.lose_disks()?;
        loss.wait_for_advice()?;
        let recovered = loss.recover()?;
        loss.follow_result(&recovered)?;
        load.abort();
        loss.check(before)
    })
}

struct Loss<'a> {
    cluster: &'a mut ControlPlane,
    parts: &'a Parts,
    shape: &'a Shape,
    orders: Orders,
    /// A metadata server that keeps its metadata. Without any, only a backup helps.
    keeper: HostId,
    lost: BTreeSet<HostId>,
    remains: BTreeMap<PartitionId, Remains>,
}

impl Loss<'_> {
    /// Ages the cluster. Often a node is down meanwhile, so that its metadata, logs and stores are stale.
    fn prepare(&mut self) -> Result<(), Violation> {
        let write_quorum = self.shape.write_quorum.unwrap_or(0);
        Command::Replication(self.shape.replicas as u32, write_quorum as u32).insist(self.cluster, 0)?;
        self.cluster.run_for(Duration::from_secs(1))?;
        wait_for_replication(self.cluster, 0)?;
        if self.cluster.random().chance(0.7) {
            wait_until_trimmed(self.cluster, self.parts)?;
        }
        while self.cluster.count() < self.shape.roles.len() {
            self.cluster.add_node();
        }
        self.cluster.list_all_addresses();
        self.cluster.settle(RECOVERY_MAX)?;
        self.cluster.run_for(self.cluster.random().millis(500..2000))?;
        let servers = (0..self.shape.founders).filter(|host| self.shape.roles[*host].contains(&Role::MetadataServer));
        self.keeper = self.cluster.random().index(servers.count());
        if self.cluster.random().chance(0.6) {
            let absent = self.cluster.random().one_of([self.keeper, self.any_host()]);
            self.cluster.kill(absent);
            self.cluster.run_for(self.cluster.random().millis(0..8000))?;
        }
        Ok(())
    }

    fn any_host(&self) -> HostId {
        self.cluster.random().index(self.cluster.count())
    }

    fn lose_disks(&mut self) -> Result<(), Violation> {
        self.parts.durability.check_all().map_err(Violation)?;
        let view = self.cluster.checks().newest_view();
        let partitions = self.parts.settings().partition_ids();
        self.remains = partitions.map(|partition| (partition, Remains::read(self.parts, &view, partition))).collect();
        let count = self.cluster.count();
        let victims = 1 + self.any_host().max(self.any_host());
        for host in self.cluster.random().sample((0..count).collect(), victims) {
            self.lose(host)?;
            self.remains.values_mut().for_each(|remains| remains.lose(host));
        }
        // A supervisor starts the empty nodes at once.
        let is_supervised = self.cluster.random().chance(0.4);
        for host in (0..count).filter(|host| is_supervised || !self.lost.contains(host)) {
            self.cluster.start(host);
        }
        self.cluster.run_for(self.cluster.random().millis(100..8000))
    }

    fn lose(&mut self, host: HostId) -> Result<(), Violation> {
        tracing::info!(host, "lose the disks");
        coverage::count_fault();
        if host == self.keeper {
            self.parts.durability.check_all().map_err(Violation)?;
            self.cluster.kill(host);
            self.parts.engines[host].wipe();
            self.cluster.start(host);
            return Ok(());
        }
        self.lost.insert(host);
        lose_machine(self.cluster, self.parts, host)?;
        // Each step of the command waits for seconds if a machine is silent.
        if self.cluster.random().chance(0.9) {
            self.cluster.restore_power(host);
        }
        Ok(())
    }

    /// Waits until status names the command, unless the cluster serves or only lacks nodes.
    fn wait_for_advice(&mut self) -> Result<(), Violation> {
        let deadline = now() + RECOVERY_MAX;
        loop {
            let advice: Vec<String> = match self.cluster.ask(self.cluster.ctl(self.keeper).status())? {
                Ok(status) => status
                    .problems
                    .into_iter()
                    .filter(|problem| problem.severity == "critical")
                    .map(|problem| problem.advice)
                    .collect(),
                Err(refusal) => vec![refusal.message().to_owned()],
            };
            let helps =
                |advice: &String| advice.contains("`abidectl recover`") || advice.contains("`abidectl config set");
            if advice.is_empty() || advice.iter().any(helps) {
                return Ok(());
            }
            if now() > deadline {
                return Err(Violation(format!("status does not advise the recovery: {advice:?}")));
            }
            self.cluster.run_for(Duration::from_secs(1))?;
        }
    }

    /// Runs the command until it succeeds. In half of the seeds, something else fails meanwhile.
    fn recover(&mut self) -> Result<Recovered, Violation> {
        let deadline = now() + 3 * MOVED_MAX;
        let mut failure_at = self.cluster.random().chance(0.5).then(|| now() + self.cluster.random().millis(0..3000));
        while now() < deadline {
            let terminal = Terminal::new(self.cluster.ctl(self.keeper));
            let command = self.cluster.begin(terminal.clone().recover());
            while !command.is_finished() && !is_due(failure_at) && now() < deadline {
                self.cluster.run_for(LOOK_INTERVAL)?;
                if terminal.asks_for_nodes() {
                    self.cluster.start_all();
                }
            }
            if failure_at.take().is_some() {
                command.abort();
                self.fail_again()?;
                continue;
            }
            match self.cluster.finish(command)? {
                Ok(recovered) => return Ok(recovered),
                Err(Stop::Request(_) | Stop::Skipped(_)) => {}
                Err(stop) => return Err(Violation(format!("the recovery ends with {stop:?}"))),
            }
        }
        Err(Violation("the recovery does not end".to_owned()))
    }

    fn fail_again(&mut self) -> Result<(), Violation> {
        let host = self.any_host();
        // The server from which the metadata is recovered has the only copy of it for a while.
        let is_spare = host == self.keeper
            || self.cluster.has_spare_voter()
            || !self.shape.roles[host].contains(&Role::MetadataServer);
        if is_spare && self.cluster.random().chance(0.6) {
            self.lose(host)?;
        } else {
            self.cluster.cut_power(host);
            self.cluster.start(host);
        }
        self.remains.values_mut().for_each(|remains| remains.lose_during_recovery(host));
        self.cluster.run_for(Duration::from_secs(1))
    }

    /// Cancels the invocations and starts the nodes that the command has named.
    fn follow_result(&mut self, recovered: &Recovered) -> Result<(), Violation> {
        tracing::info!(partitions = recovered.partitions.len(), lost_calls = recovered.lost_calls.len(), "recovered");
        self.cluster.run_for(Duration::from_secs(1))?;
        for call in &recovered.lost_calls {
            let caller = call.caller.parse().expect("the node has formatted an id");
            self.cluster.ask(self.orders.clone().cancel(caller))?.map_err(Violation)?;
        }
        for node in recovered.last.missing.iter().filter(|node| node.is_name_taken) {
            let removal = Command::Nodes { change: Change::Remove, nodes: vec![node.name.clone()], force: true };
            removal.insist(self.cluster, self.keeper)?;
        }
        self.cluster.start_all();
        self.cluster.settle(MOVED_MAX)?;
        wait_for_replication(self.cluster, self.keeper)
    }

    /// `before` has the orders that were acknowledged before the loss.
    fn check(&mut self, mut before: Vec<Acknowledged>) -> Result<(), Violation> {
        wait_until_idle(self.cluster, self.parts)?;
        let view = self.cluster.checks().newest_view();
        for (partition, remains) in &self.remains {
            let Some(kept) = chain(&view, *partition).recoveries().iter().map(|mark| mark.at).min() else {
                continue;
            };
            if kept < remains.end() {
                return Err(Violation(format!(
                    "partition {partition} has kept the records below {kept} of {remains:?}"
                )));
            }
            before.retain(|order| order.partition != *partition || order.by < kept);
        }
        self.cluster.ask(self.orders.clone().check(before))?.map_err(Violation)?;
        compare_replicas(self.cluster, self.parts)
    }
}

fn is_due(at: Option<Instant>) -> bool {
    at.is_some_and(|at| now() >= at)
}
