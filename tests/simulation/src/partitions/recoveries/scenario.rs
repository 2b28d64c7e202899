//! Causes a loss under load, and follows the advice of the cluster. Start at [`run`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_recovery::{Recovered, Stop};
use abide_rpc::proto::operations::change_node::Change;
use abide_types::{PartitionId, Role};

use super::absent::Absent;
use super::archive::{Archive, Backup};
use super::copies::Copies;
use super::day::{Backups, Cause, Day};
use super::operator::Terminal;
use super::remains::Remains;
use super::verdict::Verdict;
use super::{addresses, schedule};
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::node::{ALL_ROLES, node_name};
use crate::control::scenario::RECOVERY_MAX;
use crate::coverage;
use crate::partitions::operators::backups::{replace_all_machines, restore};
use crate::partitions::operators::losses::wait_until_trimmed;
use crate::partitions::operators::machines::lose_machine;
use crate::partitions::operators::requests::{Command, wait_for_replication};
use crate::partitions::operators::waits::{MOVED_MAX, wait_until_idle};
use crate::partitions::parts::{self, Parts};
use crate::partitions::scenario::compare_replicas;
use crate::partitions::shape::Shape;
use crate::partitions::workload::clients::Traffic;
use crate::partitions::workload::orders::{Acknowledged, Orders};
use crate::situation::Situation;
use crate::world::Violation;

const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// If the plans miss a restarted node for this long, no node knows its address.
const MISSED_MAX: Duration = Duration::from_secs(5);

/// Runs one seed.
///
/// # Errors
/// The advice has not led to a serving cluster, the recovery has lost more than it had to, a backup with lost records was
/// overlooked or deleted, an invocation waits for ever, or another rule did not hold.
pub fn run(seed: u64) -> Result<(), Violation> {
    let mut shape = Shape::new(seed);
    let day = Day::new(seed, &shape);
    // Absent nodes keep their names, so a write quorum may need that many new machines.
    let spare_count = if day.cause == Cause::Absence { shape.quorum() } else { 0 };
    let spares = shape.roles.len()..shape.roles.len() + spare_count;
    shape.roles.resize(spares.end, ALL_ROLES);
    parts::run(shape.settings(seed), |cluster, parts| {
        tracing::info!(?shape, ?day, "the cluster");
        // The usual jobs allow no loss.
        parts.clients.set_traffic(Traffic::Paused);
        let archive = Archive::of(parts);
        let loss = Loss {
            orders: Orders::new(parts.clients.clone(), parts.engines.clone(), cluster.partitions()),
            terminal: Terminal::new(cluster.ctl(0), day, archive.clone(), cluster.checks().clone()),
            cluster,
            parts,
            shape: &shape,
            day,
            archive,
            keeper: 0,
            lost: BTreeSet::new(),
            absent: Absent { hosts: BTreeSet::new(), spares },
            remains: BTreeMap::new(),
            has_latest_metadata: true,
        };
        loss.run()
    })
}

struct Loss<'a> {
    cluster: &'a mut ControlPlane,
    parts: &'a Parts,
    shape: &'a Shape,
    day: Day,
    orders: Orders,
    archive: Archive,
    terminal: Terminal,
    /// A metadata server that keeps its metadata. Without any, only a backup helps.
    keeper: HostId,
    /// The hosts whose disks were emptied.
    lost: BTreeSet<HostId>,
    absent: Absent,
    remains: BTreeMap<PartitionId, Remains>,
    /// Whether a voter of the metadata has the latest one of the copies that were put back.
    has_latest_metadata: bool,
}

/// How the operator has ended the outage.
enum Remedy {
    Recovery(Box<Recovered>),
    Restore(Backup),
}

impl Loss<'_> {
    fn run(mut self) -> Result<(), Violation> {
        let load = self.cluster.begin(self.orders.clone().run());
        self.prepare()?;
        let before = match self.day.cause {
            Cause::OldCopies => self.put_copies_back()?,
            Cause::LostDisks | Cause::Absence => self.lose_nodes()?,
        };
        self.wait_for_advice()?;
        let remedy = self.recover()?;
        let (kept, mut orders) = match &remedy {
            Remedy::Recovery(recovered) => {
                let after = self.follow_result(recovered)?;
                self.cluster.settle(MOVED_MAX)?;
                (self.verdict(before).of_recovery()?, after)
            }
            Remedy::Restore(backup) => {
                let kept = self.verdict(before).of_restore(backup)?;
                self.restore(backup)?;
                self.cluster.settle(MOVED_MAX)?;
                (kept, Vec::new())
            }
        };
        self.parts.replicas.forget_losses();
        wait_for_replication(self.cluster, self.keeper)?;
        self.cluster.run_for(Duration::from_secs(1))?;
        load.abort();
        if !kept.backups.is_empty() {
            let view = self.cluster.checks().newest_view();
            self.archive.delete_markers(|marker| !schedule::is_listed(&view, marker));
            schedule::expect_kept(self.cluster, &self.archive, self.keeper, &kept.backups)?;
        }
        wait_until_idle(self.cluster, self.parts)?;
        orders.extend(self.orders.take_acknowledged());
        orders.extend(kept.orders);
        self.cluster.ask(self.orders.clone().check(orders))?.map_err(Violation)?;
        compare_replicas(self.cluster, self.parts)
    }

    /// Ages the cluster.
    fn prepare(&mut self) -> Result<(), Violation> {
        let write_quorum = self.shape.write_quorum.unwrap_or(0);
        Command::Replication(self.shape.replicas as u32, write_quorum as u32).insist(self.cluster, 0)?;
        self.cluster.run_for(Duration::from_secs(1))?;
        wait_for_replication(self.cluster, 0)?;
        if self.cluster.random().chance(0.7) {
            wait_until_trimmed(self.cluster, self.parts)?;
        }
        while self.cluster.count() < self.absent.spares.start {
            self.cluster.add_node();
        }
        self.cluster.list_all_addresses();
        self.cluster.settle(RECOVERY_MAX)?;
        if self.day.backups == Backups::Early && !schedule::set(self.cluster, &self.archive, 0)? {
            return Err(Violation("a healthy cluster refuses a schedule of backups".to_owned()));
        }
        self.cluster.run_for(self.cluster.random().millis(500..2000))
    }

    fn any_host(&self) -> HostId {
        self.cluster.random().index(self.cluster.count())
    }

    /// Takes all nodes back in time, and starts them in any order. Returns the orders that were acknowledged until then.
    fn put_copies_back(&mut self) -> Result<Vec<Acknowledged>, Violation> {
        let has_one_voter = self.cluster.voters() == 1;
        let copies = Copies::take(self.cluster, self.parts)?;
        let servers = self.shape.metadata_servers();
        self.keeper = *copies.order.iter().rfind(|host| servers.contains(host)).expect("a node has the metadata");
        let latest = copies.order.last().and_then(|host| self.cluster.node(*host));
        self.has_latest_metadata = latest.is_some_and(|node| self.cluster.voter_ids().contains(&node));
        let is_keeper_voter =
            self.cluster.node(self.keeper).is_some_and(|node| self.cluster.voter_ids().contains(&node));
        if self.day.backups == Backups::Late {
            schedule::set(self.cluster, &self.archive, self.keeper)?;
        }
        self.cluster.run_for(self.cluster.random().millis(0..4000))?;
        let before = self.orders.take_acknowledged();
        (0..self.cluster.count()).for_each(|host| self.parts.replicas.note_loss(host));
        self.remains = copies.put_back(self.cluster, self.parts)?;
        if has_one_voter && is_keeper_voter {
            // The voter serves, so the other servers move their older logs aside. Their stores still count.
            for host in servers.into_iter().filter(|host| *host != self.keeper) {
                self.remains.values_mut().for_each(|remains| remains.lose_log(host));
            }
        }
        if self.day.moves_before {
            self.move_nodes();
        }
        if has_one_voter {
            // A single voter is a majority, and serves from its old copy unless a later one runs already.
            self.cluster.start(self.keeper);
            self.cluster.run_for(Duration::from_secs(1))?;
        }
        let count = self.cluster.count();
        for host in self.cluster.random().sample((0..count).collect(), count) {
            self.cluster.start(host);
            self.cluster.run_for(self.cluster.random().millis(0..300))?;
        }
        self.cluster.run_for(self.cluster.random().millis(100..4000))?;
        Ok(before)
    }

    /// Takes any nodes away, with or without their disks. Returns the orders that were acknowledged until then.
    fn lose_nodes(&mut self) -> Result<Vec<Acknowledged>, Violation> {
        self.let_survivor_become_stale()?;
        let before = self.orders.take_acknowledged();
        self.parts.durability.check_all().map_err(Violation)?;
        let view = self.cluster.checks().newest_view();
        let partitions = self.parts.settings().partition_ids();
        self.remains = partitions.map(|partition| (partition, Remains::read(self.parts, &view, partition))).collect();
        let count = self.cluster.count();
        let victims = 1 + self.any_host().max(self.any_host());
        if self.day.cause == Cause::Absence {
            let others = (0..count).filter(|host| *host != self.keeper).collect();
            self.cluster.random().sample(others, victims).into_iter().for_each(|host| self.turn_off(host));
        } else {
            for host in self.cluster.random().sample((0..count).collect(), victims) {
                self.lose(host)?;
                self.remains.values_mut().for_each(|remains| remains.lose(host));
            }
        }
        if self.day.moves_before {
            self.move_nodes();
        }
        // A supervisor starts the empty nodes at once.
        let is_supervised = self.cluster.random().chance(0.4);
        for host in self.present().into_iter().filter(|host| is_supervised || !self.lost.contains(host)) {
            self.cluster.start(host);
        }
        self.cluster.run_for(self.cluster.random().millis(100..8000))?;
        Ok(before)
    }

    /// Chooses the keeper. Often a node is down for a while, so that its metadata, logs and stores are stale.
    fn let_survivor_become_stale(&mut self) -> Result<(), Violation> {
        let servers = self.shape.metadata_servers().into_iter().filter(|host| *host < self.shape.founders);
        self.keeper = self.cluster.random().index(servers.count());
        if self.day.backups == Backups::Late {
            self.cluster.kill(self.keeper);
            // A cluster that needs the keeper refuses, and has no backups.
            schedule::set(self.cluster, &self.archive, (self.keeper + 1) % self.cluster.count())?;
            self.cluster.run_for(self.cluster.random().millis(3000..8000))?;
        } else if self.cluster.random().chance(0.6) {
            let down = self.cluster.random().one_of([self.keeper, self.any_host()]);
            self.cluster.kill(down);
            self.cluster.run_for(self.cluster.random().millis(0..8000))?;
        }
        Ok(())
    }

    /// The hosts that are not absent.
    fn present(&self) -> Vec<HostId> {
        (0..self.cluster.count()).filter(|host| !self.absent.hosts.contains(host)).collect()
    }

    fn move_nodes(&mut self) -> Vec<HostId> {
        let hosts = self.present();
        addresses::move_some(self.cluster, hosts, self.keeper)
    }

    fn turn_off(&mut self, host: HostId) {
        tracing::info!(host, "the node is absent");
        coverage::count_fault();
        self.absent.hosts.insert(host);
        self.remains.values_mut().for_each(|remains| remains.lose(host));
        self.cluster.cut_power(host);
        if self.cluster.random().chance(0.9) {
            self.cluster.restore_power(host);
        }
    }

    fn lose(&mut self, host: HostId) -> Result<(), Violation> {
        tracing::info!(host, "lose the disks");
        self.parts.replicas.note_loss(host);
        coverage::count_fault();
        if host == self.keeper {
            self.parts.durability.check_all().map_err(Violation)?;
            self.cluster.kill(host);
            self.parts.engines[host].wipe();
            self.cluster.start(host);
            return Ok(());
        }
        self.lost.insert(host);
        self.terminal.notes().restarted.remove(&node_name(host));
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

    /// Runs the command until it succeeds, or recommends a restore that the operator wants. In half of the seeds,
    /// something else fails meanwhile.
    fn recover(&mut self) -> Result<Remedy, Violation> {
        let deadline = now() + 3 * MOVED_MAX;
        let random = self.cluster.random();
        let mut failure_at = random.chance(0.5).then(|| now() + random.millis(0..3000));
        let mut move_at = self.day.moves_during.then(|| now() + random.millis(0..2000));
        while now() < deadline {
            self.terminal.ctl = self.cluster.ctl(self.keeper).for_recovery();
            let command = self.cluster.begin(self.terminal.clone().recover());
            while !command.is_finished() && !is_due(failure_at) && !is_due(move_at) && now() < deadline {
                self.cluster.run_for(LOOK_INTERVAL)?;
                self.start_lacking_nodes();
            }
            if !command.is_finished() && move_at.take_if(|at| now() >= *at).is_some() {
                command.abort();
                coverage::reach(Situation::MovedDuring);
                let moved = self.move_nodes();
                self.remember_restarts(&moved);
                self.cluster.run_for(Duration::from_secs(1))?;
                continue;
            }
            if failure_at.take().is_some() {
                command.abort();
                self.remember_restarts(&[]);
                self.fail_again()?;
                continue;
            }
            match self.cluster.finish(command)? {
                Ok(recovered) => return Ok(Remedy::Recovery(Box::new(recovered))),
                Err(Stop::Request(_) | Stop::Skipped(_) | Stop::NotConfirmed) => {}
                Err(stop) => return Err(Violation(format!("the recovery ends with {stop:?}"))),
            }
            if self.terminal.notes().misses_since.take_if(|since| *since + MISSED_MAX <= now()).is_some() {
                addresses::list_all(self.cluster);
            }
            if let Some(backup) = self.terminal.notes().recommended.clone().filter(|_| self.day.restores) {
                return Ok(Remedy::Restore(backup));
            }
        }
        Err(Violation("the recovery does not end".to_owned()))
    }

    /// The next command cannot know which nodes are about to return with their disks: those that were `moved`, and those
    /// for which the interrupted one has waited. The operator does.
    fn remember_restarts(&self, moved: &[HostId]) {
        let mut notes = self.terminal.notes();
        let awaited = std::mem::take(&mut notes.awaited);
        let restarting =
            (0..self.cluster.count()).filter(|host| moved.contains(host) || awaited.contains(&node_name(*host)));
        let with_disks = restarting.filter(|host| self.cluster.is_started(*host) && !self.lost.contains(host));
        notes.restarted.extend(with_disks.map(node_name));
    }

    /// Starts further nodes if the command has asked for them.
    fn start_lacking_nodes(&mut self) {
        let lacking = std::mem::take(&mut self.terminal.notes().lacking_nodes);
        if lacking > 0 {
            self.present().into_iter().for_each(|host| self.cluster.start(host));
        }
        (0..lacking).for_each(|_| self.absent.add_spare(self.cluster));
    }

    fn fail_again(&mut self) -> Result<(), Violation> {
        let host = self.any_host();
        // An absent node that is chosen returns early, or loses its disks after all.
        self.absent.hosts.remove(&host);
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

    /// Cancels the invocations and starts the nodes that the command has named. Returns orders that the recovered
    /// cluster has acknowledged.
    fn follow_result(&mut self, recovered: &Recovered) -> Result<Vec<Acknowledged>, Violation> {
        tracing::info!(partitions = recovered.partitions.len(), lost_calls = recovered.lost_calls.len(), "recovered");
        self.orders.forget_begun();
        self.cluster.run_for(Duration::from_secs(1))?;
        for call in &recovered.lost_calls {
            let caller = call.caller.parse().expect("the node has formatted an id");
            self.cluster.ask(self.orders.clone().cancel(caller))?.map_err(Violation)?;
        }
        let is_absent = |name: &str| self.absent.hosts.iter().any(|host| node_name(*host) == name);
        for node in recovered.last.missing.iter().filter(|node| node.is_name_taken && !is_absent(&node.name)) {
            let removal = Command::Nodes { change: Change::Remove, nodes: vec![node.name.clone()], force: true };
            removal.insist(self.cluster, self.keeper)?;
        }
        self.present().into_iter().for_each(|host| self.cluster.start(host));
        if self.absent.hosts.is_empty() {
            return Ok(Vec::new());
        }
        let source = recovered.metadata_from.as_ref();
        let survivor = (0..self.cluster.count()).find(|host| source == Some(&node_name(*host)));
        if survivor.is_some() || !recovered.partitions.is_empty() {
            coverage::reach(Situation::LateReturn);
        }
        self.absent.bring_back(self.cluster, self.shape, &self.orders, survivor)
    }

    /// Takes the steps that the plan prints for a restore.
    fn restore(&mut self, backup: &Backup) -> Result<(), Violation> {
        replace_all_machines(self.cluster, self.parts)?;
        self.orders.forget_begun();
        // The restored cluster cannot know that the former one has stopped, and would ask for this.
        self.archive.delete_markers(|_| true);
        self.cluster.list_all_addresses();
        restore(self.cluster, self.parts, self.keeper, backup.id.clone())
    }

    /// Compares the recoveries so far with the copies. `before` has the orders that were acknowledged before the loss.
    fn verdict(&self, before: Vec<Acknowledged>) -> Verdict<'_> {
        Verdict {
            day: self.day,
            view: self.cluster.checks().newest_view(),
            remains: &self.remains,
            notes: std::mem::take(&mut self.terminal.notes()),
            has_latest_metadata: self.has_latest_metadata,
            before,
        }
    }
}

fn is_due(at: Option<Instant>) -> bool {
    at.is_some_and(|at| now() >= at)
}
