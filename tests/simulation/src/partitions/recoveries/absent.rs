//! Brings nodes back with their disks after a recovery has given them up. Start at [`Absent::bring_back`].
//!
//! They have the former metadata and the former logs, and can be a majority of both. They must rejoin instead of serving
//! as a cluster of their own.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::addresses;
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::scenario::RECOVERY_MAX;
use crate::coverage;
use crate::partitions::shape::Shape;
use crate::partitions::workload::orders::{Acknowledged, Orders};
use crate::situation::Situation;
use crate::world::Violation;

/// After this time, a running server of the recovered cluster has reached each node that has returned.
const REACHED_AFTER: Duration = Duration::from_secs(5);

/// The nodes that are off, and the new machines that can take their place.
pub(super) struct Absent {
    pub(super) hosts: BTreeSet<HostId>,
    /// The hosts of the new machines, which follow those of the cluster.
    pub(super) spares: Range<HostId>,
}

impl Absent {
    /// Starts the next new machine, if one is left. Often no configuration lists its address.
    pub(super) fn add_spare(&self, cluster: &mut ControlPlane) {
        if cluster.count() == self.spares.end {
            return;
        }
        if cluster.random().chance(0.5) {
            addresses::renew(cluster, cluster.count());
        }
        cluster.add_node();
    }

    /// Starts the absent nodes in any order. `survivor` is the source of the recovered metadata, and is often stopped
    /// meanwhile. Returns the orders that the recovered cluster has acknowledged.
    pub(super) fn bring_back(
        &mut self,
        cluster: &mut ControlPlane,
        shape: &Shape,
        orders: &Orders,
        survivor: Option<HostId>,
    ) -> Result<Vec<Acknowledged>, Violation> {
        let stopped = survivor.filter(|_| cluster.random().chance(0.8));
        let mut servers = shape.metadata_servers();
        servers.retain(|host| *host < cluster.count());
        let returning = servers.iter().filter(|host| self.hosts.contains(host)).count();
        let former = servers.iter().filter(|host| **host < self.spares.start).count();
        if let Some(survivor) = stopped {
            // Without a running server of the recovered cluster, no node can learn of the recovery.
            if !servers.iter().any(|host| *host != survivor && !self.hosts.contains(host)) {
                self.add_spare(cluster);
                servers.push(cluster.count() - 1);
            }
            let has_joined = |cluster: &ControlPlane| {
                let mut present = (0..cluster.count()).filter(|host| !self.hosts.contains(host));
                present.all(|host| is_current(cluster, host))
            };
            cluster.wait("a node did not join the recovered cluster", RECOVERY_MAX, has_joined)?;
        }
        cluster.run_for(cluster.random().millis(1500..3000))?;
        servers.retain(|host| Some(*host) != stopped && !self.hosts.contains(host));
        let is_informed = stopped.is_none() || servers.iter().any(|host| cluster.is_listed(*host));
        let mut acknowledged = orders.take_acknowledged();

        if let Some(survivor) = stopped {
            cluster.kill(survivor);
        }
        self.start_in_any_order(cluster)?;
        cluster.run_for(REACHED_AFTER)?;
        if let Some(survivor) = stopped.filter(|survivor| !is_informed && cluster.has_moved(*survivor)) {
            // The returning nodes know no running server of the recovered cluster, and may not know the survivor's address.
            // They have no proof of the recovery until the survivor answers at the address that they list.
            cluster.start(survivor);
            cluster.run_for(REACHED_AFTER)?;
        }
        let is_apart = |host: &HostId| cluster.view(*host).is_some() && !is_current(cluster, *host);
        if let Some(host) = (0..cluster.count()).find(is_apart) {
            return Err(Violation(format!("host {host} is a member of the former cluster: {}", cluster.describe())));
        }
        if is_informed {
            acknowledged.extend(orders.take_acknowledged());
        } else {
            // The returning nodes could serve until the first call of the recovered cluster.
            orders.forget_begun();
        }
        if stopped.is_some() && 2 * returning > former {
            coverage::reach(if is_informed { Situation::ReturnedMajority } else { Situation::UninformedMajority });
        }
        cluster.start_all();
        Ok(acknowledged)
    }

    fn start_in_any_order(&mut self, cluster: &mut ControlPlane) -> Result<(), Violation> {
        let hosts = Vec::from_iter(std::mem::take(&mut self.hosts));
        let hosts = cluster.random().sample(hosts, usize::MAX);
        tracing::info!(?hosts, "the absent nodes return");
        if cluster.random().chance(0.3) && hosts.len() > 1 {
            addresses::swap(cluster, &hosts);
        }
        let pause_max = cluster.random().one_of([1, 1, 1500]);
        for host in hosts {
            cluster.start(host);
            cluster.run_for(cluster.random().millis(0..pause_max))?;
        }
        Ok(())
    }
}

/// Whether a node has joined the cluster with the latest fingerprint.
fn is_current(cluster: &ControlPlane, host: HostId) -> bool {
    let latest = cluster.checks().newest_view().cluster.as_ref().map(|document| document.fingerprint);
    cluster.view(host).is_some_and(|view| view.cluster.as_ref().map(|document| document.fingerprint) == latest)
}
