//! What goes wrong during a run. Each run has some kinds of faults, so that combinations vary.
//!
//! Start at [`Schedule::run`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{now, sleep, sleep_until};
use abide_types::{Epoch, NodeId, PartitionId};
use parking_lot::Mutex;

use super::machine::{Cluster, Machine};
use super::metadata::{Documents, MetadataFaults};
use crate::random::Random;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// A connection breaks and is opened again.
    Reset,
    /// Packets in one direction are lost for a while.
    Cut,
    /// Another node becomes the leader of a log.
    Move,
    /// Another node takes over a log while the news and changes of its new leader are delayed.
    Overtake,
    /// The replica set of a log changes.
    Replace,
    /// A process is killed.
    Crash,
    /// The power of all nodes fails at once.
    PowerCut,
    /// A process is killed during one of its next writes to the disk, also while it recovers.
    CrashAtWrite,
    /// A process pauses.
    Freeze,
    /// Disk syncs are slow for a while.
    SlowDisk,
    /// A disk is full for a while.
    FullDisk,
    /// A disk is nearly full for a while.
    NearlyFullDisk,
    /// The sealed files of a log server appear damaged for a while.
    GarbledReads,
    /// A write to the disk fails.
    FailedWrite,
    /// A disk is replaced with an empty one.
    Wipe,
    /// Requests to the metadata plane are slow and fail.
    Metadata,
    /// The metadata is recovered from a server that misses the last changes.
    Recover,
}

const ALL: [Fault; 17] = [
    Fault::Reset,
    Fault::Cut,
    Fault::Move,
    Fault::Overtake,
    Fault::Replace,
    Fault::Crash,
    Fault::PowerCut,
    Fault::CrashAtWrite,
    Fault::Freeze,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::NearlyFullDisk,
    Fault::GarbledReads,
    Fault::FailedWrite,
    Fault::Wipe,
    Fault::Metadata,
    Fault::Recover,
];

/// The faults of one run.
pub(super) struct Schedule {
    cluster: Cluster,
    machines: Vec<Arc<Machine>>,
    random: Random,
    kinds: Vec<Fault>,
    /// The longest pause between two faults, in milliseconds.
    pause_ms: u64,
    /// What a metadata server contains that misses the changes since.
    outdated: Mutex<Option<Documents>>,
    /// The epoch of each log when a disk was last replaced.
    wiped_at: Mutex<BTreeMap<PartitionId, Epoch>>,
}

impl Schedule {
    /// Chooses the kinds of faults.
    pub(super) fn new(cluster: &Cluster, machines: &[Arc<Machine>]) -> Self {
        let random = cluster.world.random("faults");
        let share = [0.15, 0.3, 0.7][random.index(3)];
        let kinds: Vec<Fault> = ALL.into_iter().filter(|_| random.chance(share)).collect();
        let pause_ms = [100, 500, 2000][random.index(3)];
        tracing::info!(?kinds, pause_ms, "faults");
        Self {
            cluster: cluster.clone(),
            machines: machines.to_vec(),
            random,
            kinds,
            pause_ms,
            outdated: Mutex::default(),
            wiped_at: Mutex::default(),
        }
    }

    /// Injects faults for some time, then ends all of them.
    pub(super) async fn run(&self) {
        let end = now() + self.random.millis(2000..15_000);
        // Replicas must also catch up if no further record tells them what they missed.
        let idle_at = if self.random.chance(0.5) { end - self.random.millis(0..1000) } else { end };
        while now() < end {
            if idle_at <= now() {
                self.cluster.workload.set_over(true);
            }
            match self.random.pick(&self.kinds) {
                Some(fault) => self.inject(*fault).await,
                None => sleep_until(end).await,
            }
            sleep(self.random.millis(1..self.pause_ms)).await;
        }
        self.end();
    }

    fn end(&self) {
        tracing::info!("all faults end");
        self.cluster.world.network().heal();
        self.cluster.world.network().set_calm(true);
        self.cluster.metadata.set_faults(MetadataFaults::default());
        for machine in &self.machines {
            machine.disk.set_faults(|faults| *faults = Default::default());
        }
    }

    fn machine(&self) -> &Arc<Machine> {
        &self.machines[self.random.index(self.machines.len())]
    }

    fn log(&self) -> PartitionId {
        self.cluster.logs[self.random.index(self.cluster.logs.len())]
    }

    async fn inject(&self, fault: Fault) {
        let random = &self.random;
        let machine = self.machine();
        let other = self.machine();
        let network = self.cluster.world.network();
        match fault {
            Fault::Reset => network.reset(machine.node, other.node),
            Fault::Cut if random.chance(0.3) => network.heal(),
            Fault::Cut => network.cut(machine.node, other.node),
            Fault::Move => self.move_leader(),
            Fault::Overtake => self.overtake().await,
            Fault::Replace => self.replace_replica(),
            Fault::Crash => machine.crash(random.millis(1..3000)),
            Fault::PowerCut => {
                let down = random.millis(1..3000);
                self.machines.iter().for_each(|machine| machine.crash(down));
            }
            Fault::CrashAtWrite => {
                let longest = [3, 10, 100][random.index(3)];
                let writes: VecDeque<u32> =
                    (0..random.number(1..4)).map(|_| random.number(1..longest) as u32).collect();
                tracing::info!(node = %machine.node, ?writes, "crash at writes");
                machine.disk.set_faults(|faults| faults.crash_at_writes = writes);
            }
            Fault::Freeze => {
                let duration = random.millis(100..5000);
                if let Some(process) = machine.process() {
                    tracing::info!(node = %machine.node, ?duration, "freeze");
                    tokio::spawn(async move { process.freeze(duration).await });
                }
            }
            Fault::SlowDisk => {
                let slow = random.millis(1..800);
                self.disturb(
                    machine,
                    move |faults| faults.slow = slow,
                    |faults| {
                        faults.slow = Duration::ZERO;
                    },
                );
            }
            Fault::FullDisk => self.disturb(machine, |faults| faults.is_full = true, |faults| faults.is_full = false),
            Fault::NearlyFullDisk => {
                self.disturb(machine, |faults| faults.is_nearly_full = true, |faults| faults.is_nearly_full = false)
            }
            Fault::GarbledReads => {
                self.disturb(machine, |faults| faults.garbles_sealed = true, |faults| faults.garbles_sealed = false)
            }
            Fault::FailedWrite => machine.disk.set_faults(|faults| faults.fail_write = true),
            Fault::Wipe => self.wipe(machine),
            Fault::Metadata => self.cluster.metadata.set_faults(MetadataFaults {
                failures: [0.0, 0.1, 0.9][random.index(3)],
                delay_ms: random.number(0..300),
                remote: None,
            }),
            Fault::Recover => self.recover_metadata(),
        }
    }

    /// Changes the faults of a disk for some time.
    fn disturb(
        &self,
        machine: &Machine,
        begin: impl FnOnce(&mut crate::disk::Faults),
        end: impl FnOnce(&mut crate::disk::Faults) + Send + 'static,
    ) {
        let disk = machine.disk.clone();
        let duration = self.random.millis(100..4000);
        tracing::info!(node = %machine.node, ?duration, "disk disturbed");
        disk.set_faults(begin);
        tokio::spawn(async move {
            sleep(duration).await;
            disk.set_faults(end);
        });
    }

    fn move_leader(&self) {
        let log = self.log();
        let assignments = self.cluster.metadata.assignments();
        let Some(node) = self.random.pick(&assignments[&log].replicas) else {
            return;
        };
        let machine = self.machines.iter().find(|machine| machine.node == *node);
        if let Some(leader) = machine.and_then(|machine| machine.incarnation()) {
            let change = |assignment: &mut super::metadata::Assignment| {
                assignment.leader = Some(leader);
            };
            self.cluster.metadata.grant(log, change);
        }
    }

    /// Remembers the metadata, and the next time recovers it from there. All nodes restart.
    fn recover_metadata(&self) {
        let metadata = &self.cluster.metadata;
        let outdated = self.outdated.lock().take();
        // Such a log then waits for `abidectl recover`, which the scenario `recoveries` covers.
        let needs_operator = self.wiped_at.lock().keys().any(|log| !self.tolerates_lost_voter(*log, Epoch(u64::MAX)));
        match outdated {
            Some(outdated) if !needs_operator && metadata.recover(&outdated) => {
                tracing::info!("the metadata was recovered");
                let down = self.random.millis(1..500);
                self.machines.iter().for_each(|machine| machine.crash(down));
            }
            _ => *self.outdated.lock() = Some(metadata.documents()),
        }
    }

    /// Selects a leader that publishes its segment late, and soon after another one. Sometimes the second cannot reach
    /// the log server of the first, and another replica restarts after it has replied to the fence.
    async fn overtake(&self) {
        let log = self.log();
        let replicas = &self.cluster.metadata.assignments()[&log].replicas;
        let machines = self.machines.iter();
        let replicas: Vec<_> = machines.filter(|machine| replicas.contains(&machine.node)).collect();
        let first = self.random.pick(&replicas);
        let second = self.random.pick(&replicas);
        let Some(slow) = first.and_then(|machine| machine.incarnation()) else {
            return;
        };
        let metadata = &self.cluster.metadata;
        metadata.set_faults(MetadataFaults::default());
        metadata.grant(log, |assignment| assignment.leader = Some(slow));
        // The node learns that it leads, but not that others lead later.
        sleep(Duration::from_millis(5)).await;
        metadata.set_faults(MetadataFaults { remote: Some(slow.node), ..MetadataFaults::default() });
        sleep(self.random.millis(10..500)).await;
        let Some(next) = second.and_then(|machine| machine.incarnation()) else {
            return;
        };
        let restarts = self.random.chance(0.5);
        if restarts {
            let network = self.cluster.world.network();
            network.cut(next.node, slow.node);
        }
        metadata.grant(log, |assignment| assignment.leader = Some(next));
        let leads = |machine: &&&Arc<Machine>| [slow.node, next.node].contains(&machine.node);
        if restarts && let Some(other) = replicas.iter().find(|machine| !leads(machine)) {
            sleep(self.random.millis(3..20)).await;
            other.crash(self.random.millis(1..20));
            sleep(self.random.millis(20..500)).await;
            self.cluster.world.network().heal();
        }
    }

    /// Replaces one replica that is not the leader.
    fn replace_replica(&self) {
        let log = self.log();
        let assignment = self.cluster.metadata.assignments()[&log].clone();
        let leader = assignment.leader.map(|leader| leader.node);
        let is_replica = |node: &NodeId| assignment.replicas.contains(node);
        let others: Vec<NodeId> =
            self.machines.iter().map(|machine| machine.node).filter(|node| !is_replica(node)).collect();
        let followers: Vec<NodeId> = assignment.replicas.iter().copied().filter(|node| Some(*node) != leader).collect();
        if let (Some(new), Some(old)) = (self.random.pick(&others), self.random.pick(&followers)) {
            if self.kinds.contains(&Fault::Wipe) {
                self.copy_store(log, *old, *new);
            }
            self.cluster.metadata.grant(log, |assignment| {
                for replica in &mut assignment.replicas {
                    if replica == old {
                        *replica = *new;
                    }
                }
            });
        }
    }

    /// Copies the effects of records that may have been lost with a disk.
    fn copy_store(&self, log: PartitionId, from: NodeId, to: NodeId) {
        let from = &self.cluster.stores[&from];
        let to = &self.cluster.stores[&to];
        to.set(log, from.get(log).durable.max(to.get(log).last));
        to.flush(log);
    }

    /// Replaces a disk, if every log remains complete without it.
    fn wipe(&self, machine: &Machine) {
        if self.cluster.logs.iter().all(|log| self.has_spare_disk(*log)) {
            tracing::info!(node = %machine.node, "disk replaced");
            machine.crash(self.random.millis(1..500));
            machine.disk.wipe();
            let assignments = self.cluster.metadata.assignments().into_iter();
            *self.wiped_at.lock() = assignments.map(|(log, found)| (log, found.epoch)).collect();
        }
    }

    /// Whether any disk can be lost: all replicas of the last segment have all committed records, and
    /// all partition stores have the effects of earlier segments. No takeover that counted an earlier
    /// disk can still publish its segment.
    fn has_spare_disk(&self, log: PartitionId) -> bool {
        let chain = self.cluster.metadata.chain(log);
        let Some(last) = chain.last() else {
            // A takeover may have counted the disks of the first segment already.
            return false;
        };
        let wiped_at = self.wiped_at.lock().get(&log).copied();
        if wiped_at.is_some_and(|epoch| last.epoch() < epoch) {
            return false;
        }
        let end = self.cluster.history.end(log);
        let machine = |node: NodeId| self.machines.iter().find(|machine| machine.node == node);
        let is_complete = last.members().iter().all(|member| {
            let tail = machine(member.node).and_then(|machine| machine.tail(log));
            tail.is_some_and(|tail| {
                let mut segments = tail.segments.iter();
                let stored = segments.find(|segment| segment.epoch == last.epoch());
                Some(tail.storage) == member.storage && stored.is_some_and(|stored| end <= stored.tail)
            })
        });
        let replicas = &self.cluster.metadata.assignments()[&log].replicas;
        let is_applied = replicas.iter().all(|node| {
            let applied = machine(*node).map(|machine| machine.applied(log));
            applied.is_some_and(|applied| last.base() <= applied.durable.next())
        });
        let epoch = self.cluster.metadata.assignments()[&log].epoch;
        self.tolerates_lost_voter(log, epoch) && is_complete && is_applied
    }

    /// Whether a takeover in `epoch` can do without one voter of the last segment.
    fn tolerates_lost_voter(&self, log: PartitionId, epoch: Epoch) -> bool {
        self.cluster.metadata.chain(log).last().is_some_and(|last| last.fence_quorum(epoch) < last.voters())
    }
}
