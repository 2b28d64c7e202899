//! The cluster that all phases share, with its load. Start at [`Loaded::start`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_clock::now;
use abide_metadata::View;
use abide_types::{NodeId, PartitionId};
use futures::FutureExt as _;
use tokio::task::JoinHandle;

use super::changes::Changes;
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::partitions::parts::Parts;
use crate::partitions::workload::appends::Appends;
use crate::partitions::workload::clients::Traffic;
use crate::world::Violation;

/// The limit of each wait.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How often a condition is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Longer than the pauses between the writes that follow a change of a leader.
const CALM_AFTER: Duration = Duration::from_secs(6);

/// A cluster under load.
pub(super) struct Loaded<'a> {
    pub(super) cluster: &'a mut ControlPlane,
    pub(super) parts: &'a Parts,
    pub(super) appends: Appends,
    pub(super) changes: Changes,
    /// The figures that are beyond their limits. They do not end the run, so that it prints all others.
    missed: Vec<String>,
}

impl<'a> Loaded<'a> {
    /// Replaces the jobs of the clients with appends.
    pub(super) fn start(cluster: &'a mut ControlPlane, parts: &'a Parts) -> Self {
        parts.clients.set_traffic(Traffic::Paused);
        let view = cluster.newest_view().expect("the cluster has settled");
        let loaded = Self {
            changes: Changes::follow(cluster.checks(), &parts.engines, &view),
            appends: Appends::new(parts),
            cluster,
            parts,
            missed: Vec::new(),
        };
        loaded.appends.enter_through(loaded.hosts());
        for partition in parts.settings().partition_ids() {
            loaded.spawn(loaded.appends.clone().keep_busy(partition));
        }
        loaded
    }

    /// Checks the lists and the stores, and reports the figures that were beyond their limits.
    pub(super) fn finish(&mut self) -> Result<(), Violation> {
        self.pause()?;
        let appends = self.appends.clone();
        let partitions = self.parts.settings().partition_ids();
        self.run_all(partitions.map(|partition| appends.clone().check(partition)))?;
        self.wait("replicas did not catch up", |loaded, view| loaded.parts.replicas.unequal(view))?;
        self.parts.replicas.compare().map_err(Violation)?;
        if self.missed.is_empty() { Ok(()) } else { Err(Violation(self.missed.join("; "))) }
    }

    /// Fails the run in the end unless a figure is within its limit.
    pub(super) fn expect(&mut self, holds: bool, otherwise: impl Into<String>) {
        if !holds {
            self.missed.push(otherwise.into());
        }
    }

    /// The nodes that belong to the cluster.
    pub(super) fn hosts(&self) -> std::ops::Range<HostId> {
        0..self.cluster.count()
    }

    /// Pauses the load, and waits for its calls.
    pub(super) fn pause(&mut self) -> Result<(), Violation> {
        self.appends.set_paused(true);
        self.wait("calls did not end", |loaded, _| (!loaded.appends.is_idle()).then(String::new))
    }

    /// Runs clients at the same time, and returns their results.
    pub(super) fn run_all<F>(&mut self, clients: impl Iterator<Item = F>) -> Result<Vec<F::Output>, Violation>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let tasks: Vec<_> = clients.map(|client| self.spawn(client)).collect();
        self.wait("clients did not end", |_, _| {
            let client = tasks.iter().position(|task| !task.is_finished())?;
            Some(format!("client {client} waits"))
        })?;
        let results = tasks.into_iter().map(|task| task.now_or_never()?.ok());
        let results: Option<Vec<_>> = results.collect();
        results.ok_or_else(|| Violation("a client has no result".to_owned()))
    }

    /// Calls each partition from now on. Returns the time until the last one has answered.
    pub(super) fn call_all(&mut self) -> Result<Duration, Violation> {
        let appends = self.appends.clone();
        let partitions = self.parts.settings().partition_ids();
        let times = self.run_all(partitions.map(|partition| {
            let appends = appends.clone();
            async move { appends.append(partition, None).await }
        }))?;
        Ok(times.into_iter().max().unwrap_or_default())
    }

    /// Waits until all nodes are ready and all replicas have caught up.
    pub(super) fn wait_until_ready(&mut self) -> Result<(), Violation> {
        self.wait("nodes did not return", |loaded, view| loaded.hosts().find_map(|host| loaded.unready(view, host)))
    }

    /// Also waits until leaders and replicas each differ by at most one.
    pub(super) fn wait_until_balanced(&mut self) -> Result<(), Violation> {
        self.wait("the cluster is not balanced", |loaded, view| {
            loaded
                .hosts()
                .find_map(|host| loaded.unready(view, host))
                .or_else(|| loaded.imbalance(view))
                .or_else(|| (!loaded.cluster.has_all_leaders()).then(|| "a takeover".to_owned()))
        })
    }

    /// Waits until the logs have trimmed their old segments, so that nothing writes to the metadata.
    pub(super) fn wait_until_calm(&mut self) -> Result<(), Violation> {
        let mut last = (0, now());
        self.wait("the metadata keeps changing", |_, view| {
            if last.0 != view.version {
                last = (view.version, now());
            }
            (now() < last.1 + CALM_AFTER).then(|| format!("version {}", view.version))
        })
    }

    /// Why a node could not replace another one.
    pub(super) fn unready(&self, view: &View, host: HostId) -> Option<String> {
        let engine = &self.parts.engines[host];
        let node = self.cluster.node(host);
        let Some(node) = node.filter(|_| self.cluster.is_ready(host) && !engine.is_stopping()) else {
            return Some(format!("host {host} is not ready"));
        };
        let mut entries = view.partition_table.partitions.iter();
        let (partition, entry) =
            entries.find(|(partition, entry)| entry.replicas.contains(&node) && !engine.has_caught_up(**partition))?;
        Some(format!("{node} is behind in partition {partition}: {entry:?}"))
    }

    /// Waits until `problem` finds none in the newest metadata. The violation names the last one.
    pub(super) fn wait(
        &mut self,
        what: &str,
        mut problem: impl FnMut(&Self, &View) -> Option<String>,
    ) -> Result<(), Violation> {
        let deadline = now() + WAIT_MAX;
        loop {
            let found = match self.cluster.newest_view() {
                Some(view) => problem(self, &view),
                None => Some("no node runs".to_owned()),
            };
            match found {
                None => return Ok(()),
                Some(_) if now() < deadline => self.cluster.run_for(CHECK_INTERVAL)?,
                Some(found) => {
                    return Err(Violation(format!("{what} after {WAIT_MAX:?}: {found}")));
                }
            }
        }
    }

    fn imbalance(&self, view: &View) -> Option<String> {
        let nodes = self.hosts().filter_map(|host| self.cluster.node(host));
        let mut leaders: BTreeMap<NodeId, usize> = nodes.map(|node| (node, 0)).collect();
        let mut replicas = leaders.clone();
        for partition in (0..self.cluster.partitions()).map(PartitionId) {
            let entry = &view.partition_table.partitions[&partition];
            if !entry.next.is_empty() || entry.replicas.len() != 3 {
                return Some(format!("partition {partition} has {entry:?}"));
            }
            *leaders.entry(entry.leader?.node).or_default() += 1;
            for node in &entry.replicas {
                *replicas.entry(*node).or_default() += 1;
            }
        }
        let differ = |counts: &BTreeMap<NodeId, usize>| {
            let least = counts.values().min().copied().unwrap_or_default();
            counts.values().any(|count| least + 1 < *count)
        };
        (differ(&leaders) || differ(&replicas)).then(|| format!("leaders {leaders:?}, replicas {replicas:?}"))
    }

    fn spawn<T: Send + 'static>(&self, client: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        let task = self.cluster.spawn(self.cluster.outside(), client);
        task.expect("the host of the clients runs")
    }
}
