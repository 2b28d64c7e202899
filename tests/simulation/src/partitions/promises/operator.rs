//! What all steps of the operator share: failing and repairing nodes, reading the status, and finding out whether the
//! cluster serves. Start at [`Operator::expect_service`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{now, timeout};
use abide_metadata::{NodeState, View};
use abide_rpc::proto::cluster::ClusterStatus;
use abide_rpc::proto::operations::PutDocument;
use abide_rpc::proto::operations::operations_client::OperationsClient;
use abide_types::{NodeId, PartitionId};
use futures::FutureExt as _;
use tokio::task::JoinHandle;

use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::node::ALL_ROLES;
use crate::control::node::node_name;
use crate::control::scenario::RECOVERY_MAX;
use crate::coverage;
use crate::partitions::lasting::unknown_invocation;
use crate::partitions::operators::machines::lose_machine;
use crate::partitions::parts::Parts;
use crate::world::Violation;

/// After this time, the nodes have noticed a failure, and a command has begun to take effect.
pub(super) const NOTICED_AFTER: Duration = Duration::from_millis(2500);
/// Time that one test of a partition or of the metadata plane may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Operates a cluster, and fails its nodes.
pub(super) struct Operator<'a> {
    pub(super) cluster: &'a mut ControlPlane,
    pub(super) parts: &'a Parts,
    /// Whether a command with an unknown outcome can still take effect.
    pub(super) is_uncertain: bool,
    /// The removed nodes whose machines were turned off.
    pub(super) retired: BTreeSet<NodeId>,
    /// The IDs of the backups that must exist.
    pub(super) backups: Vec<String>,
}

/// A part of the cluster that can stop.
#[derive(Debug, Clone, Copy)]
enum Service {
    Metadata,
    Partition(PartitionId),
}

impl<'a> Operator<'a> {
    pub(super) fn new(cluster: &'a mut ControlPlane, parts: &'a Parts) -> Self {
        cluster.list_all_addresses();
        Self { cluster, parts, is_uncertain: false, retired: BTreeSet::new(), backups: Vec::new() }
    }

    /// Fails unless the metadata plane and each partition commit a change soon. `after` names what has happened.
    pub(super) fn expect_service(&mut self, after: &str) -> Result<(), Violation> {
        let stopped = self.stopped(RECOVERY_MAX)?;
        if stopped.is_empty() {
            return Ok(());
        }
        let problems = self.status()?.unwrap_or_default().problems;
        let problems: Vec<_> = problems.into_iter().map(|problem| problem.message).collect();
        let state = self.cluster.describe();
        Err(Violation(format!("{stopped:?} stopped after {after}\n  status: {problems:?}{state}")))
    }

    /// Whether the metadata plane and each partition commit a change now.
    pub(super) fn serves(&mut self) -> Result<bool, Violation> {
        Ok(self.stopped(Duration::ZERO)?.is_empty())
    }

    /// The parts that commit nothing within `patience`. Each is tried at least once.
    fn stopped(&mut self, patience: Duration) -> Result<Vec<Service>, Violation> {
        let partitions = self.parts.settings().partition_ids();
        let mut left: Vec<Service> = partitions.map(Service::Partition).collect();
        left.push(Service::Metadata);
        let deadline = now() + patience;
        loop {
            let probes: Vec<_> = left.drain(..).map(|partition| (partition, self.probe(partition))).collect();
            let end = now() + PROBE_TIMEOUT;
            for (service, probe) in probes {
                let is_done = || probe.as_ref().is_some_and(JoinHandle::is_finished);
                while !is_done() && now() < end {
                    self.cluster.run_for(Duration::from_millis(20))?;
                }
                if !matches!(probe.and_then(|probe| probe.now_or_never()), Some(Ok(true))) {
                    left.push(service);
                }
            }
            if left.is_empty() || deadline <= now() {
                return Ok(left);
            }
        }
    }

    /// Starts to commit something through a random node.
    fn probe(&self, service: Service) -> Option<JoinHandle<bool>> {
        let host = self.entry()?;
        let commit = match service {
            Service::Partition(partition) => {
                let client = self.parts.engines[host].router()?;
                let id = unknown_invocation(partition, self.cluster.partitions());
                async move { client.output(id).await.is_ok() }.boxed()
            }
            Service::Metadata => {
                let request = PutDocument {
                    key: "probe".to_owned(),
                    value: "{}".into(),
                    any_version: true,
                    ..PutDocument::default()
                };
                let ctl = self.cluster.ctl(host);
                let put = ctl.call(|to| async { OperationsClient::new(to).put(request).await });
                put.map(|reply| reply.is_ok()).boxed()
            }
        };
        let probe = async { timeout(PROBE_TIMEOUT, commit).await == Ok(true) };
        self.cluster.spawn(host, probe)
    }

    /// `abidectl status` through a random node. `None` if it does not answer.
    pub(super) fn status(&mut self) -> Result<Option<ClusterStatus>, Violation> {
        let Some(host) = self.entry() else {
            return Ok(None);
        };
        let status = self.cluster.ask(self.cluster.ctl(host).status())?.ok();
        if let Some(status) = &status {
            let codes: Vec<_> = status.problems.iter().map(|problem| &problem.code).collect();
            tracing::info!(host, ?codes, "status");
        }
        Ok(status)
    }

    /// A random node that runs and has joined.
    pub(super) fn entry(&self) -> Option<HostId> {
        self.cluster.random().pick(&self.running()).copied()
    }

    /// Like [`Self::entry`], for a step that has made sure that nodes run.
    pub(super) fn some_entry(&self) -> Result<HostId, Violation> {
        self.entry().ok_or_else(|| Violation("no node runs".to_owned()))
    }

    /// The nodes that run and have joined.
    pub(super) fn running(&self) -> Vec<HostId> {
        let hosts = 0..self.cluster.count();
        hosts.filter(|host| self.cluster.node(*host).is_some()).collect()
    }

    /// The newest metadata that a node has ever received.
    pub(super) fn view(&self) -> Arc<View> {
        self.cluster.checks().newest_view()
    }

    /// The location with which the node on a host has last started.
    pub(super) fn location(&self, host: HostId) -> String {
        self.view().nodes.by_name(&node_name(host)).map(|(_, entry)| entry.location.clone()).unwrap_or_default()
    }

    /// The host of a node, also if it is down or removed.
    pub(super) fn host_of(&self, node: NodeId) -> Option<HostId> {
        let view = self.view();
        let name = &view.nodes.nodes.get(&node)?.name;
        (0..self.cluster.count()).find(|host| node_name(*host) == *name)
    }

    /// Kills the process of each node or cuts its power. It stays down until it is repaired. Returns when the others
    /// have noticed the failure.
    pub(super) fn fail(&mut self, hosts: &[HostId]) -> Result<(), Violation> {
        self.begin_failure(hosts);
        self.cluster.run_for(NOTICED_AFTER)
    }

    /// Like [`Self::fail`], but returns at once.
    pub(super) fn begin_failure(&mut self, hosts: &[HostId]) {
        for host in hosts {
            coverage::count_fault();
            if self.cluster.random().chance(0.5) { self.cluster.kill(*host) } else { self.cluster.cut_power(*host) }
        }
    }

    /// Starts all nodes with all roles, and new ones in place of removed ones. The cluster must serve then, but its
    /// replicas may lag.
    pub(super) fn repair(&mut self) -> Result<(), Violation> {
        for host in 0..self.cluster.count() {
            if self.cluster.set_roles(host, ALL_ROLES) {
                self.cluster.kill(host);
            }
        }
        self.cluster.start_all();
        self.expect_service("all nodes have started")?;
        if std::mem::take(&mut self.is_uncertain) {
            self.cluster.run_for(NOTICED_AFTER)?;
        }
        self.retire()?;
        self.cluster.start_all();
        let has_joined = |cluster: &ControlPlane| {
            let mut engines = self.parts.engines[..cluster.count()].iter();
            engines.all(|engine| engine.router().is_some())
        };
        let joined = self.cluster.wait("a node did not join", RECOVERY_MAX, has_joined);
        joined.map(drop)
    }

    /// Turns the machines of removed nodes off and empties their disks.
    pub(super) fn retire(&mut self) -> Result<(), Violation> {
        let view = self.view();
        for (node, entry) in &view.nodes.nodes {
            if entry.state == NodeState::Removed
                && self.retired.insert(*node)
                && let Some(host) = self.host_of(*node)
            {
                tracing::info!(%node, host, "the machine of a removed node is discarded");
                lose_machine(self.cluster, self.parts, host)?;
            }
        }
        Ok(())
    }

    /// Starts further nodes until the cluster has `count`, and waits until they have joined.
    pub(super) fn grow_to(&mut self, count: usize) -> Result<(), Violation> {
        while self.cluster.count() < count {
            self.cluster.add_node();
        }
        self.repair()
    }
}
