//! Replaces the machine of a node. Start at [`replace_machine`].

use abide_rpc::proto::operations::change_node::Change;

use super::requests::Command;
use super::waits::{MOVED_MAX, wait_until_complete};
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::node::node_name;
use crate::partitions::parts::Parts;
use crate::world::Violation;

/// Replaces a node with another machine of the same name, whose disks are empty.
pub(super) fn replace_machine(cluster: &mut ControlPlane, parts: &Parts, host: HostId) -> Result<(), Violation> {
    tracing::info!(host, "replace the machine");
    lose_machine(cluster, parts, host)?;
    let pause = cluster.random().millis(0..3000);
    cluster.run_for(pause)?;
    forced_removal(host).insist(cluster, (host + 1) % cluster.count())?;
    cluster.start(host);
    wait_until_complete(cluster, parts, MOVED_MAX)
}

/// Turns a machine off and empties all its disks.
pub(crate) fn lose_machine(cluster: &mut ControlPlane, parts: &Parts, host: HostId) -> Result<(), Violation> {
    // The disks are the evidence for the last trims.
    parts.durability.check_all().map_err(Violation)?;
    cluster.cut_power(host);
    cluster.wipe(host);
    parts.engines[host].wipe();
    Ok(())
}

/// Removes a lost node, so that a new one can have its name.
pub(crate) fn forced_removal(host: HostId) -> Command {
    Command::Nodes { change: Change::Remove, nodes: vec![node_name(host)], force: true }
}
