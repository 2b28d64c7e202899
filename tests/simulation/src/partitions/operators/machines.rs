//! Replaces the machine of a node. Start at [`replace_machine`].

use abide_clock::sleep;
use abide_log::BoxFuture;

use super::waits::{MOVED_MAX, RETRY_AFTER, wait_until_complete};
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::node::node_name;
use crate::partitions::parts::Parts;
use crate::world::Violation;

/// Replaces a node with another machine of the same name, whose disks are empty.
pub(super) fn replace_machine(
    cluster: &mut ControlPlane,
    parts: &Parts,
    host: HostId,
) -> Result<(), Violation> {
    tracing::info!(host, "replace the machine");
    cluster.cut_power(host);
    cluster.wipe(host);
    parts.engines[host].wipe();
    let pause = cluster.random().millis(0..3000);
    cluster.run_for(pause)?;
    remove(cluster, host)?;
    cluster.start(host);
    wait_until_complete(cluster, parts, MOVED_MAX)
}

/// Removes a lost node, so that a new one can have its name.
fn remove(cluster: &mut ControlPlane, host: HostId) -> Result<(), Violation> {
    let name = node_name(host);
    let other = (host + 1) % cluster.count();
    cluster.operate(other, |metadata| async move {
        while let Some(node) = metadata.view().nodes.by_name(&name).map(|(node, _)| node) {
            let removal: BoxFuture<'_, _> = Box::pin(metadata.remove_node(node));
            if removal.await.is_ok() {
                return;
            }
            sleep(RETRY_AFTER).await;
        }
    })
}
