//! Raises a cluster of an older release to the floor, before anything on this node depends on it.
//!
//! Older programs cannot run in the cluster afterwards. The node therefore asks the other members for their programs
//! first, and exits if an older one still runs. It cannot use their entries in the metadata, because each start clears
//! its entry for a while. Start at [`reach`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_metadata::{ClusterDocument, Metadata, View};
use abide_node_operations::commit;
use abide_node_status::peer_calls::describe_nodes;
use abide_rpc::Fabric;
use abide_types::Feature;
use semver::Version;

use crate::background::peers;

/// A member that accepts no connection within this time counts as stopped.
const CONNECTED_WITHIN: Duration = Duration::from_secs(2);
/// Pause after a failed attempt to write the floor.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A running member whose program does not support the floor.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot run beside the node '{name}', which has version {version}; start the former version here again, \
     create a backup, and stop all nodes before you start this version"
)]
pub struct OlderMember {
    /// The name of the node.
    pub name: String,
    /// The version of its program.
    pub version: String,
}

/// Returns when this node's view has the floor. Neither a hold nor a paused restore delays that.
pub(crate) async fn reach(metadata: &Metadata, fabric: &Arc<Fabric>) -> Result<(), OlderMember> {
    let mut views = metadata.watch();
    // The cluster document may arrive shortly after the join.
    let _ = views.wait_for(|view| view.cluster.is_some()).await;
    while !has_floor(&metadata.view()) {
        refuse_older_members(&metadata.view(), fabric).await?;
        let raised = commit::change(metadata, |cluster: &mut ClusterDocument| {
            let is_below = !cluster.has_reached_floor();
            cluster.raise_to_floor();
            Ok(is_below)
        });
        match raised.await {
            Ok(()) => {
                tracing::info!(state_machine = Feature::FLOOR, "enabled the formats of the last release");
                let _ = views.wait_for(|view| has_floor(view)).await;
                break;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot enable the formats of the last release; retrying");
                sleep(RETRY_AFTER).await;
            }
        }
    }
    Ok(())
}

fn has_floor(view: &View) -> bool {
    view.cluster.as_ref().is_some_and(|cluster| cluster.has_reached_floor())
}

async fn refuse_older_members(view: &View, fabric: &Arc<Fabric>) -> Result<(), OlderMember> {
    fabric.set_peers(peers::of(&view.nodes));
    let mut links = fabric.peers();
    let tried = links.wait_for(|links| links.values().all(|link| link.connected || link.refused));
    let _ = timeout(CONNECTED_WITHIN, tried).await;
    let own = fabric.identity().node;
    let others = view.nodes.members().map(|(node, _)| node).filter(|node| *node != own).collect();
    for (node, answer) in describe_nodes(fabric, others, false).await {
        if let Ok(status) = answer
            && !supports_floor(&status.version)
        {
            return Err(OlderMember { name: view.nodes.nodes[&node].name.clone(), version: status.version });
        }
    }
    Ok(())
}

fn supports_floor(program: &str) -> bool {
    let release_of = |text| Version::parse(text).ok().map(|version| (version.major, version.minor));
    release_of(program) >= release_of(Feature::FLOOR_RELEASE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_release_and_later_programs_support_the_floor() {
        for program in ["0.8.0-dev", "0.8.1", "0.10.0", "1.0.0", env!("CARGO_PKG_VERSION")] {
            assert!(supports_floor(program), "{program}");
        }
        for program in ["0.1.0", "0.7.0-dev", "0.7.9", ""] {
            assert!(!supports_floor(program), "{program}");
        }
    }
}
